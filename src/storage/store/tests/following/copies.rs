//! The leader of a mirrored partition on a disk that loses power: foreign batches, the log start, and
//! the switch.

use super::*;
use crate::config::{CopyEnd, TierMode};
use crate::partition::{CopyMode, LeaderTerms, SequenceCheck};
use crate::record::{Attributes, producer_reset, seal};

const FAR: i64 = 1 << 40;
const EPOCH: LeaderEpoch = LeaderEpoch::new(3);

/// A batch of one record with sequence 0. Producers from 100 on are transactional.
fn foreign(offset: i64, producer: i64, bytes: usize) -> Vec<u8> {
    let (id, epoch) = (ProducerId::new(producer), ProducerEpoch::new(0));
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: Offset::new(offset),
        leader_epoch: LeaderEpoch::new(99),
        producer: Producer { id, epoch, base_sequence: 0 },
        transactional: producer >= 100,
        ..Default::default()
    });
    let (key, value, mut batch) = (producer.to_be_bytes(), vec![7; bytes], Vec::new());
    let (timestamp, key, value) = (Timestamp::new(5), Some(&key[..]), Some(&value[..]));
    builder.append(&NewRecord { timestamp, key, value, headers: &[] }).unwrap();
    builder.finish(&mut batch).unwrap();
    batch
}

fn marker(producer: i64, committed: bool) -> Marker {
    let (producer_id, producer_epoch) = (ProducerId::new(producer), ProducerEpoch::new(0));
    Marker { producer_id, producer_epoch, committed, coordinator_epoch: 0, transaction_version: 0 }
}

/// A batch in which only the checksum and the offsets make sense.
fn senseless(prng: &mut Prng, end: i64) -> Vec<u8> {
    let mut pick = |all: &[i64]| all[prng.below(all.len() as u64) as usize];
    let extremes = [i64::MIN, i32::MIN.into(), -77, -1, 0, 1, 1, i32::MAX.into(), i64::MAX];
    let body = match pick(&[0, 1, 2, 3]) {
        0 => vec![pick(&extremes) as u8; pick(&[0, 9, 3000, 25_000]) as usize],
        1 => marker(1, false).batch(Timestamp::NONE).1,
        _ => foreign(0, 1, 900).split_off(HEADER_BYTES),
    };
    let header = BatchHeader {
        base_offset: Offset::new(end + pick(&[0, 0, 0, 0, 0, 0, 5, 1 << 31, FAR])),
        batch_length: 0,
        leader_epoch: LeaderEpoch::new(pick(&extremes) as i32),
        crc: 0,
        attributes: Attributes::new(pick(&[0, 0, 4, 0x10, 0x10, 0x20, 0x30, 0x70, 0xffff]) as u16),
        last_offset_delta: pick(&[0, 0, 0, 0, 0, 3, 3, i32::MAX.into()]) as i32,
        base_timestamp: Timestamp::new(pick(&extremes)),
        max_timestamp: Timestamp::new(pick(&extremes)),
        producer_id: ProducerId::new(pick(&[-1, 1, 1, i64::MAX])),
        producer_epoch: ProducerEpoch::new(pick(&extremes) as i16),
        base_sequence: pick(&extremes) as i32,
        record_count: pick(&[i32::MIN.into(), 0, 1, 1, 1, i32::MAX.into()]) as i32,
    };
    let mut batch = [&[0; HEADER_BYTES][..], &body].concat();
    seal(header, &mut batch);
    batch
}

impl Follower {
    fn copying(seed: u64) -> Self {
        let mut replica = Self::new(seed);
        replica.lead(CopyMode::Copying);
        replica
    }

    fn lead(&mut self, mode: CopyMode) {
        self.store.set_session(Instant::new(u64::MAX));
        self.store.set_leader_epoch(0, EPOCH);
        self.store.lead(0, LeaderTerms::default(), Offset::new(i64::MAX));
        self.store.partition_mut(0).settings.copy = mode;
    }

