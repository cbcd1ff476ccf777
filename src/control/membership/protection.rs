//! Keeps a node with less security than the others out of its cluster. Partitions move between
//! brokers, and any controller can become active, so one open node opens the whole cluster.
//!
//! Each registration declares the node's protection, in its security protocols and in
//! pseudo-features that are never enabled. Before it registers, a node compares itself with the
//! other brokers and the controllers of the quorum. The listeners of each role are compared apart:
//!
//! | the node | is refused if it has less than |
//! |---|---|
//! | has no registration | any other node |
//! | has one | both that registration and any other node |
//! | has enforced ACLs | that registration, if it would ignore the ACLs |
//!
//! So rolling restarts can add protection, and each node can restart unchanged in between. The node
//! makes the comparison itself, because the controller may be Kafka or an earlier release.

use std::collections::BTreeMap;

use super::enforcement::ENFORCED;
use crate::config::{BrokerSettings, Endpoint, SecurityProtocol};
use crate::metadata::{Broker, ControllerNode, FeatureRanges, Image, MILLSTREAM_REPLICATION};
use crate::types::NodeId;

/// Its highest level is the node's [`AclStrictness`].
const AUTHORIZER_FEATURE: &str = "millstream.authorizer";
/// Listed by a node for which [`BrokerSettings::demands_logins`] holds.
const LOGINS_FEATURE: &str = "millstream.logins";
/// Followed by the name of a listener that requires client certificates.
const CERTIFICATES_FEATURE: &str = "millstream.certificates.";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum AclStrictness {
    /// No authorizer, or `authorizer.mode=log`.
    Ignores = 1,
    /// `allow.everyone.if.no.acl.found=true`.
    AllowsWithoutAcl = 2,
    DeniesWithoutAcl = 3,
}

impl AclStrictness {
    fn declared(features: &FeatureRanges) -> Option<Self> {
        Some(match features.get(AUTHORIZER_FEATURE)?.1 {
            ..=1 => Self::Ignores,
            2 => Self::AllowsWithoutAcl,
            3.. => Self::DeniesWithoutAcl,
        })
    }

    /// Kafka and earlier releases declare nothing. They are taken to enforce the ACLs that exist.
    fn presumed(features: &FeatureRanges, cluster: &Image) -> Self {
        // A standalone broker that founds a cluster is registered without any feature at first.
        let enforces = !features.is_empty() && cluster.has_acls();
        let presumed = if enforces { Self::AllowsWithoutAcl } else { Self::Ignores };
        Self::declared(features).unwrap_or(presumed)
    }

    /// The strictness that a node must keep after this registration. An upgrade must succeed with
    /// unchanged settings, so nothing is presumed of an earlier release.
    fn promised(features: &FeatureRanges, cluster: &Image) -> Self {
        match features.contains_key(MILLSTREAM_REPLICATION) {
            true => Self::declared(features).unwrap_or(Self::Ignores),
            false => Self::presumed(features, cluster),
        }
    }
}

/// The listeners of a registration, in either role.
#[derive(Clone, Copy, Debug)]
struct RegisteredListeners<'a> {
    role: &'static str,
    id: NodeId,
    endpoints: &'a [Endpoint],
    security_protocols: &'a [i16],
    features: &'a FeatureRanges,
}

impl<'a> RegisteredListeners<'a> {
    fn of_broker(broker: &'a Broker) -> Self {
        let Broker { id, endpoints, security_protocols, features, .. } = broker;
        Self { role: "broker", id: *id, endpoints, security_protocols, features }
    }

    fn of_controller(controller: &'a ControllerNode) -> Self {
        let ControllerNode { id, endpoints, security_protocols, features, .. } = controller;
        Self { role: "controller", id: *id, endpoints, security_protocols, features }
    }
}

/// A way in which a listener protects its clients.
#[derive(Clone, Copy, Debug)]
enum ListenerGuard {
    /// SASL, or required client certificates.
    Login,
    Tls,
}

