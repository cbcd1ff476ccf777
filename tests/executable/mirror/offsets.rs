//! Group offsets follow the source. `src/broker/mirror/offsets/tests.rs` has the rarer cases.

use millstream_testing::client::Client;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use millstream_wire::protocol::Array;
use millstream_wire::protocol::messages::find_coordinator::FindCoordinatorRequest;
use millstream_wire::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millstream_wire::protocol::messages::offset_fetch::OffsetFetchRequest;

use super::commands::{expect, mirrored, start};
use super::{await_text, create_mirror, run};

const METADATA: &str = "position";

fn commit(node: &Node, group_id: &str, name: &str, committed_offset: i64) {
    let mut client = Client::connect(node.address);
    client.ask(3, &FindCoordinatorRequest { key: group_id, ..Default::default() }, |_| ());
    let partitions = [OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset,
        committed_leader_epoch: 0,
        committed_metadata: Some(METADATA),
    }];
    let topics = [OffsetCommitRequestTopic {
        name,
        partitions: Array::new(&partitions),
        ..Default::default()
    }];
    let request =
        OffsetCommitRequest { group_id, topics: Array::new(&topics), ..Default::default() };
    let attempt = || {
        client.ask(8, &request, |it| {
            it.topics.iter().flat_map(|it| it.partitions).next().unwrap().error_code
        })
    };
    eventually(attempt, |code| *code == 0);
}

/// Waits for the offset and the leader epoch of a group's only partition.
#[track_caller]
fn await_offset(node: &Node, group_id: &str, expected: (i64, i32)) {
    let mut client = Client::connect(node.address);
    let request = OffsetFetchRequest { group_id, topics: None, ..Default::default() };
    let fetch = || {
        client.ask(7, &request, |response| {
            let partition = response.topics.iter().flat_map(|it| it.partitions).next()?;
            assert_eq!(partition.metadata, Some(METADATA));
            Some((partition.committed_offset, partition.committed_leader_epoch))
        })
    };
    eventually(fetch, |it| *it == Some(expected));
}

#[test]
fn offsets_follow_up_to_the_high_watermark_until_their_topic_switches() {
    let options = ["--set", "offsets.topic.num.partitions=3"];
    let (source, mut target) = (Node::start_with(&options), Node::start_with(&options));
    run(&source, "topics create t --partitions 1");
    run(&source, "topics create empty --partitions 1");
    source.produce(&["t"], b"a\nb\nc\nd\n");
    commit(&source, "zero", "empty", 0);
    commit(&source, "moved", "t", 2);
    commit(&source, "beyond", "t", 6);
    create_mirror(&source, &target, "");
    for (group, offset) in [("zero", 0), ("moved", 2), ("beyond", 4)] {
        await_offset(&target, group, (offset, -1));
    }

    commit(&target, "moved", "t", 4);
    target.restart();
    source.produce(&["t"], b"e\nf\ng\n");
    await_offset(&target, "beyond", (6, -1));
    await_text(&target, "mirror status m", "group moved keeps offsets");
    await_offset(&target, "moved", (4, 0));
    commit(&source, "moved", "t", 1);
    await_offset(&target, "moved", (1, -1));

    run(&target, "mirror failover m --topics t --execute");
    commit(&source, "moved", "t", 5);
    for later in ["next-round", "round-after"] {
        commit(&source, later, "empty", 0);
        await_offset(&target, later, (0, -1));
    }
    await_offset(&target, "moved", (1, -1));
}

#[test]
fn a_rewind_reaches_the_end_of_a_chain_whose_brokers_have_restarted() {
    let (source, mut middle) = mirrored(&["t"]);
    let mut last = start("");
    create_mirror(&middle, &last, "");
    commit(&source, "g", "t", 1);
    await_offset(&last, "g", (1, -1));
    middle.kill();
    last.kill();
    commit(&source, "g", "t", 0);
    middle.restart();
    await_offset(&middle, "g", (0, -1));
    last.restart();
    await_offset(&last, "g", (0, -1));
}

#[test]
fn a_group_that_is_ahead_here_holds_up_a_switch_until_the_loss_is_named() {
    let (source, target) = mirrored(&["t"]);
    commit(&source, "g", "t", 0);
    await_offset(&target, "g", (0, -1));
    commit(&target, "g", "t", 1);
    expect(&target, "mirror promote m", 0, "unless the brokers lower them: g");
    let (promote, loss) = ("mirror promote m --quiet-for 0 --execute", "the source's offsets: g");
    for line in [promote, "mirror reverse m --execute"] {
        expect(&target, line, 1, loss);
    }
    source.produce(&["t"], b"still writable\n");
    expect(&target, &format!("{promote} --accept-loss group-offsets"), 0, loss);
    await_offset(&target, "g", (1, 0));
}