    /// Leads a switched partition whose metadata has a reset of this epoch and offset.
    fn lead_later(&mut self, epoch: i32, offset: i64) {
        let reset = CopyEnd { leader_epoch: LeaderEpoch::new(epoch), offset: Offset::new(offset) };
        self.store.set_session(Instant::new(u64::MAX));
        self.store.set_leader_epoch(0, LeaderEpoch::new(9));
        self.store.lead(0, LeaderTerms::default(), Offset::new(i64::MAX));
        self.store.partition_mut(0).settings.copy = CopyMode::Switched(reset);
    }

    fn renew_reset(&mut self) -> i64 {
        for _ in 0..3 {
            self.store.renew_reset(0, self.now);
            self.settle();
        }
        self.store.partition(0).last_stable().offset.get()
    }

    fn settle(&mut self) {
        while self.step() || self.step() {}
    }

    fn copy(&mut self, batches: &[u8]) -> Result<(), AppendError> {
        self.store.append_mirrored(0, batches, batches.len(), self.now)
    }

    fn switch(&mut self) -> i64 {
        self.lead(CopyMode::Switching);
        let end = (0..10).find_map(|_| {
            let end = self.store.end_copy(0, self.now).unwrap();
            self.settle();
            end
        });
        assert_eq!(end, Some(self.store.partition(0).last_stable().offset));
        self.lead(CopyMode::Writable);
        end.unwrap().get()
    }

    fn produce(&mut self, producer: i64, bytes: usize) -> Outcome {
        let bytes = foreign(0, producer, bytes);
        let (header, body) = (&BatchHeader::decode(&bytes).unwrap(), &bytes[HEADER_BYTES..]);
        let producers = &mut self.store.partition_mut(0).producers;
        let guard = producers.begin_verification(header.producer_id, header.producer_epoch);
        producers.verified(guard, false);
        let batch = Batch { header, body, log_append_time: None };
        let outcome = self.store.append(
            0,
            &AppendRequest::borrowed(AppendClass::Ordinary, batch, None),
            self.now,
        );
        self.settle();
        outcome
    }

    fn commit(&mut self, producer: i64) -> Outcome {
        let reply = Reply::to_request(ShardId::FIRST, 0, 0);
        let outcome = self.store.end_transaction(0, marker(producer, true), reply, self.now);
        self.settle();
        outcome
    }

    fn offsets(&mut self) -> Vec<i64> {
        self.content().1.into_iter().map(|(offset, _)| offset).collect()
    }

    fn knows(&self, producer: i64) -> bool {
        let header = BatchHeader::decode(&foreign(0, producer, 0)).unwrap();
        matches!(
            self.store.partition(0).producers.check(&header, false),
            SequenceCheck::Duplicate(_)
        )
    }

    /// Cuts the power after a few disk requests, sometimes during a checkpoint.
    fn crash_soon(&mut self) {
        if self.prng.percent(50) {
            self.store.out.want_checkpoint();
        }
        let steps_max = [4, 60][self.prng.below(2) as usize];
        (0..self.prng.below(steps_max)).for_each(|_| _ = self.step());
        let durable = self.store.partition(0).durable_end().offset;
        self.restart();
        assert!(self.store.partition(0).end().offset >= durable);
    }
}

#[test]
fn senseless_batches_and_far_gaps_survive_crashes_a_switch_and_compaction() {
    for seed in 0..24 {
        let (mut leader, mut content) = (Follower::copying(seed), Content::default());
        for _ in 0..6 {
            let ((mut end, mut expected), mut bytes) = (content, Vec::new());
            for _ in 0..=leader.prng.below(12) {
                let batch = senseless(&mut leader.prng, end);
                let header = BatchHeader::decode(&batch).unwrap();
                expected.push((header.base_offset.get(), header.crc));
                end = header.next_offset().get();
                bytes.extend(batch);
            }
            leader.copy(&bytes).unwrap();
            let crashes = leader.prng.percent(50);
            if crashes {
                leader.crash_soon();
                leader.lead(CopyMode::Copying);
            }
            if leader.prng.percent(30) {
                leader.store.seal_log(0);
            }
            leader.settle();
            content = leader.content();
            assert!(expected.starts_with(&content.1) && (crashes || content.0 == end), "{seed}");
        }
        let end = leader.switch();
        (0..3).for_each(|_| assert_eq!(leader.produce(-1, 15_000), Outcome::Pending));
        assert!(leader.store.partition(0).epochs.entries().iter().all(|it| it.0 == EPOCH));
        leader.compact();
        assert_eq!(leader.store.not_compacted().count(), 0, "{seed}");
        leader.restart();
        assert!(leader.offsets().contains(&(end - 1)), "{seed}");
    }
}

