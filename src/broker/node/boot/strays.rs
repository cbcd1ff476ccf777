//! The last startup step before recovery: moves aside files that belong to no partition.
//!
//! Power may fail between a topic's deletion and the renaming of its directories, or while a moving
//! partition is in two log directories. Such leftovers are removed. All other directories unknown
//! to the metadata, and stray segments found in partition directories, are kept under names that
//! end in `-stray`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::{Boot, BootRequest, CLEAN_MARKER, FoundDirectory, partition_named};
use crate::io::{DiskOp, FileName};
use crate::log::{Finding, LogDirectory, METADATA_BYTES_MAX, METADATA_FILE, topic_id_in};
use crate::metadata::Image;
use crate::prng::Prng;
use crate::store::{
    DELETED_SUFFIX, FUTURE_SUFFIX, STRAY_SUFFIX, Sources, is_name_aside, kafka_checkpoints,
    name_aside,
};
use crate::trace::Event;
use crate::types::{PartitionIndex, TopicPartition, Uuid};

/// A directory that must be renamed.
#[derive(Debug)]
struct Unowned {
    parent: FileName,
    name: String,
    /// Set if a previous run of this broker may have left the directory behind.
    may_be_leftover: bool,
}

#[derive(Debug)]
enum StrayStep {
    Disk(DiskOp),
    Log(Event),
}

/// Remaining cleanup work. Startup resumes when all steps are done.
#[derive(Debug, Default)]
pub(super) struct Strays {
    /// Directories that belong to no partition. They are processed last to first.
    unowned: Vec<Unowned>,
    /// Pending disk operations and log events, executed one at a time.
    steps: VecDeque<StrayStep>,
    /// Log directories in which names have changed.
    parents: BTreeSet<FileName>,
    /// Operations that remove or rename marker files. They run after all other steps.
    marker_removals: Vec<DiskOp>,
    /// Renamed directories to remove.
    deleted: Vec<FileName>,
    /// State with which startup resumes.
    rest: Option<(Arc<Image>, Sources)>,
}

/// Whether the partition directory `name` was left behind by a topic deletion or a replica move,
/// and may be deleted. `is_in_known` tells whether the previous run used the log directory that
/// contains it.
fn is_waste(
    image: &Image,
    directories: &[FoundDirectory],
    (topic, name): (Uuid, &str),
    is_in_known: bool,
) -> bool {
    let Some((topic_name, index)) = partition_named(name) else { return false };
    let id = TopicPartition { topic, partition: PartitionIndex::new(index as i32) };
    if image.stray_mark(id).is_some() {
        return false;
    }
    let is_named = image.topic(topic).is_some_and(|known| &*known.name == topic_name);
    // `move_epoch` is above 0 if this node has dropped the replica or begun to move it to another
    // log directory. In all other cases, only a topic deletion can leave a directory behind.
    let Some(state) = image.partition(id).filter(|it| is_named && is_in_known && it.move_epoch > 0)
    else {
        return image.removed.contains(&topic);
    };
    let is_given_up = state.replica_generation > 0;
    match directories.iter().find(|found| found.directory.id == state.log_directory) {
        Some(home) => home.names.contains(name) || is_given_up,
        None => is_given_up && state.log_directory == Uuid::ZERO,
    }
}

fn is_unowned(image: &Image, directory: &LogDirectory, name: &str) -> bool {
    partition_named(name).is_some_and(|(topic, partition)| {
        let state = image.topic_named(topic).and_then(|it| it.partitions.get(partition as usize));
        state.is_none_or(|state| state.log_directory != directory.id)
    })
}

fn path_aside(prng: &mut Prng, parent: &FileName, name: &str, suffix: &str) -> FileName {
    let unique = Uuid::from_random(|| prng.next_u64());
    parent.join(&name_aside(name, &unique.to_string(), suffix))
}

impl Boot {
    pub(super) fn clear_strays(&mut self, prng: &mut Prng, image: Arc<Image>, sources: Sources) {
        let root = self.root.clone();
        let mut strays =
            Strays { marker_removals: self.others.marker_removals(), ..Strays::default() };
        let first = (self.directory_id, &root, &self.entries[..]);
        for (_, parent, entries) in std::iter::once(first).chain(self.others.readable()) {
            for name in kafka_checkpoints(entries) {
                let (from, to) = (parent.join(name), parent.join(&format!("{name}.old")));
                let sync = DiskOp::SyncDirectory { path: parent.clone() };
                strays.marker_removals.extend([DiskOp::Rename { from, to }, sync]);
            }
        }
        if self.clean {
            // Remove the marker before any append, or a later crash would look like a clean stop.
            let remove = DiskOp::Remove { path: root.join(CLEAN_MARKER) };
            strays.marker_removals.extend([remove, DiskOp::SyncDirectory { path: root }]);
        }
        for FoundDirectory { directory, names } in &self.directories {
            for name in names {
                if [DELETED_SUFFIX, FUTURE_SUFFIX].iter().any(|suffix| is_name_aside(name, suffix))
                {
                    strays.deleted.push(directory.path.join(name));
                } else if is_unowned(&image, directory, name) {
                    let (parent, name) = (directory.path.clone(), name.clone());
                    strays.unowned.push(Unowned { parent, name, may_be_leftover: true });
                }
            }
        }
        // Remove deleted directories first: the following steps may need their space.
        for path in std::mem::take(&mut strays.deleted) {
            self.ask_outside(BootRequest::Tidy, DiskOp::RemoveDirectory { path });
        }
        self.strays = strays;
        self.take_findings(prng, &sources);
        self.strays.rest = Some((image, sources));
        self.continue_strays();
    }

