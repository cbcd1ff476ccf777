//! A switch aborts, skips and weakens nothing, unless an option names the loss.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millstream::protocol::ApiKey;
use millstream_testing::command::Load;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

use super::commands::{SMALL, ask, assert_read_only, begin, expect, mirrored, start};
use super::proxy::{has_key, start_behind_proxy};
use super::{await_text, create_mirror, run};
use crate::transactional::{OK, WireProducer};

const PROMOTE: &str = "mirror promote m --quiet-for 0 --execute";

#[test]
fn a_transaction_that_only_the_source_has_ended_is_neither_verified_nor_aborted() {
    // The source reports its end as stable, as if it had a marker that the copy has missed.
    let has_ended = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_ended);
    let source = start_behind_proxy(&SMALL, move |request, response| {
        let stable = [[0xff; 8], 1_i64.to_be_bytes()].concat();
        if flag.load(Ordering::SeqCst)
            && has_key(request, ApiKey::ListOffsets)
            && let Some(at) = response.windows(16).position(|it| it == stable)
        {
            response[at + 15] = 2;
        }
    });
    let target = start("");
    source.produce(&["t"], b"1\n");
    create_mirror(&source, &target, "");
    let _producer = begin(&source, &target, "t");
    await_text(&target, "mirror verify m", "passed");
    has_ended.store(true, Ordering::SeqCst);
    expect(&target, "mirror verify m", 3, "t-0: the source has ended the transaction at offset 1");
    expect(&target, PROMOTE, 1, "a transaction that the source has ended in: t-0; copy the topic");
    assert_read_only(&target, "t");
}

#[test]
fn fewer_replicas_are_refused_until_the_loss_is_named() {
    let (controller, target) = (free_address().to_string(), start(""));
    let source = Node::start_with(&["--cluster", "--controller-listen", &controller]);
    let second =
        Node::start_with(&["--node-id", "2", "--join", &controller, "-sprocess.roles=broker"]);
    await_text(&source, "cluster status --json", &second.bootstrap());
    run(&source, "topics create t --partitions 1 --replication-factor 2");
    let shortfall = "less safe here than at the source: t (1 of 2 replicas)";
    expect(&target, &format!("mirror create m --source {}", source.bootstrap()), 0, shortfall);
    expect(&target, "mirror promote m", 0, shortfall);
    expect(&target, PROMOTE, 1, shortfall);
    expect(&target, "mirror reverse m --execute", 1, shortfall);
    assert_read_only(&target, "t");
    expect(&target, &format!("{PROMOTE} --accept-loss replicas"), 0, shortfall);
}

#[test]
fn a_group_with_members_here_holds_up_only_the_topics_that_they_read() {
    let (source, target) = mirrored(&["read", "other"]);
    let _member = Load::start(target.command(&["consume", "read", "--group", "g", "--follow"]));
    await_text(&target, "groups describe g", "Stable");
    // The member first commits offset 0, which would equal the source's.
    eventually(|| ask(&target, "groups describe g"), |it| it["offsets"][0]["committed"] == 1);
    for (topic, offset) in [("read", 0), ("other", 1)] {
        run(&source, &format!("groups reset-offsets g -t {topic} --to {offset} --execute"));
    }
    run(&target, &format!("{PROMOTE} --topics other"));
    let offset = &ask(&target, "groups describe g")["offsets"][0];
    assert!(offset["topic"] == "other" && offset["committed"] == 1, "{offset}");
    expect(&target, PROMOTE, 1, "do not get the source's offsets: g;");
    assert_read_only(&target, "read");
    expect(&target, &format!("{PROMOTE} --accept-loss group-offsets"), 0, "promoted 2 topics");
}

#[test]
fn a_share_group_keeps_its_waiting_records_through_each_switch() {
    let (source, target) = (start(""), start(""));
    let work = |node: &Node, topic: &str, options: &str| {
        run(node, &format!("consume {topic} --share-group {topic}-workers --follow {options}"))
    };
    for topic in ["a", "b"] {
        source.produce(&[topic], b"done\nwaiting\n");
        assert_eq!(work(&source, topic, "--from beginning --max 1"), "done\n");
    }
    create_mirror(&source, &target, "");
    run(&target, &format!("{PROMOTE} --topics a"));
    await_text(
        &target,
        "mirror verify m --topics b",
        "passed: 2 equal records in 1 partition; 1 group",
    );
    drop(source);
    run(&target, "mirror failover m --execute");
    for topic in ["a", "b"] {
        assert_eq!(work(&target, topic, "--max 1"), "waiting\n");
    }
}

#[test]
fn no_producer_that_starts_after_a_switch_gets_an_id_of_the_copy() {
    let (mut source, mut target) = mirrored(&["t"]);
    // Each start takes further blocks of ids, so the source's are the higher ones.
    for _ in 0..4 {
        source.restart();
    }
    WireProducer::started(target.address, "early", "t");
    let old = WireProducer::started(source.address, "old", "t");
    assert_eq!((old.add(3, &[0]), old.produce(9, 0, 0, 1)), (vec![OK], OK));
    await_text(&target, "mirror verify m", "passed: 2 equal records");
    run(&target, "mirror failover m --execute");
    assert!(WireProducer::started(target.address, "new", "t").producer_id > old.producer_id);
    target.restart();
    assert!(WireProducer::started(target.address, "later", "t").producer_id > old.producer_id);
}
