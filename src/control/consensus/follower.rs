//! The follower side of voters and observers: finding the leader, and replicating its log and
//! snapshots.

use core::time::Duration;

use super::batches::SnapshotContent;
use super::calls::{CallPurpose, SentCall, decoded, error_of, millis};
use super::commits::SnapshotFile;
use super::layout::{ElectionState, FILE_BYTES_MAX, METADATA_TOPIC, METADATA_TOPIC_ID};
use super::log::LogPoint;
use super::requests::only;
use super::voters::address;
use super::{Quorum, QuorumRole, generations};
use crate::planted::{Bug, planted};
use crate::protocol::messages::fetch::{self, FetchRequest, FetchResponse};
use crate::protocol::messages::fetch_snapshot::{
    FetchSnapshotRequest, FetchSnapshotResponse, PartitionSnapshot, SnapshotId, TopicSnapshot,
};
use crate::protocol::{Array, Call, CallFailure, CallResult, ErrorCode};
use crate::record::{Batch, Batches};
use crate::types::{Address, Instant, NodeId};

const CLOCK_DIFFERENCE_SECONDS_MAX: u64 = 30;

#[derive(Debug)]
pub(super) struct LeaderContact {
    pub(super) address: Address,
    expires_at: Instant,
    /// Set once the leader has responded. From then on, this node rejects pre-votes.
    pub(super) has_fetched: bool,
    /// Whether the log in memory has reached the high watermark of the last response.
    pub(super) is_caught_up: bool,
    download: Option<SnapshotFile>,
}

