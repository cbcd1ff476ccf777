mod compaction;

use super::lag::SourceEnds;
use super::rehearsal::{CopyRehearsal, ModelLog};
use super::*;
use crate::mirror::MirrorReport;
use crate::protocol::CallFailure;
use crate::record::{BatchBuilder, BatchOptions, NewRecord, producer_reset};
use crate::types::Timestamp;

const MIB: usize = 1 << 20;
const MORE: [&[u8]; 3] = [b"d", b"e", b"f"];

impl CopyRehearsal {
    /// One partition that has passed its checks.
    fn checked(version: i16) -> Self {
        let mut rehearsal = Self::new(version, 1);
        rehearsal.pass(1);
        rehearsal
    }

    /// One partition with a backlog in batches of 64 KiB.
    fn behind(bytes: usize) -> Self {
        let mut rehearsal = Self::new(13, 1);
        (0..bytes >> 16).for_each(|_| rehearsal.source.logs[0].write(&[&[7; 1 << 16], b"", b""]));
        rehearsal
    }

    fn pass(&mut self, seconds: u64) {
        self.run(Duration::from_secs(seconds), &mut |_, _| ());
    }

    fn restart(&mut self, task: CopyTask) {
        self.copier = MirrorCopier::new(self.now(), Self::TERMS);
        self.pass(1);
        self.lead(task);
    }

    fn stop(&self) -> Option<StopCause> {
        self.host.changes.iter().find_map(|it| match it {
            MirrorChange::Stop { stop, .. } => Some(stop.cause),
            _ => None,
        })
    }

    fn figures(&self) -> MirrorReport {
        let mut report = MirrorReport::default();
        self.copier.report(self.now(), |id| Some((self.host.log(id)?, None)), &mut report);
        report
    }

    fn copied_mib(&self) -> usize {
        self.host.logs[0].batches.len() / 16
    }

    #[track_caller]
    fn goes_on(&mut self) {
        self.source.logs.iter_mut().for_each(|it| it.write(&MORE));
        self.pass(7);
        let last = |log: &ModelLog| (log.start, log.batches.last().cloned());
        assert!(
            self.host.logs.iter().map(last).eq(self.source.logs.iter().map(last)),
            "{:?}",
            self.figures()
        );
        assert_eq!((self.stop(), self.figures().problems), (None, vec![]));
    }

    #[track_caller]
    fn stops_unchanged(&mut self, cause: StopCause) {
        let before = self.host.logs.clone();
        self.pass(45);
        assert_eq!((self.stop(), &self.host.logs), (Some(cause), &before));
    }
}

fn log_of(start: i64, batches: &[&[&[u8]]]) -> ModelLog {
    let mut log = ModelLog::default();
    batches.iter().for_each(|it| log.write(it));
    ModelLog { start: Offset::new(start), ..log }
}

#[test]
fn records_and_the_log_start_follow_in_each_version_with_and_without_sessions() {
    for (version, refuses_sessions) in (4..=13).flat_map(|it| [(it, false), (it, true)]) {
        let mut it = CopyRehearsal::new(version, 3);
        it.source.refuses_sessions = refuses_sessions;
        it.goes_on();
        (it.source.logs[0].start, it.source.logs[1].start) = (Offset::new(4), Offset::new(6));
        it.pass(7);
        assert_eq!(it.host.logs, it.source.logs, "{version}");
        it.goes_on();
    }
}

#[test]
fn an_empty_log_begins_at_the_start_of_the_source() {
    for (own, start) in [(0, 7), (0, 9), (3, 4), (3, 7), (3, 9)] {
        let mut it = CopyRehearsal::new(12, 1);
        (it.host.logs[0], it.source.logs[0]) =
            (log_of(own, &[]), log_of(start, &[&MORE, &MORE, &MORE]));
        it.pass(3);
        assert_eq!((it.host.logs[0].start.get(), it.host.logs[0].end().get()), (start, 9));
        it.goes_on();
    }
}

