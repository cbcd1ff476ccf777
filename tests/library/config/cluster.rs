//! The settings of cluster nodes.

use core::time::Duration;

use millstream::config::ClusterSettings;

use super::facts::{map, start};

const LISTENERS: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";
const VOTERS: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@[::1]:9093\n";

fn node(lines: &[&str]) -> ClusterSettings {
    start(&lines.concat()).unwrap().settings.cluster.unwrap()
}

#[test]
fn each_role_runs_alone_or_with_the_other() {
    for (more, roles) in [
        ("", (true, true)),
        ("process.roles=controller\nlisteners=CONTROLLER://:9093", (false, true)),
        ("process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://:9092", (true, false)),
    ] {
        let node = node(&[LISTENERS, VOTERS, more]);
        assert_eq!((node.is_broker, node.is_controller), roles);
        assert_eq!(node.controller_listeners.len(), usize::from(roles.1));
        assert_eq!(node.voters[2].1.host, "::1");
    }
    assert_eq!(start("").unwrap().settings.cluster, None);
}

#[test]
fn a_controller_is_advertised_by_its_setting_its_voter_entry_or_its_listener() {
    let host =
        |lines: &[&str]| node(lines).controller_listeners[0].advertised.clone().unwrap().host;
    let advertised = "advertised.listeners=PLAINTEXT://x:1,CONTROLLER://y:2";
    assert_eq!(host(&[LISTENERS, VOTERS, advertised]), "y");
    assert_eq!(host(&[LISTENERS, VOTERS]), "a");
    assert_eq!(host(&["listeners=PLAINTEXT://:9092,CONTROLLER://z:9093"]), "z");
}

#[test]
fn default_intervals_follow_short_timeouts() {
    let text = format!("{LISTENERS}broker.session.timeout.ms=1600\nreplica.lag.time.max.ms=600");
    let settings = start(&text).unwrap().settings;
    assert_eq!(settings.replication.fetch_wait_max, Duration::from_millis(300));
    assert_eq!(settings.cluster.unwrap().heartbeat_interval, Duration::from_millis(400));
}