    fn take_findings(&mut self, prng: &mut Prng, sources: &Sources) {
        for (partition, finding) in std::mem::take(&mut self.survey.findings) {
            let (parent, name) = (partition.parent, partition.name);
            let mut directories = self.directories.iter_mut();
            // Skip the partition if its log directory has failed after the inspection.
            let Some(home) = directories.find(|it| it.directory.path == parent) else { continue };
            if let Finding::StraySegments(files) = finding {
                self.plan_segments(prng, &parent, &name, &files);
                continue;
            }
            home.names.remove(&name);
            // If the write-ahead logs have no data of the partition, its topic may be new. The
            // directory may then be left over from a deleted topic that had the same name.
            let is_new = sources.partitions.get(&partition.id).is_none_or(|it| it.is_empty());
            let may_be_leftover = is_new && finding == Finding::StrayDirectory;
            self.strays.unowned.push(Unowned { parent, name, may_be_leftover });
        }
    }

    /// Moves stray segments out of the partition's directory, so that a move or deletion does not
    /// remove them.
    fn plan_segments(&mut self, prng: &mut Prng, parent: &FileName, name: &str, files: &[String]) {
        let (from, to) = (parent.join(name), path_aside(prng, parent, name, STRAY_SUFFIX));
        let sync = |path: &FileName| StrayStep::Disk(DiskOp::SyncDirectory { path: path.clone() });
        let rename = |file: &String| {
            StrayStep::Disk(DiskOp::Rename { from: from.join(file), to: to.join(file) })
        };
        let steps = &mut self.strays.steps;
        steps.extend([StrayStep::Disk(DiskOp::CreateDirectory { path: to.clone() }), sync(parent)]);
        // Move the newest segment first. If a crash interrupts the renames, the next startup still
        // detects the remaining segments as strays.
        steps.extend(files.iter().rev().map(rename));
        let event = Event::StraySegments { from: from.to_string(), to: to.to_string() };
        steps.extend([StrayStep::Log(event), sync(&to), sync(&from)]);
    }

    pub(super) fn continue_strays(&mut self) {
        while let Some(step) = self.strays.steps.pop_front() {
            match step {
                StrayStep::Disk(op) => return self.ask_outside(BootRequest::SetAside, op),
                StrayStep::Log(event) => self.log(event),
            }
        }
        let strays = &mut self.strays;
        if let Some(Unowned { parent, name, .. }) = strays.unowned.last() {
            let path = parent.join(name).join(METADATA_FILE);
            let read = DiskOp::ReadFile { path, bytes_max: METADATA_BYTES_MAX };
            return self.ask_outside(BootRequest::ReadOwner, read);
        }
        let syncs = std::mem::take(&mut strays.parents).into_iter();
        let syncs = syncs.map(|path| DiskOp::SyncDirectory { path });
        strays.steps.extend(syncs.chain(strays.marker_removals.drain(..)).map(StrayStep::Disk));
        if !strays.steps.is_empty() {
            return self.continue_strays();
        }
        let Strays { deleted, rest, .. } = std::mem::take(strays);
        for path in deleted {
            self.ask_outside(BootRequest::Tidy, DiskOp::RemoveDirectory { path });
        }
        let (image, sources) = rest.expect("the start waits");
        self.send_recovery(&image, sources);
    }

    /// Renames a directory that belongs to no partition, either for deletion or as a stray. `bytes`
    /// is the content of its `partition.metadata`, or empty if that file is missing.
    pub(super) fn owner_read(&mut self, prng: &mut Prng, bytes: &[u8]) {
        let node = self.node;
        let Self { strays, directories, .. } = self;
        let Unowned { parent, name, may_be_leftover } = strays.unowned.pop().expect("it was read");
        let (image, _) = strays.rest.as_ref().expect("the start waits");
        let found = directories.iter().find(|it| it.directory.path == parent);
        let mut known = image.brokers.get(&node).into_iter().flat_map(|it| &it.log_directories);
        let is_in_known = known.any(|known| Some(known.id) == found.map(|it| it.directory.id));
        let topic = topic_id_in(bytes).filter(|_| may_be_leftover);
        let is_waste =
            topic.is_some_and(|it| is_waste(image, directories, (it, &name), is_in_known));
        let suffix = if is_waste { DELETED_SUFFIX } else { STRAY_SUFFIX };
        let (from, to) = (parent.join(&name), path_aside(prng, &parent, &name, suffix));
        let strays = &mut self.strays;
        strays
            .steps
            .push_back(StrayStep::Disk(DiskOp::Rename { from: from.clone(), to: to.clone() }));
        if is_waste {
            strays.deleted.push(to);
        } else {
            let event = Event::StrayDirectory { from: from.to_string(), to: to.to_string() };
            strays.steps.push_back(StrayStep::Log(event));
        }
        strays.parents.insert(parent);
        self.continue_strays();
    }
}
