//! The properties that the simulator checks, one per file.

pub(super) mod acknowledged;
pub(super) mod atomic;
pub(super) mod balanced;
pub(super) mod caught_up;
pub(super) mod commits;
pub(super) mod complete;
pub(super) mod contents;
pub(super) mod copied_offsets;
pub(super) mod copied_once;
pub(super) mod dead_letters;
pub(super) mod decided;
pub(super) mod decisions;
pub(super) mod delivered;
pub(super) mod delivery_counts;
pub(super) mod duplicates;
pub(super) mod ends;
pub(super) mod equal;
pub(super) mod faithful;
pub(super) mod gives_way;
pub(super) mod handed_over;
pub(super) mod healed;
pub(super) mod index;
pub(super) mod isolated;
pub(super) mod kept;
pub(super) mod latest;
pub(super) mod memory;
pub(super) mod never_again;
pub(super) mod new_producers;
pub(super) mod one_holder;
pub(super) mod one_leader;
pub(super) mod one_owner;
pub(super) mod online;
pub(super) mod order;
pub(super) mod owners;
pub(super) mod pending;
pub(super) mod preserved;
pub(super) mod processed;
pub(super) mod producer_ids;
pub(super) mod promoted;
pub(super) mod read_back;
pub(super) mod read_only;
pub(super) mod recovery;
pub(super) mod refused;
pub(super) mod repaired;
pub(super) mod replicated;
pub(super) mod retriable;
pub(super) mod same_image;
pub(super) mod session;
pub(super) mod settled;
pub(super) mod share_start;
pub(super) mod shown;
pub(super) mod stable;
pub(super) mod stands_alone;
pub(super) mod stops;
pub(super) mod stranger;
pub(super) mod switched;
pub(super) mod tiered;
pub(super) mod truncated;
pub(super) mod unhindered;
pub(super) mod uploading;

use std::collections::BTreeMap;

use super::model::{Identity, Key, Model};
use super::report::Violation;
use crate::metadata::{Image, PartitionState};
use crate::types::TopicPartition;

/// The final records of every partition, by offset.
pub(super) type Contents = BTreeMap<Key, BTreeMap<i64, Identity>>;

/// Checks the final logs against everything that was acknowledged or shown to clients.
pub(super) fn promises(
    model: &Model,
    logs: &Contents,
    starts: &kept::Starts,
) -> Result<(), Violation> {
    kept::check_starts(model, starts).map_err(Violation::of("starts"))?;
    acknowledged::check(model, logs, starts).map_err(Violation::of("acknowledged"))?;
    shown::check(model, logs, starts).map_err(Violation::of("shown"))?;
    duplicates::check(model, logs).map_err(Violation::of("duplicates"))?;
    order::check(model, logs).map_err(Violation::of("order"))?;
    processed::check(model, logs).map_err(Violation::of("processed"))?;
    copied_once::check(model, logs).map_err(Violation::of("copied_once"))?;
    settled::check(model, logs).map_err(Violation::of("settled"))?;
    dead_letters::check(model, logs).map_err(Violation::of("dead_letters"))?;
    retriable::check(model).map_err(Violation::of("retriable"))
}

pub(super) fn partitions_in(
    image: &Image,
) -> impl Iterator<Item = (TopicPartition, &PartitionState)> {
    image.topics().flat_map(|topic| topic.states())
}
