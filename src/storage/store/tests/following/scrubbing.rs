//! Damage in a replica's segments is found and overwritten with another replica's batches.

use super::*;
use crate::io::simulated::Rot;
use crate::log::{FileKind, file_name};

/// A restarted replica with several segments and no gaps, and its batches.
fn filled(seed: u64) -> (Follower, Vec<Vec<u8>>) {
    let (mut follower, mut batches) = (Follower::new(seed), Vec::new());
    for base_offset in (0..80).map(Offset::new) {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
        let value = vec![7; follower.prng.below(2000) as usize];
        let (timestamp, value) = (Timestamp::new(base_offset.get()), Some(&value[..]));
        builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
        let mut batch = Vec::new();
        builder.finish(&mut batch).unwrap();
        follower.store.append_fetched(0, &batch, 0, follower.now).unwrap();
        while follower.step() {}
        batches.push(batch);
    }
    follower.restart();
    follower.store.set_replicated(0, Some(Offset::new(80)));
    follower.store.begin_scrubbing(follower.now.instant, 1 << 30, Duration::from_secs(5));
    (follower, batches)
}

impl Follower {
    /// Scrubs for `seconds`, serving copies from `batches`, which has one batch per offset.
    fn scrub_for(&mut self, seconds: u32, batches: &[Vec<u8>]) {
        for _ in 0..seconds * 100 {
            self.now.instant = self.now.instant.after(Duration::from_millis(10));
            self.store.tick_scrubbing(self.now.instant);
            while self.step() {}
            for event in std::mem::take(self.store.events()) {
                if let StoreEvent::WantsCopy { offsets: [offset, _], .. } = event {
                    let copy = batches.iter().skip(offset.get() as usize).take(9).flatten();
                    self.store.copy_arrived(&copy.copied().collect::<Vec<u8>>());
                }
            }
        }
    }

    fn rot(&mut self, segment: Offset, change: impl FnOnce(&mut [u8])) -> Rot {
        let path = FileName::new("data/t-0").join(&file_name(segment, FileKind::Log));
        self.disk.rot(path, change).unwrap()
    }
}

#[test]
fn a_flipped_bit_in_any_byte_of_a_header_is_repaired() {
    let (mut follower, batches) = filled(1);
    for byte in 0..HEADER_BYTES + 2 {
        for (start, bit) in [(0, 1), (batches[0].len(), 4), (batches[..5].concat().len(), 128)] {
            let rot = follower.rot(Offset::ZERO, |data| data[start + byte] ^= bit);
            follower.scrub_for(6, &batches);
            assert!(follower.disk.is_repaired(&rot), "byte {byte}, bit {bit}");
        }
    }
}

#[test]
fn long_damage_in_sealed_and_active_segments_is_repaired_durably() {
    for seed in 0..20 {
        let (mut follower, batches) = filled(seed);
        let (content, log) = (follower.content(), &follower.store.partition(0).log);
        let (bases, synced) = (Vec::from_iter(log.segment_bases()), log.synced());
        let mut prng = Prng::new(seed);
        for base in bases.into_iter().filter(|base| *base <= synced.segment_base_offset) {
            let end =
                (base == synced.segment_base_offset).then_some(synced.position.get() as usize);
            if end != Some(0) {
                follower.rot(base, |data| {
                    let end = end.unwrap_or(data.len());
                    let start = prng.below(end as u64) as usize;
                    data[start..end.min(start + 9000)].fill(0xa5);
                });
            }
        }
        follower.scrub_for(9, &batches);
        assert!(follower.store.figures().repairs >= 3 && follower.store.damaged_places() == 0);
        follower.restart();
        assert_eq!(follower.content(), content);
    }
}

#[test]
fn a_stuck_reader_starts_a_check_and_the_damage_is_known_until_a_copy_comes() {
    let (mut follower, batches) = filled(1);
    let rot = follower.rot(Offset::ZERO, |data| data[batches[..10].concat().len() - 1] ^= 1);
    let (offset, end) = (Offset::new(9), follower.store.partition(0).high_watermark());
    for places in [0, 0, 1] {
        follower.read(0, ReadLimits { offset, end, bytes_max: 1, first_whole: true });
        follower.scrub_for(1, &[]);
        assert_eq!(follower.store.damaged_places(), places);
    }
    follower.scrub_for(1, &batches);
    assert!(follower.disk.is_repaired(&rot) && follower.store.damaged_places() == 0);
}

#[test]
fn an_unreadable_block_is_written_again_also_in_a_compacted_topic() {
    for block in 0..3 {
        let (mut follower, batches) = filled(block);
        follower.store.partition_mut(0).settings.cleanup.compact = true;
        let rot = follower.rot(Offset::ZERO, |data| data[4096 * block as usize..][..4096].fill(9));
        follower.disk.make_unreadable(&rot.path, block);
        follower.scrub_for(8, &batches);
        assert!(follower.disk.is_repaired(&rot) && follower.store.damaged_places() == 0);
    }
}