#[test]
fn another_log_stops_the_partition_and_deletes_nothing() {
    use StopCause::{Diverged, Overtaken, Truncated};
    let interruptions: [fn(&mut CopyRehearsal); 3] = [
        |it| it.source.connection += 1,
        |it| it.restart(CopyTask::Copy),
        |it| [CopyTask::Watch, CopyTask::Copy].into_iter().for_each(|task| it.lead(task)),
    ];
    for (log, cause) in [
        (log_of(0, &[]), Truncated),
        (log_of(2, &[&MORE, &MORE]), Diverged),
        (log_of(2, &[&[b"a", b"x"], &MORE]), Diverged),
        (log_of(4, &[&MORE, &MORE]), Overtaken),
    ] {
        for (version, interrupt) in
            [4, 7, 13].into_iter().flat_map(|it| interruptions.map(|how| (it, how)))
        {
            let mut it = CopyRehearsal::checked(version);
            it.source.logs[0] = log.clone();
            interrupt(&mut it);
            it.stops_unchanged(cause);
        }
    }
}

#[test]
fn the_start_of_a_recreated_topic_deletes_nothing_even_without_an_error() {
    for version in [12, 13] {
        let mut it = CopyRehearsal::checked(version);
        (it.source.logs[0], it.source.topic_id) = (log_of(3, &[]), Uuid::from_halves(8, 8));
        it.stops_unchanged(StopCause::Recreated);
    }
    let mut without_ids = CopyRehearsal::new(7, 1);
    without_ids.source.logs[0] = log_of(3, &[]);
    without_ids.pass(45);
    assert_eq!(without_ids.host.logs[0].start, Offset::ZERO);
}

#[test]
fn records_of_a_topic_that_is_recreated_and_refilled_between_two_fetches_are_not_copied() {
    for (version, start) in [4, 7, 10, 12].into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
        let mut it = CopyRehearsal::new(version, 2);
        it.source.logs.iter_mut().for_each(|log| log.start = Offset::new(start));
        it.goes_on();
        it.source.logs.fill(log_of(0, &[&[&b"new"[..]; 3][..]; 4]));
        match version {
            10.. => it.source.topic_id = Uuid::from_halves(8, 8),
            _ => assert_eq!(it.source.topic_id, Uuid::ZERO),
        }
        it.stops_unchanged(if version < 10 { StopCause::Diverged } else { StopCause::Recreated });
    }
}

#[test]
fn a_recreated_topic_without_an_id_is_noticed_although_it_is_trimmed() {
    let mut it = CopyRehearsal::new(7, 1);
    it.goes_on();
    it.source.logs[0] = log_of(1, &[&[&b"new"[..]; 3][..]; 4]);
    it.stops_unchanged(StopCause::Diverged);
}

#[test]
fn a_confirmed_catch_up_keeps_half_of_the_rate() {
    for version in [7, 12] {
        let mut it = CopyRehearsal::new(version, 1);
        it.source.logs = CopyRehearsal::behind(64 * MIB).source.logs;
        it.run(Duration::from_millis(2400), &mut |_, _| ());
        assert_eq!(it.copied_mib(), 64);
    }
}

#[test]
fn a_throttle_is_obeyed_and_a_fetch_by_name_is_checked_after_it() {
    let mut it = CopyRehearsal::checked(12);
    it.source.throttle_time_ms = 10_000;
    it.pass(1);
    let asked = it.source.asked;
    it.pass(8);
    assert_eq!(it.source.asked, asked);
    (it.source.throttle_time_ms, it.source.topic_id) = (0, Uuid::from_halves(8, 8));
    it.source.logs[0] = log_of(0, &[&MORE, &MORE]);
    it.stops_unchanged(StopCause::Recreated);
}

