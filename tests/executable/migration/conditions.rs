//! The checks, the start and the export agree on settings and on the machine.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::Ordering::SeqCst;

use millstream::metadata::resource_type::{BROKER, GROUP, TOPIC};
use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::content;

use super::refusals::{append_metadata, assert_refused};
use super::{NEWEST, SETTINGS, Sample, commands, run};
use crate::serve::unfit_store::CarelessStore;

/// Appends a `ConfigRecord` to the metadata log.
fn store(sample: &Sample, (kind, resource): (i8, &str), setting: &str) {
    let (name, value) = setting.split_once('=').unwrap();
    let texts = [resource, name, value].map(|it| [&[it.len() as u8 + 1], it.as_bytes()].concat());
    append_metadata(sample, &[&[1, 4, 0, kind as u8], &texts.concat()[..], &[0]].concat());
}

fn typed(broker: &Broker, line: &str) -> String {
    run(broker, &Vec::from_iter(line.trim_start_matches("millstream ").split(' ')), b"")
}

#[test]
fn a_start_that_would_fail_takes_nothing_over() {
    let sample = Sample::unpack(NEWEST, "clean");
    let (file, log) = (sample.folder.read(SETTINGS), sample.path("meta/__cluster_metadata-0"));
    fs::set_permissions(&log, Permissions::from_mode(0o755)).unwrap();
    let secured = "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT";
    for (setting, words) in [
        (&*format!("{secured}:SSL\nssl.keystore.location=lost.p12"), "lost.p12"),
        (
            &format!(
                "{secured}:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\n\
                 sasl.mechanism.inter.broker.protocol=PLAIN"
            ),
            "sasl.jaas.config",
        ),
        ("audit.log.file=lost/audit.log", "audit.log.file"),
        ("remote.log.storage.manager.class.name=a.B", "plugins cannot be loaded"),
    ] {
        sample
            .folder
            .write(SETTINGS, &format!("{file}inter.broker.listener.name=PLAINTEXT\n{setting}\n"));
        assert_refused(&sample, words);
    }
    sample.folder.write(SETTINGS, &format!("{file}audit.log.file=audit.log\n"));
    assert!(sample.migrate("check").0 == 0 && !sample.folder.has("audit.log"));
    for (limit, words) in [("ulimit -n 40", "`ulimit -n` is 40"), ("ulimit -f 2000", "ulimit -f")] {
        let mut command = serve_command(Some(limit), &["--config", SETTINGS]);
        let started = Broker::launch(command.current_dir(sample.folder.path()), None).unwrap();
        let errors = started.greeted().err().unwrap().errors;
        assert!(errors.contains(words) && !sample.folder.has("a/wal"), "{errors}");
    }

    store(&sample, (BROKER, "7"), "principal.builder.class=a.B");
    assert_refused(&sample, "principal.builder.class=a.B is stored for node 7");
    fs::write(log.join("quorum-state"), "{").unwrap();
    assert_refused(&sample, "quorum-state is corrupt");
    assert_eq!(log.metadata().unwrap().permissions().mode() & 0o777, 0o755);
}

#[test]
fn a_store_that_is_unfit_or_cannot_be_judged_stops_the_takeover() {
    let (sample, (store, endpoint)) = (Sample::unpack(NEWEST, "clean"), CarelessStore::start());
    sample.set(&endpoint);
    for setting in
        ["system.enable=true", "url=s3://b", "proxy=none", "access.key.id=a", "secret.access.key=b"]
    {
        sample.set(&format!("remote.log.storage.{setting}"));
    }
    assert_refused(&sample, "does not enforce conditional writes");
    store.is_throttling.store(true, SeqCst);
    assert_refused(&sample, "SlowDown");
    sample.set(sample.refusal().rsplit_once("or set ").unwrap().1);
    sample.assert_serves_all(&sample.serve());
}

#[test]
fn an_acl_that_would_halt_the_broker_stops_the_takeover() {
    let sample = Sample::unpack(NEWEST, "clean");
    // An `AccessControlEntryRecord` that denies operation 99 on a topic.
    let fields = b"\x02\x06plain\x03\x07User:a\x02*\x63\x02\x00";
    append_metadata(&sample, &[&[1, 18, 0][..], &[7; 16], fields].concat());
    assert_refused(&sample, "ACLs with codes that this release does not know");
}