impl ListenerGuard {
    /// Each listener of `node`, and whether it has this guard.
    fn at(self, node: RegisteredListeners<'_>) -> BTreeMap<&str, bool> {
        let mut listeners = BTreeMap::new();
        for (index, endpoint) in node.endpoints.iter().enumerate() {
            let code = node.security_protocols.get(index);
            let protocol = code.and_then(|code| SecurityProtocol::from_code(*code));
            let certificates = format!("{CERTIFICATES_FEATURE}{}", endpoint.name);
            let is_guarded = protocol.is_some_and(|protocol| match self {
                Self::Login => protocol.has_sasl() || node.features.contains_key(&certificates),
                Self::Tls => protocol.has_tls(),
            });
            listeners.insert(endpoint.name.as_str(), is_guarded);
        }
        listeners
    }

    /// Whether a listener of this name, without the guard, would be more open than `node` is.
    fn is_expected(self, listener: &str, node: RegisteredListeners<'_>) -> bool {
        let listeners = self.at(node);
        let guards_all = !listeners.is_empty() && listeners.values().all(|is_guarded| *is_guarded);
        listeners.get(listener).copied().unwrap_or(guards_all)
    }

    /// What a node with the guard does, and the settings for it.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Login => ("demands a login", "the sasl.* settings and ssl.client.auth"),
            Self::Tls => ("has TLS", "the ssl.* settings"),
        }
    }

    /// Compares `own` with the node's `last` registration in that role, and with the cluster's.
    fn gap(
        self,
        own: RegisteredListeners<'_>,
        last: Option<RegisteredListeners<'_>>,
        registered: &[RegisteredListeners<'_>],
    ) -> Option<String> {
        let others = || registered.iter().copied().filter(|other| other.id != own.id);
        let (does, settings) = self.words();
        let describe = |other: RegisteredListeners<'_>, lack: &str| {
            let other = format!("{} {}", other.role, other.id);
            format!(
                "{other} {does}, and {lack}. Set listeners, listener.security.protocol.map, \
                 {settings} as on {other}"
            )
        };
        for (name, _) in self.at(own).iter().filter(|(_, is_guarded)| !**is_guarded) {
            if last.is_none_or(|last| self.is_expected(name, last))
                && let Some(other) = others().find(|other| self.is_expected(name, *other))
            {
                return Some(describe(
                    other,
                    &format!("this node's listener {name:.100} does not"),
                ));
            }
        }
        // A broker with only the others' open listener would also have open HTTP ports.
        let has_guard = |node: RegisteredListeners<'_>| self.at(node).into_values().any(|it| it);
        let other = others().find(|other| has_guard(*other))?;
        (last.is_none_or(has_guard) && !has_guard(own))
            .then(|| describe(other, "no listener of this node does"))
    }
}

/// The pseudo-features by which a node declares its protection.
pub fn protection_features(settings: &BrokerSettings) -> FeatureRanges {
    let strictness = match settings.security.authorizer.as_ref().filter(|it| it.enforces) {
        None => AclStrictness::Ignores,
        Some(it) if it.policy.allows_without_acl => AclStrictness::AllowsWithoutAcl,
        Some(_) => AclStrictness::DeniesWithoutAcl,
    };
    let mut features = FeatureRanges::new();
    features.insert(AUTHORIZER_FEATURE.to_owned(), (0, strictness as i16));
    features.extend(settings.demands_logins().then(|| (LOGINS_FEATURE.to_owned(), (0, 1))));
    // An alteration is the operator's command, and a node with a new disk does not know it yet.
    let of_file = settings.altered(&BTreeMap::new(), &BTreeMap::new());
    let of_file = of_file.as_ref().unwrap_or(settings);
    let of_controller = of_file.cluster.iter().flat_map(|it| &it.controller_listeners);
    for listener in of_file.listeners.iter().chain(of_controller) {
        let name = &listener.endpoint.name;
        if of_file.requires_certificates(name) {
            features.insert(format!("{CERTIFICATES_FEATURE}{name}"), (0, 1));
        }
    }
    features
}

/// Whether the clients of a registered broker have to log in, or are told apart by ACLs.
pub fn demands_logins(broker: &Broker) -> bool {
    let mut protocols = broker.security_protocols.iter().copied().map(SecurityProtocol::from_code);
    broker.features.contains_key(LOGINS_FEATURE)
        || protocols.any(|it| it.is_some_and(SecurityProtocol::has_sasl))
}

