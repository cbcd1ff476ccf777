//! The invariants of the quorum. Votes and acknowledgements are observed in the messages that nodes
//! send.

use std::collections::BTreeMap;

use super::node::QuorumNode;
use crate::consensus::batches::{SnapshotContent, inspect};
use crate::consensus::generations::{has_recovery_between, is_recovery_point};
use crate::consensus::log::LogPoint;
use crate::consensus::requests::only;
use crate::consensus::voters::{ReplicaKey, VoterSet};
use crate::consensus::{Quorum, QuorumEvent, QuorumPhase, QuorumRole};
use crate::protocol::messages::fetch::FetchRequest;
use crate::protocol::messages::vote::{self, VoteRequest, VoteResponse};
use crate::protocol::{ApiKey, Call, Message};
use crate::record::crc32c;
use crate::trace::Event;
use crate::types::{ClusterId, Instant, NodeId, Offset, Uuid};

#[derive(Debug, Default)]
pub(super) struct QuorumLedger {
    cluster_id: Option<ClusterId>,
    leaders: BTreeMap<i32, NodeId>,
    /// For each epoch, the leader and the number of the process run (`life`) in which it led.
    lives: BTreeMap<i32, (ReplicaKey, u64)>,
    votes: BTreeMap<(i32, ReplicaKey), NodeId>,
    acknowledged: BTreeMap<(i32, ReplicaKey), i64>,
    /// The epoch and checksum of each committed batch, by end offset.
    batches: BTreeMap<i64, (i32, u32)>,
    /// The high watermark that the leader of each epoch has reached.
    commits: BTreeMap<i32, i64>,
    pub(super) voter_sets: BTreeMap<i64, VoterSet>,
    /// For each offset, the checksum of all records up to it. Every node must compute the same
    /// value.
    checksums: BTreeMap<i64, u32>,
}

fn holds(quorum: &Quorum, point: LogPoint) -> bool {
    point.end <= quorum.log.start().end
        || quorum.log.since(point.end - 1).next().is_some_and(|batch| batch.point == point)
}

fn durable_end(node: &QuorumNode, quorum: &Quorum) -> i64 {
    quorum.storage.synced().min(node.promises.unsynced.unwrap_or(i64::MAX))
}

/// The candidacy in a `Vote` call; `None` for pre-votes and other calls.
fn candidacy(call: &Call) -> Option<vote::PartitionData> {
    let (version, body) = (call.api() == ApiKey::Vote).then(|| call.newest())?;
    let request = VoteRequest::decode(body, version).ok()?;
    only(only(request.topics)?.partitions).filter(|partition| !partition.pre_vote)
}

/// The entry of `voter` in an epoch. Static voters have no directory id.
fn entry_of<T: Copy>(
    map: &BTreeMap<(i32, ReplicaKey), T>,
    epoch: i32,
    voter: ReplicaKey,
) -> Option<T> {
    let ((found, key), value) = map.range((epoch, voter)..).next()?;
    let is_voter = *key == voter || (voter.directory == Uuid::ZERO && key.node == voter.node);
    (*found == epoch && is_voter).then_some(*value)
}

impl QuorumLedger {
    /// Clears the votes of a node that sets its log aside. Such a node loses its vote state too,
    /// and abstains until it has caught up.
    pub(super) fn forget_votes(&mut self, voter: ReplicaKey) {
        self.votes.retain(|(_, key), _| *key != voter);
    }

    fn note_vote(&mut self, node: &mut QuorumNode, asked: &vote::PartitionData) {
        let candidate = NodeId::new(asked.replica_id);
        let first = *self.votes.entry((asked.replica_epoch, node.key)).or_insert(candidate);
        assert_eq!(first, candidate, "a voter has one vote in an epoch");
        node.promises.epoch = node.promises.epoch.max(asked.replica_epoch);
    }

    pub(super) fn note_granted_vote(
        &mut self,
        node: &mut QuorumNode,
        call: &Call,
        body: &[u8],
    ) -> bool {
        let Some(asked) = candidacy(call) else { return false };
        let topic = only(VoteResponse::decode(body, call.newest().0).unwrap().topics);
        let is_granted = topic.is_some_and(|topic| only(topic.partitions).unwrap().vote_granted);
        if is_granted {
            self.note_vote(node, &asked);
        }
        is_granted
    }