#[test]
fn a_batch_may_exceed_the_segment_the_log_and_the_memory_but_not_the_largest_offset() {
    let mut leader = Follower::copying(1);
    leader.copy(&[foreign(0, 1, 3 << 20), foreign(1, 2, 3 << 20)].concat()).unwrap();
    leader.settle();
    for offset in [-5, 1, COPIED_OFFSETS_BELOW.get(), i64::MAX] {
        assert_eq!(leader.copy(&foreign(offset, 1, 0)), Err(AppendError::OutOfOrder));
    }
    leader.restart();
    assert_eq!(leader.offsets(), [0, 1]);
}

#[test]
fn a_bulk_copy_is_written_once_and_replay_finds_the_reset_in_it() {
    let mut leader = Follower::copying(1);
    leader.copy(&foreign(0, 1, 10)).unwrap();
    leader.settle();
    let (reset, before) =
        (producer_reset(Offset::new(2), Timestamp::NONE), leader.store.wal().written());
    leader.copy(&[foreign(1, 2, 9000), reset.to_vec(), foreign(3, 3, 100_000)].concat()).unwrap();
    leader.settle();
    assert!(leader.store.wal().written().1 - before.1 < 30_000);
    leader.restart();
    assert_eq!([1, 2, 3].map(|id| leader.knows(id)), [false, false, true]);
}

#[test]
fn a_copy_wakes_followers_and_needs_enough_of_them() {
    let mut leader = Follower::copying(1);
    let terms = LeaderTerms { lacks_in_sync: true, ..LeaderTerms::default() };
    leader.store.lead(0, terms, Offset::ZERO);
    assert_eq!(leader.copy(&foreign(7, 1, 0)), Err(AppendError::NotEnoughReplicas));
    leader.store.lead(0, LeaderTerms::default(), Offset::ZERO);
    leader.store.partition_mut(0).replica.is_followed = true;
    leader.copy(&foreign(7, 1, 0)).unwrap();
    assert_eq!(leader.store.next_news_for_followers(), Some(ID));
    leader.settle();
    assert!(!leader.store.follow_source_start(0, Offset::new(7), leader.now));
    leader.store.set_replicated(0, Some(Offset::new(8)));
    assert!(leader.store.follow_source_start(0, Offset::new(7), leader.now));
}

#[test]
fn queued_batches_land_before_the_reset_and_never_in_another_leadership() {
    let queued = || {
        let mut leader = Follower::copying(1);
        leader.copy(&Vec::from_iter((0..50).flat_map(|it| foreign(it, it, 3000)))).unwrap();
        assert!(leader.store.has_queued_copies(0));
        leader
    };
    assert_eq!(queued().switch(), 51);
    let changes: [fn(&mut Follower); 3] = [
        |it| it.store.resign(0, it.now),
        |it| it.store.set_leader_epoch(0, LeaderEpoch::new(4)),
        |it| it.lead(CopyMode::Writable),
    ];
    for change in changes {
        let mut leader = queued();
        let end = leader.store.partition(0).end().offset.get();
        change(&mut leader);
        leader.settle();
        assert_eq!((leader.content().0, leader.store.has_queued_copies(0)), (end, false));
    }
}