#[test]
fn a_mistake_stops_a_node_of_several_and_leaves_a_single_node_standalone() {
    for (mistake, words) in [
        ("inter.broker.listener.name=CONTROLLER", "expected an advertised listener: PLAINTEXT"),
        ("listeners=PLAINTEXT://:9092", "needs CONTROLLER://HOST:PORT in listeners"),
        ("process.roles=broker", "node 1 is listed, but process.roles lacks controller"),
        (
            "broker.heartbeat.interval.ms=9000\nbroker.session.timeout.ms=9000",
            "expected less than broker.session.timeout.ms",
        ),
        ("controller.quorum.bootstrap.servers=a", "a: expected host:port"),
    ] {
        let error = start(&[LISTENERS, VOTERS, mistake].concat()).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        let alone =
            start(&[LISTENERS, "controller.quorum.voters=1@a:9093\n", mistake].concat()).unwrap();
        let notice = alone.notices.last().unwrap().to_string();
        assert!(notice.contains(words) && notice.contains("runs standalone"), "{notice}");
        assert_eq!(alone.settings.cluster, None);
    }
    let misnumbered = format!("{LISTENERS}node.id=0\ncontroller.quorum.voters=1@localhost:9093");
    assert_eq!(start(&misnumbered).unwrap().settings.cluster, None);
    for (voters, words) in [
        ("1@a:1,1@b:1", "each node id and each address once"),
        ("1@a:1,b:1", "b:1: expected id@host:port"),
        ("2@b:1", "node 1 has the controller role, but is not listed"),
    ] {
        let error = start(&format!("{LISTENERS}controller.quorum.voters={voters}")).unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[test]
fn a_listener_of_their_own_for_brokers_ends_the_warning() {
    let notices = start(&[LISTENERS, VOTERS].concat()).unwrap().notices;
    assert!(notices[0].to_string().contains("clients share the inter-broker listener"));
    assert_eq!(start("listeners=PLAINTEXT://:1,CONTROLLER://localhost:2").unwrap().notices, []);
    let apart = "listeners=A://:1,B://:2,CONTROLLER://:3\ninter.broker.listener.name=b\n\
                 listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT";
    assert_eq!(start(&[VOTERS, apart].concat()).unwrap().notices, []);
    assert_eq!(node(&[apart]).inter_broker_listener, "B");
}

#[test]
fn alterations_change_throttles_and_not_the_place_in_a_cluster() {
    let mut settings = start(LISTENERS).unwrap().settings;
    settings.cluster = None;
    let rate = map(&[("leader.replication.throttled.rate", "5")]);
    let altered = settings.altered(&map(&[]), &rate).unwrap();
    assert_eq!(
        (altered.replication.leader_rate, altered.replication.follower_rate),
        (Some(5), None)
    );
    assert_eq!(altered.cluster, None);
}

/// The name of the setting, if any, that makes a new node refuse to run standalone.
fn sign(text: &str) -> Option<String> {
    let settings = start(&text.replace("; ", "\n")).unwrap().settings;
    settings.misspelt_quorum().or_else(|| settings.sign_of_other_nodes()).map(|sign| sign.name)
}

#[test]
fn settings_for_one_of_several_nodes_are_recognized() {
    for name in [
        "controller.quorum.bootstrap.server",
        "controller.quorum.voter",
        "controller.qourum.voters",
        "controller.bootstrap.servers",
        "quorum.voters",
        "cfg.controller.quorum.voters",
        "cfg.process.roles",
        "KAFKA_CONTROLLER_QUORUM_VOTERS",
    ] {
        assert_eq!(sign(&format!("{name}=x")).as_deref(), Some(name));
    }
    let own = format!("{LISTENERS}controller.quorum.bootstrap.servers=localhost:9093\n");
    for (base, more, name) in [
        ("", "process.roles=broker,controller", "process.roles"),
        ("", "process.roles=broker", "process.roles"),
        ("", "process.roles=controller; listeners=CONTROLLER://:9093", "process.roles"),
        ("", "process.roles=broker; controller.quorum.voters=1@a:9093", "process.roles"),
        ("", "zookeeper.connect=a:2181,b:2181", "zookeeper.connect"),
        ("", "zookeeper.connect=a:2181; broker.id=0", "zookeeper.connect"),
        ("", "zookeeper.connect=a:2181; broker.id=2", "zookeeper.connect"),
        ("", "zookeeper.connect=a:2181; min.insync.replicas=2", "zookeeper.connect"),
        (LISTENERS, "node.id=2", "node.id"),
        (LISTENERS, "default.replication.factor=3", "default.replication.factor"),
        (LISTENERS, "controller.quorum.voters=", "controller.quorum.voters"),
        (LISTENERS, "controller.quorum.voters=1@a:1 2@b:1", "controller.quorum.voters"),
        (&own, "controller.quorum.voter=1@a:1,2@b:1", "controller.quorum.voter"),
        (&own, "inter.broker.listener.name=X; min.insync.replicas=2", "min.insync.replicas"),
    ] {
        assert_eq!(sign(&[base, more].concat()).as_deref(), Some(name), "{more}");
    }
}

#[test]
fn settings_for_a_single_node_and_for_a_real_cluster_pass() {
    let roles = "process.roles=broker,controller; ";
    for lines in [
        &[""][..],
        &[include_str!("../../config/server.properties")],
        &[LISTENERS],
        &["node.id=7; default.replication.factor=3"],
        &[LISTENERS, roles, "node.id=0; controller.quorum.voters=0@kafka:9093"],
        &[
            LISTENERS,
            roles,
            "controller.quorum.bootstrap.servers=localhost:9093; min.insync.replicas=2",
        ],
        &[LISTENERS, roles, VOTERS, "controller.quorum.voter=1@a:1,2@b:1"],
        &["zookeeper.connect=localhost:2181; broker.id=0; offsets.topic.replication.factor=1"],
        &["zookeeper.connect=zookeeper:2181; confluent.metrics.reporter.bootstrap.servers=a:1"],
    ] {
        assert_eq!(sign(&lines.concat()), None, "{lines:?}");
    }
}
