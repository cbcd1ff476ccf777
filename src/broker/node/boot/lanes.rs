//! Reads the lanes of earlier runs: the write-ahead logs in the secondary log directories.
//!
//! The logs in the first directory claim the lanes that recovery needs. Other lanes are leftovers,
//! such as those of a disk that was replaced and has come back.

use std::sync::Arc;

use super::restoration::check_topics;
use super::{Boot, EarlierLog};
use crate::io::{DiskError, FileName};
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::store::{MissingRecords, Sources};
use crate::types::Now;
use crate::wal::{LaneClaim, Replayed};

impl Boot {
    /// Has the shards read the claimed lanes of all directories that are present.
    pub(super) fn read_lanes(&mut self, image: Arc<Image>, sources: Sources) {
        let mut logs = Vec::new();
        for claim in &sources.lanes {
            let Some((home, found)) = self.others.lanes_of(claim.directory) else { continue };
            let directory = claim.path(home);
            if !found.contains(&directory) {
                return self.fail(claim.missing_from(home));
            }
            let (wal_id, lane_generation) = (claim.wal_id, Some(claim.first_generation));
            logs.push(EarlierLog { wal_id, directory, lane_generation });
        }
        if logs.is_empty() {
            return self.survey(image, sources);
        }
        self.awaiting_lanes = Some((image, sources));
        self.replay(logs);
    }

    pub(super) fn lanes_replayed(
        &mut self,
        now: Now,
        logs: Vec<(u64, Result<Replayed, DiskError>)>,
    ) {
        let (image, mut sources) = self.awaiting_lanes.take().expect("the start waits");
        let directory_of = |wal_id: u64| {
            sources.lanes.iter().find(|it| it.wal_id == wal_id).expect("it is claimed").directory
        };
        for (wal_id, log) in &logs {
            if let Err(error) = log {
                self.others.set_unreadable(directory_of(*wal_id), *error);
            }
        }
        // A part of a directory's lanes would leave gaps, so all of them keep their claims.
        let is_usable = |wal_id: &u64| self.others.lanes_of(directory_of(*wal_id)).is_some();
        let usable = logs.into_iter().filter(|(wal_id, _)| is_usable(wal_id));
        let lanes: Vec<_> = usable.filter_map(|(wal_id, log)| Some((wal_id, log.ok()?))).collect();
        if lanes.iter().any(|(_, log)| !log.has_files) {
            self.missing = MissingRecords::Unknown;
        }
        match sources.add_lanes(lanes, now) {
            Ok(()) => match check_topics(&image, &sources) {
                Ok(()) => self.survey(image, sources),
                Err(problem) => self.fail(problem),
            },
            Err(damaged) => self.fail(damaged),
        }
    }

    /// Keeps the claims on lanes in offline directories, so that a later start can replay them.
    pub(super) fn claims_to_keep(&self, mut claims: Vec<LaneClaim>) -> Vec<LaneClaim> {
        let is_offline = |claim: &LaneClaim| self.offline.iter().any(|it| it.id == claim.directory);
        claims.retain(|claim| is_offline(claim) && !planted(Bug::ForgetOfflineLane));
        claims
    }

    /// The lanes that were found in the directories that are still in use.
    pub(super) fn earlier_lanes(&self) -> Vec<FileName> {
        let ids = self.directories.iter().map(|found| found.directory.id);
        let found =
            ids.filter(|id| !self.failed.contains(id)).filter_map(|id| self.others.lanes_of(id));
        found.flat_map(|(_, lanes)| lanes).cloned().collect()
    }
}