#[test]
fn an_empty_copy_begins_at_the_start_of_its_source() {
    for (seed, start) in (0..24).zip([1, 500, FAR, FAR].into_iter().cycle()) {
        let (mut leader, offset) = (Follower::copying(seed), Offset::new(start));
        for _ in 0..2 {
            leader.store.begin_copy_at(0, offset, leader.now);
            leader.crash_soon();
            leader.lead(CopyMode::Copying);
        }
        leader.store.begin_copy_at(0, offset, leader.now);
        leader.settle();
        assert!(leader.store.begin_copy_at(0, offset, leader.now));
        assert_eq!(leader.content(), (start, Vec::new()));
        leader.copy(&foreign(start, 1, 0)).unwrap();
        leader.settle();
        assert!(!leader.store.begin_copy_at(0, offset.plus(9), leader.now), "it has a record");
        leader.restart();
        assert_eq!(leader.offsets(), [start]);
    }
}

#[test]
fn a_tiered_copy_leaves_its_start_to_the_manifest() {
    let mut leader = Follower::copying(1);
    leader.store.partition_mut(0).settings.tiering = TierMode::Uploading;
    leader.copy(&foreign(4, 1, 0)).unwrap();
    leader.settle();
    assert!(!leader.store.follow_source_start(0, Offset::new(9), leader.now));
    let partition = leader.store.partition(0);
    assert_eq!((partition.tier.source_start.get(), partition.log.start_offset().get()), (5, 0));
}

#[test]
fn a_switch_aborts_and_resets_once_whenever_the_power_fails() {
    for (seed, open) in (0..12).map(|seed| (seed, if seed == 0 { 300 } else { 2 })) {
        let mut leader = Follower::copying(seed);
        leader.copy(&Vec::from_iter((0..=open).flat_map(|it| foreign(it, 99 + it, 9)))).unwrap();
        leader.settle();
        leader.lead(CopyMode::Switching);
        leader.store.end_copy(0, leader.now).unwrap();
        leader.crash_soon();
        for _ in 0..2 {
            assert_eq!(leader.switch(), 2 * open + 2);
            leader.crash_soon();
            assert!(leader.store.partition(0).producers.is_empty());
        }
    }
}

#[test]
fn a_new_producer_with_a_copied_id_keeps_its_records() {
    let mut leader = Follower::copying(1);
    leader.copy(&[foreign(0, 1, 9), foreign(1, 2, 9), foreign(2, 100, 9)].concat()).unwrap();
    assert_eq!(leader.switch(), 5);
    let outcomes = [leader.produce(1, 9), leader.produce(100, 9), leader.commit(100)];
    assert_eq!(outcomes, [Outcome::Pending; 3]);
    let aborted = leader.store.partition(0).log.recently_aborted(Offset::ZERO).iter();
    assert!(aborted.map(|it| (it.first_offset.get(), it.marker_offset.get())).eq([(2, 3)]));
    (3..6).for_each(|id| assert_eq!(leader.produce(id, 15_000), Outcome::Pending));
    leader.compact();
    assert_eq!(leader.offsets(), [1, 3, 4, 5, 6, 7, 8, 9, 10]);
    // The truncation rebuilds the producers from the compacted segment.
    leader.restart();
    leader.store.truncate(0, Offset::new(5), leader.now);
    leader.settle();
    assert!(leader.store.partition(0).producers.is_empty());
}

#[test]
fn a_follower_that_loses_the_reset_has_the_open_transaction_again() {
    let mut follower = Follower::new(1);
    let copied = [foreign(0, 100, 9), foreign(FAR, 1, 9)].concat();
    follower.store.append_fetched(0, &copied, 0, follower.now).unwrap();
    let producers = &follower.store.partition(0).producers;
    let closing = producers.closing_batches(Offset::new(FAR + 1), Timestamp::NONE);
    follower.store.append_fetched(0, &closing, 0, follower.now).unwrap();
    follower.settle();
    assert!(follower.store.partition(0).producers.is_empty());
    follower.store.truncate(0, Offset::new(FAR), follower.now);
    follower.settle();
    assert_eq!((follower.switch(), follower.offsets()), (3, vec![0, 1, 2]));
}

