//! The human-readable event log ("story") and the counters of a cluster run.

use core::fmt;
use std::collections::BTreeMap;

use super::faults::ClusterFaultKind;
use super::layout::node_id;
use super::network::{Obstacle, SocketId, SocketUser};
use super::routes::{FramedRequest, frames};
use super::strangers::StrangerKind;
use super::{ClusterWorld, ShardPlace};
use crate::check::partitions_in;
use crate::metadata::{Broker, Image, NO_LEADER, PartitionState};
use crate::protocol::{ApiKey, Message, Request, ResponseHeader, messages};
use crate::types::TopicPartition;

/// Receives the lines of a run's human-readable event log: faults, the nodes' logs, and metadata
/// changes.
pub struct Narrator<'a> {
    pub write: &'a mut dyn FnMut(String),
    /// If set, the event log includes requests and responses.
    pub tells_messages: bool,
}

/// The API and version of a connection's requests, by correlation id.
pub(super) type SentRequests = BTreeMap<i32, (ApiKey, i16)>;

/// Counts of the faults and events in a cluster run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterCounts {
    pub(super) faults: [u64; ClusterFaultKind::ALL.len()],
    pub(super) millis: u64,
    pub(super) grown: u64,
    pub(super) truncations: u64,
    pub(super) rotten_segments: u64,
    pub(super) unclean_elections: u64,
    pub(super) memory_losses: u64,
    pub(super) undecidable: u64,
    pub(crate) given_up: u64,
    pub(super) slow_handovers: u64,
    pub(super) absent_disks: u64,
    elections: u64,
    eligible_elections: u64,
    disk_quorum_elections: u64,
    reassignments: u64,
    pub(super) replacements: u64,
    pub(super) balanced: u64,
    pub(super) even: u64,
    pub(super) uploads: u64,
    pub(super) remote_reads: u64,
    pub(super) old_manifests: u64,
    /// The strangers that have read the owner's object, by kind.
    pub(super) strangers: [u64; StrangerKind::ALL.len()],
    pub(crate) voter_changes: u64,
}

impl ClusterCounts {
    pub(crate) fn named(self) -> impl Iterator<Item = (String, u64)> {
        let counts = [
            ("simulated milliseconds", self.millis),
            ("grown from one broker", self.grown),
            ("truncations", self.truncations),
            ("segments repaired", self.rotten_segments),
            ("leaders elected", self.elections),
            ("eligible leaders elected", self.eligible_elections),
            ("leaders elected by the logs of a disk quorum", self.disk_quorum_elections),
            ("handovers from slow disks", self.slow_handovers),
            ("slow disks that stayed away", self.absent_disks),
            ("unclean elections", self.unclean_elections),
            ("losses of records acknowledged from memory", self.memory_losses),
            ("lost replicas given up", self.given_up),
            ("runs that ended since only a snapshot could lead", self.undecidable),
            ("reassignments ended", self.reassignments),
            ("moves away from fenced brokers, with balancing", self.replacements),
            ("runs whose balancing came to rest", self.balanced),
            ("runs that ended within 10 %", self.even),
            ("segments uploaded", self.uploads),
            ("reads from the bucket", self.remote_reads),
            ("manifests put back", self.old_manifests),
            ("voter changes", self.voter_changes),
        ];
        let kinds = ClusterFaultKind::ALL.iter().map(|(kind, _)| format!("clusters: {kind:?}"));
        let counts = counts.into_iter().map(|(name, count)| (format!("clusters: {name}"), count));
        let strangers = StrangerKind::ALL.iter().map(|kind| format!("clusters: stranger {kind:?}"));
        counts.chain(kinds.zip(self.faults)).chain(strangers.zip(self.strangers))
    }

    pub(super) fn count_change(&mut self, old: &PartitionState, new: &PartitionState) {
        self.elections += u64::from(new.leader != old.leader && new.leader != NO_LEADER);
        self.eligible_elections += u64::from(old.eligible_leaders.contains(&new.leader));
        self.disk_quorum_elections += u64::from(
            old.has_open_disk_quorum() && old.leader == NO_LEADER && new.leader != NO_LEADER,
        );
        self.reassignments += u64::from(old.is_reassigning() && !new.is_reassigning());
    }
}

