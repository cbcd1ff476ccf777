//! Kafka's wire format, for every supported version of each message. Version-specific encoding is
//! confined to this module.
//!
//! The messages are generated from the definitions in `schema/kafka/`, one module each:
//! [`messages::produce`], [`messages::fetch`] and so on. Decoding borrows from the input and never
//! allocates. The same types are used for encoding, by both clients and brokers.

mod api;
mod array;
mod array_writer;
mod call;
mod error_code;
mod failure;
mod field;
mod frame;
mod header;
mod link;
mod message;
pub mod messages;
mod node_query;
mod reader;
mod records;
mod writer;

pub use api::ApiKey;
pub use array::{Array, ArrayIter};
pub use array_writer::ArrayWriter;
pub use call::{Call, CallFailure, CallResponse, CallResult};
pub use error_code::ErrorCode;
pub use failure::{DecodeError, EncodeError};
pub use field::Field;
pub use frame::{write_request, write_response};
pub use link::{Link, LinkRequest};
pub use message::{Format, Message, MessageInfo, Request, Response};
pub use messages::headers::{RequestHeader, ResponseHeader};
pub use node_query::{FIGURES, FigureQuery, HIDDEN_TOPICS, ID_SHORTAGE, NodeQuery, RELAY_KIND};
pub use reader::Reader;
pub use records::Records;
pub use writer::{Cut, Part, Writer};

#[cfg(test)]
mod tests;
