//! A metadata log in `metadata.log.dir`.

use std::fs;

use millstream_testing::command::millstream;

use super::{NEWEST, SETTINGS, Sample, printed, run};

fn remove(sample: &Sample, names: &[&str]) {
    names.iter().for_each(|name| fs::remove_dir_all(sample.path(name)).unwrap());
}

#[test]
fn a_new_node_keeps_its_metadata_log_there_and_misses_either_disk() {
    let sample = Sample::unpack(NEWEST, "clean");
    remove(&sample, &["a", "b", "meta"]);
    let broker = sample.serve();
    run(&broker, &["produce", "greetings"], b"hello\n");
    broker.kill().unwrap();
    assert!(
        sample.folder.has("meta/__cluster_metadata-0")
            && !sample.folder.has("a/__cluster_metadata-0")
    );
    assert!(sample.folder.read("meta/meta.properties").contains("node.id=7"));

    for (name, words) in [("meta", "had this node's metadata log"), ("a", "lacks the node's data")]
    {
        fs::rename(sample.path(name), sample.path("unmounted")).unwrap();
        let refusal = sample.refusal();
        assert!(refusal.contains(words), "{refusal}");
        drop(fs::remove_dir_all(sample.path(name)));
        fs::rename(sample.path("unmounted"), sample.path(name)).unwrap();
    }
    sample.set("metadata.log.dir=");
    assert!(sample.refusal().contains("set metadata.log.dir"));

    fs::rename(sample.path("meta"), sample.path("moved")).unwrap();
    sample.set("metadata.log.dir=moved");
    let broker = sample.serve();
    assert_eq!(run(&broker, &["consume", "greetings"], b""), "hello\n");
    broker.stop().unwrap();
    let mut recover = millstream(&["cluster", "recover", "--config", SETTINGS]);
    recover.current_dir(sample.folder.path());
    assert!(printed(recover, b"").contains("only voter"));
}

#[test]
fn a_node_that_ran_without_the_setting_keeps_its_log_in_place() {
    let sample = Sample::unpack(NEWEST, "clean");
    remove(&sample, &["a", "b", "meta"]);
    sample.set("metadata.log.dir=");
    sample.serve().stop().unwrap();
    sample.set("metadata.log.dir=meta");
    assert!(sample.serve().stop_cleanly().contains("metadata.log.dir=meta is not used"));
    assert!(!sample.folder.has("meta"));
    let (code, errors) = sample.migrate("export");
    assert!(code == 1 && errors.contains("Kafka looks for the metadata log in meta"), "{errors}");
}

#[test]
fn a_controller_needs_only_that_directory() {
    let sample = Sample::unpack(NEWEST, "killed");
    remove(&sample, &["a", "b"]);
    let settings = sample.folder.read(SETTINGS);
    let controller = settings.lines().find_map(|line| line.split_once(",CONTROLLER")).unwrap().1;
    sample.set(&format!("process.roles=controller\nlog.dirs=a\nlisteners=CONTROLLER{controller}"));
    assert_eq!(sample.migrate("check").0, 0);
    sample.serve().stop().unwrap();
    let inspected = printed(millstream(&["inspect", sample.path("a").to_str().unwrap()]), b"");
    assert!(inspected.contains("name=alice"), "{inspected}");
    assert_eq!(sample.migrate("export").0, 0);
    assert!(!sample.folder.has("a/wal") && !sample.folder.has("meta/metadata-committed-offset"));
}
