//! A load generator without its sockets: when records are due, what they look like, what producers
//! and consumers do, and what is observed. `client/load` drives it.
//!
//! Instants are nanoseconds since 1970 here, so that records can carry them.

mod aborted;
mod amount;
mod arrivals;
mod capacity;
mod comparison;
mod consumer;
mod generator;
mod keys;
mod link;
mod objective;
mod observed;
mod payload;
mod producer;
pub mod report;
mod sizes;
mod template;
mod topology;
pub mod transaction_protocol;
mod workload;

pub use aborted::AbortedFilter;
pub use amount::{PerSecond, bytes};
pub use arrivals::{Arrivals, Pace, Rate, Spacing};
pub use capacity::{CapacitySearch, Step};
pub use comparison::{Change, Comparison, Finding};
pub use generator::{Action, Generator, Rules};
pub use keys::Keys;
pub use objective::{Judgement, Measure, Objective, holds};
pub use observed::{Amount, Fault, Latencies, Observed, Window};
pub use payload::Payload;
pub use sizes::Sizes;
pub use template::RecordShape;
pub use topology::{Topic, Topology, TransactionCoordinators};
pub use workload::{FetchShape, TransactionShape, Workload};

/// What brokers are told that the clients are called.
const CLIENT_ID: &str = "millstream-bench";

#[cfg(test)]
mod tests;
