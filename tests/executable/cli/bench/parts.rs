//! `--part` and `bench merge`. The chaos case `generators` starts the parts through ssh.

use std::time::UNIX_EPOCH;

use super::*;

#[test]
fn parts_add_up_to_the_whole_and_none_may_be_missing() {
    let broker = Node::start();
    broker.run(&["topics", "create", "t", "--partitions", "2"]);
    let at = UNIX_EPOCH.elapsed().unwrap().as_secs() + 10;
    // Neither part has enough records for the percentile.
    let line = format!(
        "-t t --rate 1000 --producers 2 -d 1 --warm-up 0 --slo e2e.p99.9<100s --start-at {at}"
    );
    let parts = [1, 2].map(|part| start(&broker, &format!("{line} --part {part}/2"))).map(judged);
    for (name, part) in ["1", "2"].iter().zip(&parts) {
        assert_eq!(
            part["parts"][0]["end_to_end"]["count"], 500,
            "a part reads only its own records"
        );
        broker.folder.write(name, &part.to_string());
    }
    for (name, field) in [("late", "start_millis"), ("other", "load_checksum")] {
        let mut part = parts[1].clone();
        part["share"][field] = 7.into();
        broker.folder.write(name, &part.to_string());
    }
    let merge = |files: &str| {
        let mut command = millstream(&["bench", "merge", "--json"]);
        command.args(files.split(' ')).current_dir(broker.folder.path());
        command
    };
    let sum = &sound(Load::start(merge("2 1")))["parts"][0];
    is_whole(sum, 1);
    assert_eq!(
        (&sum["ack"]["count"], &sum["judgements"][0]["holds"]),
        (&1000.into(), &true.into())
    );
    for (files, refusal) in [
        ("1", "part 2/2 is missing"),
        ("1 1", "given twice"),
        ("1 late", "another time"),
        ("1 other", "other options"),
    ] {
        let said = millstream_testing::command::failure(merge(files));
        assert!(said.contains(refusal), "{said}");
    }
}
