//! No command exits with 0, or deletes a topic, while records or offsets may be left behind.

use millstream_testing::command::Load;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use serde_json::json;

use super::commands::{
    ask, assert_read_only, begin, commit, expect, mirrored, offsets, source_only, start,
};
use super::copying::trim;
use super::{await_text, create_mirror, run};
use crate::transactional::{OK, WireProducer};

const PROMOTE: &str = "mirror promote m --quiet-for 0 --execute";

#[test]
fn a_reverse_at_the_site_that_was_lost_keeps_the_records_of_the_other() {
    let (east, west) = mirrored(&["a"]);
    run(&west, "mirror reverse m --execute");
    run(&east, "mirror failover m --execute");
    east.produce(&["a"], b"since the failover\n");
    // The clock of the west is far ahead.
    run(&west, "configs set --topic a mirror.since.ms=9999999999999");
    for line in ["mirror reverse m", "mirror reverse m --recopy --execute"] {
        expect(&west, line, 1, "the source has switched later than this cluster: a;");
    }
    east.produce(&["a"], b"still writable\n");
    let records = "1\nsince the failover\nstill writable\n";
    run(&east, "mirror reverse m --recopy --execute");
    await_text(&west, "consume a", records);

    run(&west, "mirror failover m --execute");
    west.produce(&["a"], b"a mistake\n");
    expect(&east, "mirror reverse m --recopy", 1, "configs delete --topic TOPIC mirror.name");
    run(&west, "configs delete --topic a mirror.name");
    run(&east, "mirror reverse m --recopy --execute");
    east.produce(&["a"], b"last\n");
    assert_eq!(await_text(&west, "consume a", "last\n"), format!("{records}last\n"));
}

#[test]
fn a_topic_that_the_source_recreates_after_its_switch_is_named() {
    let (source, target) = mirrored(&["a", "b"]);
    let only_a = format!("{PROMOTE} --topics a");
    run(&target, &only_a);
    run(&source, "topics delete a");
    run(&source, "topics create a --partitions 1");
    expect(&target, &only_a, 0, "promoted 1 topic");
    source.produce(&["a"], b"forgotten\n");
    expect(&target, &only_a, 3, "the source has moved");
    trim(&target, "a", 2);
    expect(&target, "mirror verify m", 1, "a-0: the source's topic was created again");
    expect(&target, PROMOTE, 0, "the source has moved since the earlier switch of: a-0");
    assert_eq!(source_only(&target, PROMOTE), offsets("a", 0, 0));
}

#[test]
fn a_topic_that_a_switched_mirror_has_missed_is_named() {
    let (east, west) = mirrored(&["a"]);
    run(&west, "mirror failover m --execute");
    east.produce(&["new"], b"1\n");
    for line in [PROMOTE, "mirror reverse m --execute"] {
        expect(&west, line, 3, "only the source has these topics: new;");
    }
    assert_read_only(&east, "a");
    west.produce(&["own"], b"1\n");
    await_text(&east, "consume own", "1\n");

    run(&west, &format!("mirror create n --source {} --topics new", east.bootstrap()));
    run(&west, "mirror reverse n --execute");
    assert_eq!(run(&west, "consume new"), "1\n");
    expect(&west, "mirror reverse m --execute", 0, "reversed 1 topic");
}

#[test]
fn a_switch_waits_for_the_pending_offsets_of_its_own_topics() {
    let (source, target) = mirrored(&["in", "other"]);
    run(&source, "groups reset-offsets in -t other --to 0 --execute");
    // Each producer commits for the group and the topic of its name, and writes no records.
    let [mut job, mut other] = ["in", "other"].map(|name| {
        let producer = WireProducer::started(source.address, name, name);
        assert_eq!((producer.add_offsets(3), producer.commit_offset(3, 1)), (OK, OK));
        producer
    });
    let promote = format!("{PROMOTE} --topics in");
    expect(&target, &format!("{promote} --wait 2s"), 1, "(--wait)");
    expect(&target, "mirror promote m --topics in", 0, "has pending offsets of groups: in\n");
    assert_read_only(&target, "in");
    assert_eq!(job.end(3, true), OK);
    run(&target, &promote);
    assert_eq!(ask(&target, "groups describe in")["offsets"][0]["committed"], 1);

    // A running job may always have an offset pending, until its source refuses records.
    let reverse = Load::start(target.command(&["mirror", "reverse", "m", "--execute"]));
    await_text(&source, "configs describe --topic other", "paused");
    assert_read_only(&target, "other");
    assert_eq!(other.end(3, true), OK);
    reverse.output();
    assert_eq!(ask(&target, "groups describe other")["offsets"][0]["committed"], 1);
}