impl fmt::Display for ShardPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}/{}", node_id(self.node), self.shard)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = |bits: u64| {
            // No host has the highest bit, so only a complement has it.
            let (prefix, bits) = if bits >> 63 == 1 { ("all but ", !bits) } else { ("", bits) };
            let hosts: Vec<_> = (1..64).filter(|host| bits >> (host - 1) & 1 == 1).collect();
            format!("{prefix}{hosts:?}")
        };
        let kind = if self.delay_nanos.is_some() { "delay" } else { "loss" };
        write!(f, "{kind} from {} to {} ({:?})", hosts(self.from), hosts(self.to), self.traffic)
    }
}

fn describe_partition(state: &PartitionState) -> String {
    let PartitionState { leader, leader_epoch, partition_epoch, .. } = state;
    let mut text = format!("leader {leader}, epochs {leader_epoch}/{partition_epoch}");
    let lists = [
        ("replicas", &state.replicas),
        ("in sync", &state.in_sync_replicas),
        ("eligible", &state.eligible_leaders),
        ("last known", &state.last_known_eligible),
        ("disk quorum", &state.disk_quorum),
        ("adding", &state.adding_replicas),
        ("removing", &state.removing_replicas),
    ];
    for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        text += &format!(", {name} {:?}", Vec::from_iter(list.iter().map(|id| id.get())));
    }
    text + if state.is_recovering { ", recovering" } else { "" }
}