    fn check_call(&mut self, node: &mut QuorumNode, call: &Call) {
        if let Some(asked) = candidacy(call) {
            self.note_vote(node, &asked);
        }
        let is_adding = call.api() == ApiKey::AddRaftVoter;
        assert!(!(is_adding && node.promises.was_voter), "a removed voter stays removed");
        if call.api() != ApiKey::Fetch {
            return;
        }
        let (version, body) = call.newest();
        let topic = only(FetchRequest::decode(body, version).unwrap().topics).unwrap();
        let fetch = only(topic.partitions).unwrap();
        let (epoch, end) = (fetch.current_leader_epoch, fetch.fetch_offset);
        let durable = durable_end(node, node.quorum.as_ref().unwrap());
        assert!(end <= durable, "a fetch names a synced offset");
        let highest = self.acknowledged.entry((epoch, node.key)).or_default();
        *highest = end.max(*highest);
        node.promises.acknowledged = LogPoint { epoch: fetch.last_fetched_epoch, end };
        node.promises.epoch = node.promises.epoch.max(epoch);
    }

    /// Checks an event from the quorum against the invariants, and applies it to the simulated
    /// node.
    pub(super) fn check_event(&mut self, node: &mut QuorumNode, event: &QuorumEvent) {
        let (quorum, run) = (node.quorum.as_ref().unwrap(), &mut node.run);
        match event {
            QuorumEvent::Call { call, .. } => self.check_call(node, call),
            QuorumEvent::Snapshot { end, epoch, records }
            | QuorumEvent::Committed { end, epoch, records } => {
                if matches!(event, QuorumEvent::Snapshot { .. }) {
                    assert!(!run.is_elected, "a leader loads no snapshot");
                    run.checksum = u32::from_be_bytes(*records[0].first_chunk().unwrap());
                } else {
                    for record in records {
                        run.checksum = run.checksum.rotate_left(5) ^ crc32c(record);
                    }
                }
                assert!(end.get() >= run.applied.end, "a host never goes back");
                run.applied = LogPoint { epoch: *epoch, end: end.get() };
                let first = *self.checksums.entry(end.get()).or_insert(run.checksum);
                assert_eq!(first, run.checksum, "hosts are equal at equal offsets");
                assert!(end.get() <= durable_end(node, quorum), "a host gets synced records");
            }
            QuorumEvent::Elected => {
                assert!(!run.is_elected && run.applied.epoch == quorum.epoch());
                run.is_elected = true;
            }
            QuorumEvent::Resigned => assert!(core::mem::take(&mut run.is_elected)),
            QuorumEvent::Log(Event::ClusterProblem(text)) => {
                let is_damage = text.contains("damaged") || text.contains("corrupt");
                assert!(!is_damage || node.promises.has_rotted, "a crash damages nothing: {text}");
                assert!(!text.contains("lacks committed"), "no truncation of commits: {text}");
            }
            _ => {}
        }
    }

    pub(super) fn check_node(&mut self, node: &mut QuorumNode, now: Instant) {
        let Some(quorum) = node.quorum.take() else { return };
        if matches!(quorum.phase, QuorumPhase::Running) {
            self.check_election(node, &quorum, now);
            self.check_commits(node, &quorum);
            self.check_voters_and_snapshot(node, &quorum);
            let has_all = holds(&quorum, node.promises.acknowledged);
            assert!(has_all || node.run.has_started, "a restart keeps acknowledged records");
            node.run.has_started = true;
            let is_follower = matches!(&quorum.role, QuorumRole::Follower(at) if at.is_caught_up);
            if quorum.storage.is_settled() {
                node.promises.was_voter |= quorum.standing.was_voter();
                node.promises.is_incomplete &= !is_follower || quorum.standing.needs_repair();
            }
        }
        if node.run.has_started && !holds(&quorum, node.promises.acknowledged) {
            node.promises.acknowledged = LogPoint::default();
        }
        node.quorum = Some(quorum);
    }

