//! Lets a node with an empty directory join an existing cluster or found a new one, without a
//! `storage format` step.
//!
//! A node founds a cluster only if it is among the configured controllers, all the others report an
//! empty directory, and none of them has a lower node id. A majority is not enough: a majority with
//! wiped disks could found a second cluster.

mod names;

use std::collections::BTreeMap;

use self::names::ServerNames;
use super::batches::SnapshotContent;
use super::calls::{CallPurpose, SentCall, decoded, error_of};
use super::commits::SnapshotFile;
use super::describe::CONTROLLER_ENDPOINTS;
use super::log::LogPoint;
use super::recovery::QuorumRecovery;
use super::requests::only;
use super::voters::{ReplicaKey, VoterSet, is_loopback};
use super::{InheritedImage, Quorum, QuorumEvent, QuorumPhase};
use crate::planted::{Bug, planted};
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::{Call, CallFailure, CallResult, ErrorCode};
use crate::types::{Address, ClusterId, Now, Uuid};

const SETTINGS: &str = "controller.quorum.voters, controller.quorum.bootstrap.servers or --join";

/// The latest result of asking a configured controller for its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Introduction {
    Empty(ReplicaKey),
    /// The node has a standalone broker's data, and is about to found a cluster with that data.
    Standalone(ReplicaKey),
    /// The node is starting or stopping.
    Busy,
    Member(ClusterId),
    /// The node belongs to another cluster. Holds that cluster's id, if known.
    Stranger(Option<ClusterId>),
    /// The call has failed.
    Absent(CallFailure),
    Problem(String),
}

#[derive(Debug, Default)]
pub(super) struct FoundingState {
    pub(super) inherited: Option<InheritedImage>,
    pub(super) bootstrap_records: Vec<Vec<u8>>,
    is_forbidden: bool,
    answers: BTreeMap<Address, Introduction>,
    names: ServerNames,
    /// Set once a controller of this node's cluster has responded since startup.
    pub(super) has_met_cluster: bool,
}

impl FoundingState {
    pub(super) fn new(inherited: Option<InheritedImage>) -> Self {
        Self { inherited, ..Self::default() }
    }

    /// Whether this node may report itself as empty, which allows other nodes to found a cluster.
    pub(super) fn is_blank(&self) -> bool {
        self.inherited.is_none() && !self.is_forbidden
    }
}

impl Quorum {
    /// Declares that the node already has data of a cluster. If the metadata log is missing, the
    /// node then fetches it or fails, but never founds a new cluster. Call this before any other
    /// input.
    pub fn forbid_founding(&mut self) {
        self.founding.is_forbidden = true;
    }

    /// Whether an address is this node's own, judging by the settings alone.
    fn is_own(&self, address: &Address) -> bool {
        let bound = self.settings.controller_listeners.iter().map(|listener| &listener.endpoint);
        self.own.endpoints.iter().chain(bound).any(|at| {
            let is_host = at.host.eq_ignore_ascii_case(&address.host);
            at.port == address.port && (is_host || (is_loopback(address) && at.is_wildcard()))
        })
    }

    /// The configured controllers, except the entries known to be this node.
    pub(super) fn configured_peers(&self) -> Vec<Address> {
        let is_own = |node| self.settings.is_controller && node == self.own.key.node;
        let voters = self.settings.voters.iter().filter(|(node, _)| !is_own(*node));
        let servers = self.settings.bootstrap_servers.iter().filter(|at| !self.is_own(at));
        voters.map(|(_, address)| address).chain(servers).cloned().collect()
    }

    fn is_named_in_settings(&self) -> bool {
        let named = self.settings.voters.len() + self.settings.bootstrap_servers.len();
        let own = [Introduction::Empty, Introduction::Standalone].map(|kind| kind(self.own.key));
        named == 0
            || self.configured_peers().len() < named
            || self.founding.answers.values().any(|answer| own.contains(answer))
    }

