//! Clients' default batches of 16 KiB reach the device once, in few writes. The counts are those of
//! the device, so they include the file system's journal.

use std::fs::File;

use millstream::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use millstream::protocol::{Array, Records};
use millstream::record::{BatchBuilder, BatchOptions, NewRecord};
use millstream_testing::broker::{Broker, text};
use millstream_testing::client::Client;
use millstream_testing::command::{Load, millstream};
use millstream_testing::device::LimitedDevice;
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_new_topic;
use millstream_testing::waiting::eventually;

use crate::Scratch;
use crate::mount::{Kind, Mount, separate};
use crate::producer::now;

const TOPIC: &str = "written";
const IMAGE_BYTES: u64 = 4 << 30;
const MB: u64 = 1_000_000;
/// A broker that logs each batch has 2. A value below the range means that writes are still pending.
/// The journal of ext4 adds up to a quarter at these low rates.
const BYTES_PER_BYTE: std::ops::Range<f64> = 0.95..1.4;
/// On a busy machine the broker may misjudge its disk, and log batches whole for a while. So
/// the warm-up lasts until a window is within the bounds, but at most this many windows.
const WINDOWS_MAX: usize = 25;
/// The broker and its load inherit this, so that the disk is their limit and not the other tests.
const NICENESS: i32 = -10;
/// Far more than the bytes that are in flight.
const WINDOW_BYTES: u64 = 48 * MB;
/// A megabyte has 64 batches. Syncing each by itself takes two writes or more.
const WRITES_PER_MB_MAX: f64 = 100.0;

/// The disk is slow enough for an unoptimized broker on a busy machine to saturate it.
pub fn a_limited_disk_gets_default_batches_once(scratch: &Scratch) -> Result<String, String> {
    on_both_file_systems(scratch, |kind, broker, device| {
        create_new_topic(broker.address, TOPIC, 16, &[])?;
        device.admit(broker.pid()).map_err(text)?;
        device.limit(Some(16 * MB), Some(3_000)).map_err(text)?;
        let mut bench = millstream(&["bench", "--flat-out", "--groups=0", "--duration=1200"]);
        bench.args(["--topic", TOPIC, "--bootstrap", &text(broker.address)]);
        let _load = Load::start(bench);
        let appended =
            || broker.metric_sum("millstream_topic_appended_bytes_total").unwrap() as u64;
        let windows = judge_windows(device, |goal| eventually(appended, |bytes| *bytes >= goal))?;
        let shared = broker.metric_sum("millstream_shared_syncs_total")?;
        match (shared > 0.0) == matches!(kind, Kind::Xfs) {
            true => Ok(format!("{windows}, {shared} shared syncs")),
            false => Err(format!("{shared} shared syncs; expected some on XFS, and only there")),
        }
    })
}

/// Only the topic's setting can be the reason here: the disk has no limit, and no partition ever has
/// the 64 KiB that go straight into a segment anyway. A load at a fixed rate would build up such a
/// backlog on a busy machine, so each request waits until the previous one is on the disk.
pub fn batches_acknowledged_from_memory_are_written_once(
    scratch: &Scratch,
) -> Result<String, String> {
    const PARTITIONS: i32 = 64;
    const BATCHES_EACH: i32 = 3;
    let (batch, barrier) = (batch_of(15), batch_of(1));
    let entry = |at| PartitionProduceData {
        index: at / BATCHES_EACH,
        records: Some(Records::Bytes(&batch)),
    };
    let entries: Vec<_> = (0..PARTITIONS * BATCHES_EACH).map(entry).collect();
    let topics = [TopicProduceData {
        name: TOPIC,
        partition_data: Array::new(&entries),
        ..Default::default()
    }];
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 120_000,
        topic_data: Array::new(&topics),
        ..Default::default()
    };
    let request_bytes = (entries.len() * batch.len()) as u64;
    on_both_file_systems(scratch, |_, broker, device| {
        create_new_topic(broker.address, TOPIC, PARTITIONS, &[("ack.durability", "memory")])?;
        create_new_topic(broker.address, "barrier", 1, &[])?;
        let (mut client, mut appended) = (Client::open(broker.address).map_err(text)?, 0);
        judge_windows(device, |goal| {
            while appended < goal {
                let before = device.written().unwrap();
                let response: ProduceResponse<'_> = client.call(9, &request).unwrap();
                for partition in response.responses.iter().flat_map(|it| it.partition_responses) {
                    assert_eq!(partition.error_code, 0);
                }
                // An earlier barrier would give the broker a waiting client to hurry for.
                eventually(
                    || device.written().unwrap().since(before),
                    |it| it.bytes >= request_bytes,
                );
                assert_eq!(client.produce("barrier", Some(&barrier)).code, 0);
                appended += request_bytes;
            }
            appended
        })
    })
}

/// A batch with records of 1 KiB.
fn batch_of(records: usize) -> Vec<u8> {
    let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let record = NewRecord { timestamp: now(), key: None, value: Some(&[7; 1024]), headers: &[] };
    for _ in 0..records {
        builder.append(&record).unwrap();
    }
    builder.finish(&mut bytes).unwrap();
    bytes
}

fn on_both_file_systems(
    scratch: &Scratch,
    test: impl Fn(Kind, &Broker, &LimitedDevice) -> Result<String, String>,
) -> Result<String, String> {
    separate()?;
    // A container may forbid this, which only lengthens the warm-up.
    let _ = rustix::process::setpriority_process(None, NICENESS);
    let on = |kind| {
        let memory = Folder::in_memory();
        let image = memory.path().join("image");
        File::create_new(&image).and_then(|file| file.set_len(IMAGE_BYTES)).map_err(text)?;
        Mount::make(&image, kind)?;
        let mount = Mount::new(&image, &scratch.path(&format!("{kind:?}")), kind)?;
        // The loop device keeps the image until the unmount, however this process ends.
        drop(memory);
        let device = LimitedDevice::below(&mount.folder).map_err(text)?;
        let broker = Broker::start(&mount.folder.join("data"), 1, &scratch.path("broker.log"))?;
        let named = |counts| format!("{kind:?}: {counts}");
        test(kind, &broker, &device).map(named).map_err(named)
    };
    Ok(format!("{}; {}", on(Kind::Xfs)?, on(Kind::Ext4)?))
}

/// `append_until` returns the cumulative appended bytes once they have reached its argument.
fn judge_windows(
    device: &LimitedDevice,
    mut append_until: impl FnMut(u64) -> u64,
) -> Result<String, String> {
    let mut before = (append_until(WINDOW_BYTES / 2), device.written().map_err(text)?);
    let mut windows = Vec::new();
    while windows.len() < WINDOWS_MAX {
        let after = (append_until(before.0 + WINDOW_BYTES), device.written().map_err(text)?);
        let (appended, written) = ((after.0 - before.0) as f64, after.1.since(before.1));
        let bytes = written.bytes as f64 / appended;
        let writes = (written.writes * MB) as f64 / appended;
        windows.push(format!("{bytes:.2} device bytes per byte in {writes:.0} writes per MB"));
        if BYTES_PER_BYTE.contains(&bytes) && writes <= WRITES_PER_MB_MAX {
            return Ok(windows.join(", then "));
        }
        before = after;
    }
    let seen = windows.join(", then ");
    Err(format!("{seen}; expected {BYTES_PER_BYTE:?} in at most {WRITES_PER_MB_MAX}"))
}
