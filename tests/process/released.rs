//! Data directories from released brokers open without loss, after a clean stop and after kill -9.
//! `tests/released` has one directory per format version, created by `tests/released/make`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use millstream::formats::VERSION;
use millstream::metadata::resource_type::TOPIC;
use millstream::metadata::{CarriedRecord, Image, JournalEntry, LogIndex, MetadataRecord};
use millstream::protocol::messages::metadata_records::{
    DelegationTokenRecord, UserScramCredentialRecord,
};
use millstream::record::{BatchBuilder, BatchOptions, ControlKind, NewRecord, crc32c};
use millstream::types::{Offset, Timestamp};
use millstream_testing::requests::setting;
use serde_json::{Value, json};

use crate::Scratch;
use crate::broker::{Broker, text};
use crate::mount::run;

const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");
/// The archives use a zstd window of up to 2^27 bytes.
const WINDOW_LOG: u32 = 27;
/// The long retention keeps the stored offsets from expiring, however old the archives are.
const SETTINGS: [&str; 2] = ["memory.bytes=67108864", "offsets.retention.minutes=2147483647"];
const SECRET: &str = "a secret key";

/// Unpacks the log directories of a broker.
fn unpack(packed: &Path, folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(text)?;
    let mut bytes = zstd::Decoder::new(File::open(packed).map_err(text)?).map_err(text)?;
    bytes.window_log_max(WINDOW_LOG).map_err(text)?;
    let mut tar = Command::new("tar");
    let mut tar = tar.args(["-S", "-xf", "-"]).current_dir(folder).stdin(Stdio::piped()).spawn();
    let tar = tar.as_mut().map_err(|error| format!("tar: {error}"))?;
    let mut input = tar.stdin.take().expect("piped");
    std::io::copy(&mut bytes, &mut input).map_err(text)?;
    drop(input);
    let status = tar.wait().map_err(text)?;
    if status.success() { Ok(()) } else { Err(format!("tar ended with {status}")) }
}

/// Unpacks an archive of a format version into a new folder, and returns that folder.
fn unpacked(scratch: &Scratch, name: &str, version: u32, state: &str) -> Result<PathBuf, String> {
    let format = Path::new(KEPT).join(format!("format-{version}"));
    let folder = scratch.path(&format!("{name}-{version}-{state}"));
    unpack(&format.join(format!("{state}.tar.zst")), &folder)?;
    std::fs::copy(format.join("found.txt"), folder.join("expected")).map_err(text)?;
    Ok(folder)
}

fn spawn(folder: &Path, is_member: bool) -> Result<Broker, String> {
    let names = ["a", "b"].map(|name| folder.join(name).display().to_string());
    Broker::spawn_as(Path::new(&names.join(",")), 2, &folder.join("broker.log"), |command| {
        if is_member {
            command.args(["--controller-listen", "127.0.0.1:0"]);
        }
        for setting in SETTINGS {
            command.args(["--set", setting]);
        }
    })
}

fn found(folder: &Path, broker: &Broker) -> Result<(), String> {
    let millstream = millstream_testing::command::binary();
    let address = broker.address.to_string();
    let mut look = Command::new(Path::new(KEPT).join("found"));
    let found = run(look.arg(millstream).arg(&address).current_dir(folder))?;
    let expected = std::fs::read_to_string(folder.join("expected")).map_err(text)?;
    if found == expected.trim() {
        return Ok(());
    }
    Err(format!("clients find\n{found}\ninstead of\n{expected}{}", broker.last_words()))
}

fn inspect(folder: &Path) -> Result<Value, String> {
    let mut command = Command::new(millstream_testing::command::binary());
    let report = run(command.arg("inspect").arg(folder.join("a")).args(["--records", "--json"]))?;
    serde_json::from_str(&report).map_err(text)
}

/// Checks the carried records in the journal of a stopped broker.
fn expect_carried(folder: &Path, expected: &Value) -> Result<(), String> {
    let report = inspect(folder)?;
    if report["metadata"]["carried_records"] == *expected {
        return Ok(());
    }
    Err(format!("{} lacks the carried records {expected}: {report}", folder.display()))
}

