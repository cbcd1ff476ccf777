//! The committed offsets that a restore chooses.

use std::fs;
use std::path::PathBuf;

use millstream::tier::{BackedUpOffsets, EndMarks, HistoryListing, OffsetsVersion};
use millstream_testing::waiting::eventually;
use serde_json::json;

use super::{Restore, Tiered, uploaded};

pub(super) fn create_tiered(it: &Tiered, name: &str) {
    let tiered = "remote.storage.enable=true";
    it.node.run(&["topics", "create", name, "--partitions", "1", "--set", tiered]);
}

pub(super) fn history(it: &Tiered) -> Vec<PathBuf> {
    let mut all = it.objects("");
    all.retain(|path| path.iter().any(|part| part == "history"));
    all
}

fn has_offset(entry: &BackedUpOffsets, group: &str, offset: i64) -> bool {
    entry.group == group && entry.offsets[0].1.get() == offset
}

/// Waits until the newest version has this offset, and `count` partitions or lists have its mark.
fn wait_for_marks(it: &Tiered, group: &str, offset: i64, count: impl Fn() -> usize) {
    let is_marked = || {
        let paths = history(it);
        let names = paths.iter().map(|it| it.file_name().unwrap().to_str().unwrap().to_owned());
        let listing = HistoryListing::of(names.collect());
        let read = |name: &str| fs::read(paths[0].with_file_name(name)).unwrap_or_default();
        let newest =
            listing.versions.values().flatten().filter(|it| !it.has_share_groups()).max()?;
        let version = OffsetsVersion::decode(&read(&newest.to_string())).ok()?;
        version.0.iter().find(|(_, it)| has_offset(it, group, offset))?;
        let mut marks = EndMarks::default();
        listing
            .marks
            .iter()
            .flat_map(|it| EndMarks::decode(&read(it)))
            .for_each(|it| marks.merge(&it));
        let current =
            marks.0.values().filter(|all| all.iter().any(|it| it.number >= newest.number));
        (current.count() >= count()).then_some(())
    };
    eventually(is_marked, Option::is_some);
}

/// Consumes one record of `t`, and waits until a version has the new offset and all leaders saw it.
pub(super) fn advance(it: &Tiered, group: &str, offset: i64) {
    it.node.run(&["consume", "t", "--group", group, "--from", "beginning", "-n", "1"]);
    // The list of topics has marks too.
    wait_for_marks(it, group, offset, || it.objects("manifest").len() + 1);
    let backup = || BackedUpOffsets::decode_all(&fs::read(it.objects("/0").pop()?).ok()?).ok();
    eventually(backup, |all| all.iter().flatten().any(|it| has_offset(it, group, offset)));
}

#[test]
fn a_job_repeats_the_records_whose_results_are_lost() {
    let mut it = uploaded(4 * 1024);
    create_tiered(&it, "idle");
    advance(&it, "copier", 1);
    create_tiered(&it, "output");
    it.node.produce(&["output"], b"never uploaded\n");
    advance(&it, "copier", 2);
    it.node.restart();
    advance(&it, "copier", 3);
    advance(&it, "young", 1);
    let restore = Restore::of(&it);
    eventually(|| restore.report(&[]), |plan| plan["groups"] == 2);
    it.node.kill();
    let newest = restore.report(&["--offsets", "newest"]);
    assert!(newest["warnings"][0].as_str().unwrap().contains("group copier may skip"));

    let (result, node) = restore.execute(&[]);
    let repeated = json!([{"group": "copier", "records": 2}, {"group": "young", "records": 1}]);
    assert_eq!(result["moment"]["repeated"], repeated);
    assert_eq!(result["moment"]["held_back_by"], "output-0");
    let warnings = result["warnings"].to_string();
    assert!(warnings.contains("young repeats records from the start"), "{warnings}");
    assert!(!warnings.contains("copier"), "{warnings}");
    it.node = node;
    it.assert_reads_from(1, &["--group", "copier", "--from", "end", "-n", "3"]);
    it.assert_reads_from(0, &["--group", "young", "--from", "end", "-n", "4"]);
}