#[test]
fn the_check_names_a_port_that_is_taken() {
    let sample = Sample::unpack(NEWEST, "clean");
    let file = sample.folder.read(SETTINGS);
    let address = file.lines().find_map(|line| line.split_once("7@")).unwrap().1;
    let _taken = TcpListener::bind(address).unwrap();
    let (code, report) = sample.migrate("check");
    assert!(code == 3 && report.contains(&format!("cannot listen on {address}")), "{report}");
}

#[test]
fn settings_of_older_releases_block_nothing_and_can_be_deleted() {
    let sample = Sample::unpack(NEWEST, "clean");
    let old = [
        ((TOPIC, "plain"), "--topic plain", "message.format.version=3.0", "segment.ms"),
        ((TOPIC, "keyed"), "--topic keyed", "segment.bytes=500", "segment.ms"),
        ((BROKER, "7"), "--broker 7", "log.segment.bytes=500", "log.roll.ms"),
        ((BROKER, ""), "--all-brokers", "log.segment.bytes=600", "log.roll.ms"),
        ((GROUP, "g"), "--group g", "of.another.release=1", "consumer.session.timeout.ms"),
    ];
    old.iter().for_each(|(resource, _, setting, _)| store(&sample, *resource, setting));
    let (code, report) = sample.migrate("check");
    assert_eq!(code, 0, "{report}");
    let broker = sample.serve();
    for (_, of, setting, other) in old {
        typed(&broker, &format!("configs set {of} {other}=54321"));
        let shown = typed(&broker, &format!("configs describe {of}"));
        let name = setting.split_once('=').unwrap().0;
        assert!(shown.contains(name) && shown.contains("54321"), "{shown}");
        let deletion = format!("millstream configs delete {of} {name}");
        assert!(of == "--group g" || commands(&report).contains(&&*deletion), "{report}");
        typed(&broker, &deletion);
        assert!(!typed(&broker, &format!("configs describe {of}")).contains(&format!("\n{name}")));
    }
    sample.assert_serves_all(&broker);
}

#[test]
fn a_setting_that_kafka_rejects_stops_both_checks_and_the_export() {
    let sample = Sample::unpack(NEWEST, "clean");
    sample.set("num.io.threads=32");
    let broker = sample.serve();
    typed(&broker, "configs set --all-brokers num.replica.fetchers=4 num.io.threads=64");
    let address = broker.address.to_string();
    let check = millstream(&["migrate", "check", "--to", "kafka", "--bootstrap", &address]);
    let output = finish(check, b"");
    let running = (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap());
    broker.stop().unwrap();
    let cure = "millstream configs delete --all-brokers num.replica.fetchers";
    for (code, text) in [running, sample.migrate("check"), sample.migrate("export")] {
        assert!(code != 0 && commands(&text).contains(&cure), "{text}");
        assert!(!text.contains("num.io.threads"), "{text}");
    }
    let broker = sample.serve();
    typed(&broker, cure);
    broker.stop().unwrap();
    assert_eq!(sample.migrate("export").0, 0);
}

/// Kafka 4 cannot make these states, so the test edits its files.
#[test]
fn cures_of_edited_files_keep_all_records() {
    let sample = Sample::unpack(NEWEST, "clean");
    fs::rename(sample.path("meta"), sample.path("a/metadata")).unwrap();
    sample.set("metadata.log.dir=a/metadata");
    assert_refused(&sample, "rename it, and change the setting");
    fs::rename(sample.path("a/metadata"), sample.path("meta")).unwrap();
    sample.set("metadata.log.dir=meta");

    store(&sample, (TOPIC, "plain"), "retention.ms=-5");
    assert_refused(&sample, "replace it by a valid setting");
    store(&sample, (TOPIC, "plain"), "retention.ms=-1");
    sample.serve().stop().unwrap();

    // The state of an export that was interrupted before its commit.
    let (_, copy) = content(&sample.path("a/metadata")).pop().unwrap();
    fs::write(sample.path("a/wal/handover"), &copy[1..]).unwrap();
    assert!(sample.refusal().contains("restore it from a copy"));
    fs::write(sample.path("a/wal/handover"), copy).unwrap();
    sample.assert_serves_all(&sample.serve());
}