fn bytes_limit(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

impl Quorum {
    pub(super) fn become_follower(&mut self, leader: NodeId, address: Address, has_fetched: bool) {
        self.set_election(ElectionState { leader: Some(leader), ..self.election });
        self.last_leader = Some(address.clone());
        let expires_at = self.clock.after(self.own.settings.fetch_timeout);
        let contact =
            LeaderContact { address, expires_at, has_fetched, is_caught_up: false, download: None };
        self.enter(QuorumRole::Follower(contact));
    }

    /// Whether a fetch may be sent. The fetch offset acknowledges all earlier records to the
    /// leader, so those records must be durable first.
    fn may_fetch(&self) -> bool {
        (self.storage.is_settled() || planted(Bug::QuorumFetchesUnsynced))
            && !self.standing.may_be_copy()
    }

    pub(super) fn follow(&mut self) {
        let QuorumRole::Follower(contact) = &self.role else { return };
        let (address, is_caught_up) = (contact.address.clone(), contact.is_caught_up);
        let download = contact.download.as_ref().map(|file| (file.id, file.bytes.len()));
        if self.clock.is_due(contact.expires_at) {
            return self.lose_leader();
        }
        if !self.may_fetch() || !self.calls.is_free(CallPurpose::Fetch, &address, &mut self.clock) {
            return;
        }
        if is_caught_up {
            self.try_listed_addresses(&address);
        }
        if let Some((id, position)) = download {
            self.call(CallPurpose::FetchSnapshot, address, |it| it.snapshot_call(id, position));
        } else {
            let call = self.fetch_call(self.own.fetch_wait(), self.own.settings.fetch_bytes_max);
            self.call(CallPurpose::Fetch, address, |_| call);
        }
    }

    /// A name other than the leader's own may lead to another node later, and new connections to the
    /// controller would then fail. So the follower changes to a listed address once that responds.
    fn try_listed_addresses(&mut self, in_use: &Address) {
        let leader = self.election.leader.and_then(|leader| self.voters().get(leader));
        let mut listed = leader.map(|voter| self.own.addresses_of(voter)).unwrap_or_default();
        if !listed.contains(in_use) {
            listed.retain(|at| Some(at) != self.own.address().as_ref());
            self.seek_at(listed);
        }
    }

    /// Asks all known controllers in parallel which node leads, so that an unresponsive controller
    /// causes no delay.
    pub(super) fn seek_leader(&mut self) {
        if self.leader_id() >= 0 {
            return;
        }
        if self.clock.is_report_due() {
            self.report_no_leader();
        }
        if !self.may_fetch()
            || (self.voters().is_only(self.own.key) && self.standing.may_vote(&self.own))
        {
            return;
        }
        let mut addresses = self.founding.configured_addresses(&self.own);
        addresses.extend(self.other_voters(|_| true).into_iter().map(|(_, address)| address));
        addresses.extend(self.last_leader.clone());
        // `possible_rivals` holds host names, and a call to a resolved IP address would not clear
        // an entry, so call the names too.
        addresses.extend_from_slice(self.standing.possible_rivals());
        self.seek_at(addresses);
    }

    fn seek_at(&mut self, addresses: Vec<Address>) {
        for address in addresses {
            self.call(CallPurpose::Seek, address, |it| it.fetch_call(Duration::ZERO, 1));
        }
    }

    fn report_no_leader(&mut self) {
        let (voters, own) = (self.voters(), self.own.key);
        if !voters.contains(own) && self.founding.is_among_strangers(&self.own) {
            return self.fail(self.founding.stranger_refusal(&self.own));
        }
        let mut parts = vec!["the metadata quorum has no leader that this node reaches".to_owned()];
        if !voters.is_empty() {
            parts
                .push(format!("it needs a majority, {} of the voters {voters}", voters.majority()));
        }
        parts.extend(self.problems.iter().map(|(at, problem)| format!("{at}: {problem}")));
        if self.own.settings.is_controller && (self.standing.needs_repair() || self.log.end() == 0)
        {
            parts.push(
                "this node has no complete metadata log and cannot stand in for a voter: start \
                 the other voters, or restore its directory. If most voters are marked as restored, \
                 delete their files `restored` and `__cluster_metadata-0/needs-repair`"
                    .to_owned(),
            );
        }
        if self.log.end() > 0 {
            parts.push(
                "if most voters are lost for good, see `millstream cluster recover --help`"
                    .to_owned(),
            );
        }
        self.warn(parts.join("; "));
    }

    fn fetch_call(&self, wait: Duration, bytes_max: usize) -> Call {
        let (last, max_bytes) = (self.log.last(), bytes_limit(bytes_max));
        let high_watermark = self.commits.high_watermark.filter(|_| !self.standing.needs_repair());
        let partitions = [fetch::FetchPartition {
            current_leader_epoch: self.election.epoch,
            fetch_offset: last.end,
            last_fetched_epoch: last.epoch,
            partition_max_bytes: max_bytes,
            replica_directory_id: self.own.key.directory,
            high_watermark: high_watermark.unwrap_or(-1),
            ..Default::default()
        }];
        let topics = [fetch::FetchTopic {
            topic: METADATA_TOPIC,
            topic_id: METADATA_TOPIC_ID,
            partitions: Array::new(&partitions),
        }];
        let (cluster_id, replica_id) = (self.own.cluster_text(), self.own.key.node.get());
        let request = FetchRequest {
            cluster_id: Some(&cluster_id),
            replica_id,
            replica_state: fetch::ReplicaState { replica_id, replica_epoch: -1 },
            max_wait_ms: millis(wait),
            max_bytes,
            topics: Array::new(&topics),
            ..FetchRequest::default()
        };
        Call::new(13..=18, &request)
    }

    /// Records a failed fetch. `is_final` means that the peer is certainly not the leader, because
    /// it responded with an error or refused the connection.
    fn fetch_failed(&mut self, call: &SentCall, problem: String, is_final: bool) {
        self.problems.insert(call.address.clone(), problem);
        self.standing.dismiss_rival(&call.address);
        let is_to_leader = call.is_current && call.purpose != CallPurpose::Seek;
        if is_final && is_to_leader {
            self.lose_leader();
        }
    }

    fn fetch_refused(&mut self, call: &SentCall, error: ErrorCode) {
        let problem = match error {
            ErrorCode::InconsistentClusterId => {
                self.founding.met_stranger(&call.address);
                "it belongs to another cluster"
            }
            ErrorCode::BrokerNotAvailable => "it is starting or stopping",
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch => "it runs, but does not lead",
            ErrorCode::ClusterAuthorizationFailed => {
                "it denies this node the metadata log: name a controller listener, and add this \
                 node's principal to super.users there or allow it CLUSTER_ACTION on the cluster"
            }
            ErrorCode::UnknownTopicId => {
                "it does not serve the metadata log: is this a controller listener?"
            }
            other => other.name(),
        };
        self.fetch_failed(call, problem.to_owned(), true);
    }

    fn fetch_unanswered(&mut self, call: &SentCall, failure: CallFailure) {
        self.fetch_failed(call, failure.to_string(), failure == CallFailure::Refused);
    }

    pub(super) fn fetch_answered(&mut self, call: &SentCall, result: CallResult<'_>) {
        let response = match decoded::<FetchResponse<'_>>(result) {
            Ok(response) => response,
            Err(failure) => return self.fetch_unanswered(call, failure),
        };
        let partition = only(response.responses).and_then(|topic| only(topic.partitions));
        let Some(partition) = partition.filter(|_| response.error_code == 0) else {
            return self.fetch_refused(call, error_of(response.error_code));
        };
        let fetch::LeaderIdAndEpoch { leader_id, leader_epoch } = partition.current_leader;
        if leader_epoch >= 0 {
            self.founding.met_cluster();
        }
        if self.ends_as_superseded(&call.address, leader_epoch) {
            return;
        }
        if self.standing.possible_rivals().contains(&call.address)
            && let Some(reason) =
                generations::rival(&self.own, self.epoch(), &call.address, leader_epoch, leader_id)
        {
            return self.fail(reason);
        }
        if partition.error_code != 0 {
            self.fetch_refused(call, error_of(partition.error_code));
            let hint = only(response.node_endpoints).and_then(|at| address(at.host, at.port));
            self.infer_pre_vote(call, leader_id);
            return self.observe(leader_epoch, leader_id, hint);
        }
        let leader = NodeId::new(leader_id);
        if !call.is_current || leader_epoch != self.election.epoch || leader_id < 0 {
            return;
        }
        if self.contradicts_history(leader, &partition) {
            let problem = "it leads, but lacks committed records that this node has";
            self.warn(format!("not following the controller at {}: {problem}", call.address));
            return self.fetch_failed(call, problem.to_owned(), true);
        }
        self.problems.clear();
        self.report_leader(leader);
        if call.purpose == CallPurpose::Seek {
            self.become_follower(leader, call.address.clone(), true);
        } else if self.copy_from_leader(&partition) {
            self.leader_answered(call);
        } else {
            self.warn(format!("the leader at {} sent a corrupt metadata batch", call.address));
        }
    }

    fn leader_answered(&mut self, call: &SentCall) {
        self.calls.pause(self.clock.now(), call, Duration::ZERO);
        let expires_at = self.clock.after(self.own.settings.fetch_timeout);
        if let QuorumRole::Follower(contact) = &mut self.role {
            (contact.expires_at, contact.has_fetched) = (expires_at, true);
        }
    }

    /// The offset to which a response asks this node to truncate.
    fn divergence(&self, partition: &fetch::PartitionData<'_>) -> Option<i64> {
        let fetch::EpochEndOffset { epoch, end_offset } = partition.diverging_epoch;
        (epoch >= 0).then(|| self.log.end_of_epoch(epoch).end.min(end_offset))
    }

    /// Whether the response contradicts this node's committed records, or names a different leader
    /// for the current epoch. That happens only if the responding controller's directory was
    /// emptied or restored from a backup, and it then led a quorum of its own.
    fn contradicts_history(&self, leader: NodeId, partition: &fetch::PartitionData<'_>) -> bool {
        let snapshot = Some(partition.snapshot_id.end_offset).filter(|end| *end >= 0);
        let end = self.divergence(partition).or(snapshot);
        end.is_some_and(|end| end < self.commits.known())
            || self.election.leader.is_some_and(|known| known != leader)
    }

    /// Applies a fetch response to the log. Returns false if the response is unusable.
    fn copy_from_leader(&mut self, partition: &fetch::PartitionData<'_>) -> bool {
        let fetch::SnapshotId { end_offset: end, epoch } = partition.snapshot_id;
        let (mut download, mut is_caught_up) = (None, false);
        if let Some(offset) = self.divergence(partition) {
            let Some(position) = self.log.truncate(offset) else { return false };
            if !planted(Bug::QuorumTruncatesInMemory) {
                self.storage.truncate(self.log.end(), position);
            }
        } else if end >= 0 {
            if end == 0 || !(0..=self.election.epoch).contains(&epoch) {
                return false;
            }
            download = Some(SnapshotFile { id: LogPoint { epoch, end }, bytes: Vec::new() });
        } else {
            // Kafka cuts a response off at the size limit, so the last batch may be incomplete.
            let mut batches = Batches::new(partition.records.unwrap_or_default().bytes());
            batches.clone().take(1).for_each(|first| self.compare_clocks(&first));
            if !batches.all(|batch| self.append_batch(&batch)) {
                return false;
            }
            if partition.high_watermark >= 0 {
                self.commits.raise(partition.high_watermark.min(self.log.end()));
                is_caught_up = partition.high_watermark <= self.log.end();
            }
        }
        if let QuorumRole::Follower(contact) = &mut self.role {
            (contact.download, contact.is_caught_up) = (download, is_caught_up);
        }
        true
    }

    /// Warns if this node's clock differs from the leader's. A caught-up follower receives each
    /// batch right after the leader timestamps it, so the batch's timestamp is about the leader's
    /// current time.
    fn compare_clocks(&mut self, batch: &Batch<'_>) {
        let QuorumRole::Follower(contact) = &self.role else { return };
        let (header, epoch) = (batch.header(), self.election.epoch);
        let is_fresh = contact.is_caught_up
            && self.clock.now() < contact.expires_at
            && header.leader_epoch.get() == epoch;
        let seconds = self.clock.timestamp().get().abs_diff(header.max_timestamp.get()) / 1000;
        if is_fresh
            && seconds > CLOCK_DIFFERENCE_SECONDS_MAX
            && self.clock_warning_epoch.replace(epoch) != Some(epoch)
        {
            self.warn(format!(
                "the clocks of this node and of node {} are {seconds} s apart: retention and \
                 transaction timeouts shift by that much when a leader changes. Synchronize them by NTP",
                self.leader_id()
            ));
        }
    }

    fn snapshot_call(&self, id: LogPoint, position: usize) -> Call {
        let partitions = [PartitionSnapshot {
            partition: 0,
            current_leader_epoch: self.election.epoch,
            snapshot_id: SnapshotId { end_offset: id.end, epoch: id.epoch },
            position: position as i64,
            replica_directory_id: self.own.key.directory,
        }];
        let topics = [TopicSnapshot { name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
        let cluster_id = self.own.cluster_text();
        let request = FetchSnapshotRequest {
            cluster_id: Some(&cluster_id),
            replica_id: self.own.key.node.get(),
            max_bytes: bytes_limit(self.own.settings.snapshot_fetch_bytes_max),
            topics: Array::new(&topics),
        };
        Call::new(0..=1, &request)
    }

    /// Handles a `FetchSnapshot` response. An error ends the download; the next fetch finds out
    /// what has changed.
    pub(super) fn snapshot_part_answered(&mut self, call: &SentCall, result: CallResult<'_>) {
        let response = match decoded::<FetchSnapshotResponse<'_>>(result) {
            Ok(response) => response,
            Err(failure) => return self.fetch_unanswered(call, failure),
        };
        let QuorumRole::Follower(contact) = &mut self.role else { return };
        let Some(mut file) = contact.download.take_if(|_| call.is_current) else { return };
        let part = only(response.topics).and_then(|topic| only(topic.partitions)).filter(|part| {
            part.error_code == 0
                && part.snapshot_id == SnapshotId { end_offset: file.id.end, epoch: file.id.epoch }
                && part.position == file.bytes.len() as i64
                && part.size <= FILE_BYTES_MAX as i64
                && !part.unaligned_records.is_empty()
        });
        let Some(part) = part else { return };
        file.bytes.extend_from_slice(part.unaligned_records.bytes());
        if (file.bytes.len() as i64) < part.size {
            contact.download = Some(file);
        } else if let Some(content) = SnapshotContent::decode(&file.bytes) {
            self.inform(format!("fetched the metadata snapshot at offset {}", file.id.end));
            self.install_snapshot(file, content);
        } else {
            return self.warn(format!("the leader at {} sent a corrupt snapshot", call.address));
        }
        self.leader_answered(call);
    }
}
