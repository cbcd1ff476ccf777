//! Brokers with far more shards than this machine has processors.

use std::fs;
use std::time::Instant;

use millstream::protocol::Array;
use millstream::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use millstream_testing::admin::samples;
use millstream_testing::broker::Broker;
use millstream_testing::client::{Client, decode, frame, together};
use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;
use millstream_testing::requests::create_topic;
use millstream_testing::waiting::eventually;

use super::administration::{alter_quota, produce, produce_over};
use super::starting::{begun, started};

const MIB: u64 = 1 << 20;

/// The values of a metric for each core.
fn by_core<const CORES: usize>(broker: &Broker, name: &str, kind: &str) -> [u64; CORES] {
    let page = broker.metrics().unwrap();
    let all = samples(&page);
    std::array::from_fn(|core| {
        all[&*format!("millstream_{name}{{core=\"{core}\",kind=\"{kind}\"}}")] as u64
    })
}

fn run(broker: &Broker, line: &str, input: &str) {
    let line = format!("{line} --bootstrap {}", broker.address);
    let output = finish(millstream(&Vec::from_iter(line.split(' '))), input.as_bytes());
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn twelve_cores_keep_a_quota_and_a_rate_together() {
    let folder = Folder::on_disk();
    let options = "--cores 12 -slog.dirs=a,b -score.balancing.enable=false -squota.window.num=101 \
                   -sreplica.alter.log.dirs.io.max.bytes.per.second=4000000";
    let broker = started(&folder, &Vec::from_iter(options.split(' ')));
    assert_eq!(create_topic(broker.address, "t", 12, &[("segment.bytes", "1048576")]), Ok(12));
    // The quota allows 40 MB in its windows. The clients of all cores send 48 MB.
    assert_eq!(alter_quota(broker.address, &[("client-id", None)], "producer_byte_rate", 4e5), 0);
    let mut clients = [(); 61].map(|()| Client::connect(broker.address));
    for (index, client) in (0..60).zip(&mut clients) {
        assert_eq!(produce_over(client, "t", index % 12, 800_000, None).0, 0);
    }
    eventually(|| produce_over(&mut clients[60], "t", 0, 1, None).1, |throttle| *throttle > 0);
    // Six partitions move, each on its own core. The last part of each is not throttled.
    let begun = Instant::now();
    run(&broker, &format!("log-dirs move t {}", folder.path().join("b").display()), "");
    let allowed_bytes = begun.elapsed().as_secs_f64() * 4e6;
    assert!(allowed_bytes >= 6.0 * 2e6, "{allowed_bytes}");
}

#[test]
fn sixty_four_idle_cores_hold_at_most_256_mib_after_traffic_between_all() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "64", "-smemory.bytes=256MiB"]);
    assert_eq!(create_topic(broker.address, "t", 128, &[]), Ok(128));
    assert_eq!(produce(broker.address, "t", 128, 100), [0; 128]);
    let latest = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: -1,
        ..Default::default()
    };
    let partitions = Vec::from_iter((0..128).map(latest));
    let topics = [ListOffsetsTopic { name: "t", partitions: Array::new(&partitions) }];
    let request =
        ListOffsetsRequest { replica_id: -1, topics: Array::new(&topics), ..Default::default() };
    // One client's messages alone exceed a core's limit, so the second client of a core has to wait.
    let requests = vec![frame(1, &request); 32];
    for mut client in [(); 192].map(|()| together(broker.address, &requests)) {
        for _ in &requests {
            let response = client.frame();
            let topic = decode::<ListOffsetsResponse<'_>>(&response, 1).topics.iter().next();
            assert!(topic.unwrap().partitions.iter().map(|it| it.offset).eq([1; 128]));
        }
    }
    let resident_kib = || {
        let status = fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
        let mut words = status.split_whitespace().skip_while(|it| *it != "RssAnon:");
        words.nth(1).unwrap().parse::<u64>().unwrap()
    };
    eventually(resident_kib, |it| *it <= 256 << 10);
    eventually(|| by_core::<64>(&broker, "memory_bytes", "requests"), |it| *it == [0; 64]);
    broker.stop().unwrap();
}

#[test]
fn a_busy_core_borrows_memory_and_log_space_and_passes_them_on() {
    let folder = Folder::on_disk();
    let options = ["--cores", "4", "-smemory.bytes=256MiB", "-score.balancing.enable=false"];
    let broker = started(&folder, &options);
    assert_eq!(create_topic(broker.address, "t", 2, &[]), Ok(2));
    let limits = |kind| by_core::<4>(&broker, "core_limit_bytes", kind);
    assert_eq!([limits("tails"), limits("wal")], [[48 * MIB; 4], [24 * MIB; 4]]);
    let (mut client, mut earlier, mut counts) = (Client::connect(broker.address), None, [0; 2]);
    for (partition, count) in (0..).zip(&mut counts) {
        let borrower = || {
            (0..100).for_each(|_| {
                assert_eq!(produce_over(&mut client, "t", partition, 50_000, None).0, 0)
            });
            *count += 100;
            let (tails, logs) = (by_core::<4>(&broker, "memory_bytes", "tails"), limits("wal"));
            (0..4).find(|it| Some(*it) != earlier && tails[*it] > 56 * MIB && logs[*it] > 32 * MIB)
        };
        earlier = eventually(borrower, Option::is_some);
    }
    broker.kill().unwrap();
    let broker = started(&folder, &options);
    assert_eq!(
        broker.metric_sum("millstream_topic_high_watermark_sum"),
        Ok(f64::from(counts[0] + counts[1]))
    );
}