/// The credentials are in a journal entry after the kill, and in a snapshot after the clean stop.
fn credentials_are_opened(scratch: &Scratch, version: u32) -> Result<(), String> {
    let expected = json!([
        {"kind": "scram_credential", "key": "name=alice mechanism=1"},
        {"kind": "scram_credential", "key": "name=bob mechanism=2"},
    ]);
    for state in ["credentials-killed", "credentials-clean"] {
        let folder = unpacked(scratch, "released", version, state)?;
        // Look before the start, which would copy lost records from the metadata log again.
        expect_carried(&folder, &expected)?;
        let mut broker = spawn(&folder, true)?;
        broker.wait_until_serving()?;
        broker.stop()?;
        expect_carried(&folder, &expected)?;
    }
    Ok(())
}

/// Adds a snapshot with `records` to the journal of a cleanly stopped broker. Returns its path.
fn add_snapshot(folder: &Path, records: &[CarriedRecord]) -> Result<PathBuf, String> {
    let parent = folder.join("a/metadata");
    let files = std::fs::read_dir(&parent).map_err(text)?.flatten();
    let newest = files.map(|file| file.path()).max().ok_or("the journal has no snapshot")?;
    let image = Image::decode_snapshot(&std::fs::read(newest).map_err(text)?).map_err(text)?;
    let at = LogIndex { index: image.at.index + 1, ..image.at };
    let records = records.iter().cloned().map(MetadataRecord::Carried).collect();
    let image = image.apply(&JournalEntry { at, records }).map_err(|error| error.reason)?;
    let path = parent.join(format!("{:020}.snapshot", at.index));
    std::fs::write(&path, image.encode_snapshot()).map_err(text)?;
    Ok(path)
}

fn credential_and_token() -> [CarriedRecord; 2] {
    let stored_key = SECRET.as_bytes();
    let credential = UserScramCredentialRecord { name: "carol", stored_key, ..Default::default() };
    let token = DelegationTokenRecord { token_id: "t", ..Default::default() };
    [CarriedRecord::new(0, &credential), CarriedRecord::new(0, &token)]
        .map(|record| record.expect("both are well-formed"))
}

/// A standalone broker keeps its carried records through a restart, and when it founds a cluster.
fn carried_records_reach_the_cluster(scratch: &Scratch) -> Result<(), String> {
    let folder = unpacked(scratch, "converted", VERSION, "clean")?;
    add_snapshot(&folder, &credential_and_token())?;
    let expected = json!([
        {"kind": "delegation_token", "key": "token_id=t"},
        {"kind": "scram_credential", "key": "name=carol mechanism=0"},
    ]);
    for is_member in [false, true, true] {
        let mut broker = spawn(&folder, is_member)?;
        broker.wait_until_serving()?;
        found(&folder, &broker)?;
        broker.stop()?;
        expect_carried(&folder, &expected)?;
    }
    let log = std::fs::read_to_string(folder.join("broker.log")).map_err(text)?;
    match [log, inspect(&folder)?.to_string()].iter().find(|shown| shown.contains(SECRET)) {
        Some(shown) => Err(format!("a secret is shown: {shown}")),
        None => credentials_in_the_metadata_log_are_withheld(scratch),
    }
}

/// A founder's records are in a snapshot, which `inspect` does not list. This archive has its
/// credentials in a segment of the metadata log.
fn credentials_in_the_metadata_log_are_withheld(scratch: &Scratch) -> Result<(), String> {
    let report = inspect(&unpacked(scratch, "withheld", 6, "credentials-killed")?)?;
    let mut partitions = report["partitions"].as_array().into_iter().flatten();
    let log = partitions.find(|it| it["partition"] == "__cluster_metadata-0");
    let records = log.and_then(|it| it["records"].as_array()).ok_or("no metadata log")?;
    let without_value = |it: &&Value| it["value"].is_null() && it["value_base64"].is_null();
    let mut withheld =
        Vec::from_iter(records.iter().filter(without_value).map(|it| &it["withheld"]));
    withheld.sort_by_key(|it| it["key"].as_str());
    let expected = json!([
        {"type": 11, "kind": "scram_credential", "key": "name=alice mechanism=1"},
        {"type": 11, "kind": "scram_credential", "key": "name=bob mechanism=2"},
    ]);
    if json!(withheld) == expected {
        return Ok(());
    }
    Err(format!("exactly the credentials must be withheld: {}", json!(records)))
}

