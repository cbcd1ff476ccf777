//! Startup: turns the files found on disk into a running node.

use super::batches::SnapshotContent;
use super::calls::CallPurpose;
use super::commits::SnapshotFile;
use super::describe::CONTROLLER_ENDPOINTS;
use super::founding::FoundingStep;
use super::founding::callers::{self, ClusterCall};
use super::layout::{self, ElectionState};
use super::log::LogPoint;
use super::recovery::QuorumRecovery;
use super::voter_list::VoterListWatch;
use super::voters::VoterSet;
use super::{Quorum, QuorumEvent, QuorumPhase, QuorumRole, generations};
use crate::io::DiskResult;
use crate::planted::{Bug, planted};
use crate::protocol::Call;
use crate::protocol::messages::describe_cluster::DescribeClusterRequest;
use crate::types::{ClusterId, Now, Offset, Uuid};

impl Quorum {
    pub(super) fn continue_loading(&mut self, result: DiskResult) {
        let QuorumPhase::Loading(recovery) = &mut self.phase else { return };
        if let Err(reason) = recovery.answered(&self.own.root, result) {
            return self.fail(reason);
        }
        if let Some(op) = recovery.request(&self.own.root) {
            return self.events.push_back(QuorumEvent::Disk { token: 0, op });
        }
        let mut found = core::mem::take(recovery);
        if let Some(reason) = self.objection_to(&found) {
            return self.fail(reason);
        }
        self.bootstrap_records = core::mem::take(&mut found.bootstrap_records);
        let has_records = !self.bootstrap_records.is_empty()
            || found.snapshot.as_ref().is_some_and(|(_, records)| !records.is_empty());
        if self.own.settings.is_controller && found.log.end() == 0 && has_records {
            self.events.push_back(QuorumEvent::Formatted);
        }
        if found.is_empty() {
            self.phase = QuorumPhase::Discovering(found);
        } else {
            self.founding.take_inherited();
            self.adopt(*found);
        }
    }