#[test]
fn only_a_draining_partition_takes_the_markers_and_retries_of_this_cluster() {
    let (mut leader, refused) = (Follower::new(1), Outcome::Answered(Err(AppendError::Mirrored)));
    leader.lead(CopyMode::Writable);
    assert_eq!([leader.produce(1, 9), leader.produce(100, 9)], [Outcome::Pending; 2]);
    assert_eq!(leader.copy(&foreign(2, 1, 0)), Err(AppendError::Mirrored));
    for mode in [CopyMode::Copying, CopyMode::Switching] {
        leader.lead(mode);
        assert_eq!([leader.produce(1, 9), leader.produce(2, 9), leader.commit(100)], [refused; 3]);
    }
    leader.lead(CopyMode::Draining);
    assert!(matches!(leader.produce(1, 9), Outcome::Answered(Ok(_))));
    let outcomes = [leader.produce(2, 9), leader.commit(100), leader.commit(100)];
    assert_eq!(outcomes, [refused, Outcome::Pending, refused]);
}

#[test]
fn a_lost_reset_is_appended_again_once_and_before_any_batch_of_a_client() {
    // The log ends before the reset, or has more records than the leader that has switched.
    for (epoch, offset) in [(3, 2), (3, 7), (4, 0)] {
        let mut leader = Follower::copying(1);
        leader.copy(&[foreign(0, 1, 9), foreign(1, 100, 9)].concat()).unwrap();
        leader.settle();
        leader.lead_later(epoch, offset);
        let retry = Outcome::Answered(Err(AppendError::AwaitsEarlierBatch));
        assert_eq!(leader.produce(100, 9), retry);
        assert_eq!([leader.produce(1, 9), leader.produce(100, 9)], [Outcome::Pending; 2]);
        assert_eq!((leader.renew_reset(), leader.offsets()), (5, vec![0, 1, 2, 3, 4, 5]));
    }
}

#[test]
fn a_lost_reset_is_appended_again_whenever_the_power_fails() {
    for (seed, open) in (0..12).map(|seed| (seed, if seed % 2 == 0 { 300 } else { 2 })) {
        let mut leader = Follower::copying(seed);
        leader.copy(&Vec::from_iter((0..=open).flat_map(|it| foreign(it, 99 + it, 9)))).unwrap();
        leader.settle();
        leader.lead_later(3, 1000);
        leader.store.renew_reset(0, leader.now);
        leader.crash_soon();
        leader.lead_later(3, 1000);
        assert_eq!(leader.renew_reset(), 2 * open + 2);
        assert!(leader.store.partition(0).producers.is_empty());
    }
}

#[test]
fn a_log_that_has_its_reset_gets_no_other_and_finds_it_by_the_metadata() {
    let mut leader = Follower::copying(1);
    leader.copy(&foreign(0, 1, 9)).unwrap();
    assert_eq!(leader.switch(), 2);
    // A log that began in the bucket knows no reset.
    leader.store.partition_mut(0).producers = Default::default();
    leader.lead_later(3, 1);
    assert_eq!(leader.renew_reset(), 2);
    let has_reset = |it: &Follower, offset| it.store.partition(0).has_reset_at(Offset::new(offset));
    assert_eq!([0, 1].map(|it| has_reset(&leader, it)), [false, true]);
    leader.lead_later(4, 1);
    assert!(!has_reset(&leader, 1));
}

#[test]
fn a_lost_reset_waits_for_the_markers_of_uploaded_transactions() {
    let mut leader = Follower::copying(1);
    leader.copy(&[foreign(0, 100, 9), foreign(1, 101, 9)].concat()).unwrap();
    leader.settle();
    leader.lead_later(3, 9);
    let partition = leader.store.partition_mut(0);
    partition.settings.tiering = TierMode::Uploading;
    partition.tier.extent.uploaded_end = Offset::new(1);
    assert_eq!(leader.renew_reset(), 0);
    assert_eq!(leader.commit(100), Outcome::Pending);
    assert_eq!(leader.renew_reset(), 5);
    let aborted = leader.store.partition(0).log.recently_aborted(Offset::ZERO).iter();
    assert!(aborted.map(|it| it.first_offset.get()).eq([1]));
}
