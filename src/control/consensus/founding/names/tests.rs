use super::*;
use crate::config::{BrokerSettings, Machine, Sources};
use crate::consensus::voters::endpoint;
use crate::consensus::{Quorum, QuorumConfig, QuorumEvent, QuorumPhase};
use crate::io::FileName;
use crate::protocol::{CallFailure, CallResponse, Message as _, ResponseHeader};
use crate::types::{Now, Timestamp, Uuid};

/// Test cluster of controllers 1, 2, ... with empty directories, on a network without delay. Node
/// `n` listens at `10.0.0.n`.
struct NewControllers {
    nodes: Vec<Quorum>,
    millis: u64,
    /// Resolves a name as seen by a given node.
    records: fn(&str, usize) -> &'static str,
    /// Picks the node that serves an address, given a number that changes with each connection.
    route: fn(&str, u64) -> Option<usize>,
    founders: Vec<usize>,
}

fn by_last_digit(ip: &str, _: u64) -> Option<usize> {
    ip.strip_prefix("10.0.0.")?.parse().ok()
}

impl NewControllers {
    fn new(count: usize, servers: &str, records: fn(&str, usize) -> &'static str) -> Self {
        let node = |id: usize| {
            let more =
                [format!("node.id={id}"), format!("controller.quorum.bootstrap.servers={servers}")];
            let listeners = "listeners=PLAINTEXT://own:9092,CONTROLLER://own:9093";
            let overrides = &[
                "process.roles=broker,controller",
                "controller.listener.names=CONTROLLER",
                listeners,
                &more[0],
                &more[1],
            ];
            let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
            let sources = Sources { file: None, overrides, machine, strict: false };
            let config = QuorumConfig {
                node: NodeId::new(id as i32),
                directory_id: Uuid::from_halves(7, id as u64),
                cluster_id: None,
                root: FileName::new("/data"),
                settings: BrokerSettings::resolve(&sources).unwrap().settings.cluster.unwrap(),
                endpoints: vec![endpoint("CONTROLLER", "own", 9093)],
                seed: 1,
                inherited: None,
            };
            let mut quorum = Quorum::new(Now::new(Instant::new(0), Timestamp::new(0)), config);
            quorum.phase = QuorumPhase::Discovering(Box::default());
            quorum.clock.changed();
            quorum
        };
        let nodes = (1..=count).map(node).collect();
        Self { nodes, millis: 0, records, route: by_last_digit, founders: Vec::new() }
    }

    /// Runs the nodes for `seconds`, and returns the ids of the nodes that have founded a cluster
    /// so far.
    fn run(&mut self, seconds: u64) -> &[usize] {
        for _ in 0..seconds * 5 {
            let now = Now::new(Instant::new(self.millis * 1_000_000), Timestamp::new(0));
            (1..=self.nodes.len()).for_each(|id| self.step(now, id));
            self.millis += 200;
        }
        &self.founders
    }

    fn step(&mut self, now: Now, id: usize) {
        let (quorum, records) = (&mut self.nodes[id - 1], self.records);
        for server in quorum.own.settings.bootstrap_servers.clone() {
            let ips = records(&server.host, id).split_whitespace().map(|it| it.parse().unwrap());
            let ips: Vec<IpAddr> = ips.collect();
            if !ips.is_empty() {
                quorum.resolved(now, &server.host, ips);
            }
        }
        quorum.tick(now);
        for event in core::mem::take(&mut quorum.events) {
            match event {
                QuorumEvent::ClusterId(_) => self.founders.push(id),
                QuorumEvent::Call { token, address, call, .. } => {
                    let is_ip = address.host.parse::<IpAddr>().is_ok();
                    let ip = if is_ip { &address.host } else { records(&address.host, id) };
                    let to = (self.route)(ip, token).and_then(|to| self.nodes.get_mut(to - 1));
                    let (version, body) = call.newest();
                    let frame = to.map(|to| {
                        to.request_on(now, (0, ""), call.api(), version, 7, body);
                        let Some(QuorumEvent::Respond { frame, .. }) = to.events.pop_back() else {
                            panic!("an introduction is answered at once")
                        };
                        frame
                    });
                    let body = frame
                        .as_ref()
                        .map(|it| ResponseHeader::decode_prefix(&it[4..], 1).unwrap().1);
                    let result = body.map(|body| CallResponse { version, body });
                    self.nodes[id - 1].answered(now, token, result.ok_or(CallFailure::Refused));
                }
                _ => {}
            }
        }
    }
}

const ALL: &str = "10.0.0.3 10.0.0.1 10.0.0.2";

fn own_address(_: &str, node: usize) -> &'static str {
    ["10.0.0.1", "10.0.0.2", "10.0.0.3"][node - 1]
}

#[test]
fn one_name_for_all_controllers_has_one_founder() {
    assert_eq!(NewControllers::new(3, "all:9093", |_, _| ALL).run(20), [1]);
}

#[test]
fn every_address_of_a_name_has_to_answer() {
    assert_eq!(NewControllers::new(2, "all:9093", |_, _| ALL).run(60), [0; 0]);
}

#[test]
fn records_that_appear_one_by_one_have_one_founder() {
    for (factor, seconds) in [(1, 5), (3, 30)] {
        let mut new = NewControllers::new(3, "all:9093", own_address);
        new.nodes.iter_mut().for_each(|node| node.set_replication_factor(factor));
        assert_eq!(new.run(seconds), [0; 0]);
        new.records = |_, _| "10.0.0.2 10.0.0.3";
        assert_eq!(new.run(5), [0; 0]);
        new.records = |_, _| ALL;
        assert_eq!(new.run(20), [1]);
    }
}

#[test]
fn no_node_founds_on_records_that_the_name_server_does_not_confirm() {
    let mut new = NewControllers::new(2, "all:9093", |_, _| "10.0.0.1 10.0.0.2");
    new.run(2);
    new.records = |_, _| "";
    assert_eq!(new.run(60), [0; 0]);
}

#[test]
fn a_load_balancer_before_all_controllers_has_one_founder() {
    let mut new = NewControllers::new(3, "all:9093", |_, _| "10.0.0.9");
    new.route = |_, connection| Some(1 + connection as usize % 3);
    new.run(1);
    assert!(new.nodes.iter().all(Quorum::is_sampling_names));
    assert_eq!(new.run(20), [1]);
}

#[test]
fn a_name_that_leads_to_the_wrong_controller_makes_no_second_founder() {
    let mut new = NewControllers::new(2, "one:9093,two:9093", own_address);
    assert_eq!(new.run(30), [0; 0]);
    new.records = |name, _| if name == "one" { "10.0.0.1" } else { "10.0.0.2" };
    assert_eq!(new.run(1), [1]);
}

#[test]
fn a_single_node_that_names_only_itself_founds() {
    assert_eq!(NewControllers::new(1, "own:9093", |_, _| "").run(4), [1]);
    assert_eq!(NewControllers::new(1, "localhost:9093", |_, _| "::1 10.0.0.1").run(4), [1]);
    assert_eq!(NewControllers::new(1, "alias:9093", |_, _| "fd00::1 10.0.0.1").run(10), [1]);
}

#[test]
fn silent_addresses_of_the_other_family_count_only_if_they_are_more() {
    let mut new =
        NewControllers::new(2, "all:9093", |_, _| "fd00::1 fd00::2 fd00::3 10.0.0.1 10.0.0.2");
    assert_eq!(new.run(60), [0; 0]);
    new.records = |_, _| "fd00::1 fd00::2 10.0.0.1 10.0.0.2";
    assert_eq!(new.run(7), [1]);
}
