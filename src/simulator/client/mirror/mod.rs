//! The clients that only mirrored runs have. The first cluster, the origin, also has those of a
//! cluster run.

mod administrators;
mod offsets;
mod reader;
mod writer;

use std::sync::Arc;

use self::administrators::{MirrorAdministrator, TopicGrower};
use self::offsets::{OffsetAuditor, OffsetCommitter};
use self::reader::CopyReader;
use self::writer::SiteWriter;
use super::{Client, View};
use crate::metadata::Topic;
use crate::types::TopicPartition;

/// The topic that the origin creates and extends during the run.
pub(crate) const LATE: &str = "late";
const MILLISECOND: u64 = 1_000_000;

pub(crate) fn origin_clients() -> Vec<Client> {
    vec![
        Client::scripted(TopicGrower),
        Client::scripted(SiteWriter::of_origin()),
        Client::scripted(OffsetCommitter::default()),
    ]
}

pub(crate) fn target_clients() -> Vec<Client> {
    vec![
        Client::scripted(MirrorAdministrator),
        Client::scripted(SiteWriter::default()),
        Client::scripted(OffsetAuditor),
        Client::scripted(CopyReader::default()),
    ]
}

/// The wanted partitions of the topics that are not internal, each with its topic's name.
fn partitions(
    view: &View<'_>,
    is_wanted: impl Fn(&Topic, TopicPartition) -> bool,
) -> Vec<(Arc<str>, TopicPartition)> {
    let Some(image) = view.model.image() else { return Vec::new() };
    let topics = image.topics().filter(|it| !it.name.starts_with("__"));
    let all = topics.flat_map(|topic| topic.states().map(move |(id, _)| (topic, id)));
    all.filter(|(topic, id)| is_wanted(topic, *id))
        .map(|(topic, id)| (topic.name.clone(), id))
        .collect()
}

fn any_of<T>(items: Vec<T>, view: &mut View<'_>) -> Option<T> {
    let index = view.prng.below(items.len().max(1) as u64) as usize;
    items.into_iter().nth(index)
}
