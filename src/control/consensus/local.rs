//! This node's identity and settings, and the addresses and requests that follow from them alone.

use core::ops::RangeInclusive;
use core::time::Duration;

use super::QuorumConfig;
use super::election::PRE_VOTE_VERSION;
use super::layout::METADATA_TOPIC;
use super::log::MetadataLog;
use super::requests::QuorumRequest;
use super::voters::{KRAFT_VERSIONS, QuorumVoter, ReplicaKey, VoterSet, endpoint, is_loopback};
use crate::config::{ClusterSettings, Endpoint};
use crate::io::FileName;
use crate::protocol::messages::vote::{self, VoteRequest};
use crate::protocol::{Array, Call};
use crate::types::{Address, ClusterId, Uuid};

const FETCH_WAIT_MAX: Duration = Duration::from_millis(500);

/// Constant once the cluster id is known.
pub(super) struct LocalReplica {
    pub(super) key: ReplicaKey,
    /// The advertised controller listeners.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) cluster_id: Option<ClusterId>,
    pub(super) root: FileName,
    pub(super) settings: ClusterSettings,
    /// `controller.quorum.voters`, used if the log has no voter set (`kraft.version` 0).
    pub(super) static_voters: VoterSet,
    /// Random id sent in this process's probes, so that the process recognizes its own probe if the
    /// probed address leads back to itself.
    pub(super) probe_id: Uuid,
}

impl LocalReplica {
    pub(super) fn new(config: QuorumConfig, probe_id: Uuid) -> Self {
        let QuorumConfig { node, settings, mut endpoints, root, cluster_id, .. } = config;
        let listener = settings.controller_listener_names.first().map_or("", String::as_str);
        let static_voters = VoterSet::new(settings.voters.iter().map(|(node, at)| QuorumVoter {
            key: ReplicaKey { node: *node, directory: Uuid::ZERO },
            endpoints: vec![endpoint(listener, &at.host, at.port)],
            kraft_versions: (0, 0),
        }));
        // Configurations with `controller.quorum.voters` rarely advertise the controller listener.
        // Use the address in that list, which the other voters are known to reach.
        if let Some(listed) = static_voters.get(node).filter(|_| settings.voters.len() > 1) {
            endpoints.retain(|at| at.name != listener);
            endpoints.insert(0, listed.endpoints[0].clone());
        }
        let key = ReplicaKey { node, directory: config.directory_id };
        Self { key, endpoints, cluster_id, root, settings, static_voters, probe_id }
    }

    /// The entry that this node has, or would have, among the voters.
    pub(super) fn entry(&self) -> QuorumVoter {
        QuorumVoter::new(self.key, self.endpoints.clone())
    }

    /// The latest voter set in `log`, committed or not, or else the static voters.
    pub(super) fn voters_in<'a>(&'a self, log: &'a MetadataLog) -> &'a VoterSet {
        log.voter_sets().last().map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// The advertised and the bound controller listeners.
    pub(super) fn listeners(&self) -> impl Iterator<Item = &Endpoint> {
        let bound = self.settings.controller_listeners.iter().map(|listener| &listener.endpoint);
        self.endpoints.iter().chain(bound)
    }

    /// Picks the endpoint of this node's first controller listener name, or else the first
    /// endpoint.
    pub(super) fn address_among(&self, endpoints: &[Endpoint]) -> Option<Address> {
        let name = self.settings.controller_listener_names.first();
        let at = endpoints.iter().find(|at| Some(&at.name) == name).or(endpoints.first())?;
        Some(Address { host: at.host.clone(), port: at.port })
    }

    pub(super) fn address(&self) -> Option<Address> {
        self.address_among(&self.endpoints)
    }

    pub(super) fn cluster_text(&self) -> String {
        self.cluster_id.map(|id| id.to_string()).unwrap_or_default()
    }

    /// Returns the voter's address from its entry, and also its address in
    /// `controller.quorum.voters` if the two differ.
    pub(super) fn addresses_of(&self, voter: &QuorumVoter) -> Vec<Address> {
        let entries = [Some(voter), self.static_voters.get(voter.key.node)].into_iter().flatten();
        let mut addresses: Vec<_> =
            entries.filter_map(|entry| self.address_among(&entry.endpoints)).collect();
        addresses.dedup();
        addresses
    }

    /// A node's address for the sender of a request. The sender speaks the security protocol of the
    /// listener that it has used, so it could not connect to another one.
    pub(super) fn address_for(&self, to: QuorumRequest, endpoints: &[Endpoint]) -> Option<Address> {
        if to.listener == 0 {
            return self.address_among(endpoints);
        }
        let name = &self.settings.controller_listener_names[to.listener];
        let at = endpoints.iter().find(|at| at.name == *name)?;
        Some(Address { host: at.host.clone(), port: at.port })
    }

    /// Whether an address is this node's own, judging by the settings alone.
    fn is_own(&self, address: &Address) -> bool {
        self.listeners().any(|at| {
            let is_host = at.host.eq_ignore_ascii_case(&address.host);
            at.port == address.port && (is_host || (is_loopback(address) && at.is_wildcard()))
        })
    }

    /// The configured controllers, except the entries known to be this node.
    pub(super) fn configured_peers(&self) -> Vec<Address> {
        let is_own = |node| self.settings.is_controller && node == self.key.node;
        let voters = self.settings.voters.iter().filter(|(node, _)| !is_own(*node));
        let servers = self.settings.bootstrap_servers.iter().filter(|at| !self.is_own(at));
        voters.map(|(_, address)| address).chain(servers).cloned().collect()
    }

    /// Whether this node's voter entry differs from its current endpoints or supported versions.
    pub(super) fn is_outdated(&self, entry: &QuorumVoter) -> bool {
        entry.kraft_versions != KRAFT_VERSIONS
            || entry.endpoints.len() != self.endpoints.len()
            || entry.endpoints.iter().any(|at| !self.endpoints.contains(at))
    }

    pub(super) fn retry_step(&self) -> Duration {
        self.settings.retry_backoff.max(Duration::from_millis(1))
    }

    pub(super) fn fetch_wait(&self) -> Duration {
        (self.settings.fetch_timeout / 4).min(FETCH_WAIT_MAX)
    }

    pub(super) fn vote_call(
        &self,
        voter: ReplicaKey,
        candidacy: vote::PartitionData,
        versions: RangeInclusive<i16>,
    ) -> Call {
        let partitions = [vote::PartitionData {
            replica_id: self.key.node.get(),
            voter_directory_id: voter.directory,
            ..candidacy
        }];
        let topics =
            [vote::TopicData { topic_name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
        let cluster_id = self.cluster_text();
        let request = VoteRequest {
            cluster_id: Some(&cluster_id),
            voter_id: voter.node.get(),
            topics: Array::new(&topics),
        };
        Call::new(versions, &request)
    }

    /// Builds a request that checks whether `voter` runs at an address. It is a pre-vote in epoch
    /// 0, which changes no state and which any other node rejects. Kafka 3.9 reads it as a vote in
    /// epoch 0, which it finds invalid after it has checked the cluster id.
    pub(super) fn probe_call(&self, voter: ReplicaKey) -> Call {
        let replica_directory_id = self.probe_id;
        let probe =
            vote::PartitionData { replica_directory_id, pre_vote: true, ..Default::default() };
        self.vote_call(voter, probe, 1..=PRE_VOTE_VERSION)
    }
}