    /// Whether the only bootstrap server may be this node itself, configured under a name that the
    /// node cannot connect to. Earlier releases accepted such a configuration.
    fn may_be_only_server(&self) -> bool {
        let [server] = &self.settings.bootstrap_servers[..] else { return false };
        let bound = self.settings.controller_listeners.iter().map(|listener| &listener.endpoint);
        let has_failed = |at| {
            let answer = self.founding.answers.get(at);
            matches!(answer, Some(Introduction::Absent(_) | Introduction::Problem(_)))
        };
        self.founding.names.addresses(server).iter().all(has_failed)
            && self.own.endpoints.iter().chain(bound).any(|at| [0, server.port].contains(&at.port))
    }

    /// Asks the configured controllers which cluster they belong to.
    pub(super) fn introduce(&mut self) {
        let request =
            DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() };
        for address in self.configured_addresses() {
            if self.can_call(CallPurpose::Introduction, &address) {
                self.call(CallPurpose::Introduction, address, Call::new(1..=2, &request));
            }
        }
    }

    fn read_introduction(
        &self,
        at: &Address,
        result: CallResult<'_>,
    ) -> Result<Introduction, String> {
        let response: DescribeClusterResponse<'_> = match result {
            Ok(_) => decoded(result).map_err(|failure| failure.to_string())?,
            Err(failure @ CallFailure::NotAdmitted) => return Err(failure.to_string()),
            Err(failure) => return Ok(Introduction::Absent(failure)),
        };
        let key = only(response.brokers)
            .and_then(|node| Some(ReplicaKey::new(node.broker_id, node.rack?.parse().ok()?)));
        match error_of(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::BrokerNotAvailable => {
                return Ok(key.map_or(Introduction::Busy, Introduction::Standalone));
            }
            ErrorCode::MismatchedEndpointType | ErrorCode::UnsupportedEndpointType => {
                return Err("this is a listener for clients; name the controller listener".into());
            }
            ErrorCode::ClusterAuthorizationFailed => {
                return Err(
                    "it denies this node's principal: add that to super.users on all controllers"
                        .into(),
                );
            }
            // Kafka's controllers describe their cluster only from metadata.version 3.7-IV0 on.
            // They still check the cluster id of each fetch.
            ErrorCode::UnsupportedVersion => {
                let id = self.cluster_id.or(self.settings.cluster_id);
                return id.map(Introduction::Member).ok_or_else(|| {
                    "it does not tell its cluster id below metadata.version 3.7: set CLUSTER_ID"
                        .into()
                });
            }
            other => return Err(other.name().to_owned()),
        }
        if !response.cluster_id.is_empty() {
            let id = ClusterId::parse(response.cluster_id)
                .ok_or_else(|| format!("its cluster id does not have {}", ClusterId::EXPECTED))?;
            // Compare only a UUID: earlier releases ignored any other `CLUSTER_ID` and generated an
            // id instead.
            let wanted = self.settings.cluster_id.filter(ClusterId::is_uuid);
            let is_own = self.cluster_id.or(wanted).is_none_or(|own| own == id);
            return Ok(if is_own {
                Introduction::Member(id)
            } else {
                Introduction::Stranger(Some(id))
            });
        }
        let key = key.ok_or("it names no cluster")?;
        let listed = self.settings.voters.iter().find(|(_, address)| address == at);
        if let Some((listed, _)) = listed.filter(|(listed, _)| *listed != key.node) {
            return Err(format!(
                "it is node {}, but controller.quorum.voters says {listed}",
                key.node
            ));
        }
        if key.node == self.own.key.node && key != self.own.key {
            return Err(format!("it has node.id {} too; each node needs its own", key.node));
        }
        Ok(Introduction::Empty(key))
    }

    pub(super) fn introduced(&mut self, call: &SentCall, result: CallResult<'_>) {
        let answer =
            self.read_introduction(&call.address, result).unwrap_or_else(Introduction::Problem);
        let is_stranger = matches!(answer, Introduction::Stranger(_));
        self.founding.has_met_cluster |= matches!(answer, Introduction::Member(_));
        self.note_rival(&answer);
        self.founding.answers.insert(call.address.clone(), answer);
        if !is_stranger {
            return;
        }
        let is_new = matches!(self.phase, QuorumPhase::Discovering(_));
        let is_alone = self.voters().others(self.own.key).count() == 0;
        if is_new || (is_alone && self.is_among_strangers()) {
            self.refuse_strangers();
        } else {
            let address = &call.address;
            self.warn(format!(
                "the controller at {address} is in another cluster: check {SETTINGS}"
            ));
        }
    }

    pub(super) fn met_stranger(&mut self, address: &Address) {
        if !matches!(self.founding.answers.get(address), Some(Introduction::Stranger(_))) {
            self.founding.answers.insert(address.clone(), Introduction::Stranger(None));
        }
    }

    /// Whether all configured controllers belong to another cluster, as opposed to a single stray
    /// node.
    pub(super) fn is_among_strangers(&self) -> bool {
        let peers = self.configured_peers();
        let is_stranger =
            |at: &Address| matches!(self.founding.answers.get(at), Some(Introduction::Stranger(_)));
        let leads_to_strangers = |at: &Address| {
            let mut families = self.founding.names.families(at).into_iter();
            is_stranger(at) || families.any(|all| !all.is_empty() && all.iter().all(is_stranger))
        };
        !self.founding.has_met_cluster && !peers.is_empty() && peers.iter().all(leads_to_strangers)
    }

    pub(super) fn refuse_strangers(&mut self) {
        let stranger = self.founding.answers.iter().find_map(|(at, answer)| match answer {
            Introduction::Stranger(Some(id)) => Some(format!("{at} has cluster id {id}")),
            Introduction::Stranger(None) => Some(format!("{at} has another cluster id")),
            _ => None,
        });
        let own = match self.cluster_id {
            Some(id) => format!("{} belongs to cluster {id}: use an empty directory", self.root),
            None => {
                format!("CLUSTER_ID is {}: unset it", self.settings.cluster_id.unwrap_or_default())
            }
        };
        self.fail(format!(
            "the controller at {}, but {own} to join that cluster, or correct {SETTINGS}",
            stranger.unwrap_or_default()
        ));
    }

    pub(super) fn discover(&mut self) {
        let peers = self.awaited_addresses();
        let answers: Vec<_> = peers.iter().map(|at| self.founding.answers.get(at)).collect();
        let existing = answers.iter().find_map(|answer| match answer {
            Some(Introduction::Member(id)) => Some(*id),
            _ => None,
        });
        let (is_controller, root) = (self.settings.is_controller, &self.root);
        if self.founding.inherited.is_some() {
            let has_data = |answer: &&Introduction| matches!(answer, Introduction::Standalone(key) if *key != self.own.key);
            if !is_controller || existing.is_some() || answers.iter().flatten().any(has_data) {
                return self.fail(format!(
                    "{root} has the data of a standalone broker, which can only become the first \
                     node of a new cluster, with process.roles=broker,controller. To join a \
                     cluster, start with an empty directory"
                ));
            }
            // The standalone broker has clients to serve, so do not wait for controllers that are
            // down.
            let are_asked = answers.iter().all(|it| it.is_some_and(|it| *it != Introduction::Busy));
            if are_asked && (self.is_named_in_settings() || self.may_be_only_server()) {
                return self.settle_on(None);
            }
        } else if self.founding.is_forbidden && peers.is_empty() {
            return self.fail(format!(
                "{} is missing or empty, but {root} has data of a cluster: name another \
                 controller in {SETTINGS}, or restore all log directories from one backup",
                self.storage.directory
            ));
        } else if let Some(id) = existing.or(self.cluster_id.filter(|_| self.founding.is_forbidden))
        {
            return self.settle_on(Some(id));
        } else if is_controller && !self.founding.is_forbidden && self.is_named_in_settings() {
            let gives_way = |answer: &Option<&Introduction>| match answer {
                Some(Introduction::Empty(key)) => key.node >= self.own.key.node,
                other => other.is_some() && planted(Bug::QuorumFoundsWithoutAll),
            };
            if answers.iter().all(gives_way) {
                return self.found_when_sure();
            }
        }
        self.introduce();
        if self.is_report_due() {
            self.report_waiting(&peers);
        }
    }

    fn report_waiting(&mut self, peers: &[Address]) {
        if self.founding.inherited.is_some() && !self.is_named_in_settings() {
            self.warn(format!(
                "{} has the data of a standalone broker, which cannot join a cluster: to found one \
                 with that data, name this node in controller.quorum.bootstrap.servers",
                self.root
            ));
        }
        let describe = |at: &Address| {
            let listed = self.settings.voters.iter().find(|(_, address)| address == at);
            let name = listed.map_or("the controller".to_owned(), |(id, _)| format!("node {id}"));
            let (answer, at) = (self.founding.answers.get(at), self.describe_address(at));
            match answer {
                Some(Introduction::Absent(failure)) => Some(format!("{name} at {at} ({failure})")),
                Some(Introduction::Problem(problem)) => Some(format!("{name} at {at} ({problem})")),
                Some(Introduction::Busy) => Some(format!("{name} at {at} (starting or stopping)")),
                Some(_) => None,
                None => Some(format!("{name} at {at} (no response yet)")),
            }
        };
        let mut missing: Vec<_> = peers.iter().filter_map(describe).collect();
        if missing.is_empty() {
            let peers: Vec<_> = peers.iter().map(Address::to_string).collect();
            missing.push(format!("one of {} to found the cluster", peers.join(", ")));
        }
        self.warn(format!(
            "waiting for {}: a new node needs a controller that has a cluster, and a new cluster \
             needs all configured controllers",
            missing.join(" and ")
        ));
    }

    /// Joins the cluster `existing`, or founds a new one if `existing` is `None`. The cluster id is
    /// stored before the log is created. After a crash in between, the node still counts as empty
    /// and decides again.
    fn settle_on(&mut self, existing: Option<ClusterId>) {
        let QuorumPhase::Discovering(found) = &mut self.phase else { return };
        let (found, is_founder) = (core::mem::take(found), existing.is_none());
        if self.cluster_id.is_some() {
            self.begin_log(*found, is_founder);
            // The log may have been deleted while this node is still a voter, so do not vote until
            // caught up.
            if !is_founder && self.settings.is_controller {
                self.begin_repair();
            }
            return;
        }
        let id = existing.or(self.settings.cluster_id);
        let id = id.unwrap_or_else(|| Uuid::from_random(|| self.prng.next_u64()).into());
        self.cluster_id = Some(id);
        self.phase = QuorumPhase::StoringClusterId { found, is_founder };
        self.events.push_back(QuorumEvent::ClusterId(id));
    }

    /// Continues startup. Call once the id from [`QuorumEvent::ClusterId`] and the directory id are
    /// durable.
    pub fn cluster_id_stored(&mut self, now: Now) {
        self.begin_input(now);
        if let QuorumPhase::StoringClusterId { found, is_founder } = &mut self.phase {
            let (found, is_founder) = (core::mem::take(found), *is_founder);
            self.begin_log(*found, is_founder);
            // A static voter has no directory id, so this node may count as a voter whose records
            // it lacks. In a quorum of two it must vote, and the other voter has every commit.
            if !is_founder
                && self.settings.is_controller
                && self.static_voters.contains(self.own.key)
                && self.static_voters.others(self.own.key).count() > 1
            {
                self.begin_repair();
            }
        }
    }

    /// Opens the metadata log. A node that founds the cluster also writes the first snapshot; the
    /// cluster exists once that file has been renamed to its final name.
    fn begin_log(&mut self, found: QuorumRecovery, is_founder: bool) {
        self.adopt(found);
        let (node, cluster) = (self.own.key.node, self.cluster_text());
        if !is_founder {
            return self.inform(format!("node {node} joins cluster {cluster}"));
        }
        self.inform(format!("node {node} founds cluster {cluster}"));
        let (id, records) = self.founding.inherited.take().map_or_else(Default::default, |image| {
            (LogPoint { epoch: image.epoch, end: image.end.get().max(1) }, image.records)
        });
        let content = SnapshotContent { voters: Some(VoterSet::new([self.own.clone()])), records };
        let bytes = content.encode(id.epoch, self.now.timestamp);
        self.install_snapshot(SnapshotFile { id, bytes }, content);
    }
}