#[test]
fn passing_states_of_the_source_stop_nothing() {
    let mut it = CopyRehearsal::checked(13);
    (it.source.error_code, it.source.is_starting) =
        (ErrorCode::UnknownTopicOrPartition.code(), true);
    it.pass(100);
    (it.source.error_code, it.source.is_starting) =
        (ErrorCode::TopicAuthorizationFailed.code(), false);
    it.pass(100);
    assert!(it.figures().problems[0].contains("allow READ"));
    it.source.error_code = 0;
    let log = core::mem::take(&mut it.source.logs[0]);
    for (failure, seconds) in [(None, 8), (Some(CallFailure::Refused), 100), (None, 8)] {
        it.source.failure = failure;
        it.pass(seconds);
    }
    it.source.logs[0] = log;
    it.run(Duration::from_secs(100), &mut |kind, body| {
        *body = Err(if kind == CallKind::Locate(0) {
            CallFailure::Refused
        } else {
            CallFailure::WrongNode
        });
    });
    it.goes_on();
}

#[test]
fn lasting_faults_of_the_source_stop_the_partition() {
    let check = |cause, change: fn(&mut CopyRehearsal)| {
        let mut it = CopyRehearsal::checked(13);
        it.source.logs[0].write(&MORE);
        change(&mut it);
        it.stops_unchanged(cause);
    };
    check(StopCause::OtherCluster, |it| it.source.failure = Some(CallFailure::WrongNode));
    check(StopCause::Missing, |it| {
        it.source.error_code = ErrorCode::UnknownTopicOrPartition.code()
    });
    check(StopCause::OldFormat, |it| it.source.logs[0].batches[1].1[16] = 1);
    // The records, the base offset and the length.
    check(StopCause::Damaged, |it| it.source.logs[0].batches[1].1[70] ^= 1);
    check(StopCause::Damaged, |it| it.source.logs[0].batches[1].1[3] = 1);
    check(StopCause::Damaged, |it| it.source.logs[0].batches[1].1[9] = 1);
}

#[test]
fn a_last_batch_that_either_side_has_compacted_passes_the_check() {
    for (ours, theirs) in [(3, 1), (1, 3), (2, 1), (3, 0)] {
        let mut it = CopyRehearsal::new(12, 1);
        (it.host.logs[0], it.source.logs[0]) =
            (log_of(0, &[&MORE[..ours]]), log_of(0, &[&MORE[..theirs]]));
        it.goes_on();
    }
    let mut it = CopyRehearsal::new(12, 1);
    it.source.logs[0].write(&MORE);
    it.source.logs[0].batches.remove(0);
    it.goes_on();
}

/// A batch that ends before offset 3, and begins at `base`.
fn last_batch(base: i64, values: &[&[u8]], time: i64, options: BatchOptions) -> ModelLog {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: Offset::new(base), ..options });
    for value in values {
        let timestamp = Timestamp::new(time);
        builder
            .append(&NewRecord { timestamp, key: None, value: Some(value), headers: &[] })
            .unwrap();
    }
    builder.extend_to(Offset::new(2)).unwrap();
    let mut bytes = Vec::new();
    ModelLog { start: Offset::ZERO, batches: vec![(builder.finish(&mut bytes).unwrap(), bytes)] }
}

#[test]
fn only_records_prove_a_divergence() {
    use crate::record::{BatchHeader, Codec, Compression, Producer};
    use crate::types::{ProducerEpoch, ProducerId};
    let plain = BatchOptions::default();
    let gzip = BatchOptions { compression: Compression::new(Codec::Gzip), ..plain };
    let producer =
        Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(0), ..plain.producer };
    let transactional = BatchOptions { producer, transactional: true, ..plain };
    let reset = producer_reset(Offset::new(2), Timestamp::new(5)).to_vec();
    let reset = vec![(BatchHeader::decode(&reset).unwrap(), reset)];
    for (case, theirs, goes_on) in [
        ("compressed again", last_batch(0, &MORE, 5, BatchOptions { producer, ..gzip }), true),
        ("without its producer and its bit", last_batch(0, &MORE, 5, plain), true),
        ("an empty placeholder", last_batch(0, &[], 5, plain), true),
        ("split", last_batch(1, &MORE[1..], 5, plain), true),
        ("compacted and shifted", last_batch(0, &MORE[..2], 6, transactional), true),
        ("cut and written again", last_batch(1, &MORE[1..], 6, transactional), false),
        ("written at another time", last_batch(0, &MORE, 6, transactional), false),
        ("another record", last_batch(1, &[b"e", b"x"], 5, gzip), false),
        ("switched", ModelLog { start: Offset::ZERO, batches: reset }, false),
    ] {
        println!("{case}");
        let mut it = CopyRehearsal::new(7, 1);
        (it.host.logs[0], it.source.logs[0]) = (last_batch(0, &MORE, 5, transactional), theirs);
        if goes_on { it.goes_on() } else { it.stops_unchanged(StopCause::Diverged) }
    }
}

