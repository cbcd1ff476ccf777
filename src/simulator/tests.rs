//! Tests of fault sequences that random seeds produce too rarely.

use super::SimDisk;
use crate::io::{DiskOp, DiskQueue, DiskResult, FileName};
use crate::prng::Prng;
use crate::wal::{Replay, SLOT_NAMES, SlotWriter};

fn perform(disk: &mut SimDisk, op: DiskOp) -> DiskResult {
    let (number, _) = disk.submit(op);
    disk.complete(number)
}

fn finds_checkpoint(disk: &mut SimDisk, mut replay: Replay) -> bool {
    let mut requests = Vec::new();
    replay.start(&mut DiskQueue::new(0, &mut requests));
    loop {
        let request = requests.pop().expect("it asks until it is done");
        let (result, mut queue) = (perform(disk, request.op), DiskQueue::new(0, &mut requests));
        if let Some(replayed) = replay.completed(request.token, result, &mut queue).unwrap() {
            return replayed.slot.is_some();
        }
    }
}

/// A broker is killed before it has synced its checkpoint, and the power fails soon after the next
/// startup.
#[test]
fn the_checkpoint_that_a_start_has_read_survives_a_power_cut() {
    let survives = |seed, replay: fn(FileName) -> Replay| {
        let (mut disk, wal) =
            (SimDisk::new(0, "/data", 1 << 20, Prng::new(seed)), FileName::new("/data/wal"));
        perform(&mut disk, DiskOp::CreateDirectory { path: wal.clone() }).unwrap();
        perform(&mut disk, DiskOp::SyncDirectory { path: FileName::new("/data") }).unwrap();
        let (path, bytes) = (wal.join(SLOT_NAMES[1]), SlotWriter::default().finish(7, 1, 1));
        perform(&mut disk, DiskOp::WriteAt { path, position: 0, bytes }).unwrap();
        assert!(finds_checkpoint(&mut disk, replay(wal.clone())));
        disk.cut();
        finds_checkpoint(&mut disk, replay(wal))
    };
    assert!((0..50).all(|seed| survives(seed, Replay::new)));
    assert!(
        !(0..50).all(|seed| survives(seed, Replay::read_only)),
        "the disk loses unsynced files"
    );
}
