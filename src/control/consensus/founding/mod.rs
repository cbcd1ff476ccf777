//! Lets a node with an empty directory join an existing cluster or found a new one, without a
//! `storage format` step.
//!
//! A node founds a cluster only if it is among the configured controllers, all the others report an
//! empty directory, and none of them has a lower node id. A majority is not enough: a majority with
//! wiped disks could found a second cluster. A node that has no other to ask listens first.

pub(super) mod callers;
mod names;

use std::collections::BTreeMap;

use self::callers::CallerWatch;
use self::names::ServerNames;
use super::InheritedImage;
use super::QuorumAction::{self, Fail, Warn};
use super::calls::{decoded, error_of};
use super::clock::QuorumClock;
use super::layout::METADATA_DIRECTORY;
use super::local::LocalReplica;
use super::requests::only;
use super::voters::{ReplicaKey, VoterSet};
use crate::planted::{Bug, planted};
use crate::protocol::messages::describe_cluster::DescribeClusterResponse;
use crate::protocol::{CallFailure, CallResult, ErrorCode};
use crate::types::{Address, ClusterId, Instant};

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

fn read_introduction(
    own: &LocalReplica,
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
            let id = own.cluster_id.or(own.settings.cluster_id);
            return id.map(Introduction::Member).ok_or_else(|| {
                "it does not tell its cluster id below metadata.version 3.7: set CLUSTER_ID".into()
            });
        }
        other => return Err(other.name().to_owned()),
    }
    if !response.cluster_id.is_empty() {
        let id = ClusterId::parse(response.cluster_id)
            .ok_or_else(|| format!("its cluster id does not have {}", ClusterId::EXPECTED))?;
        // Compare only a UUID: earlier releases ignored any other `CLUSTER_ID` and generated an
        // id instead.
        let wanted = own.settings.cluster_id.filter(ClusterId::is_uuid);
        let is_own = own.cluster_id.or(wanted).is_none_or(|it| it == id);
        return Ok(if is_own {
            Introduction::Member(id)
        } else {
            Introduction::Stranger(Some(id))
        });
    }
    let key = key.ok_or("it names no cluster")?;
    let listed = own.settings.voters.iter().find(|(_, address)| address == at);
    if let Some((listed, _)) = listed.filter(|(listed, _)| *listed != key.node) {
        return Err(format!("it is node {}, but controller.quorum.voters says {listed}", key.node));
    }
    if key.node == own.key.node && key != own.key {
        return Err(format!("it has node.id {} too; each node needs its own", key.node));
    }
    Ok(Introduction::Empty(key))
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum FoundingStep {
    Found,
    Join(ClusterId),
    Fail(String),
    /// Ask the configured controllers again, and log these messages about the wait.
    Ask(Vec<QuorumAction>),
}

#[derive(Debug, Default)]
pub(super) struct FoundingState {
    inherited: Option<InheritedImage>,
    is_forbidden: bool,
    answers: BTreeMap<Address, Introduction>,
    names: ServerNames,
    pub(super) callers: CallerWatch,
    /// Set once a controller of this node's cluster has responded since startup.
    has_met_cluster: bool,
}

impl FoundingState {
    pub(super) fn new(inherited: Option<InheritedImage>) -> Self {
        Self { inherited, ..Self::default() }
    }

    /// Whether this node may report itself as empty, which allows other nodes to found a cluster.
    pub(super) fn is_blank(&self) -> bool {
        self.inherited.is_none() && !self.is_forbidden
    }

    pub(super) fn forbid(&mut self) {
        self.is_forbidden = true;
    }

    pub(super) fn take_inherited(&mut self) -> Option<InheritedImage> {
        self.inherited.take()
    }

    fn is_named_in_settings(&self, own: &LocalReplica) -> bool {
        let named = own.settings.voters.len() + own.settings.bootstrap_servers.len();
        let selves = [Introduction::Empty, Introduction::Standalone].map(|kind| kind(own.key));
        named == 0
            || own.configured_peers().len() < named
            || self.answers.values().any(|answer| selves.contains(answer))
    }

    /// Whether the only bootstrap server may be this node itself, configured under a name that the
    /// node cannot connect to. Earlier releases accepted such a configuration.
    fn may_be_only_server(&self, own: &LocalReplica) -> bool {
        let [server] = &own.settings.bootstrap_servers[..] else { return false };
        let has_failed = |at| {
            let answer = self.answers.get(at);
            matches!(answer, Some(Introduction::Absent(_) | Introduction::Problem(_)))
        };
        self.names.addresses(server).iter().all(has_failed)
            && own.listeners().any(|at| [0, server.port].contains(&at.port))
    }

    /// Notes a controller's response. `voters` is `None` while this node looks for its cluster.
    pub(super) fn introduced(
        &mut self,
        own: &LocalReplica,
        now: Instant,
        voters: Option<&VoterSet>,
        at: &Address,
        result: CallResult<'_>,
    ) -> Option<QuorumAction> {
        let answer = read_introduction(own, at, result).unwrap_or_else(Introduction::Problem);
        let is_stranger = matches!(answer, Introduction::Stranger(_));
        self.has_met_cluster |= matches!(answer, Introduction::Member(_));
        self.note_rival(own.key.node, now, &answer);
        self.answers.insert(at.clone(), answer);
        let is_lost =
            |it: &VoterSet| it.others(own.key).count() == 0 && self.is_among_strangers(own);
        is_stranger.then(|| match voters.is_none_or(is_lost) {
            true => Fail(self.stranger_refusal(own)),
            false => {
                Warn(format!("the controller at {at} is in another cluster: check {SETTINGS}"))
            }
        })
    }

