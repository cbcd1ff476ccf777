//! The losses that a restore avoids, or refuses until an option names them.

use std::fs;

use millstream_testing::command::failure;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::moments::{advance, create_tiered, history};
use super::{Restore, Tiered, uploaded};

#[test]
fn groups_whose_results_may_be_lost_need_a_choice() {
    let mut it = uploaded(3 * 1024);
    it.node.run(&["topics", "create", "totals", "--set", "cleanup.policy=compact"]);
    advance(&it, "job", 1);
    advance(&it, "reader", 1);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |plan| plan["refusals"].to_string().contains("job, reader"));
    it.node.kill();
    for (options, words) in [
        (
            &[][..],
            "may be lost: job, reader. These topics do not get all their records back: totals.",
        ),
        (&["--accept-loss", "group-offsets,replicas"], "may be lost: job, reader."),
        (&["--rewind", "job"], "may be lost: reader."),
        (&["--rewind", "jbo", "--accept-loss", "results"], "no offsets of this group"),
    ] {
        let said = failure(restore.command(&[options, &["--execute"]].concat()));
        assert!(said.contains(words), "{options:?}: {said}");
    }
    assert!(!restore.folder.has("data") && it.objects("restored").is_empty());
    let copy = restore.report(&["--read-only"]);
    assert!(copy["refusals"] == json!([]) && copy["warnings"].to_string().contains("job, reader"));
    let all = restore.report(&["--rewind", "*"]);
    assert_eq!([&all["rewound_groups"], &all["refusals"]], [&json!(["job", "reader"]), &json!([])]);

    it.node = restore.execute(&["--rewind", "job", "--accept-loss", "results"]).1;
    it.assert_reads_from(0, &["--group", "job", "--from", "end", "-n", "3"]);
    it.assert_reads_from(1, &["--group", "reader", "--from", "end", "-n", "2"]);
}

#[test]
fn marks_of_an_earlier_release_need_a_choice_until_new_ones_confirm_the_moment() {
    let mut it = uploaded(2 * 1024);
    advance(&it, "job", 1);
    it.node.stop();
    let restore = Restore::of(&it);
    assert_eq!(restore.report(&[])["refusals"], json!([]));
    for path in history(&it) {
        fs::rename(&path, path.to_str().unwrap().replace("/ends-16-", "/ends-")).unwrap();
    }
    // The backup has no other topic, but the job may have written to a newer one.
    let said = failure(restore.command(&["--execute"]));
    assert!(said.contains("may be lost: job. The bucket does not prove"), "{said}");
    let rewound = restore.report(&["--rewind", "*"]);
    assert_eq!([&rewound["rewound_groups"], &rewound["refusals"]], [&json!(["job"]), &json!([])]);

    it.node.restart();
    eventually(|| restore.report(&[]), |plan| plan["refusals"] == json!([]));
    it.node.stop();
    it.node = restore.execute(&[]).1;
    it.assert_reads_from(1, &["--group", "job", "--from", "end", "-n", "1"]);
}

#[test]
fn an_earlier_backup_skips_no_results_in_the_topics_of_a_later_one() {
    let mut it = uploaded(2 * 1024);
    advance(&it, "job", 1);
    let restore = Restore::of(&it);
    let early = restore.report(&[])["backup"].to_string();
    let known = it.objects("manifest");
    create_tiered(&it, "output");
    it.node.produce(&["output"], b"never uploaded\n");
    advance(&it, "job", 2);
    eventually(|| restore.report(&[]), |plan| plan["moment"]["held_back_by"] == "output-0");
    it.node.stop();
    // The topic's first write to the bucket may fail while the backups and the marks succeed.
    for manifest in it.objects("manifest").iter().filter(|path| !known.contains(path)) {
        fs::remove_dir_all(manifest.ancestors().nth(2).unwrap()).unwrap();
    }
    let plan = restore.report(&["--backup", &early]);
    assert_eq!(plan["moment"]["repeated"], json!([{"group": "job", "records": 1}]), "{plan}");
    assert_eq!(plan["refusals"], json!([]));

    let backups = it.objects("").into_iter().filter(|it| it.parent().unwrap().ends_with("cluster"));
    fs::write(backups.max().unwrap(), "x").unwrap();
    let said = failure(restore.command(&["--backup", &early, "--execute"]));
    assert!(said.contains("may be lost: job. The newest backup of the metadata is"), "{said}");
}