fn describe_as<'a, M>(body: &'a [u8], version: i16, is_request: bool) -> String
where
    M: Request<'a> + fmt::Debug,
    M::Response<'a>: fmt::Debug,
{
    let text = match is_request {
        true => format!("{:?}", M::decode(body, version)),
        false => format!("{:?}", <M::Response<'a>>::decode(body, version)),
    };
    let mut parts = text.split("Bytes([");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.filter_map(|part| part.split_once("])")).fold(start, |text, (bytes, rest)| {
        format!("{text}{} bytes{rest}", bytes.split_terminator(',').count())
    })
}

fn describe_message(api: ApiKey, version: i16, body: &[u8], is_request: bool) -> String {
    macro_rules! try_each {
        ($($module:ident::$request:ident),*) => {$(
            if api == <messages::$module::$request<'_> as Request<'_>>::API {
                return describe_as::<messages::$module::$request<'_>>(body, version, is_request);
            }
        )*};
    }
    try_each!(
        produce::ProduceRequest,
        fetch::FetchRequest,
        metadata::MetadataRequest,
        list_offsets::ListOffsetsRequest,
        delete_records::DeleteRecordsRequest,
        offset_commit::OffsetCommitRequest,
        offset_fetch::OffsetFetchRequest,
        init_producer_id::InitProducerIdRequest,
        add_partitions_to_txn::AddPartitionsToTxnRequest,
        txn_offset_commit::TxnOffsetCommitRequest,
        end_txn::EndTxnRequest,
        write_txn_markers::WriteTxnMarkersRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
        share_fetch::ShareFetchRequest,
        share_acknowledge::ShareAcknowledgeRequest,
        initialize_share_group_state::InitializeShareGroupStateRequest,
        read_share_group_state::ReadShareGroupStateRequest,
        write_share_group_state::WriteShareGroupStateRequest,
        read_share_group_state_summary::ReadShareGroupStateSummaryRequest,
        vote::VoteRequest,
        add_raft_voter::AddRaftVoterRequest,
        broker_registration::BrokerRegistrationRequest,
        broker_heartbeat::BrokerHeartbeatRequest,
        alter_partition::AlterPartitionRequest
    );
    format!("{api}{}", if is_request { "Request" } else { "Response" })
}

impl ClusterWorld<'_> {
    pub(super) fn tell(&mut self, line: impl FnOnce(&Self) -> String) {
        if let Some(narrator) = self.narrator.take() {
            let site = self.layout.site.map_or("", |site| ["A ", "B ", "C "][site]);
            let whose = if self.as_stranger.is_some() { "STRANGER " } else { site };
            (narrator.write)(format!("{:9.4} {whose}{}", self.now as f64 / 1e9, line(self)));
            self.narrator = Some(narrator);
        }
    }

    pub(super) fn name_of(&self, id: TopicPartition) -> String {
        let name = self.model.image().and_then(|it| Some(it.topic(id.topic)?.name.to_string()));
        format!("{}-{}", name.unwrap_or_else(|| id.topic.to_string()), id.partition)
    }

    pub(super) fn tell_changes(&mut self, before: &Image, image: &Image) {
        let at = image.at.index;
        for broker in image.brokers.values().filter(|it| before.brokers.get(&it.id) != Some(it)) {
            let Broker { id, epoch, is_fenced, is_shutting_down, .. } = broker;
            let state = if *is_shutting_down { "shutting down" } else { "active" };
            let state = if *is_fenced { "fenced" } else { state };
            self.tell(|_| format!("@{at} broker {id}: epoch {epoch}, {state}"));
        }
        for (one, other, verb) in [(before, image, "deleted"), (image, before, "created")] {
            for topic in one.topics().filter(|topic| other.topic(topic.id).is_none()) {
                self.tell(|_| format!("@{at} topic {} ({}) {verb}", topic.name, topic.id));
            }
        }
        for (id, state) in partitions_in(image).filter(|(id, it)| before.partition(*id) != Some(it))
        {
            self.tell(|world| {
                format!("@{at} {}: {}", world.name_of(id), describe_partition(state))
            });
        }
    }

    pub(super) fn tell_frames(&mut self, from: SocketId, bytes: &[u8]) {
        if !self.narrator.as_ref().is_some_and(|narrator| narrator.tells_messages) {
            return;
        }
        let [source, target] = [from, from ^ 1].map(|id| match self.network.sockets[id].user {
            SocketUser::Client(client) => format!("client {client}"),
            SocketUser::Shard(place, _) => place.to_string(),
            _ => format!("host {}", node_id(self.network.sockets[id].host)),
        });
        for frame in frames(bytes) {
            let requests = &mut self.network.sockets[from & !1].requests;
            let text = if from.is_multiple_of(2) {
                let FramedRequest { api, version, correlation, body } = FramedRequest::new(frame);
                requests.insert(correlation, (api, version));
                describe_message(api, version, body, true)
            } else {
                let correlation = i32::from_be_bytes(*frame[4..].first_chunk().expect("a header"));
                let Some((api, version)) = requests.remove(&correlation) else { continue };
                let split = ResponseHeader::split_frame(&frame[4..], api, version);
                describe_message(api, version, split.map_or(&[], |(_, body)| body), false)
            };
            self.tell(|_| format!("  {source} > {target} #{}: {text}", from / 2));
        }
    }

    /// Writes the state of all quorum voters and replicas to the run's event log. Called after a
    /// failure.
    pub(super) fn tell_state(&mut self) {
        let mut lines = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let quorum = node.shard(0).and_then(|shard| shard.quorum()).map(|it| {
                let (epoch, leader) = (it.epoch(), it.leader().map(|(id, _)| id));
                let (voters, end, committed) = (it.voter_ids(), it.log_end(), it.high_watermark());
                format!("epoch {epoch}, leader {leader:?} of {voters:?}, {committed:?} of {end}")
            });
            let (serves, quorum) = (node.is_serving(), quorum.unwrap_or_default());
            lines.push(format!("node {}: serving {serves}, quorum: {quorum}", node_id(index)));
        }
        for (id, state) in self.model.image().iter().flat_map(|image| partitions_in(image)) {
            lines.push(format!("{}: {}", self.name_of(id), describe_partition(state)));
            for (index, node) in self.nodes.iter().enumerate() {
                let Some(it) = node.replica(id) else { continue };
                let (name, node, epoch) = (self.name_of(id), node_id(index), it.leader_epoch);
                let (start, stable) = (it.log.start_offset(), it.last_stable().offset);
                let (high, durable) = (it.high_watermark().offset, it.durable_end().offset);
                lines.push(format!(
                    "  {name} on node {node}: epoch {epoch}, start {start}, stable {stable}, high \
                     watermark {high}, durable {durable}, end {}, {:?}",
                    it.end().offset,
                    Vec::from_iter(it.epochs.entries().iter().map(|it| (it.0.get(), it.1.get())))
                ));
            }
        }
        lines.into_iter().for_each(|line| self.tell(|_| format!("STATE {line}")));
    }
}