#[test]
fn the_later_records_of_a_merged_batch_are_copied_if_the_earlier_ones_are_equal() {
    use crate::record::{Batch, Codec, Compression, Producer};
    use crate::types::{ProducerEpoch, ProducerId};
    let producer =
        Producer { id: ProducerId::new(7), epoch: ProducerEpoch::new(0), base_sequence: i32::MAX };
    let compression = Compression::new(Codec::Gzip);
    let options = BatchOptions { producer, compression, ..BatchOptions::default() };
    let merged = |values: &[u8], is_running: bool| {
        let (mut builder, mut bytes) = (BatchBuilder::new(options), Vec::new());
        for value in values.chunks(1).map(Some) {
            let timestamp = Timestamp::new(5);
            builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
        }
        let mut it = CopyRehearsal::new(7, 1);
        it.host.logs[0] = last_batch(0, &MORE, 5, options);
        it.source.logs[0] = it.host.logs[0].clone();
        it.pass(is_running.into());
        it.source.logs[0].batches = vec![(builder.finish(&mut bytes).unwrap(), bytes)];
        it
    };
    for is_running in [false, true] {
        merged(b"dxfgh", is_running).stops_unchanged(StopCause::Diverged);
        let mut it = merged(b"defgh", is_running);
        it.goes_on();
        let ((header, bytes), mut section) = (&it.host.logs[0].batches[1], Vec::new());
        let batch = Batch::first(bytes).unwrap();
        let records = batch.records(MIB, &mut section).unwrap().map(Result::unwrap);
        let records = Vec::from_iter(records.map(|it| (it.offset.get(), it.value.unwrap()[0])));
        assert_eq!((records, header.base_sequence), (vec![(3, b'g'), (4, b'h')], 2));
    }
}

#[test]
fn only_a_repartition_topic_moves_past_deleted_records() {
    for (name, is_compacted, goes_on) in [
        ("app-by-shop-repartition", false, true),
        ("app-join-subscription-response-topic", false, true),
        ("app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic", false, true),
        ("app-by-shop-repartition", true, false),
        ("app-by-shop-repartition-changelog", false, false),
    ] {
        let mut it = CopyRehearsal::new(13, 1);
        (it.topic.name, it.source.topic) = (name.into(), name);
        it.topic.tombstones_last = is_compacted.then_some(Duration::MAX);
        it.source.logs[0] = log_of(6, &[&MORE, &MORE, &MORE]);
        it.copier = MirrorCopier::new(it.now(), CopyRehearsal::TERMS);
        it.lead(CopyTask::Copy);
        if goes_on {
            it.pass(10);
            it.goes_on();
        } else {
            it.stops_unchanged(StopCause::Overtaken);
        }
    }
}

#[test]
fn a_copy_moves_past_deleted_records_if_all_groups_of_the_partition_had_consumed_them() {
    let overtaken = |other| {
        let mut it = CopyRehearsal::new(13, 1);
        it.source.logs[0] = log_of(6, &[&MORE, &MORE, &MORE]);
        it.source.groups = [("app", Ok(6)), ("elsewhere", Ok(-1)), ("other", other)].into();
        it
    };
    for other in [Ok(5), Err(ErrorCode::GroupAuthorizationFailed)] {
        overtaken(other).stops_unchanged(StopCause::Overtaken);
    }
    let mut it = overtaken(Err(ErrorCode::CoordinatorLoadInProgress));
    it.pass(60);
    assert_eq!((it.stop(), it.host.logs[0].start), (None, Offset::ZERO));
    it.source.groups.insert("other", Ok(9));
    it.pass(10);
    it.goes_on();
}

