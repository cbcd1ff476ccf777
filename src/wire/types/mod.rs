//! Newtypes for ids, offsets and times, so that mixing two of them up is a type error.

mod address;
mod client_fault;
mod cluster_id;
mod cold_sort;
mod ids;
mod offsets;
mod principal;
mod time;
mod trees;
mod uuid;

pub use address::Address;
pub use client_fault::ClientFault;
pub use cluster_id::ClusterId;
pub use cold_sort::ColdSort;
pub use ids::{
    BrokerEpoch, ConnectionId, LeaderEpoch, NodeId, PartitionIndex, ProducerEpoch, ProducerId,
    ShardId, TopicPartition,
};
pub use offsets::{Lsn, Offset, PartitionSequence, Position};
pub use principal::{LoginStep, Principal, Requester, SaslToken};
pub use time::{Instant, Now, Timestamp, TrustedClock};
pub use trees::CollectTree;
pub use uuid::{ParseUuidError, Uuid};

/// A hash map whose iteration order is the same in every run of one build.
pub type Map<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;

/// A hash set whose iteration order is the same in every run of one build.
pub type Set<K> = hashbrown::HashSet<K, foldhash::fast::FixedState>;

/// Declares a `Copy` newtype over an integer with a constructor, an accessor and `Display`.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name($inner);

        impl $name {
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }

            /// The raw value, for wire and disk formats.
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl core::fmt::Debug for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                write!(f, "{}({})", stringify!($name), self.0)
            }
        }

        impl core::fmt::Display for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}
use number;
