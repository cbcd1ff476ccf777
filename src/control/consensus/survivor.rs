//! Turns one stopped node into a quorum of its own, after the majority of the voters is permanently
//! lost.
//!
//! The only change is one new snapshot in Kafka's format. It names the survivor as the only voter,
//! and its epoch and offset are far above any that the old quorum can reach. `generations.rs`
//! describes how running nodes react to that jump.

use super::batches::{SnapshotContent, collect_values};
use super::generations::{EPOCH_LEAP, is_recovery_point, next_recovery_point};
use super::interface::InheritedImage;
use super::layout::{self, COMMITTED_FILE, METADATA_DIRECTORY};
use super::log::LogPoint;
use super::recovery::QuorumRecovery;
use super::voters::{QuorumVoter, ReplicaKey, VoterSet};
use crate::config::Endpoint;
use crate::io::{DiskDone, DiskError, DiskOp, DiskResult, FileName};
use crate::types::{Address, NodeId, Offset, Timestamp, Uuid};

/// Performs one disk request synchronously.
pub type BlockingDisk<'a> = &'a mut dyn FnMut(DiskOp) -> DiskResult;

/// The name and content of the first snapshot of a quorum whose only voter is `node`, for a
/// standalone broker that founds its cluster while it is stopped.
pub fn founding_snapshot(
    (node, directory): (NodeId, Uuid),
    endpoints: Vec<Endpoint>,
    InheritedImage { end, epoch, records }: InheritedImage,
    now: Timestamp,
) -> (String, Vec<u8>) {
    let voters = Some(VoterSet::new([QuorumVoter::new(ReplicaKey { node, directory }, endpoints)]));
    let name = layout::snapshot_name(LogPoint { epoch, end: end.get() });
    (name, SnapshotContent { voters, records }.encode(epoch, now))
}

/// The metadata log of a stopped node.
pub struct SurvivingLog {
    root: FileName,
    own: ReplicaKey,
    found: QuorumRecovery,
}

/// Leaves out the records, which may be credentials.
impl core::fmt::Debug for SurvivingLog {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("SurvivingLog").field("root", &self.root).finish_non_exhaustive()
    }
}

