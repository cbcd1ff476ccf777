//! A client connection without its socket. Splits incoming bytes into requests, and queues
//! responses as bytes and ranges in request order.

mod arrivals;
mod inbox;
mod outbox;
mod permits;
mod pipeline;

pub use self::arrivals::{Arrivals, ReadTiming};
pub use self::inbox::{FrameError, Inbox, LENGTH_BYTES, Received, next_frame};
pub use self::outbox::{Outbox, Piece, SentBytes};
pub use self::permits::Permits;
pub use self::pipeline::{Inserted, InsertedParts, Pipeline, Response, Turn, write_out};
