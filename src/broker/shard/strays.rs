//! Directories of partitions that the metadata does not know. The power may go between a topic's
//! deletion and the renaming of its directories: under their old names a new topic of the same
//! name would take them for its own. Or it goes while a partition is in two log directories, because
//! it is being moved: the one that the metadata names counts, and the other is removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::boot::{Asked, Boot, partition_named};
use super::{Effect, FoundDirectory, Shard};
use crate::io::{DiskOp, FileName};
use crate::log::LogDirectory;
use crate::metadata::Image;
use crate::store::{DELETED_SUFFIX, FUTURE_SUFFIX, Sources, name_aside};
use crate::trace::Event;
use crate::types::Uuid;

/// Behind the name of a directory that no topic is known to have had: its files are kept.
const STRAY_SUFFIX: &str = "-stray";
/// `partition.metadata` has two short lines.
const METADATA_BYTES_MAX: u64 = 1 << 10;

/// What is known of them. The start goes on when the last has another name, durably.
#[derive(Debug, Default)]
pub(super) struct Strays {
    /// Log directory and name, not looked at yet; the last is being looked at.
    names: Vec<(FileName, String)>,
    /// Log directories in which names have changed.
    parents: BTreeSet<FileName>,
    /// Renamed ones that are removed.
    deleted: Vec<FileName>,
    /// What the start goes on with.
    rest: Option<(Arc<Image>, Sources)>,
}

/// Whether a partition of the topic `id` has its directory, called `name`, where the metadata says, or this
/// node has given up the replica that had it.
fn is_superseded(image: &Image, directories: &[FoundDirectory], id: Uuid, name: &str) -> bool {
    let Some((topic, partition)) = partition_named(name) else { return false };
    let topic = image.topic(id).filter(|known| &*known.name == topic);
    let state = topic.and_then(|topic| topic.partitions.get(partition as usize));
    let is_home = |found: &&FoundDirectory| {
        state.is_some_and(|state| state.log_directory == found.directory.id)
    };
    let given_up = state.filter(|state| state.replica_generation > 0);
    match directories.iter().find(is_home) {
        Some(home) => home.names.contains(name) || given_up.is_some(),
        None => given_up.is_some_and(|state| state.log_directory == Uuid::ZERO),
    }
}

impl Shard {
    /// Removes what is left of deleted partitions, gives such directories other names, and then
    /// recovers.
    pub(super) fn clear_strays(&mut self, image: Arc<Image>, sources: Sources) {
        let found = self.boot().directories.iter();
        let left = found.flat_map(|FoundDirectory { directory, names }| {
            let is_left = |name: &&String| {
                [DELETED_SUFFIX, FUTURE_SUFFIX].iter().any(|suffix| name.ends_with(suffix))
            };
            let left = names.iter().filter(is_left);
            left.map(|name| directory.path.join(name))
        });
        for path in left.collect::<Vec<_>>() {
            self.ask_outside(Asked::Tidy, DiskOp::RemoveDirectory { path });
        }
        let is_stray = |directory: &LogDirectory, name: &str| {
            partition_named(name).is_some_and(|(topic, partition)| {
                let topic = image.topic_named(topic);
                let state = topic.and_then(|topic| topic.partitions.get(partition as usize));
                state.is_none_or(|state| state.log_directory != directory.id)
            })
        };
        let boot = self.boot();
        let mut names = Vec::new();
        for FoundDirectory { directory, names: found } in &boot.directories {
            let strays = found.iter().filter(|name| is_stray(directory, name));
            names.extend(strays.map(|name| (directory.path.clone(), name.clone())));
        }
        if names.is_empty() {
            return self.send_recovery(&image, sources);
        }
        boot.strays = Strays { names, rest: Some((image, sources)), ..Strays::default() };
        self.read_owner();
    }

    fn read_owner(&mut self) {
        let Some((parent, name)) = self.boot().strays.names.last() else {
            return self.sync_strays();
        };
        let path = parent.join(name).join(crate::log::METADATA_FILE);
        self.ask_outside(
            Asked::ReadOwner,
            DiskOp::ReadFile { path, bytes_max: METADATA_BYTES_MAX },
        );
    }

    /// The content of the directory's `partition.metadata`, empty when there is none.
    pub(super) fn owner_read(&mut self, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        let id = text.lines().find_map(|line| line.strip_prefix("topic_id: "));
        let id: Option<Uuid> = id.and_then(|id| id.trim().parse().ok());
        let prng = &mut self.parts.prng;
        let unique = Uuid::from_random(|| prng.next_u64());
        let Boot { strays, directories, .. } = self.boot();
        let (parent, name) = strays.names.last().expect("its owner was asked for");
        let (image, _) = strays.rest.as_ref().expect("the start waits");
        let is_waste =
            |id| image.removed.contains(&id) || is_superseded(image, directories, id, name);
        let suffix = if id.is_some_and(is_waste) { DELETED_SUFFIX } else { STRAY_SUFFIX };
        let aside = name_aside(name, &unique.to_string(), suffix);
        let (from, to) = (parent.join(name), parent.join(&aside));
        if suffix == DELETED_SUFFIX {
            strays.deleted.push(to.clone());
        } else {
            let event = Event::StrayDirectory { from: from.to_string(), to: to.to_string() };
            self.effects.push(Effect::Log(event));
        }
        self.ask_outside(Asked::RenameStray, DiskOp::Rename { from, to });
    }

    pub(super) fn stray_renamed(&mut self) {
        let strays = &mut self.boot().strays;
        strays.parents.extend(strays.names.pop().map(|(parent, _)| parent));
        self.read_owner();
    }

    /// Makes the new names durable, log directory by log directory.
    pub(super) fn sync_strays(&mut self) {
        if let Some(path) = self.boot().strays.parents.pop_first() {
            return self.ask_outside(Asked::SyncStrays, DiskOp::SyncDirectory { path });
        }
        let Strays { deleted, rest, .. } = std::mem::take(&mut self.boot().strays);
        for path in deleted {
            self.ask_outside(Asked::Tidy, DiskOp::RemoveDirectory { path });
        }
        let (image, sources) = rest.expect("the start waits");
        self.send_recovery(&image, sources);
    }
}