    /// The error message if this node must not start with these files.
    fn objection_to(&self, found: &QuorumRecovery) -> Option<String> {
        let (root, directory, own) = (&self.own.root, &self.storage.directory, self.own.key);
        let voters = found.log.voters_at(i64::MAX).cloned().unwrap_or_default();
        if self.own.cluster_id.is_none() && !found.is_empty() {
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
        if !self.own.settings.is_controller {
            return generations::objection_to_recovery(&self.own, &found.log);
        }
        if found.has(layout::EXPECTED_FILE) {
            return Some(callers::was_expected(&self.own));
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
        let is_alone = voters.others(own).count() == 0 && self.own.configured_peers().is_empty();
        let damage = found.damage().filter(|_| is_alone)?;
        Some(format!(
            "the metadata log in {directory} is damaged: {damage}. If the cluster has other \
             controllers, name them in controller.quorum.bootstrap.servers. Otherwise restore the \
             damaged file, or all log directories from one backup"
        ))
    }

    /// Adopts the state found on disk, and removes or truncates unusable files.
    fn adopt(&mut self, found: QuorumRecovery) {
        let (damage, directory) = (found.damage(), self.storage.directory.clone());
        self.standing.load(|name| found.has(name));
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
            let is_repaired =
                name.ends_with(layout::DAMAGED_SUFFIX) && !self.standing.needs_repair();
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
        let actions = match generations::is_just_recovered(&self.own, &self.log) {
            true => self.standing.trust_recovered_log(&self.own),
            false => self.standing.repair_restored_log(&self.own, self.own.voters_in(&self.log)),
        };
        self.carry_out(actions);
        if !self.standing.needs_repair() {
            self.commits.marked = found.committed;
        }
        self.election = found.election.unwrap_or_default();
        self.phase = QuorumPhase::Preparing;
        self.clock.changed();
    }

    /// Enters the running phase, with no known leader. A former leader does not resume leading in
    /// its old epoch: it may have lost records that its followers have, and would write different
    /// records at the same offset and epoch.
    pub(super) fn begin_running(&mut self) {
        self.phase = QuorumPhase::Running;
        if self.election.epoch < self.log.last().epoch {
            self.election = ElectionState::new(self.log.last().epoch);
        }
        self.clock.report_at = self.clock.after(self.own.settings.fetch_timeout * 2);
        self.commits.schedule_snapshot(&self.log, self.clock.now());
        self.voter_list = VoterListWatch::new(&self.own, &self.log, self.clock.now());
        self.standing.suspect_copy(&self.own, self.own.voters_in(&self.log));
        self.introduce();
        let is_alone = self.voters().is_only(self.own.key);
        let delay = if is_alone { 0 } else { 3 + self.rank() };
        self.enter(QuorumRole::Unattached(self.turn_at(delay)));
        if planted(Bug::QuorumLeadsAfterRestart) && self.election.leader == Some(self.own.key.node)
        {
            self.become_leader(&[]);
        }
    }

    /// Asks the configured controllers which cluster they belong to.
    fn introduce(&mut self) {
        let request =
            DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() };
        for address in self.founding.configured_addresses(&self.own) {
            self.call(CallPurpose::Introduction, address, |_| Call::new(1..=2, &request));
        }
    }

    /// Passes on a request that shows an existing cluster, whichever that is.
    pub(super) fn called(&mut self, call: &ClusterCall<'_>) {
        if matches!(self.phase, QuorumPhase::Discovering(_)) {
            self.founding.callers.called_while_empty(&self.own, call);
        } else if self.leadership().is_some() && self.voters().is_only(self.own.key) {
            let is_recovered = generations::has_recovery_between(Offset::ZERO, self.log_end());
            let action = self.founding.callers.called_while_alone(&self.own, is_recovered, call);
            self.carry_out(action);
        }
    }

    pub(super) fn discover(&mut self) {
        match self.founding.decide(&self.own, &mut self.clock) {
            FoundingStep::Found => self.settle_on(None),
            FoundingStep::Join(id) => self.settle_on(Some(id)),
            FoundingStep::Fail(reason) => self.fail(reason),
            FoundingStep::Ask(notices) => {
                self.introduce();
                self.carry_out(notices);
            }
        }
    }

    /// Joins the cluster `existing`, or founds a new one if `existing` is `None`. The cluster id is
    /// stored before the log is created. After a crash in between, the node still counts as empty
    /// and decides again.
    fn settle_on(&mut self, existing: Option<ClusterId>) {
        let QuorumPhase::Discovering(found) = &mut self.phase else { return };
        let (found, is_founder) = (core::mem::take(found), existing.is_none());
        if self.own.cluster_id.is_some() {
            self.begin_log(*found, is_founder);
            // The log may have been deleted while this node is still a voter, so do not vote until
            // caught up.
            if !is_founder && self.own.settings.is_controller {
                self.begin_repair();
            }
            return;
        }
        let id = existing.or(self.own.settings.cluster_id);
        let id = id.unwrap_or_else(|| Uuid::from_random(|| self.prng.next_u64()).into());
        self.own.cluster_id = Some(id);
        self.phase = QuorumPhase::StoringClusterId { found, is_founder };
        self.events.push_back(QuorumEvent::ClusterId(id));
    }

    /// Continues startup. Call once the id from [`QuorumEvent::ClusterId`] and the directory id are
    /// durable.
    pub fn cluster_id_stored(&mut self, now: Now) {
        self.clock.begin_input(now);
        if let QuorumPhase::StoringClusterId { found, is_founder } = &mut self.phase {
            let (found, is_founder) = (core::mem::take(found), *is_founder);
            self.begin_log(*found, is_founder);
            // A static voter has no directory id, so this node may count as a voter whose records
            // it lacks. In a quorum of two it must vote, and the other voter has every commit.
            if !is_founder
                && self.own.settings.is_controller
                && self.own.static_voters.contains(self.own.key)
                && self.own.static_voters.others(self.own.key).count() > 1
            {
                self.begin_repair();
            }
        }
    }

    /// Opens the metadata log. A node that founds the cluster also writes the first snapshot; the
    /// cluster exists once that file has been renamed to its final name.
    fn begin_log(&mut self, found: QuorumRecovery, is_founder: bool) {
        self.adopt(found);
        let (node, cluster) = (self.own.key.node, self.own.cluster_text());
        if !is_founder {
            return self.inform(format!("node {node} joins cluster {cluster}"));
        }
        self.inform(format!("node {node} founds cluster {cluster}"));
        let (id, records) = self.founding.take_inherited().map_or_else(Default::default, |image| {
            (LogPoint { epoch: image.epoch, end: image.end.get().max(1) }, image.records)
        });
        let content = SnapshotContent { voters: Some(VoterSet::new([self.own.entry()])), records };
        let bytes = content.encode(id.epoch, self.clock.timestamp());
        self.install_snapshot(SnapshotFile { id, bytes }, content);
    }
}