impl SurvivingLog {
    /// Reads the log in the log directory `root`, and changes nothing.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(
        root: &FileName,
        node: NodeId,
        directory: Uuid,
        disk: BlockingDisk<'_>,
    ) -> Result<Self, String> {
        let mut found = QuorumRecovery::new();
        while let Some(op) = found.request(root) {
            found.answered(root, disk(op))?;
        }
        Ok(Self { root: root.clone(), own: ReplicaKey { node, directory }, found })
    }

    /// The epoch of the last batch. Of two logs, the one with the higher epoch is newer; the end
    /// offset breaks ties.
    pub fn epoch(&self) -> i32 {
        self.found.log.last().epoch
    }

    pub fn end(&self) -> Offset {
        Offset::new(self.found.log.end())
    }

    /// The timestamp of the last batch; `None` if no batch follows the snapshot.
    pub fn last_timestamp(&self) -> Option<Timestamp> {
        let last = self.found.log.since(self.found.log.end() - 1).next()?;
        Some(last.batch().header().max_timestamp)
    }

    /// The record values of the snapshot and of all later batches. Batches not known to be
    /// committed are included, because the node may not have learned of their commit.
    pub fn records(&self) -> Vec<Vec<u8>> {
        self.records_before(i64::MAX)
    }

    /// Like [`Self::records`], but only as far as the log is known to be committed.
    pub fn committed_records(&self) -> Vec<Vec<u8>> {
        self.records_before(self.found.committed)
    }

    /// The name and content of a snapshot file that replaces [`Self::committed_records`] by
    /// `records`; `None` if no batch is known to be committed.
    pub fn committed_snapshot(&self, records: Vec<Vec<u8>>) -> Option<(String, Vec<u8>)> {
        let (log, end) = (&self.found.log, self.found.committed);
        let last = log.since(end - 1).next().filter(|last| last.point.end == end)?;
        let content = SnapshotContent { voters: log.voters_at(end).cloned(), records };
        let bytes = content.encode(last.point.epoch, last.batch().header().max_timestamp);
        Some((layout::snapshot_name(last.point), bytes))
    }

    fn records_before(&self, end: i64) -> Vec<Vec<u8>> {
        let snapshot = self.found.snapshot.as_ref().filter(|_| self.found.log.start().end > 0);
        let mut records = snapshot.map(|(_, records)| records.clone()).unwrap_or_default();
        let batches = self.found.log.since(0).take_while(|logged| logged.point.end <= end);
        batches.for_each(|logged| collect_values(&logged.batch(), &mut records));
        records
    }

    fn voter_set(&self) -> Option<&VoterSet> {
        self.found.log.voters_at(i64::MAX)
    }

    /// Each voter with its first controller listener. Empty in a static quorum.
    pub fn voters(&self) -> Vec<(NodeId, Option<Address>)> {
        let entry = |voter: &QuorumVoter| {
            let first = voter.endpoints.first();
            (voter.key.node, first.map(|at| Address { host: at.host.clone(), port: at.port }))
        };
        self.voter_set().into_iter().flat_map(VoterSet::iter).map(entry).collect()
    }

    /// The reason, if any, why the log may lack records that this node once had.
    pub fn damage(&self) -> Option<String> {
        let is_repairing = self.found.has(layout::REPAIR_FILE) && !self.is_just_recovered();
        let repair = || is_repairing.then(|| "its repair from the leader is unfinished".to_owned());
        self.found.damage().or_else(repair)
    }

    /// Whether `quorum-state` exists but cannot be parsed, which ends the start of a controller.
    pub fn has_corrupt_vote(&self) -> bool {
        self.found.has(layout::ELECTION_FILE) && self.found.election.is_none()
    }

    /// Whether [`Self::recover`] was run on this log, and the node has not led since.
    pub fn is_just_recovered(&self) -> bool {
        is_recovery_point(self.found.log.end()) && self.has_only_own_voter()
    }

    fn has_only_own_voter(&self) -> bool {
        self.voter_set().is_some_and(|voters| voters.is_only(self.own))
    }

    /// Whether the node is the only voter and its log is intact, so that no recovery is needed.
    pub fn is_whole_quorum(&self) -> bool {
        self.has_only_own_voter() && self.damage().is_none()
    }

    /// Where [`Self::recover`] keeps a copy of the log.
    pub fn copy_path(&self) -> FileName {
        self.root.join(&format!("before-recovery.{}", self.end()))
    }

    /// Where [`Self::set_aside`] moves the log.
    pub fn aside_path(&self) -> FileName {
        self.root.join(&format!("before-rejoin.{}", self.end()))
    }

    /// Makes this node the only voter, with `records` as its metadata. Renaming the snapshot is the
    /// commit point: after a crash the log is either unchanged or recovered. The next startup
    /// removes the old files.
    ///
    /// # Errors
    ///
    /// A file cannot be written, or the epochs are exhausted.
    pub fn recover(
        &self,
        records: Vec<Vec<u8>>,
        now: Timestamp,
        disk: BlockingDisk<'_>,
    ) -> Result<(), String> {
        let highest = self.epoch().max(self.found.election.map_or(0, |state| state.epoch));
        let epoch = highest.checked_add(EPOCH_LEAP).filter(|it| *it < i32::MAX - EPOCH_LEAP);
        // Choose an offset above the corrupt snapshots too. Otherwise the next startup would find a
        // corrupt newest snapshot and report damage.
        let names = self.found.names.iter().filter_map(|name| layout::parse_snapshot_name(name));
        let ends = names.map(|id| id.end).chain([self.found.log.end(), self.found.committed]);
        let (Some(epoch), Some(end)) = (epoch, ends.max().and_then(next_recovery_point)) else {
            return Err(format!(
                "the quorum's epoch {highest} or its offset is too high to be raised"
            ));
        };
        // The endpoints are unknown if the node was not a voter; it fills them in once it leads.
        let listed = self.voter_set().and_then(|voters| voters.get(self.own.node));
        let endpoints = listed.map(|voter| voter.endpoints.clone()).unwrap_or_default();
        let own = QuorumVoter::new(self.own, endpoints);
        let bytes =
            SnapshotContent { voters: Some(VoterSet::new([own])), records }.encode(epoch, now);
        self.keep_copy(disk)?;
        let directory = self.root.join(METADATA_DIRECTORY);
        let name = layout::snapshot_name(LogPoint { epoch, end });
        let partial = directory.join(&format!("{name}{}", layout::PARTIAL_SUFFIX));
        let steps = [
            DiskOp::WriteFile { path: partial.clone(), bytes },
            DiskOp::Rename { from: partial, to: directory.join(&name) },
            DiskOp::SyncDirectory { path: directory.clone() },
        ];
        let written = steps.into_iter().try_for_each(|op| disk(op).map(drop));
        written.map_err(|error| format!("could not write {directory}/{name}: {error}"))
    }

    fn keep_copy(&self, disk: BlockingDisk<'_>) -> Result<(), String> {
        let (directory, copy) = (self.root.join(METADATA_DIRECTORY), self.copy_path());
        let failed = |error: DiskError| format!("could not copy {directory} to {copy}: {error}");
        let is_kept = |name: &&String| {
            layout::parse_segment_name(name).is_some()
                || layout::parse_snapshot_name(name).is_some()
                || *name == layout::ELECTION_FILE
        };
        disk(DiskOp::CreateDirectory { path: copy.clone() }).map_err(failed)?;
        for name in self.found.names.iter().filter(is_kept) {
            let read =
                DiskOp::ReadFile { path: directory.join(name), bytes_max: layout::FILE_BYTES_MAX };
            let DiskDone::Bytes(bytes) = disk(read).map_err(failed)? else {
                unreachable!("a file is read as bytes")
            };
            disk(DiskOp::WriteFile { path: copy.join(name), bytes }).map_err(failed)?;
        }
        disk(DiskOp::SyncDirectory { path: copy.clone() }).map_err(failed)?;
        disk(DiskOp::SyncDirectory { path: self.root.clone() }).map(drop).map_err(failed)
    }

    /// Moves the log aside, so that the next startup fetches the recovered quorum's log. After a
    /// crash between the two renames, startup reports a damaged log and also fetches the new one.
    ///
    /// # Errors
    ///
    /// The directory cannot be renamed.
    pub fn set_aside(&self, disk: BlockingDisk<'_>) -> Result<(), String> {
        let (directory, aside) = (self.root.join(METADATA_DIRECTORY), self.aside_path());
        let steps = [
            DiskOp::Rename { from: directory.clone(), to: aside.clone() },
            DiskOp::Rename { from: self.root.join(COMMITTED_FILE), to: aside.join(COMMITTED_FILE) },
        ];
        for op in steps {
            let renamed = match disk(op) {
                Ok(_) | Err(DiskError::NotFound) => {
                    disk(DiskOp::SyncDirectory { path: self.root.clone() })
                }
                failure => failure,
            };
            renamed.map_err(|error| format!("could not move {directory} to {aside}: {error}"))?;
        }
        Ok(())
    }
}