/// The registration that a starting node is about to send.
#[derive(Debug)]
pub struct Applicant {
    pub id: NodeId,
    pub features: FeatureRanges,
    /// `None` for a node that is only a controller.
    pub broker: Option<Broker>,
    /// `None` for a node that is only a broker.
    pub controller: Option<ControllerNode>,
}

impl Applicant {
    /// The reason why the node must not register, with its remedy. `cluster` must be current.
    /// A controller's registration outlasts the node, so only those of the `quorum` count.
    pub fn refusal(&self, cluster: &Image, quorum: &[NodeId]) -> Option<String> {
        let controllers = quorum.iter().filter_map(|id| cluster.controllers.get(id));
        let controllers = Vec::from_iter(controllers.map(RegisteredListeners::of_controller));
        let brokers = Vec::from_iter(cluster.brokers.values().map(RegisteredListeners::of_broker));
        let as_broker = |guard: ListenerGuard| {
            let last = cluster.brokers.get(&self.id).map(RegisteredListeners::of_broker);
            guard.gap(RegisteredListeners::of_broker(self.broker.as_ref()?), last, &brokers)
        };
        let as_controller = |guard: ListenerGuard| {
            let own = RegisteredListeners::of_controller(self.controller.as_ref()?);
            let last = cluster.controllers.get(&self.id).map(RegisteredListeners::of_controller);
            guard.gap(own, last, &controllers)
        };
        let guards = || [ListenerGuard::Login, ListenerGuard::Tls].into_iter();
        let gap = self
            .acl_gap(cluster, &controllers)
            .or_else(|| guards().find_map(as_broker))
            .or_else(|| guards().find_map(as_controller))?;
        Some(format!(
            "node {} does not join, because it has less security than its cluster: {gap}. To turn \
             that protection off on purpose, start each node once with \
             security.downgrade.enable=true",
            self.id
        ))
    }

