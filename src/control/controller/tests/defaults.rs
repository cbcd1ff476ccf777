//! The replicas of topics that ask for none, and settings that need a feature level.

use super::*;
use crate::metadata::{
    ControllerNode, ELIGIBLE_LEADERS_VERSION, IN_SYNC_MIN_SETTING, METADATA_VERSION,
    MILLSTREAM_REPLICATION, SHARE_VERSION,
};

impl Cluster {
    /// A cluster as its first controller leaves it, with these numbers of brokers.
    fn of_brokers(running: i32, down: i32, overrides: &[&str]) -> Self {
        let mut cluster = Self::new(overrides);
        let broker = |id| {
            let is_fenced = id > running;
            MetadataRecord::Broker(Broker { id: NodeId::new(id), is_fenced, ..Broker::default() })
        };
        cluster.apply((1..=running + down).map(broker).collect());
        cluster.apply(vec![
            MetadataRecord::Joined,
            MetadataRecord::Feature { name: ELIGIBLE_LEADERS_VERSION.into(), level: 1 },
            MetadataRecord::setting(resource_type::BROKER, "", IN_SYNC_MIN_SETTING, Some("1")),
        ]);
        cluster.command(&Command::StartController);
        cluster
    }

    pub(super) fn apply(&mut self, records: Vec<MetadataRecord>) {
        let at = LogIndex { term: 1, index: self.image.at.index + 1 };
        self.image = self.image.apply(&JournalEntry { at, records }).unwrap();
    }

    /// Creates a topic, and returns its replicas and its own `min.insync.replicas` as `3/2`.
    fn replicas_of(&mut self, topic: NewTopic) -> String {
        let created = self.create(topic).unwrap();
        let topic = self.topic(&created.name);
        assert_eq!(*topic.settings, created.settings);
        let in_sync = topic.settings.get(IN_SYNC_MIN_SETTING).map_or("-", String::as_str);
        format!("{}/{in_sync}", topic.partitions[0].replicas.len())
    }

    fn set_share_version(&mut self, level: i16) -> Result<(), String> {
        let updates =
            vec![FeatureUpdate { name: SHARE_VERSION.into(), level, downgrade: Some(true) }];
        let command = Command::UpdateFeatures { updates, validate_only: false };
        let (Answer::FeaturesUpdated(mut all), _) = self.command(&command) else {
            panic!("updated")
        };
        all.remove(0).map_err(|error| error.to_string())
    }
}

fn plain(name: &str) -> NewTopic {
    NewTopic { name: name.into(), partitions: -1, replication_factor: -1, ..NewTopic::default() }
}

#[test]
fn a_new_topic_gets_a_replica_for_each_registered_broker_up_to_three() {
    assert_eq!(Cluster::new(&[]).replicas_of(plain("t")), "1/-");
    for (running, down, expected) in
        [(1, 0, "1/-"), (2, 0, "2/-"), (3, 0, "3/2"), (2, 1, "3/2"), (1, 2, "3/2"), (5, 0, "3/2")]
    {
        assert_eq!(Cluster::of_brokers(running, down, &[]).replicas_of(plain("t")), expected);
    }
    let mut cluster = Cluster::of_brokers(3, 2, &[]);
    assert_eq!(cluster.replicas_of(plain("t")), "3/2");
    assert_eq!(cluster.topic("t").partitions[0].in_sync_replicas.len(), 3);
    assert_eq!(cluster.replicas_of(plain(OFFSETS_TOPIC)), "3/2");
    let mut cluster = Cluster::of_brokers(3, 0, &[]);
    cluster.apply(vec![MetadataRecord::setting(
        resource_type::BROKER,
        "3",
        "cordoned.log.dirs",
        Some("*"),
    )]);
    assert_eq!(cluster.replicas_of(plain("t")), "2/-");
}

#[test]
fn what_an_operator_has_set_wins_over_the_default_replicas() {
    for (setting, expected) in [
        ("default.replication.factor=1", "1/-"),
        ("default.replication.factor=3", "3/-"),
        ("min.insync.replicas=1", "3/-"),
        ("min.insync.replicas=3", "3/3"),
    ] {
        assert_eq!(Cluster::of_brokers(3, 0, &[setting]).replicas_of(plain("t")), expected);
    }
    for change in ["min.insync.replicas=1", "min.insync.replicas=3"] {
        let mut cluster = Cluster::of_brokers(3, 0, &[]);
        assert_eq!(cluster.alter(resource_type::BROKER, "", &[change]), FREE);
        assert_eq!(cluster.replicas_of(plain("t")), "3/-");
    }
    let mut cluster = Cluster::of_brokers(3, 0, &[]);
    assert_eq!(cluster.replicas_of(NewTopic { replication_factor: 3, ..plain("a") }), "3/-");
    let settings = vec![(IN_SYNC_MIN_SETTING.to_owned(), Some("1".to_owned()))];
    assert_eq!(cluster.replicas_of(NewTopic { settings, ..plain("b") }), "3/1");
    let assignments = vec![(0, vec![NodeId::new(2)])];
    assert_eq!(cluster.replicas_of(NewTopic { assignments, ..plain("c") }), "1/-");
}

#[test]
fn a_cluster_that_came_from_kafka_keeps_its_defaults_after_the_last_swap() {
    let controllers = |feature: &str| {
        let (id, features) = (NodeId::new(1), [(feature.to_owned(), (0, 1))].into());
        let (endpoints, security_protocols) = (Vec::new(), Vec::new());
        let node =
            ControllerNode { id, incarnation: Uuid::ZERO, endpoints, security_protocols, features };
        MetadataRecord::Controllers([(id, node)].into())
    };
    let level = |level| MetadataRecord::Feature { name: METADATA_VERSION.into(), level };
    for (found, expected) in [
        (controllers(METADATA_VERSION), "1/-"),
        (level(14), "1/-"),
        (controllers(MILLSTREAM_REPLICATION), "3/2"),
    ] {
        let mut cluster = Cluster::of_brokers(3, 0, &[]);
        for records in [vec![found], vec![controllers(MILLSTREAM_REPLICATION), level(30)]] {
            cluster.apply(records);
            cluster.command(&Command::StartController);
        }
        assert_eq!(cluster.replicas_of(plain("t")), expected);
    }
}

#[test]
fn a_group_has_a_dead_letter_topic_only_at_the_level_that_writes_letters() {
    let (mut cluster, group) = (Cluster::new(&[]), resource_type::GROUP);
    let named = ["errors.deadletterqueue.topic.name=dlq.g"];
    assert!(cluster.alter(group, "g", &named).contains("set-feature share.version=2"));
    cluster.set_share_version(2).unwrap();
    assert_eq!(cluster.alter(group, "g", &named), FREE);
    assert!(cluster.set_share_version(1).unwrap_err().contains("configs delete --group g"));
    // An earlier release has allowed the downgrade.
    cluster.apply(vec![MetadataRecord::Feature { name: SHARE_VERSION.into(), level: 1 }]);
    assert_eq!(cluster.alter(group, "g", &["share.delivery.count.limit=3"]), FREE);
    cluster.set_share_version(2).unwrap();
    assert_eq!(cluster.alter(group, "g", &["errors.deadletterqueue.topic.name="]), FREE);
    cluster.set_share_version(1).unwrap();
}