/// Writes the files of Kafka's `storage format`, with `values` as the bootstrap records.
fn format_like_kafka(root: &Path, values: &[&[u8]]) -> Result<(), String> {
    let (footer, mut bytes) = (ControlKind::SnapshotFooter.key(), Vec::new());
    let records = values.iter().map(|value| (None, *value));
    for (offset, (key, value)) in (0..).zip(records.chain([(Some(&footer[..]), &[0; 3][..])])) {
        let (base_offset, control) = (Offset::new(offset), key.is_some());
        let options = BatchOptions { base_offset, control, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        let record =
            NewRecord { timestamp: Timestamp::NONE, key, value: Some(value), headers: &[] };
        builder.append(&record).expect("the batch is small");
        builder.finish(&mut bytes).expect("the batch is small");
    }
    let identity = "version=1\nnode.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n\
                    directory.id=J8aAPcfLQt2bqs1JT_rMgQ\n";
    std::fs::create_dir_all(root).map_err(text)?;
    std::fs::write(root.join("meta.properties"), identity).map_err(text)?;
    std::fs::write(root.join("bootstrap.checkpoint"), bytes).map_err(text)
}

/// An unusable format step is ignored, unless the cluster would lose credentials by that.
fn formatted_credentials_are_never_dropped(scratch: &Scratch) -> Result<(), String> {
    let ([credential, _], unknown) = (credential_and_token(), [1, 99, 0, 0]);
    let folder = scratch.path("formatted");
    format_like_kafka(&folder.join("a"), &[credential.bytes(), &unknown])?;
    let mut broker = spawn(&folder, true)?;
    let (code, said) = (broker.wait()?, broker.last_words());
    if code != Some(1) || !said.contains("would lack its scram_credential records") {
        return Err(format!("an unusable format step gives the exit code {code:?}, and: {said}"));
    }
    if folder.join("a/__cluster_metadata-0").exists() || said.contains("founds cluster") {
        return Err(format!("the node has begun to found a cluster before it failed: {said}"));
    }
    let folder = scratch.path("formatted-without-credentials");
    format_like_kafka(&folder.join("a"), &[&unknown])?;
    let mut broker = spawn(&folder, true)?;
    broker.wait_until_serving()?;
    broker.stop()?;
    Ok(())
}

/// A later release may carry more kinds in the same format version.
fn an_unknown_record_ends_the_start(scratch: &Scratch) -> Result<(), String> {
    let folder = unpacked(scratch, "unknown", VERSION, "clean")?;
    let records = credential_and_token();
    let (path, known) = (add_snapshot(&folder, &records)?, records[0].bytes());
    let mut bytes = std::fs::read(&path).map_err(text)?;
    let start = bytes.windows(known.len()).position(|it| it == known).ok_or("no credential")?;
    bytes[start + 1] = 99;
    let (covered, crc) = bytes.split_last_chunk_mut().ok_or("no checksum")?;
    *crc = crc32c(covered).to_le_bytes();
    std::fs::write(&path, &bytes).map_err(text)?;
    let mut broker = spawn(&folder, false)?;
    let code = broker.wait()?;
    for said in [broker.last_words(), inspect(&folder)?["warnings"].to_string()] {
        if code != Some(1) || !said.contains("record of type 99, version 0") {
            return Err(format!("an unknown record gives the exit code {code:?}, and: {said}"));
        }
    }
    let is_unchanged = std::fs::read(&path).map_err(text)? == bytes;
    is_unchanged.then_some(()).ok_or_else(|| format!("{} was changed", path.display()))
}

pub fn every_released_format_is_opened(scratch: &Scratch) -> Result<String, String> {
    let mut starts = 0;
    for version in 1..=VERSION {
        for state in ["clean", "killed"].into_iter().chain((version >= 3).then_some("member")) {
            let folder = unpacked(scratch, "released", version, state)?;
            // Start twice, to also open the files that this release has rewritten.
            for _ in 0..2 {
                let mut broker = spawn(&folder, state == "member")?;
                broker.wait_until_serving()?;
                found(&folder, &broker)
                    .map_err(|why| format!("format {version}, {state}: {why}"))?;
                if version >= 13
                    && state == "clean"
                    && broker.metric_sum("millstream_objective_requests_total")? == 0.0
                {
                    return Err(format!("format {version}: the counts of the objective are lost"));
                }
                let (durability, _) = setting(broker.address, TOPIC, "plain", "ack.durability");
                if version < 16 && durability != "disk" {
                    return Err(format!("format {version}, {state}: it has become {durability}"));
                }
                broker.stop()?;
                starts += 1;
            }
        }
        if version >= 6 {
            credentials_are_opened(scratch, version)?;
        }
    }
    carried_records_reach_the_cluster(scratch)?;
    an_unknown_record_ends_the_start(scratch)?;
    formatted_credentials_are_never_dropped(scratch)?;
    Ok(format!("{starts} starts on data of {VERSION} format versions, and carried records"))
}