    fn acl_gap(&self, cluster: &Image, controllers: &[RegisteredListeners<'_>]) -> Option<String> {
        let own = AclStrictness::declared(&self.features)?;
        let last = match self.broker {
            Some(_) => cluster.brokers.get(&self.id).map(|it| &it.features),
            None => cluster.controllers.get(&self.id).map(|it| &it.features),
        };
        let is_secured_founder =
            last.is_some_and(BTreeMap::is_empty) && cluster.bucket_setting(ENFORCED).is_some();
        let has_enforced = is_secured_founder || last.and_then(AclStrictness::declared) > Some(own);
        if !has_enforced && last.is_some_and(|last| AclStrictness::promised(last, cluster) <= own) {
            return None;
        }
        let brokers = cluster.brokers.values().map(|it| (it.id, &it.features));
        let mut others = brokers.chain(controllers.iter().map(|it| (it.id, it.features)));
        let stricter = others.find(|(id, features)| {
            *id != self.id && AclStrictness::presumed(features, cluster) > own
        });
        let Some((other, _)) = stricter else {
            // The only node of a cluster, or its last one with an authorizer.
            return (has_enforced && own == AclStrictness::Ignores && cluster.has_acls()).then(|| {
                "its last run enforced the cluster's ACLs, and this one would serve every request to \
                 every client. Set authorizer.class.name=\
                 org.apache.kafka.metadata.authorizer.StandardAuthorizer and authorizer.mode=enforce"
                    .to_owned()
            });
        };
        Some(match own {
            AclStrictness::Ignores => format!(
                "node {other} enforces ACLs, and this node would serve every request to every \
                 client. Set authorizer.class.name=\
                 org.apache.kafka.metadata.authorizer.StandardAuthorizer, authorizer.mode=enforce, \
                 and super.users as on node {other}"
            ),
            _ => format!(
                "node {other} denies access to resources without ACLs, and this node would allow \
                 it. Set allow.everyone.if.no.acl.found=false"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Machine, Sources};
    use crate::metadata::{CarriedRecord, Loader, METADATA_VERSION};
    use crate::protocol::messages::metadata_records::AccessControlEntryRecord;
    use crate::types::{Offset, Uuid};

    const AUTHORIZER: &str =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    const OPEN: &str = "listeners=PLAINTEXT://h:1";
    const MIXED: &str = "listeners=PLAINTEXT://h:1,SASL_SSL://h:2";
    const LOGIN: &str = "listeners=SASL_SSL://h:2";
    const TLS: &str = "listeners=SSL://h:3";
    const CERTIFICATES: &str = "ssl.client.auth=required";

    fn settings(lines: &[&str]) -> BrokerSettings {
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides: lines, machine, strict: true };
        BrokerSettings::resolve(&sources).unwrap().settings
    }

    fn broker(id: i32, lines: &[&str]) -> Broker {
        let settings = settings(lines);
        let endpoints = Vec::from_iter(settings.listeners.iter().map(|it| it.endpoint.clone()));
        let mut features = protection_features(&settings);
        features.insert(MILLSTREAM_REPLICATION.to_owned(), (0, 1));
        let security_protocols = settings.security.protocol_codes(&endpoints);
        Broker { id: NodeId::new(id), endpoints, security_protocols, features, ..Broker::default() }
    }

    fn refusal(own: Broker, cluster: &Image) -> Option<String> {
        let (id, features) = (own.id, own.features.clone());
        let applicant = Applicant { id, features, broker: Some(own), controller: None };
        applicant.refusal(cluster, &[NodeId::new(9)])
    }

    fn with(mut cluster: Image, brokers: impl IntoIterator<Item = Broker>) -> Image {
        cluster.brokers.extend(brokers.into_iter().map(|it| (it.id, it)));
        cluster
    }

    #[test]
    fn a_node_needs_the_protection_of_the_others_or_that_of_its_last_run() {
        let (logs, allows) = ("authorizer.mode=log", "allow.everyone.if.no.acl.found=true");
        let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,NEW:PLAINTEXT";
        let cases: [(&[&str], &[&str], &str); 10] = [
            (&[OPEN, AUTHORIZER], &[OPEN], "Set authorizer.class.name="),
            (&[OPEN, AUTHORIZER, allows], &[OPEN, AUTHORIZER, logs], "authorizer.mode=enforce"),
            (&[OPEN, AUTHORIZER], &[OPEN, AUTHORIZER, allows], "no.acl.found=false"),
            (&[LOGIN], &[OPEN], "a login, and this node's listener PLAINTEXT"),
            (&[LOGIN], &[MIXED], "a login, and this node's listener PLAINTEXT"),
            (&[TLS, CERTIFICATES], &[TLS], "a login, and this node's listener SSL"),
            (&[TLS], &[OPEN], "TLS, and this node's listener PLAINTEXT"),
            (&[LOGIN], &["listeners=SASL_PLAINTEXT://h:2"], "has TLS"),
            (&[MIXED], &[OPEN], "no listener of this node"),
            (&[MIXED], &["listeners=PLAINTEXT://h:1,NEW://h:2", map], "no listener of this node"),
        ];
        for (more, less, words) in cases {
            let cluster = |brokers: &[(i32, &[&str])]| {
                with(Image::new(Uuid::ZERO), brokers.iter().map(|it| broker(it.0, it.1)))
            };
            let refused = refusal(broker(2, less), &cluster(&[(1, more), (3, less)])).unwrap();
            assert!(refused.contains(words), "{refused}");
            assert_eq!(refusal(broker(2, more), &cluster(&[(1, more), (3, less)])), None);
            for own in [less, more] {
                assert_eq!(refusal(broker(2, own), &cluster(&[(1, more), (2, less)])), None);
            }
            assert_eq!(refusal(broker(2, less), &cluster(&[(1, less), (2, more)])), None);
            let lowered = refusal(broker(2, less), &cluster(&[(1, more), (2, more)]));
            assert!(lowered.unwrap().contains(words), "{more:?}");
        }
    }

    #[test]
    fn the_active_controller_and_a_new_controller_count_too() {
        let (id, features) = (NodeId::new(9), broker(9, &[AUTHORIZER]).features);
        let mut cluster = Image::new(Uuid::ZERO);
        cluster.controllers.insert(id, ControllerNode { id, features, ..Default::default() });
        assert!(refusal(broker(1, &[]), &cluster).is_some());
        let features = broker(8, &[]).features;
        let controller = Applicant { id: NodeId::new(8), features, broker: None, controller: None };
        assert!(controller.refusal(&cluster, &[id]).is_some());
        assert_eq!(controller.refusal(&cluster, &[NodeId::new(7)]), None);
    }

    /// A node that is only a controller, with one listener of this protocol.
    fn controller(id: i32, (protocol, line): (&str, &str)) -> ControllerNode {
        let settings = settings(&[
            "node.id=1",
            "process.roles=controller",
            "listeners=QUORUM://h:1",
            "controller.listener.names=QUORUM",
            "controller.quorum.voters=1@h:1",
            &format!("listener.security.protocol.map=QUORUM:{protocol}"),
            line,
        ]);
        let listeners = &settings.cluster.as_ref().unwrap().controller_listeners;
        let endpoints = Vec::from_iter(listeners.iter().map(|it| it.endpoint.clone()));
        let security_protocols = settings.security.protocol_codes(&endpoints);
        let (id, features) = (NodeId::new(id), protection_features(&settings));
        ControllerNode { id, endpoints, security_protocols, features, ..Default::default() }
    }

    #[test]
    fn a_controller_listener_needs_the_protection_of_the_quorum_or_that_of_its_last_run() {
        let open = |protocol| (protocol, "ssl.client.auth=none");
        for (more, less, words) in [
            (("SSL", CERTIFICATES), open("SSL"), "controller 1 demands a login"),
            (open("SASL_PLAINTEXT"), open("PLAINTEXT"), "controller 1 demands a login"),
            (open("SSL"), open("PLAINTEXT"), "controller 1 has TLS"),
        ] {
            let refusal = |own, last: Option<_>, voter| {
                let mut cluster = Image::new(Uuid::ZERO);
                let all = last.map(|it| controller(2, it)).into_iter().chain([controller(1, more)]);
                cluster.controllers.extend(all.map(|it| (it.id, it)));
                let own = controller(2, own);
                let (id, features) = (own.id, own.features.clone());
                let applicant = Applicant { id, features, broker: None, controller: Some(own) };
                applicant.refusal(&cluster, &[id, NodeId::new(voter)])
            };
            for last in [None, Some(more)] {
                assert!(refusal(less, last, 1).unwrap().contains(words), "{more:?}");
                assert_eq!(refusal(more, last, 1), None);
            }
            assert_eq!(refusal(less, Some(less), 1), None);
            assert_eq!(refusal(less, None, 3), None, "controller 1 has left the quorum");
        }
    }

    #[test]
    fn kafka_and_earlier_releases_are_taken_to_enforce_the_acls_that_exist() {
        let mut loader = Loader::new(Uuid::ZERO);
        let acl = AccessControlEntryRecord {
            id: Uuid::from_halves(1, 1),
            resource_type: 2,
            pattern_type: 3,
            permission_type: 2,
            operation: 2,
            ..Default::default()
        };
        let record = CarriedRecord::new(0, &acl).unwrap();
        loader.apply(Offset::new(1), 1, &[record.bytes().to_vec()]).unwrap();
        for (feature, is_kafka) in [(METADATA_VERSION, true), (MILLSTREAM_REPLICATION, false)] {
            let features = FeatureRanges::from([(feature.to_owned(), (0, 1))]);
            let members =
                || [1, 2].map(|id| Broker { features: features.clone(), ..broker(id, &[]) });
            assert_eq!(refusal(broker(3, &[]), &with(Image::new(Uuid::ZERO), members())), None);
            let cluster = with(Image::clone(loader.image()), members());
            assert!(refusal(broker(3, &[]), &cluster).is_some());
            assert_eq!(refusal(broker(3, &[AUTHORIZER]), &cluster), None);
            assert_eq!(refusal(broker(2, &[]), &cluster).is_some(), is_kafka);
        }
    }
}
