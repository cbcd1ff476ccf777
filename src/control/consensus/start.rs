//! Startup: turns the files found on disk into a running node.

use super::layout::{self, ElectionState};
use super::recovery::QuorumRecovery;
use super::{Quorum, QuorumEvent, QuorumPhase, QuorumRole};
use crate::io::DiskResult;
use crate::planted::{Bug, planted};

impl Quorum {
    pub(super) fn continue_loading(&mut self, result: DiskResult) {
        let QuorumPhase::Loading(recovery) = &mut self.phase else { return };
        if let Err(reason) = recovery.answered(&self.root, result) {
            return self.fail(reason);
        }
        if let Some(op) = recovery.request(&self.root) {
            return self.events.push_back(QuorumEvent::Disk { token: 0, op });
        }
        let mut found = core::mem::take(recovery);
        if let Some(reason) = self.objection_to(&found) {
            return self.fail(reason);
        }
        self.founding.bootstrap_records = core::mem::take(&mut found.bootstrap_records);
        let has_records = !self.founding.bootstrap_records.is_empty()
            || found.snapshot.as_ref().is_some_and(|(_, records)| !records.is_empty());
        if self.settings.is_controller && found.log.end() == 0 && has_records {
            self.events.push_back(QuorumEvent::Formatted);
        }
        if found.is_empty() {
            self.phase = QuorumPhase::Discovering(found);
        } else {
            self.founding.inherited = None;
            self.adopt(*found);
        }
    }

    /// The error message if this node must not start with these files.
    fn objection_to(&self, found: &QuorumRecovery) -> Option<String> {
        let (root, directory, own) = (&self.root, &self.storage.directory, self.own.key);
        let voters = found.log.voters_at(i64::MAX).cloned().unwrap_or_default();
        if self.cluster_id.is_none() && !found.is_empty() {
            return Some(format!(
                "{root} has a metadata log, but no meta.properties with a cluster id: restore that \
                 file, or start with an empty directory"
            ));
        }
        if let Some(other) = voters.keys().find(|key| key.directory == own.directory && *key != own)
        {
            return Some(format!(
                "{root} is the directory of {other} or a copy of it, but node.id is {}: correct \
                 node.id, or start with an empty directory",
                own.node
            ));
        }
        if !self.settings.is_controller {
            return self.objection_to_recovery(found);
        }
        if found.has(layout::ELECTION_FILE) && found.election.is_none() {
            return Some(format!(
                "{directory}/quorum-state is corrupt: delete it once the other controllers, if \
                 there are any, have a leader"
            ));
        }
        if found.has_rejected(layout::BOOTSTRAP_FILE) && found.log.end() == 0 {
            return Some(format!("{root}/bootstrap.checkpoint is corrupt: format {root} again"));
        }
        let is_alone = voters.others(own).count() == 0 && self.configured_peers().is_empty();
        let damage = found.damage().filter(|_| is_alone)?;
        Some(format!(
            "the metadata log in {directory} is damaged: {damage}. If the cluster has other \
             controllers, name them in controller.quorum.bootstrap.servers. Otherwise restore the \
             damaged file, or all log directories from one backup"
        ))
    }

    /// Adopts the state found on disk, and removes or truncates unusable files.
    pub(super) fn adopt(&mut self, found: QuorumRecovery) {
        let (damage, directory) = (found.damage(), self.storage.directory.clone());
        self.standing.was_voter = found.has(layout::VOTER_FILE);
        self.standing.needs_repair = found.has(layout::REPAIR_FILE);
        self.storage.open(found.segments, found.snapshots);
        if let Some(damage) = &damage {
            self.warn(format!(
                "the metadata log in {directory} is damaged: {damage}. This node fetches the rest \
                 from the leader, and does not vote until then"
            ));
            self.begin_repair();
        }
        for (name, bytes) in found.rejected {
            if damage.is_some() {
                self.storage.keep_damaged(&name, bytes);
            }
            if layout::parse_snapshot_name(&name).is_some() {
                self.warn(format!("the metadata snapshot {directory}/{name} is corrupt: skipped"));
                self.storage.remove(name);
            }
        }
        for name in found.names {
            let is_repaired = name.ends_with(layout::DAMAGED_SUFFIX) && !self.standing.needs_repair;
            if is_repaired || layout::is_leftover(&name) {
                self.storage.remove(name);
            }
        }
        self.log = found.log;
        match found.end_position {
            Some(position) => self.storage.truncate(self.log.end(), position),
            None => self.storage.restart_at(self.log.end()),
        }
        if let Some((bytes, records)) = found.snapshot {
            self.start_from_snapshot(bytes, records);
        }
        if self.is_just_recovered() {
            self.trust_recovered_log();
        } else {
            self.repair_restored_log();
        }
        if !self.standing.needs_repair {
            self.commits.marked = found.committed;
        }
        self.election = found.election.unwrap_or_default();
        self.phase = QuorumPhase::Preparing;
        self.changed();
    }

    /// Enters the running phase, with no known leader. A former leader does not resume leading in
    /// its old epoch: it may have lost records that its followers have, and would write different
    /// records at the same offset and epoch.
    pub(super) fn begin_running(&mut self) {
        self.phase = QuorumPhase::Running;
        if self.election.epoch < self.log.last().epoch {
            self.election = ElectionState::new(self.log.last().epoch);
        }
        self.report_at = self.after(self.settings.fetch_timeout * 2);
        self.schedule_snapshot();
        self.note_voters(self.log.last() == self.log.start());
        self.suspect_copy();
        self.introduce();
        let is_alone = self.voters().is_only(self.own.key);
        let delay = if is_alone { 0 } else { 3 + self.rank() };
        self.enter(QuorumRole::Unattached(self.turn_at(delay)));
        if planted(Bug::QuorumLeadsAfterRestart) && self.election.leader == Some(self.own.key.node)
        {
            self.become_leader(&[]);
        }
    }
}