#[test]
fn no_gap_counts_as_consumed_while_some_groups_have_no_coordinator() {
    let mut it = CopyRehearsal::new(13, 1);
    it.source.logs[0] = log_of(6, &[&MORE, &MORE, &MORE]);
    (it.source.groups, it.source.coordinator) = ([("app", Ok(6))].into(), -1);
    it.pass(60);
    assert_eq!((it.stop(), it.host.logs[0].start), (None, Offset::ZERO));
    it.source.groups.insert("slow", Ok(5));
    it.source.coordinator = 0;
    it.stops_unchanged(StopCause::Overtaken);
}

#[test]
fn a_gap_stops_only_a_copy_that_may_have_missed_tombstones() {
    for (pause, began_lately, loses_record, stops) in [
        (10, false, true, false),
        (100, false, true, true),
        (100, false, false, false),
        (100, true, true, false),
    ] {
        let mut it = CopyRehearsal::checked(13);
        it.topic.tombstones_last = Some(Duration::from_secs(60));
        it.lead(CopyTask::Watch);
        it.pass(pause);
        if loses_record {
            it.source.logs[0] = log_of(0, &[&[b"a", b"b"]]);
        }
        it.source.logs[0].write(&[b"kept"]);
        if began_lately {
            it.topic.since = it.now().timestamp;
        }
        it.restart(CopyTask::Copy);
        if stops { it.stops_unchanged(StopCause::Compacted) } else { it.goes_on() }
    }
}

/// The first copy of `batches` with a gap each, from a source that keeps no tombstone.
fn first_copy_of_compacted(batches: usize, value_bytes: usize) -> CopyRehearsal {
    let (mut it, value) = (CopyRehearsal::new(13, 1), vec![7; value_bytes]);
    (it.host.logs[0], it.topic.tombstones_last) = (ModelLog::default(), Some(Duration::ZERO));
    (0..batches).for_each(|_| it.source.logs[0].write(&[&value, b"last"]));
    it.copier.set_terms(CopyTerms { bytes_per_second: Some(256 << 10), ..CopyRehearsal::TERMS });
    it.share.memory_bytes = MIB;
    it.lead(CopyTask::Copy);
    it
}

#[test]
fn a_slow_first_copy_passes_old_gaps_within_its_rate_and_across_interruptions() {
    for (batches, value_bytes) in [(100, 20_000), (5000, 320)] {
        let mut it = first_copy_of_compacted(batches, value_bytes);
        // The log has 2 MB, and is read twice.
        it.pass(12);
        assert!(it.host.logs[0].end() < it.source.logs[0].end());
        for _ in 0..10 {
            it.source.connection += 1;
            it.pass(3);
        }
        assert!(it.host.logs == it.source.logs && it.stop().is_none(), "{:?}", it.figures());
    }
}

#[test]
fn a_compaction_during_a_slow_first_copy_stops_it_only_if_it_removes_a_copied_record() {
    for ((batches, value_bytes), removes_copied) in
        [(100, 20_000), (5000, 320)].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let mut it = first_copy_of_compacted(batches, value_bytes);
        let (header, bytes) = &mut it.source.logs[0].batches[batches - 9];
        let (mut builder, key) =
            (BatchBuilder::new(BatchOptions::like(header)), 3_u32.to_be_bytes());
        let timestamp = header.max_timestamp;
        builder
            .append(&NewRecord { timestamp, key: Some(&key), value: None, headers: &[] })
            .unwrap();
        builder.extend_to(header.last_offset()).unwrap();
        bytes.clear();
        *header = builder.finish(bytes).unwrap();
        while it.host.logs[0].batches.len() < batches / 2 && it.stop().is_none() {
            it.pass(1);
        }
        let (tombstone, _) = it.source.logs[0].batches.remove(batches - 9);
        if removes_copied {
            it.source.logs[0].batches.remove(1);
        }
        it.pass(60);
        let stop = removes_copied.then_some(StopCause::Compacted);
        assert_eq!(it.stop(), stop, "{batches}");
        match removes_copied {
            true => assert!(it.host.logs[0].end() == tombstone.base_offset),
            false => assert!(it.host.logs == it.source.logs),
        }
    }
}

