//! Bounds the memory that the names in one request can take.
//!
//! A name takes a few bytes, and its answer may take megabytes: all members of a group, or all its
//! offsets. A resource that is named several times is therefore answered once. Clients look their
//! results up by name, so they miss nothing.

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinator::group::FetchGroup;
use crate::protocol::Array;
use crate::request::context::{Context, Handled};
use crate::types::ClientFault;

/// A request may have one name for each such part of `memory.bytes`. Even a name that does not
/// exist takes up to half of it, until its response is written.
const NAME_BYTES: usize = 1 << 10;
/// This many partitions count as one name.
pub(super) const PARTITIONS_PER_NAME: usize = 4;
/// A group's name counts once more for each such part of it, since it is copied several times.
const GROUP_BYTES_PER_NAME: usize = 64;

pub(super) fn names_of_topics<T>(
    topics: impl IntoIterator<Item = T>,
    partitions: impl Fn(&T) -> usize,
) -> usize {
    topics.into_iter().map(|topic| 1 + partitions(&topic) / PARTITIONS_PER_NAME).sum()
}

pub(super) fn names_of_groups<'a>(groups: Array<'a, &'a str>) -> usize {
    groups.iter().map(|group| 1 + group.len() / GROUP_BYTES_PER_NAME).sum()
}

/// Refuses a request that has too many `names` for the broker's memory.
pub(super) fn refuse_too_many(ctx: &Context<'_>, names: usize) -> Option<Handled> {
    let problem = "a request with too many names: split it, or raise memory.bytes";
    (names > ctx.view.settings.storage.memory_bytes / NAME_BYTES)
        .then_some(Handled::Refuse(ClientFault::TooLarge, problem))
}

/// The first mention of each name, in the order of the request.
pub(super) fn distinct<'a>(names: Array<'a, &'a str>) -> impl Iterator<Item = &'a str> {
    let mut seen = BTreeSet::new();
    names.iter().filter(move |name| seen.insert(*name))
}

/// Keeps the first mention of each partition of a group, and the first request for all its offsets.
pub(super) fn drop_repeated_offsets(groups: &mut Vec<FetchGroup>) {
    let mut whole = BTreeSet::new();
    groups.retain(|group| group.topics.is_some() || whole.insert(group.group.clone()));
    let mut seen_by_group = BTreeMap::<&str, BTreeMap<_, BTreeSet<_>>>::new();
    for FetchGroup { group, topics, .. } in groups {
        for topic in topics.iter_mut().flatten() {
            // Topics with unknown ids all have the empty name.
            let key = (topic.name.as_str(), topic.id.halves());
            let seen = seen_by_group.entry(group).or_default().entry(key).or_default();
            topic.partitions.retain(|partition| seen.insert(*partition));
        }
    }
}
