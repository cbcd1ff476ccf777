//! Partitions and connections move between cores while clients keep working, which saves messages
//! between cores.

use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use millstream_testing::command::{PATIENCE, wait};
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;

/// A client process that is killed when the test ends.
pub struct Load(pub Child);

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The samples of a metric, one for each core or label.
fn samples(broker: &Node, name: &str) -> Vec<f64> {
    let all = broker.metrics().into_iter();
    all.filter(|(sample, _)| sample.starts_with(name)).map(|(_, value)| value).collect()
}

/// Average number of messages between cores per request, over the next thousand produce requests.
fn messages_per_request(broker: &Node) -> f64 {
    let counts = || {
        let metrics = broker.metrics();
        let sum = |name: &str| -> f64 {
            metrics.iter().filter(|(it, _)| it.starts_with(name)).map(|(_, value)| value).sum()
        };
        (sum("millstream_core_messages_total"), sum("millstream_requests_total{api=\"Produce\""))
    };
    let (before, start) = (counts(), Instant::now());
    loop {
        let now = counts();
        if now.1 >= before.1 + 1000.0 {
            return (now.0 - before.0) / (now.1 - before.1);
        }
        assert!(start.elapsed() < PATIENCE, "the producers have stopped");
        thread::sleep(Duration::from_millis(100));
    }
}

/// Runs `look` while four producers send single records round-robin to 16 partitions.
fn beside_light_load(options: &[&str], look: impl FnOnce(&Node)) {
    let broker = Node::start_in(Folder::in_memory(), options);
    let load = "bench --rate 400 --linger 0 --groups 0 --producers 4 --keys round-robin:1000";
    let mut load = broker.command(&load.split(' ').collect::<Vec<_>>());
    let _load = Load(load.args(["--duration", "600"]).spawn().unwrap());
    look(&broker);
}

#[test]
fn a_light_load_on_32_cores_comes_to_need_almost_no_messages() {
    beside_light_load(&["--cores", "32"], |broker| {
        let start = Instant::now();
        let partitions = || samples(broker, "millstream_core_partitions");
        // The busy core still reports its load to the first core, which responds.
        while messages_per_request(broker) > 0.2 || !partitions().contains(&16.0) {
            assert!(start.elapsed() < PATIENCE, "{:?}", partitions());
        }
    });
}

#[test]
fn without_balancing_a_request_takes_two_messages_however_many_cores_there_are() {
    beside_light_load(&["--cores", "32", "--set", "core.balancing.enable=false"], |broker| {
        // The first thousand requests include the creation of the topic.
        messages_per_request(broker);
        let messages = messages_per_request(broker);
        // The cores sample their counters at slightly different moments.
        assert!((1.5..2.5).contains(&messages), "{messages}");
        assert!(samples(broker, "millstream_core_partitions").iter().all(|count| *count <= 1.0));
    });
}

#[test]
fn transactions_lose_nothing_when_the_broker_is_killed_or_stopped_after_transfers() {
    let options = ["--cores", "4", "--set", "group.initial.rebalance.delay.ms=0"];
    let mut broker = Node::start_in(Folder::in_memory(), &options);
    let load = ["verify", "--transactions", "--rate", "600", "--duration", "600"];
    let mut verify = Load(broker.command(&load).spawn().unwrap());
    for is_killed in [true, false, true] {
        let start = Instant::now();
        while samples(&broker, "millstream_partition_transfers_total").iter().all(|it| *it == 0.0) {
            assert!(start.elapsed() < PATIENCE, "no partition is transferred");
            thread::sleep(Duration::from_millis(20));
        }
        if !is_killed {
            broker.stop();
        }
        broker.restart();
    }
    // On SIGINT, `verify` stops writing and reads everything once more.
    Command::new("kill").args(["-INT", &verify.0.id().to_string()]).status().unwrap();
    wait(&mut verify.0);
    assert!(verify.0.wait().unwrap().success());
}
