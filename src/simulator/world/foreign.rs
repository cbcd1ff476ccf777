//! Between two starts of the broker, a simulated operator may copy a foreign segment (one that this
//! broker did not write) into a partition. Startup must move that segment to a stray directory, but
//! must never move the broker's own segments.

use super::World;
use crate::client::{FLEETING, TOPICS};
use crate::io::{DiskDone, DiskOp, FileName};
use crate::log::{FileKind, METADATA_FILE, file_name};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::record::{BatchBuilder, BatchOptions, NewRecord};
use crate::settings::directories;
use crate::trace::Event;
use crate::types::{Offset, Timestamp};

/// The foreign segment's base offset, far beyond the end of any simulated log.
const BASE: Offset = Offset::new(1 << 40);

#[derive(Debug, Default)]
pub(super) struct ForeignSegments {
    /// The partition directory that received the foreign segment. A run has at most one.
    planted: Option<FileName>,
}

fn segment() -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: BASE, ..Default::default() });
    let (timestamp, value) = (Timestamp::new(1), Some(&b"foreign"[..]));
    builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).expect("it is small");
    let mut bytes = Vec::new();
    builder.finish(&mut bytes).expect("it has a record");
    bytes
}

impl World {
    pub(super) fn names_in(&mut self, path: &FileName) -> Vec<String> {
        match self.disks.attempt(DiskOp::List { path: path.clone() }) {
            Some(DiskDone::Listed(entries)) => entries.into_iter().map(|it| it.name).collect(),
            _ => Vec::new(),
        }
    }

    /// Sometimes plants a foreign segment. Runs with log truncations or with moves between log
    /// directories get none, because an interrupted truncation or move may remove all files of the
    /// partition's directory.
    pub(super) fn plant_segment(&mut self) {
        let plan = self.config.plan;
        let [root] = &directories(plan)[..] else { return };
        let is_due = Prng::new(!plan.seed ^ u64::from(self.life) << 32).percent(10);
        if !is_due || self.has_replicas() || self.foreign.planted.is_some() {
            return;
        }
        let root = FileName::new(root);
        let directory = root.join(&format!("{}-0", TOPICS[0]));
        let path = directory.join(&file_name(BASE, FileKind::Log));
        let steps = [
            DiskOp::WriteFile { path: path.clone(), bytes: segment() },
            DiskOp::SyncDirectory { path: directory.clone() },
            DiskOp::SyncDirectory { path: root },
        ];
        if steps.into_iter().all(|op| self.disks.attempt(op).is_some()) {
            self.foreign.planted = Some(directory);
            self.report.foreign_segments += 1;
        } else {
            self.disks.attempt(DiskOp::Remove { path });
        }
    }

    /// Whether `directory` may be left over from a deleted topic. A crash during the deletion can
    /// remove the topic id file but leave the segments. The broker then cannot tell whether those
    /// segments belong to a new topic of the same name.
    fn is_of_deleted_topic(&mut self, directory: &str) -> bool {
        directory.contains(FLEETING)
            && !self.names_in(&FileName::new(directory)).iter().any(|name| name == METADATA_FILE)
    }

    /// Reports a violation if the broker moves its own segments to a stray directory. There is an
    /// exception after a failed sync: a power cut may then bring back segments that the broker had
    /// deleted, and those are strays.
    pub(super) fn note_stray(&mut self, event: &Event) {
        if let Event::StraySegments { from, .. } = event
            && self.foreign.planted.as_deref() != Some(from)
            && self.disks.counts().syncs_failed == 0
            && !planted(Bug::ShortenUnsynced)
            && !self.is_of_deleted_topic(from)
        {
            self.model.broken("recovery", format!("the broker set its own segments aside: {from}"));
        }
    }

    pub(super) fn check_foreign_segments(&mut self) -> Result<(), String> {
        let Some(directory) = self.foreign.planted.clone() else { return Ok(()) };
        let root = directory.parent().expect("it is in a log directory");
        let name = file_name(BASE, FileKind::Log);
        let mut strays = self.names_in(&root).into_iter().filter(|it| it.ends_with("-stray"));
        let is_kept = strays.any(|stray| {
            let read =
                DiskOp::ReadFile { path: root.join(&stray).join(&name), bytes_max: u64::MAX };
            matches!(self.disks.attempt(read), Some(DiskDone::Bytes(bytes)) if bytes == segment())
        });
        if is_kept {
            Ok(())
        } else {
            Err(format!("the foreign segment in {directory} was not kept"))
        }
    }
}
