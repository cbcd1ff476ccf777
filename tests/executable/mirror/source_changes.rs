//! A source that has lost or replaced records stops the partitions concerned, and the copy stays.

use std::fs;
use std::process::Command;

use millstream_testing::node::Node;
use millstream_testing::requests::delete_topics;
use millstream_testing::waiting::eventually;

use super::copying::{await_copy, content, trim, write, write_nullable};
use super::{await_text, create_mirror, run};

#[test]
fn each_change_of_the_source_stops_its_partition_and_deletes_nothing() {
    const TOPICS: [&str; 6] =
        ["truncated", "diverged", "overtaken", "recreated", "missing", "intact"];
    let (mut source, mut target) = (Node::start(), Node::start());
    TOPICS.iter().for_each(|it| write(&source, it, b"first"));
    source.stop();
    let backup = source.folder.path().join("backup");
    assert!(
        Command::new("cp").arg("-a").args([&source.data(), &backup]).status().unwrap().success()
    );
    source.restart();
    TOPICS[..2].iter().for_each(|it| write(&source, it, b"lost at the source"));
    create_mirror(&source, &target, "");
    TOPICS.iter().for_each(|it| await_copy(&source, &target, it, 0));
    let copies =
        |target: &Node| Vec::from_iter(TOPICS[..5].iter().map(|it| content(target, it, 0)));
    let before = copies(&target);

    target.stop();
    source.kill();
    fs::remove_dir_all(source.data()).unwrap();
    fs::rename(backup, source.data()).unwrap();
    source.restart();
    assert_eq!(delete_topics(source.address, &["recreated", "missing"]).unwrap(), [0, 0]);
    for (topic, start) in [("diverged", 5), ("overtaken", 5), ("recreated", 3), ("intact", 3)] {
        (0..2).for_each(|it| write(&source, topic, &[it]));
        trim(&source, topic, start);
    }
    target.restart();
    let await_stop = |topic: &str, item: &str| {
        await_text(&target, &format!("configs describe --topic {topic}"), item)
    };
    for (topic, offsets) in TOPICS.iter().zip(["6:3", "6:9", "3:5", "3:-1", "3:-1"]) {
        await_stop(topic, &format!("0:{topic}:{offsets}"));
    }
    await_copy(&source, &target, "intact", 3);

    source.kill();
    fs::remove_dir_all(source.data()).unwrap();
    source.restart();
    await_stop("intact", "0:other-cluster:9:-1");
    assert_eq!((copies(&target), content(&target, "intact", 3).2.len()), (before, 2));
}

#[test]
fn records_that_were_consumed_and_then_deleted_stop_nothing() {
    const TOPICS: [&str; 3] = ["app-by-shop-repartition", "consumed", "unread"];
    let (source, target) = (Node::start(), Node::start());
    TOPICS.iter().for_each(|it| write(&source, it, b"first"));
    create_mirror(&source, &target, "");
    TOPICS.iter().for_each(|it| await_copy(&source, &target, it, 0));
    run(&target, "mirror pause m");
    TOPICS.iter().for_each(|topic| (0..2).for_each(|it| write(&source, topic, &[it])));
    run(&source, "groups reset-offsets app -t consumed --to 6 --execute");
    run(&source, "groups reset-offsets app -t unread --to 5 --execute");
    TOPICS.iter().for_each(|it| trim(&source, it, 6));
    run(&target, "configs set --all-brokers mirror.m.state=copying");
    TOPICS[..2].iter().for_each(|it| await_copy(&source, &target, it, 6));
    await_text(&target, "mirror status m", "unread-0 stopped");
}

#[test]
fn a_late_copy_of_a_compacted_topic_stops_only_if_it_has_missed_a_tombstone() {
    const TOPICS: [(&str, &str); 3] = [("untouched", "old"), ("replaced", "new"), ("deleted", "k")];
    let (source, target) = (Node::start_with(&["-slog.cleaner.backoff.ms=100"]), Node::start());
    let settings = "--config cleanup.policy=compact --config delete.retention.ms=1 \
                    --config segment.ms=1 --config min.cleanable.dirty.ratio=0";
    for (topic, key) in TOPICS {
        run(&source, &format!("topics create {topic} --partitions 1 {settings}"));
        source.produce(&[topic, "--key", key], b"first\n");
    }
    create_mirror(&source, &target, "");
    TOPICS.iter().for_each(|(topic, _)| await_copy(&source, &target, topic, 0));
    run(&target, "mirror pause m");
    write_nullable(&source, "deleted", None);
    for (topic, _) in TOPICS {
        source.produce(&[topic, "--key", "new"], b"removed\n");
        let replace = || {
            source.produce(&[topic, "--key", "new"], b"later\n");
            run(&source, &format!("consume {topic}"))
        };
        eventually(replace, |values| !values.contains("removed"));
        source.produce(&[topic, "--key", "end"], b"last\n");
    }
    let compact_again = || {
        source.produce(&["deleted", "--key", "new"], b"later\n");
        run(&source, "consume deleted --format key-value")
    };
    eventually(compact_again, |records| !records.contains('k'));
    run(&target, "configs set --all-brokers mirror.m.state=copying");
    await_text(&target, "consume untouched", "last");
    await_text(&target, "consume replaced", "last");
    run(&target, "mirror verify m --topics replaced");
    await_text(&target, "configs describe --topic deleted", "0:compacted:1:");
}

#[test]
fn an_operator_can_skip_a_gap_but_a_recreated_topic_keeps_its_copy() {
    const TOPICS: [&str; 2] = ["overtaken", "recreated"];
    let (source, target) = (Node::start(), Node::start());
    TOPICS.iter().for_each(|it| write(&source, it, b"first"));
    create_mirror(&source, &target, "");
    TOPICS.iter().for_each(|it| await_copy(&source, &target, it, 0));
    let before = content(&target, "recreated", 0);
    run(&target, "mirror pause m");
    assert_eq!(delete_topics(source.address, &["recreated"]).unwrap(), [0]);
    for topic in TOPICS {
        (0..2).for_each(|it| write(&source, topic, &[it]));
        trim(&source, topic, 5);
    }
    run(&target, "configs set --all-brokers mirror.m.skip.gaps=true mirror.m.state=copying");
    await_copy(&source, &target, "overtaken", 5);
    await_text(&target, "mirror status m", "recreated-0 stopped");
    assert_eq!(content(&target, "recreated", 0), before);
}