#[test]
fn a_group_whose_first_commit_in_a_partition_is_lost_begins_at_its_start() {
    let mut it = uploaded(1024);
    let tiered = "remote.storage.enable=true";
    it.node.run(&["topics", "create", "wide", "--partitions", "1", "--set", tiered]);
    it.node.produce(&["wide"], b"read\n");
    it.node.run(&["configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1"]);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |plan| plan["partitions"][1]["end_offset"] == 1);
    it.node.run(&["consume", "wide", "--group", "job", "--from", "beginning", "-n", "1"]);
    advance(&it, "clock", 1);
    let newest = it.objects("/0").remove(0);
    let earlier = fs::read(&newest).unwrap();
    advance(&it, "young", 1);
    it.node.run(&["topics", "alter", "wide", "--partitions", "2"]);
    it.node.produce(&["wide", "--partition", "1"], b"waiting\n");
    eventually(|| restore.report(&[]), |plan| plan["partitions"][2]["end_offset"] == 1);
    it.node.kill();
    // Only a version has the group `young`.
    fs::write(newest, earlier).unwrap();

    let (result, node) = restore.execute(&[]);
    assert!(result["warnings"].to_string().contains("group job gets 1 record from"), "{result}");
    assert_eq!(node.run(&["consume", "wide", "--group", "job", "--from", "end"]), b"waiting\n");
    it.node = node;
    it.assert_reads_from(0, &["--group", "young", "--from", "end"]);
}

/// Lets the share group `workers` finish the records of `t` before this offset.
fn finish_before(it: &Tiered, offset: &str) {
    let reset = ["groups", "reset-offsets", "workers", "--topic", "t", "--to", offset, "--execute"];
    it.node.run(&reset);
}

#[test]
fn a_share_group_continues_where_its_results_are_restored() {
    let mut it = uploaded(4 * 1024);
    create_tiered(&it, "output");
    let work = |it: &Tiered, options: &[&str]| {
        let taken = it.node.run(&[&["consume", "t", "--share-group", "workers"], options].concat());
        let taken = String::from_utf8(taken).unwrap();
        let mut offsets = Vec::from_iter(taken.lines().map(|line| line.parse::<i64>().unwrap()));
        offsets.sort_unstable();
        offsets
    };
    assert_eq!(work(&it, &["--from", "beginning", "--follow", "--max", "1"]), [0]);
    finish_before(&it, "1");
    // The marks that follow this commit also cover the share group.
    (1..=2).for_each(|offset| advance(&it, "clock", offset));
    it.node.produce(&["output"], b"never uploaded\n");
    finish_before(&it, "3");
    let restore = Restore::of(&it);
    let repeats =
        |plan: &Value| plan["moment"]["repeated"] == json!([{"group": "workers", "records": 2}]);
    eventually(|| restore.report(&[]), repeats);
    it.node.kill();

    // A bucket of format 15 has no versions of share groups.
    let mut versions = history(&it);
    versions.retain(|path| path.to_str().unwrap().contains("-1073741824-"));
    let contents = Vec::from_iter(versions.iter().map(|path| fs::read(path).unwrap()));
    versions.iter().for_each(|path| fs::remove_file(path).unwrap());
    let said = failure(restore.command(&["--execute"]));
    assert!(said.contains("lacks the groups in 1 partition of __share_group_state"), "{said}");
    versions.iter().zip(contents).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());

    let (result, node) = restore.execute(&[]);
    assert_eq!(result["share_groups"], json!(["workers"]));
    it.node = node;
    assert_eq!(work(&it, &["--follow", "--max", "3"]), [1, 2, 3]);
}