#[test]
fn a_divergence_is_found_before_batches_that_the_source_has_compacted_away() {
    for (removed, has_later, diverges) in [1, 30, 198]
        .into_iter()
        .flat_map(|it| [(it, true, true), (it, true, false), (it, false, true)])
    {
        let mut it = CopyRehearsal::new(7, 1);
        it.topic.tombstones_last = Some(Duration::MAX);
        it.host.logs[0] = log_of(0, &[&MORE[..]; 200]);
        let mut theirs = [&MORE[..]; 201];
        if diverges {
            theirs[199 - removed] = &[b"d", b"x"];
        }
        if !has_later {
            theirs[200] = &[];
        }
        it.source.logs[0] = log_of(0, &theirs);
        it.source.logs[0].batches.drain(200 - removed..200);
        it.lead(CopyTask::Copy);
        if diverges { it.stops_unchanged(StopCause::Diverged) } else { it.goes_on() }
    }
}

#[test]
fn the_lag_rises_while_the_source_is_silent_or_the_copy_is_paused() {
    let mut it = CopyRehearsal::checked(13);
    let after_a_minute = |it: &mut CopyRehearsal| {
        it.pass(60);
        let copy = it.figures().partitions.remove(0);
        (
            copy.lag.as_secs(),
            copy.is_checked,
            copy.source.unwrap().1.get(),
            copy.high_watermark.get(),
        )
    };
    assert_eq!(after_a_minute(&mut it), (0, true, 3, 3));
    it.source.failure = Some(CallFailure::TimedOut);
    it.source.logs[0].write(&MORE);
    assert_eq!(after_a_minute(&mut it), (60, false, 3, 3));
    it.source.failure = None;
    it.lead(CopyTask::Watch);
    assert_eq!(after_a_minute(&mut it), (120, false, 6, 3));
    it.lead(CopyTask::Copy);
    assert_eq!(after_a_minute(&mut it), (0, true, 6, 6));
}

#[test]
fn few_marks_tell_a_long_lag_closely_and_never_too_low() {
    let mut ends = SourceEnds::default();
    (0..1000).for_each(|it| ends.note(Offset::new(it), Instant::new(it as u64)));
    assert!((0..1000).all(|it| (0..70).contains(&(it - ends.reached(Offset::new(it)).unwrap().get() as i64))));
}

#[test]
fn ten_thousand_partitions_are_checked_in_few_requests_and_then_cost_nothing() {
    let mut it = CopyRehearsal::new(13, 10_000);
    it.pass(2);
    assert!(it.figures().partitions.iter().all(|it| it.is_checked));
    let (requests, listed) = it.source.asked;
    assert!(requests < 40, "{requests}");
    it.pass(1);
    assert!(
        it.source.asked.0 > requests && it.source.asked.1 == listed && it.copier.timers.is_empty()
    );
}

#[test]
fn one_partition_fills_a_long_link_within_its_memory() {
    let mut it = CopyRehearsal::behind(64 * MIB);
    for _ in 0..120 {
        it.run(Duration::from_millis(10), &mut |_, _| ());
        assert!(it.copier.memory_bytes() <= it.share.memory_bytes);
    }
    assert_eq!(it.copied_mib(), 64);
}