    fn check_election(&mut self, node: &mut QuorumNode, quorum: &Quorum, now: Instant) {
        let (epoch, cluster_id) = (quorum.epoch(), quorum.cluster_id().unwrap());
        assert!(epoch >= node.promises.epoch, "epochs never fall");
        if let Some(candidate) = self.votes.get(&(epoch, node.key)) {
            let voted = quorum.election.voted.map(|key| key.node);
            assert_eq!(voted, Some(*candidate), "a vote lasts");
        }
        if let Some(leader) = quorum.election.leader {
            assert_eq!(*self.leaders.entry(epoch).or_insert(leader), leader, "one leader an epoch");
        }
        if quorum.leadership().is_none() || quorum.voters().is_only(node.key) {
            node.run.needed_at = now;
        }
        let is_needed = now.since(node.run.needed_at) < node.settings.fetch_timeout * 2;
        assert!(is_needed, "a leader without a majority resigns");
        // Peers learn of a leader only after its election state is stored.
        if quorum.leadership().is_none() || quorum.storage.is_storing_election() {
            return;
        }
        assert_eq!(*self.cluster_id.get_or_insert(cluster_id), cluster_id, "one cluster");
        if let Some((_, life)) = self.lives.insert(epoch, (node.key, node.life)) {
            return assert_eq!(life, node.life, "nobody leads in an epoch of an earlier run");
        }
        let has_voted = |key: ReplicaKey| {
            key.node == node.key.node || entry_of(&self.votes, epoch, key) == Some(node.key.node)
        };
        assert!(quorum.voters().has_majority(has_voted), "a leader has a majority of votes");
        if let Some((epoch, end)) = self.commits.range(..epoch).next_back() {
            let committed = LogPoint { epoch: *epoch, end: *end };
            assert!(holds(quorum, committed), "a leader has all committed records");
        }
    }

    fn check_commits(&mut self, node: &mut QuorumNode, quorum: &Quorum) {
        let (before, epoch) = (node.run.high_watermark, quorum.epoch());
        let end = quorum.commits.high_watermark.unwrap_or(0);
        assert!(before <= end && end <= quorum.log.end(), "the high watermark stays in the log");
        node.run.high_watermark = end;
        if end > before && self.lives.get(&epoch) == Some(&(node.key, node.life)) {
            assert!(holds(quorum, LogPoint { epoch, end }), "a leader commits in its own epoch");
            let has_synced = |key: ReplicaKey| match key.node == node.key.node {
                true => durable_end(node, quorum) >= end,
                false => entry_of(&self.acknowledged, epoch, key) >= Some(end),
            };
            // The tick may have appended a new voter set after advancing the high watermark.
            let sets = [&node.run.voters, quorum.voters()];
            assert!(sets.iter().any(|set| set.has_majority(has_synced)), "a majority has synced");
            self.commits.insert(epoch, end);
        }
        for logged in quorum.log.since(before).take_while(|logged| logged.point.end <= end) {
            let own = (logged.point.epoch, logged.batch().header().crc);
            let first = *self.batches.entry(logged.point.end).or_insert_with(|| {
                assert_eq!(self.commits.get(&epoch), Some(&end), "only leaders commit");
                let voters = inspect(&logged.batch()).unwrap().voters;
                self.voter_sets.extend(voters.map(|voters| (logged.point.end, voters)));
                own
            });
            assert_eq!(first, own, "logs are equal below the high watermark");
        }
    }

    fn check_voters_and_snapshot(&self, node: &mut QuorumNode, quorum: &Quorum) {
        let (sets, start) = (quorum.log.voter_sets(), quorum.log.start());
        assert!(sets.iter().all(|(end, _)| *end <= quorum.log.end()), "the voters are in the log");
        if node.run.voters != *quorum.voters() {
            node.run.voters = quorum.voters().clone();
            if let [.., (end, before), (_, latest)] = sets {
                let is_committed = *end <= start.end || self.voter_sets.get(end) == Some(before);
                assert!(is_committed, "at most one set of voters is uncommitted");
                let count =
                    |a: &VoterSet, b: &VoterSet| a.keys().filter(|k| !b.contains(*k)).count();
                assert!(count(before, latest) + count(latest, before) <= 1, "one voter at a time");
            }
        }
        let snapshot = quorum.commits.snapshot.as_ref();
        let Some(file) = snapshot.filter(|file| file.id != node.run.snapshot) else { return };
        assert!(start == file.id || start == node.run.snapshot, "the log starts at a snapshot");
        node.run.snapshot = file.id;
        if is_recovery_point(file.id.end) {
            return;
        }
        // A snapshot inherited from a standalone broker has no batch before it to compare with.
        if let Some((end, (epoch, _))) = self.batches.range(..=file.id.end).next_back() {
            assert_eq!(file.id, LogPoint { epoch: *epoch, end: *end }, "snapshots are committed");
        }
        let voters = self.voter_sets.range(..=file.id.end).next_back();
        let is_current =
            |end: i64| !has_recovery_between(Offset::new(end), Offset::new(file.id.end));
        if let Some((_, voters)) = voters.filter(|(end, _)| is_current(**end)) {
            let stored = SnapshotContent::decode(&file.bytes).unwrap().voters;
            assert_eq!(stored.as_ref(), Some(voters), "a snapshot has the voters of its offset");
        }
    }
}