#[test]
fn groups_without_a_coordinator_hold_up_a_switch_and_a_verdict() {
    let (controller, target) = (free_address().to_string(), start(""));
    let single = ["-soffsets.topic.num.partitions=2", "-soffsets.topic.replication.factor=1"];
    let founding = ["--cluster", "--controller-listen", &controller];
    let source = Node::start_with(&[&founding[..], &single].concat());
    source.produce(&["a"], b"1\n");
    let joining = ["--node-id", "2", "--join", &controller, "-sprocess.roles=broker"];
    let mut second = Node::start_with(&[&joining[..], &single].concat());
    await_text(&source, "cluster status --json", &second.bootstrap());
    // These names belong to different partitions, and so to different brokers.
    for group in ["g0", "g1"] {
        run(&source, &format!("groups reset-offsets {group} -t a --to 1 --execute"));
    }
    second.stop();
    create_mirror(&source, &target, "");
    await_text(&target, "consume a", "1\n");
    let promote = format!("{PROMOTE} --topics a");
    for line in [&promote, "mirror verify m"] {
        await_text(&target, &format!("{line} --timeout 2"), "some groups have no coordinator");
    }
    assert_read_only(&target, "a");

    second.restart();
    run(&target, &promote);
    for group in ["g0", "g1"] {
        assert_eq!(ask(&target, &format!("groups describe {group}"))["offsets"][0]["committed"], 1);
    }
}

#[test]
fn verify_compares_and_counts_the_records_after_an_open_transaction() {
    let (source, target) = mirrored(&["plain", "compacted"]);
    let producers = ["plain", "compacted"].map(|topic| {
        let producer = begin(&source, &target, topic);
        source.produce(&[topic], b"after\n");
        await_text(&target, &format!("consume {topic}"), "after\n");
        producer
    });
    run(&source, "configs set --topic compacted cleanup.policy=compact");
    await_text(&target, "configs describe --topic compacted --json", "\"compact\"");
    run(&target, "mirror pause m");
    source.produce(&["plain"], b"lost\nlost\nlost\n");
    let verified = ask(&target, "mirror verify m");
    assert_eq!([&verified["equal_records"], &verified["uncopied_offsets"]], [&json!(6), &json!(3)]);

    run(&target, "mirror failover m --execute");
    target.produce(&["plain"], b"new\n");
    expect(&target, "mirror verify m --topics plain", 3, "differ: 1, at offsets 5 to 5");
    expect(&target, "mirror verify m --topics compacted", 1, "open transaction at offset 1");
    producers.into_iter().for_each(commit);
}

#[test]
fn after_a_cancelled_reverse_neither_site_is_deleted_until_one_is_given_up() {
    let (east, west) = mirrored(&["a"]);
    run(&west, "mirror reverse m --execute");
    let producer = begin(&west, &east, "a");
    let killed = Load::start(east.command(&["mirror", "reverse", "m", "--execute"]));
    await_text(&west, "mirror status m", "draining");
    drop(killed);
    run(&west, "mirror failover m --execute");
    commit(producer);
    run(&east, "mirror failover m --execute");
    east.produce(&["a"], b"east\n");
    west.produce(&["a"], b"west\n");
    let line = "mirror reverse m --recopy --execute";
    for site in [&east, &west] {
        expect(site, line, 1, "may have had the clients last: a;");
    }
    run(&west, "configs delete --topic a mirror.name");
    run(&east, line);
    await_text(&west, "consume a", "east\n");
}