    pub(super) fn met_cluster(&mut self) {
        self.has_met_cluster = true;
    }

    pub(super) fn met_stranger(&mut self, address: &Address) {
        if !matches!(self.answers.get(address), Some(Introduction::Stranger(_))) {
            self.answers.insert(address.clone(), Introduction::Stranger(None));
        }
    }

    /// Whether all configured controllers belong to another cluster, as opposed to a single stray
    /// node.
    pub(super) fn is_among_strangers(&self, own: &LocalReplica) -> bool {
        let peers = own.configured_peers();
        let is_stranger =
            |at: &Address| matches!(self.answers.get(at), Some(Introduction::Stranger(_)));
        let leads_to_strangers = |at: &Address| {
            let mut families = self.names.families(at).into_iter();
            is_stranger(at) || families.any(|all| !all.is_empty() && all.iter().all(is_stranger))
        };
        !self.has_met_cluster && !peers.is_empty() && peers.iter().all(leads_to_strangers)
    }

    pub(super) fn stranger_refusal(&self, own: &LocalReplica) -> String {
        let stranger = self.answers.iter().find_map(|(at, answer)| match answer {
            Introduction::Stranger(Some(id)) => Some(format!("{at} has cluster id {id}")),
            Introduction::Stranger(None) => Some(format!("{at} has another cluster id")),
            _ => None,
        });
        let cure = match own.cluster_id {
            Some(id) => format!("{} belongs to cluster {id}: use an empty directory", own.root),
            None => {
                format!("CLUSTER_ID is {}: unset it", own.settings.cluster_id.unwrap_or_default())
            }
        };
        format!(
            "the controller at {}, but {cure} to join that cluster, or correct {SETTINGS}",
            stranger.unwrap_or_default()
        )
    }

    /// Decides from the responses so far how a node without a metadata log continues.
    pub(super) fn decide(&mut self, own: &LocalReplica, clock: &mut QuorumClock) -> FoundingStep {
        let peers = self.awaited_addresses(own);
        let answers: Vec<_> = peers.iter().map(|at| self.answers.get(at)).collect();
        let existing = answers.iter().find_map(|answer| match answer {
            Some(Introduction::Member(id)) => Some(*id),
            _ => None,
        });
        let (is_controller, root) = (own.settings.is_controller, &own.root);
        if self.inherited.is_some() {
            let has_data = |it: &&_| matches!(it, Introduction::Standalone(key) if *key != own.key);
            if !is_controller || existing.is_some() || answers.iter().flatten().any(has_data) {
                return FoundingStep::Fail(format!(
                    "{root} has the data of a standalone broker, which can only become the first \
                     node of a new cluster, with process.roles=broker,controller. To join a \
                     cluster, start with an empty directory"
                ));
            }
            // The standalone broker has clients to serve, so do not wait for controllers that are
            // down.
            let are_asked = answers.iter().all(|it| it.is_some_and(|it| *it != Introduction::Busy));
            if are_asked && (self.is_named_in_settings(own) || self.may_be_only_server(own)) {
                return FoundingStep::Found;
            }
        } else if self.is_forbidden && peers.is_empty() {
            return FoundingStep::Fail(format!(
                "{} is missing or empty, but {root} has data of a cluster: name another \
                 controller in {SETTINGS}, or restore all log directories from one backup",
                root.join(METADATA_DIRECTORY)
            ));
        } else if let Some(id) = existing.or(own.cluster_id.filter(|_| self.is_forbidden)) {
            return FoundingStep::Join(id);
        } else if is_controller && !self.is_forbidden && self.is_named_in_settings(own) {
            let gives_way = |answer: &Option<&Introduction>| match answer {
                Some(Introduction::Empty(key)) => key.node >= own.key.node,
                other => other.is_some() && planted(Bug::QuorumFoundsWithoutAll),
            };
            if answers.iter().all(gives_way) {
                let itself = Introduction::Empty(own.key);
                let is_alone = answers.iter().all(|answer| *answer == Some(&itself));
                return match self.found_when_sure(own, clock) {
                    FoundingStep::Found if is_alone => self.callers.found_alone(own, clock),
                    step => step,
                };
            }
        }
        let warnings = clock.is_report_due().then(|| self.explain_wait(own, &peers));
        FoundingStep::Ask(warnings.unwrap_or_default())
    }

    fn explain_wait(&self, own: &LocalReplica, peers: &[Address]) -> Vec<QuorumAction> {
        let mut warnings = Vec::new();
        if self.inherited.is_some() && !self.is_named_in_settings(own) {
            warnings.push(Warn(format!(
                "{} has the data of a standalone broker, which cannot join a cluster: to found one \
                 with that data, name this node in controller.quorum.bootstrap.servers",
                own.root
            )));
        }
        let describe = |at: &Address| {
            let listed = own.settings.voters.iter().find(|(_, address)| address == at);
            let name = listed.map_or("the controller".to_owned(), |(id, _)| format!("node {id}"));
            let (answer, at) = (self.answers.get(at), self.describe_address(own, at));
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
        warnings.push(Warn(format!(
            "waiting for {}: a new node needs a controller that has a cluster, and a new cluster \
             needs all configured controllers",
            missing.join(" and ")
        )));
        warnings
    }
}
