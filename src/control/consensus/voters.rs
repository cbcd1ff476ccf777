//! The set of voters (KIP-853).

use core::fmt;

use crate::config::Endpoint;
use crate::planted::{Bug, planted};
use crate::types::{Address, NodeId, Uuid};

/// The levels of `kraft.version` that this node supports.
pub(super) const KRAFT_VERSIONS: (i16, i16) = (0, 1);

/// Identifies one copy of the metadata log. An emptied disk gets a new directory id, so it counts
/// as a different replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ReplicaKey {
    pub(super) node: NodeId,
    /// The log directory's id. Zero for the voters of a static quorum.
    pub(super) directory: Uuid,
}

impl ReplicaKey {
    pub(super) fn new(node: i32, directory: Uuid) -> Self {
        Self { node: NodeId::new(node), directory }
    }

    /// Whether this voter key matches `replica`. A zero directory id matches any directory.
    pub(super) fn names(self, replica: Self) -> bool {
        let is_any = self.directory == Uuid::ZERO || planted(Bug::QuorumIgnoresDirectoryId);
        self.node == replica.node && (is_any || self.directory == replica.directory)
    }
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} (directory id {})", self.node, self.directory)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct QuorumVoter {
    pub(super) key: ReplicaKey,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) kraft_versions: (i16, i16),
}

impl QuorumVoter {
    /// A voter that supports the same levels of `kraft.version` as this node.
    pub(super) fn new(key: ReplicaKey, endpoints: Vec<Endpoint>) -> Self {
        Self { key, endpoints, kraft_versions: KRAFT_VERSIONS }
    }
}

/// Voters with distinct node ids, sorted by node id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct VoterSet(Vec<QuorumVoter>);

impl VoterSet {
    pub(super) fn new(voters: impl IntoIterator<Item = QuorumVoter>) -> Self {
        let mut voters: Vec<_> = voters.into_iter().collect();
        voters.sort_by_key(|voter| voter.key.node);
        voters.dedup_by_key(|voter| voter.key.node);
        Self(voters)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &QuorumVoter> {
        self.0.iter()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = ReplicaKey> {
        self.0.iter().map(|voter| voter.key)
    }

    /// All voters except `replica`.
    pub(super) fn others(&self, replica: ReplicaKey) -> impl Iterator<Item = &QuorumVoter> {
        self.0.iter().filter(move |voter| !voter.key.names(replica))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&QuorumVoter> {
        self.0.iter().find(|voter| voter.key.node == node)
    }

    pub(super) fn contains(&self, replica: ReplicaKey) -> bool {
        self.keys().any(|key| key.names(replica))
    }

    pub(super) fn is_only(&self, replica: ReplicaKey) -> bool {
        self.0.len() == 1 && self.contains(replica)
    }

    pub(super) fn majority(&self) -> usize {
        self.0.len() / 2 + 1
    }

    pub(super) fn has_majority(&self, counts: impl Fn(ReplicaKey) -> bool) -> bool {
        self.keys().filter(|key| counts(*key)).count() >= self.majority()
    }

    /// The highest `value` that a majority of the voters has reached or exceeded.
    pub(super) fn reached<T: Ord>(&self, value: impl Fn(ReplicaKey) -> T) -> Option<T> {
        let mut values: Vec<T> = self.keys().map(value).collect();
        values.sort_unstable();
        values.into_iter().nth_back(self.majority() - 1)
    }

    /// A copy of the set with `voter` added, replacing any entry with the same node id.
    pub(super) fn with(&self, voter: QuorumVoter) -> Self {
        Self::new([voter].into_iter().chain(self.0.iter().cloned()))
    }

    pub(super) fn without(&self, node: NodeId) -> Self {
        Self::new(self.0.iter().filter(|voter| voter.key.node != node).cloned())
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keys().map(|key| key.node.get())).finish()
    }
}

pub(super) fn endpoint(name: &str, host: &str, port: u16) -> Endpoint {
    Endpoint { name: name.to_owned(), host: host.to_owned(), port }
}

/// Converts a response's host and port. Returns `None` if the host is empty or the port is invalid.
pub(super) fn address(host: &str, port: i32) -> Option<Address> {
    let port = u16::try_from(port).ok().filter(|_| !host.is_empty())?;
    Some(Address { host: host.to_owned(), port })
}

pub(super) fn is_loopback(address: &Address) -> bool {
    matches!(address.host.as_str(), "localhost" | "127.0.0.1" | "::1")
}

/// Converts endpoints to `$kind`, the endpoint struct of one protocol message. A macro, because
/// each message has its own type with the same three fields.
macro_rules! wire_endpoints {
    ($kind:ident, $endpoints:expr) => {
        $endpoints
            .iter()
            .map(|at| $kind { name: &at.name, host: &at.host, port: at.port })
            .collect::<Vec<_>>()
    };
}
pub(super) use wire_endpoints;

/// Converts the endpoints in a protocol message to owned `Endpoint`s; the reverse of
/// `wire_endpoints`.
macro_rules! owned_endpoints {
    ($array:expr) => {
        $array
            .iter()
            .map(|at| $crate::consensus::voters::endpoint(at.name, at.host, at.port))
            .collect::<Vec<_>>()
    };
}
pub(super) use owned_endpoints;
