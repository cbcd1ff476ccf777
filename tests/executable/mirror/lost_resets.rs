//! A leader that has lost the reset of a switch appends it again, and one that has forgotten it still
//! hides it from old clients.

use millstream::protocol::Array;
use millstream::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millstream::record::Batches;
use millstream_testing::client::Client;
use millstream_testing::command::{finish, millstream};
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

use super::commands::{SMALL, ask, begin, start};
use super::{await_text, create_mirror, run};

#[test]
fn an_unclean_election_after_a_switch_leaves_no_transaction_of_the_source_open() {
    let (controller, source) = (free_address().to_string(), start(""));
    let unclean = "-sunclean.leader.election.enable=true";
    let founding = ["--cluster", "--controller-listen", &controller, "-sprocess.roles=controller"];
    let _controller = Node::start_with(&[&founding[..], &[unclean]].concat());
    let [mut first, mut second] = ["2", "3"].map(|id| {
        Node::start_with(&[
            "--node-id",
            id,
            "--join",
            &controller,
            "-sprocess.roles=broker",
            unclean,
        ])
    });
    await_text(&first, "cluster status --json", &second.bootstrap());
    source.produce(&["t"], b"1\n");
    create_mirror(&source, &first, "");
    let _producer = begin(&source, &first, "t");
    let in_sync = || ask(&first, "topics describe t")["partitions"][0]["in_sync_replicas"].take();
    eventually(in_sync, |it| it.as_array().is_some_and(|it| it.len() == 2));

    second.stop();
    run(&first, "mirror failover m --execute");
    run(&first, "mirror delete m");
    first.stop();
    second.restart();
    // The abort marker and the reset need no writer.
    await_text(&second, "offsets list t --isolation read_committed --json", "\"end\":4");
    second.produce(&["t"], b"new\n");
    assert_eq!(run(&second, "consume t --isolation read_committed"), "1\nnew\n");
}

#[test]
fn an_old_fetch_gets_a_record_at_a_reset_that_an_import_has_forgotten() {
    // Only a node with a controller imports Kafka's directories.
    let controller = free_address().to_string();
    let options = [&SMALL[..], &["--cluster", "--controller-listen", &controller]].concat();
    let (source, mut target) = (start(""), Node::start_with(&options));
    source.produce(&["t"], b"1\n");
    create_mirror(&source, &target, "");
    await_text(&target, "consume t", "1\n");
    run(&target, "mirror failover m --execute");
    run(&target, "mirror delete m");
    run(&target, "configs delete --topic t mirror.name");
    // The response has room for the reset, but not for the next batch.
    target.produce(&["t"], &[b'x'; 20_000]);
    target.stop();
    let data = target.data();
    let export = finish(millstream(&["migrate", "export", "--data", data.to_str().unwrap()]), b"");
    assert!(export.status.success(), "{export:?}");
    target.restart();
    await_text(&target, "consume t", "x");
    let partitions =
        [FetchPartition { fetch_offset: 1, partition_max_bytes: 200, ..Default::default() }];
    let topics =
        [FetchTopic { topic: "t", partitions: Array::new(&partitions), ..Default::default() }];
    let fetch = FetchRequest { max_bytes: 200, topics: Array::new(&topics), ..Default::default() };
    let whole_batches = |version| {
        Client::connect(target.address).ask(version, &fetch, |answer| {
            let data = answer.responses.iter().next().unwrap().partitions.iter().next().unwrap();
            let batches = Batches::new(data.records.map_or(&[], |it| it.bytes()));
            Vec::from_iter(batches.map(|batch| batch.header().base_offset.get()))
        })
    };
    assert_eq!([10, 11].map(whole_batches), [[2], [1]]);
}