#[test]
fn a_backlog_is_bounded_by_the_rate_by_objectives_and_by_followers() {
    let copied_mib = |change: fn(&mut CopyRehearsal)| {
        let mut it = CopyRehearsal::behind(24 * MIB);
        change(&mut it);
        it.pass(4);
        it.copied_mib()
    };
    const LIMITED: CopyTerms =
        CopyTerms { bytes_per_second: Some(2 << 20), ..CopyRehearsal::TERMS };
    assert!((7..=8).contains(&copied_mib(|it| it.copier.set_terms(LIMITED))));
    assert!((13..=16).contains(&copied_mib(|it| it.share.is_yielding = true)));
    assert!((3..=4).contains(&copied_mib(|it| it.host.replicated = Some(Offset::new(3)))));
}

#[test]
fn a_catch_up_that_yields_still_overtakes_a_faster_source() {
    let mut it = CopyRehearsal::behind(MIB);
    (it.share.is_yielding, it.share.shards) = (true, 8);
    for _ in 0..160 {
        it.source.logs[0].write(&[&[7; 1 << 16], b"", b""]);
        it.run(Duration::from_millis(50), &mut |_, _| ());
    }
    assert!(it.host.logs[0].batches.len() + 8 >= it.source.logs[0].batches.len());
}

#[test]
fn shards_draw_on_one_rate() {
    for backlogs in [[16, 0, 0], [8, 8, 8]] {
        let (mut shards, mut debt) =
            (backlogs.map(|it| CopyRehearsal::behind(it * MIB)), ByteDebt::new(Instant::new(0)));
        for index in (0..300).map(|it| it % 3) {
            let it = &mut shards[index];
            it.share.shards = backlogs.iter().filter(|it| **it > 0).count() as u64;
            it.copier
                .set_terms(CopyTerms { bytes_per_second: Some(1 << 20), ..CopyRehearsal::TERMS });
            it.run(Duration::from_millis(100), &mut |_, _| ());
            it.copier.share_debt(it.now().instant, &mut debt);
        }
        let fetched: usize = shards.iter().map(|it| it.host.logs[0].batches.len()).sum();
        assert!((110..=170).contains(&fetched), "{fetched}");
        assert!(
            shards.iter().zip(backlogs).all(|(it, backlog)| backlog == 0 || it.copied_mib() > 0)
        );
    }
}

#[test]
fn a_reset_is_reported_once_it_is_committed_and_again_after_a_crash() {
    let (mut it, switch) = (CopyRehearsal::checked(13), CopyTask::Switch { is_reported: false });
    it.host.replicated = Some(Offset::new(3));
    it.source.logs[0].write(&MORE);
    it.lead(switch);
    it.pass(10);
    assert!(it.host.changes.is_empty());
    it.host.replicated = None;
    for _ in 0..2 {
        it.pass(2);
        assert!(matches!(
            core::mem::take(&mut it.host.changes)[..],
            [MirrorChange::Reset { .. }, _, ..]
        ));
        it.restart(switch);
    }
    it.lead(CopyTask::Switch { is_reported: true });
    it.pass(2);
    assert_eq!(
        (it.host.changes.len(), it.host.logs[0].end().get(), it.copier.deadline()),
        (0, 4, None)
    );
}

#[test]
fn a_reset_waits_until_the_cluster_has_skipped_the_producer_ids_that_it_forgets() {
    let mut it = CopyRehearsal::checked(13);
    it.host.has_unskipped_ids = true;
    it.lead(CopyTask::Switch { is_reported: false });
    it.pass(10);
    assert_eq!((it.host.changes.len(), it.host.logs[0].end().get()), (0, 3));
    it.host.has_unskipped_ids = false;
    it.pass(10);
    assert_eq!(it.host.logs[0].end().get(), 4);
}

#[test]
fn no_altered_byte_of_a_response_breaks_the_copier() {
    for seed in rehearsal_seeds() {
        for index in 2..seed.len() {
            let mut bytes = seed.clone();
            bytes[index] ^= [0x01, 0x7f, 0xff][index % 3];
            rehearse(&bytes);
        }
    }
}