#[test]
fn a_job_repeats_the_records_whose_results_are_in_a_topic_that_no_backup_has() {
    let mut it = uploaded(2 * 1024);
    advance(&it, "copier", 1);
    // A file in place of their folder stops the backups of the metadata, but not the versions.
    let folder = it.objects("heartbeat").remove(0).with_file_name("cluster");
    let away = it.bucket.path().join("away");
    it.node.stop();
    fs::rename(&folder, &away).unwrap();
    fs::write(&folder, "").unwrap();
    it.node.restart();
    it.node.run(&["topics", "create", "output"]);
    it.node.run(&["consume", "t", "--group", "copier", "-n", "1"]);
    wait_for_marks(&it, "copier", 2, || 1);
    it.node.kill();
    fs::remove_file(&folder).unwrap();
    fs::rename(away, folder).unwrap();
    // The newest version stands in for this object, which a core may have failed to renew.
    fs::remove_file(it.objects("/0").remove(0)).unwrap();

    let moment = &Restore::of(&it).report(&[])["moment"];
    assert_eq!(moment["repeated"], json!([{"group": "copier", "records": 1}]));
    assert_eq!(moment["held_back_by"], "a topic that is newer than the backup");
}

#[test]
fn the_newest_offsets_need_evidence_or_a_warning() {
    let mut it = uploaded(1024);
    create_tiered(&it, "output");
    advance(&it, "copier", 1);
    let restore = Restore::of(&it);
    eventually(
        || restore.report(&[]),
        |it| {
            it["groups"] == 1
                && it["partitions"][0]["topic"] == "output"
                && it["warnings"] == json!([])
        },
    );
    let is_warned = || restore.report(&[])["warnings"].to_string().contains("copier may skip");
    it.node.run(&["topics", "create", "untiered"]);
    eventually(is_warned, |it| *it);
    it.node.run(&["topics", "delete", "untiered", "--yes"]);
    eventually(is_warned, |it| !it);
    it.node.stop();
    assert_eq!(restore.report(&[])["moment"]["repeated"], json!([]));

    for (missing, repeated) in
        [("/0", json!([])), (".log", json!([{"group": "copier", "records": 1}]))]
    {
        let (path, away) = (it.objects(missing).remove(0), it.bucket.path().join("away"));
        fs::rename(&path, &away).unwrap();
        let plan = restore.report(&[]);
        assert_eq!((&plan["groups"], &plan["moment"]["repeated"]), (&json!(1), &repeated));
        fs::rename(away, path).unwrap();
    }

    let marks = history(&it).into_iter().filter(|it| it.to_str().unwrap().contains("/ends-"));
    marks.for_each(|path| fs::write(path, "x").unwrap());
    let warnings = restore.report(&[])["warnings"].to_string();
    assert!(warnings.contains("from the start") && warnings.contains("is damaged"), "{warnings}");

    // A bucket of format 10 has no history.
    history(&it).into_iter().for_each(|path| fs::remove_file(path).unwrap());
    let plan = restore.report(&[]);
    assert!(plan["moment"].is_null() && plan["warnings"].to_string().contains("copier may skip"));
}

#[test]
fn an_earlier_backup_gets_no_offsets_of_a_recreated_topic() {
    let mut it = uploaded(1024);
    advance(&it, "former", 1);
    let restore = Restore::of(&it);
    let plan = eventually(|| restore.report(&[]), |plan| plan["groups"] == 1);
    it.node.run(&["topics", "delete", "t", "--yes"]);
    let early = ["--backup", &plan["backup"].to_string()];
    eventually(
        || restore.report(&early),
        |it| it["partitions"][0]["end_offset"] == 0 && it["groups"] == 0,
    );
    create_tiered(&it, "t");
    it.write(1024);
    advance(&it, "later", 1);
    eventually(|| restore.report(&[]), |plan| plan["groups"] == 1);
    it.node.stop();
    // Damage is a reason to choose an earlier backup. No metadata then has the new topic's id.
    let kept = format!("/cluster/{:0>10}-", early[1]);
    let paths = it.objects("").into_iter().map(|path| path.display().to_string());
    for path in paths.filter(|it| it.contains("/cluster/") && !it.contains(&kept)) {
        fs::write(path, "x").unwrap();
    }
    for choice in ["consistent", "newest"] {
        assert_eq!(restore.report(&[early, ["--offsets", choice]].concat())["groups"], 0);
    }
}

#[test]
fn a_backup_from_before_the_first_group_gets_its_offsets() {
    let mut it = uploaded(2 * 1024);
    let restore = Restore::of(&it);
    let early = eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["topic"] == "t");
    advance(&it, "reader", 1);
    eventually(|| restore.report(&[]), |plan| plan["groups"] == 1);
    it.node.stop();
    assert_eq!(restore.report(&["--backup", &early["backup"].to_string()])["groups"], 1);
}