#[test]
fn a_busy_core_borrows_memory_for_requests_and_for_keys() {
    let folder = Folder::on_disk();
    let options = "--cores 4 -smemory.bytes=64MiB -score.balancing.enable=false \
                   -slog.cleaner.dedupe.buffer.size=1048576 -slog.cleaner.backoff.ms=100";
    let broker = started(&folder, &Vec::from_iter(options.split(' ')));
    let is_borrowed = |kind, share: u64| {
        let limits = || by_core::<4>(&broker, "core_limit_bytes", kind);
        eventually(limits, |it| {
            it.iter().sum::<u64>() <= 4 * share && it.iter().any(|it| *it > 2 * share)
        });
    };
    let mut slow = Client::connect(broker.address);
    slow.send(&[&3_000_000_u32.to_be_bytes()[..], &vec![0; 2_500_000]].concat());
    is_borrowed("requests", 4 * MIB);
    drop(slow);

    let settings = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    assert_eq!(create_topic(broker.address, "t", 1, &settings), Ok(1));
    let records = String::from_iter((0..150_000).map(|it| format!("{it}:v\n")));
    run(&broker, "produce t --key-separator :", &records);
    is_borrowed("compaction_keys", MIB / 4);
}

#[test]
fn a_batch_above_the_memory_of_a_core_is_not_damage() {
    let folder = Folder::on_disk();
    let options = "--cores 16 --controller-listen 127.0.0.1:0 -smemory.bytes=64MiB \
                   -sscrub.interval.ms=200 -sscrub.bytes.per.second=100MiB";
    let broker = started(&folder, &Vec::from_iter(options.split(' ')));
    run(&broker, "topics create t --set max.message.bytes=7000000 --set segment.bytes=7000000", "");
    (0..2).for_each(|_| run(&broker, "produce t", &"x".repeat(6_000_000)));
    let metric = |name| broker.metric_sum(&format!("millstream_{name}")).unwrap_or(0.0);
    let figures = || (metric("scrubbed_bytes_total"), metric("segment_damage"));
    assert_eq!(eventually(figures, |(bytes, damage)| *bytes > 24e6 || *damage > 0.0).1, 0.0);
}

/// With an odd number of cores, each has partitions of both leaders. Reports about a slow disk would
/// take a ninth connection.
#[test]
fn eleven_cores_replicate_over_eight_connections() {
    let controller = free_address();
    let folders = [Folder::on_disk(), Folder::on_disk()];
    let roles =
        [("broker,controller", format!(",CONTROLLER://{controller}")), ("broker", String::new())];
    let begin = |index: usize| {
        let (roles, listener) = &roles[index];
        let options = format!(
            "--cores 11 -smemory.bytes=256MiB -score.balancing.enable=false -snode.id={index} -sprocess.roles={roles} \
             -scontroller.quorum.voters=0@{controller} -scontroller.listener.names=CONTROLLER \
             -sreplica.slow.give.way.enable=false -smin.insync.replicas=2 --set listeners=PLAINTEXT://{}{listener}",
            free_address()
        );
        begun(&folders[index], &Vec::from_iter(options.split(' ')), &[])
    };
    let brokers = [0, 1].map(begin).map(|it| it.greeted().unwrap());
    eventually(|| brokers[0].metric_sum("millstream_cluster_brokers"), |it| *it == Ok(2.0))
        .unwrap();
    run(&brokers[0], "topics create t --partitions 132 --replication-factor 2", "");
    // An acknowledgement needs both replicas.
    run(
        &brokers[0],
        "produce t --key-separator :",
        &Vec::from_iter((0..2000).map(|it| format!("{it}:v"))).join("\n"),
    );
    for broker in &brokers {
        let listener = format!(":{:04X}", broker.address.port());
        let established = || {
            let table = fs::read_to_string("/proc/net/tcp").unwrap();
            let rows = table.lines().map(|it| Vec::from_iter(it.split_whitespace()));
            rows.filter(|it| it[1].ends_with(&listener) && it[3] == "01").count()
        };
        eventually(established, |it| *it == 8);
        assert_eq!(broker.metric_sum("millstream_replication_connections"), Ok(8.0));
    }
}
