//! Log directories that fail while the broker runs.

use crate::io::DiskError;
use crate::log::LogDirectory;
use crate::metadata::Image;
use crate::node::with_replacement_step;
use crate::trace::Event;
use crate::types::{NodeId, Uuid};

/// The log line for a directory that has failed on this shard.
pub(super) fn failure_event(image: &Image, directory: &LogDirectory, error: DiskError) -> Event {
    let LogDirectory { id, path, .. } = directory;
    let partitions = image.partitions_by_directory().get(id).copied().unwrap_or(0);
    let problem = with_replacement_step(&error.to_string(), path);
    Event::DirectoryOffline { directory: path.to_string(), partitions, problem }
}

/// The directories of `node` that `image` marks as offline.
pub(super) fn offline(image: &Image, node: NodeId) -> impl Iterator<Item = Uuid> {
    let directories = image.brokers.get(&node).into_iter().flat_map(|it| &it.log_directories);
    directories.filter(|it| !it.is_online).map(|it| it.id)
}
