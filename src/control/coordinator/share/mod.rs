//! The share coordinator (KIP-932): the durable state of share partitions, in
//! `__share_group_state`.

mod request;

pub use self::request::{
    DeliveryState, ShareCall, ShareFailure, ShareKey, ShareRequest, ShareResponse, ShareState,
    StateBatch,
};
