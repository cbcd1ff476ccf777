//! The load generator, without any I/O: record schedules and contents, producer and consumer state
//! machines, and measurements. `client/load` drives it with sockets.
//!
//! Instants in this module are nanoseconds since 1970, so that records can carry them.

mod aborted;
mod amount;
mod arrivals;
mod assessment;
mod capacity;
mod comparison;
mod consumer;
mod generator;
mod integrity;
mod keys;
mod link;
mod objective;
mod observed;
mod partitions;
mod payload;
mod producer;
mod recovery;
pub mod report;
mod share_reader;
mod share_session;
mod sizes;
mod stream;
mod sums;
mod template;
mod topology;
mod traffic;
pub mod transaction_protocol;
mod workload;

use std::collections::BTreeMap;

pub use aborted::AbortedFilter;
pub use amount::{PerSecond, bytes};
pub use arrivals::{Arrivals, Pace, Rate, Spacing};
pub use assessment::Assessment;
pub use capacity::{CapacitySearch, Step};
pub use comparison::{Change, Comparison, Finding};
pub use consumer::AssignedPartition;
pub use generator::{Action, Generator, Rules};
pub use integrity::{Integrity, OffsetTally};
pub use keys::{KEY_BYTES, Keys};
pub use objective::{Judgement, Measure, Objective, holds};
pub use observed::{Amount, Fault, Latencies, Observed, PhaseBounds, Window};
pub use partitions::{GeneratorPart, PartitionChoice};
pub use payload::Payload;
pub use recovery::{Disturbances, EventResult};
pub use share_reader::ShareTeam;
pub use share_session::{
    AcknowledgeOutcome, AcknowledgeType, AcknowledgedRange, ShareFetchLimits, ShareSession,
    SharedPartition,
};
pub use sizes::Sizes;
pub use template::RecordShape;
pub use topology::{Topic, Topology, TransactionCoordinators};
pub use traffic::RecordSample;
pub use workload::{FetchShape, LoadPhase, TransactionShape, Workload};

/// The `client.id` of all generated requests.
const CLIENT_ID: &str = "millstream-bench";

/// Groups values by their keys, such as partitions by topic or by leader, and keeps their order.
pub fn grouped<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, Vec<V>> {
    let mut groups: BTreeMap<K, Vec<V>> = BTreeMap::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().push(value);
    }
    groups
}

#[cfg(test)]
pub(crate) mod tests;
