//! The rules for checking a partition's files at startup, and for refusing to start. Shared by the
//! broker and `millstream inspect`.

use super::PartitionSource;
use super::start::replayed_bytes;
use crate::io::{DirectoryEntry, FileName};
use crate::log::{Finding, Leftovers, LogSurvey, SET_ASIDE_MARKER};
use crate::partition::first_sequence;
use crate::types::{NodeId, Offset, Uuid};
use crate::wal::EntryKind;

/// Files that Apache Kafka keeps in each log directory, and that a running broker never writes.
const KAFKA_CHECKPOINTS: [&str; 2] =
    ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"];
/// Size of such a file without partitions: a version line and a count line.
const EMPTY_CHECKPOINT_BYTES: u64 = 4;

/// The cure for a directory on which Kafka has run without an export.
pub const KAFKA_REMEDY: &str = "Apache Kafka has run on this log directory since Millstream's last \
    stop. To go on with Kafka's data, move the directories \"wal\" and \"metadata\" out of the log \
    directory and start again";

/// Whether Apache Kafka has had partitions in the log directory with these entries.
pub fn has_kafka_run(entries: &[DirectoryEntry]) -> bool {
    kafka_checkpoints(entries).next().is_some()
}

/// The names of Kafka's non-empty checkpoint files. These files show that Kafka has used the
/// directory, so startup renames them once it has accepted the directory. Otherwise a later startup
/// would mistake this broker's own torn writes for records of Kafka.
pub fn kafka_checkpoints(entries: &[DirectoryEntry]) -> impl Iterator<Item = &str> {
    let filled = entries.iter().filter(|entry| entry.len > EMPTY_CHECKPOINT_BYTES);
    filled.map(|entry| &*entry.name).filter(|name| KAFKA_CHECKPOINTS.contains(name))
}

/// The startup error if the log `directory` has partitions that Apache Kafka created; `names` are
/// its entries. Renaming those partitions and continuing would be unsafe: if the cluster later
/// assigned them to this node, the node would serve them empty.
pub fn refuse_partitions_of_kafka<'a>(
    directory: &FileName,
    mut names: impl Iterator<Item = &'a str>,
    is_local: impl Fn(&str, i32) -> bool,
) -> Option<String> {
    let added = names.find(|name| {
        let (topic, index) = name.rsplit_once('-').unwrap_or_default();
        topic != "__cluster_metadata" && index.parse().is_ok_and(|index| !is_local(topic, index))
    })?;
    let last_use = LastUse { has_kafka_run: true, ..LastUse::default() };
    last_use.refusal(&directory.join(added), &Finding::StrayDirectory)
}

/// The content of the file `clean-shutdown`. It notes whether a log directory was offline, since
/// that directory may still have torn writes from an earlier crash.
pub fn clean_marker(node: NodeId, has_offline_directory: bool) -> Vec<u8> {
    let offline = if has_offline_directory { "log.dirs.offline=true\n" } else { "" };
    format!("node.id={node}\n{offline}").into_bytes()
}

/// Facts about the last use of a log directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastUse {
    /// Set if a clean stop truncated all segments to their exact length.
    pub is_closed: bool,
    /// See [`has_kafka_run`].
    pub has_kafka_run: bool,
    /// Set if a standalone broker has partitions but no write-ahead log, if a lane is lost, or if
    /// the partition's only checkpoint may be lost.
    pub lacks_logs: bool,
}

impl LastUse {
    /// The startup error, with a remedy, for a finding in the partition's `directory`. `None` if
    /// startup may continue.
    pub fn refusal(self, directory: &str, finding: &Finding) -> Option<String> {
        let problem = match finding {
            Finding::Fits | Finding::GivenUp => return None,
            Finding::Misfit(misfit) => misfit.to_string(),
            _ if self.lacks_logs => "no write-ahead log knows its segments".to_owned(),
            _ if self.has_kafka_run => "it has records that this broker did not write".to_owned(),
            _ => return None,
        };
        let remedy = if self.has_kafka_run {
            KAFKA_REMEDY.to_owned()
        } else {
            let lost = if self.lacks_logs {
                "content of the directory \"wal\" or \"lanes\""
            } else {
                "files"
            };
            format!(
                "Put the broker's own {lost} back; or run `mkdir -p {directory} && touch \
                 {directory}/{SET_ASIDE_MARKER}` to keep the directory as -stray and start the \
                 partition empty"
            )
        };
        Some(format!("{directory}: {problem}. Nothing was changed. {remedy}"))
    }
}

impl PartitionSource {
    /// Whether the current replica has neither a checkpoint record nor a write-ahead log entry.
    pub fn is_empty(&self) -> bool {
        self.record_bytes.is_none() && self.entries.is_empty()
    }

    /// Whether the entries continue a checkpoint record that is missing.
    pub fn lacks_beginning(&self) -> bool {
        let first = first_sequence(self.generation).next();
        let mut changes = self.entries.iter().filter(|entry| entry.meta.kind != EntryKind::Carry);
        self.record_bytes.is_none()
            && !self.entries.is_empty()
            && changes.all(|entry| entry.meta.sequence != first)
    }

    /// Whether the last change is a truncation, which may be unfinished.
    pub(super) fn ends_with_truncation(&self) -> bool {
        self.record.as_ref().is_some_and(|record| {
            record.truncation_sequence > first_sequence(self.generation)
                && record.truncation_sequence == record.sequence
                && self.entries.iter().all(|entry| entry.meta.sequence <= record.sequence)
        })
    }

    /// Creates the check of the files in the partition's `directory`. Call
    /// [`PartitionSource::keep_generation`] first.
    pub fn survey(&self, directory: FileName, topic: Uuid, last_use: LastUse) -> LogSurvey {
        let entries = || self.entries.iter().filter_map(replayed_bytes);
        let (record, first) = (self.record.as_ref(), first_sequence(self.generation));
        let was_truncated = record.is_some_and(|it| it.truncation_sequence > first);
        let checkpoint = self.progress().unwrap_or_default();
        let is_unwritten =
            !was_truncated && checkpoint.end_offset == Offset::ZERO && entries().next().is_none();
        // Without its logs, a replica with records would pass for one that has just been added.
        let is_new_replica = self.generation > 0 && self.is_empty() && !last_use.lacks_logs;
        let leftovers = if self.ends_with_truncation() || is_new_replica {
            Leftovers::Anything
        } else if last_use.is_closed || last_use.has_kafka_run || is_unwritten {
            Leftovers::Nothing
        } else {
            Leftovers::Unacknowledged
        };
        LogSurvey::new((directory, topic), checkpoint, entries(), leftovers)
    }
}
