//! Partitions and connections move between cores while clients keep working, which saves messages
//! between cores.

use std::sync::{Mutex, PoisonError};

use millstream::record::{BatchBuilder, BatchOptions, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::client::Client;
use millstream_testing::command::Load;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

/// The samples of a metric, one for each core or label.
fn samples(broker: &Node, name: &str) -> Vec<f64> {
    let all = broker.metrics().into_iter();
    all.filter(|(sample, _)| sample.starts_with(name)).map(|(_, value)| value).collect()
}

/// Average number of messages between cores per request, over the next thousand produce requests.
/// `send` sends them, unless a load is running.
fn messages_per_request(broker: &Node, send: impl FnOnce()) -> f64 {
    let counts = || {
        let metrics = broker.metrics();
        let sum = |name: &str| -> f64 {
            metrics.iter().filter(|(it, _)| it.starts_with(name)).map(|(_, value)| value).sum()
        };
        (sum("millstream_core_messages_total"), sum("millstream_requests_total{api=\"Produce\""))
    };
    let before = counts();
    send();
    let now = eventually(counts, |now| now.1 >= before.1 + 1000.0);
    (now.0 - before.0) / (now.1 - before.1)
}

fn with_32_cores(options: &[&str], look: impl FnOnce(&Node)) {
    // The rings of 32 cores take up to half of the memory that an ordinary user may lock.
    static MANY_CORES: Mutex<()> = Mutex::new(());
    let _alone = MANY_CORES.lock().unwrap_or_else(PoisonError::into_inner);
    look(&Node::start_in(Folder::in_memory(), &[&["--cores", "32"], options].concat()));
}

#[test]
fn a_light_load_on_32_cores_comes_to_need_almost_no_messages() {
    with_32_cores(&[], |broker| {
        // Four producers send single records round-robin to 16 partitions.
        let load = "bench --rate 400 --linger 0 --groups 0 --producers 4 --keys round-robin:1000";
        let mut load = broker.command(&load.split(' ').collect::<Vec<_>>());
        let _load = Load(load.args(["--duration", "600"]).spawn().unwrap());
        let partitions = || samples(broker, "millstream_core_partitions");
        // The busy core still reports its load to the first core, which responds.
        eventually(
            || (messages_per_request(broker, || ()), partitions()),
            |(messages, partitions)| *messages <= 0.2 && partitions.contains(&16.0),
        );
    });
}

#[test]
fn without_balancing_a_request_takes_two_messages_however_many_cores_there_are() {
    with_32_cores(&["--set", "core.balancing.enable=false"], |broker| {
        let (mut builder, mut batch) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
        let timestamp = Timestamp::new(1_700_000_000_000);
        builder.append(&NewRecord { timestamp, key: None, value: None, headers: &[] }).unwrap();
        builder.finish(&mut batch).unwrap();
        // Nearly all of these connections are on other cores than the partition.
        let mut clients: Vec<_> = (0..100).map(|_| Client::connect(broker.address)).collect();
        clients[0].ensure_topic("t", 16, &[]).unwrap();
        for client in &mut clients {
            eventually(|| client.produce("t", Some(&batch)).code, |code| *code == 0);
        }
        let messages = messages_per_request(broker, || {
            for number in 0..5000 {
                assert_eq!(clients[number % 100].produce("t", Some(&batch)).code, 0);
            }
        });
        // The cores sample their counters at slightly different moments.
        assert!((1.5..2.5).contains(&messages), "{messages}");
        assert!(samples(broker, "millstream_core_partitions").iter().all(|count| *count <= 1.0));
    });
}

#[test]
fn transactions_lose_nothing_when_the_broker_is_killed_or_stopped_after_transfers() {
    // Above four cores, the load gathers in a larger log than its partitions have after a start.
    let options = |cores| ["--cores", cores, "--set", "group.initial.rebalance.delay.ms=0"];
    let mut broker = Node::start_in(Folder::in_memory(), &options("6"));
    let load = ["verify", "--transactions", "--rate", "600", "--duration", "600"];
    let verify = Load::start(broker.command(&load));
    for (is_killed, next_cores) in [(true, "5"), (false, "4"), (true, "4")] {
        let transfers = || samples(&broker, "millstream_partition_transfers_total");
        eventually(transfers, |all| all.iter().any(|count| *count > 0.0));
        if !is_killed {
            broker.stop();
        }
        broker.restart_with(&options(next_cores));
    }
    verify.interrupt();
}
