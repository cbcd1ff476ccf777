//! Tests of the fetcher's requests and of the effect of responses on the log.

use core::time::Duration;

use super::*;
use crate::config::{BrokerSettings, Machine, Sources};
use crate::log::{Chunks, LeaderEpochs, Log, LogDirectory, LogSettings};
use crate::partition::{Durability, Partition, PartitionSettings};
use crate::protocol::Call;
use crate::protocol::messages::fetch::FetchRequest;
use crate::record::{BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, NewRecord};
use crate::types::{Now, Timestamp};

fn next_call(fetcher: &mut ReplicaFetcher, millis: u64, overrides: &[&str]) -> Option<Call> {
    let machine = Machine { memory_bytes: 1 << 30, cores: 1 };
    let sources = Sources { file: None, overrides, machine, strict: true };
    let settings = &BrokerSettings::resolve(&sources).unwrap().settings.replication;
    let context = FetcherContext {
        now: at(millis),
        own: broker(2),
        image: &image(),
        settings,
        memory_bytes: 1 << 20,
    };
    fetcher.next_call(&context, 1)
}

/// The session epoch, the numbers of named and of forgotten partitions, and the wait of the next fetch.
fn next_fetch(fetcher: &mut ReplicaFetcher, millis: u64) -> Option<(i32, usize, usize, i32)> {
    let call = next_call(fetcher, millis, &[])?;
    let request = FetchRequest::decode(call.newest().1, call.newest().0).unwrap();
    let named = request.topics.iter().map(|it| it.partitions.len()).sum();
    let forgotten = request.forgotten_topics_data.iter().map(|it| it.partitions.len()).sum();
    Some((request.session_epoch, named, forgotten, request.max_wait_ms))
}

fn settle(fetcher: &mut ReplicaFetcher, millis: u64, offset: i64) {
    while let Some((id, _)) = fetcher.next_unsettled(at(millis)) {
        fetcher.set_step(id, FollowerStep::Fetch(position(offset)));
    }
}

fn respond(fetcher: &mut ReplicaFetcher, session_id: i32) {
    assert_eq!(fetcher.answered(1), Some(FetcherCall::Fetch));
    fetcher.fetched(15, session_id);
}

/// A fetcher with 1,000 partitions, whose fetch was sent at 1,000 ms and is waiting at the leader.
fn parked() -> ReplicaFetcher {
    let mut fetcher = ReplicaFetcher::default();
    (0..1000).for_each(|index| fetcher.follow(at(0), partition(index), LeaderEpoch::new(0)));
    settle(&mut fetcher, 0, 0);
    assert_eq!(next_fetch(&mut fetcher, 1000), Some((0, 1000, 0, 500)));
    fetcher
}

#[test]
fn the_next_fetch_waits_for_the_commit_and_names_only_what_has_changed() {
    let mut fetcher = parked();
    respond(&mut fetcher, 7);
    fetcher.progressed(partition(3));
    assert_eq!((next_fetch(&mut fetcher, 1001), fetcher.deadline()), (None, None));
    settle(&mut fetcher, 1001, 5);
    assert_eq!(next_fetch(&mut fetcher, 1001), Some((1, 1, 0, 500)));
    respond(&mut fetcher, 0);
    assert_eq!(
        next_fetch(&mut fetcher, 1001),
        Some((0, 1000, 0, 500)),
        "the leader keeps no session"
    );
}

#[test]
fn a_partition_that_starts_over_is_treated_as_one_that_never_fetched() {
    let (mut fetcher, id) = (parked(), partition(3));
    respond(&mut fetcher, 7);
    fetcher.set_committed(id, Offset::new(5)..Offset::new(9));
    fetcher.start_over(id);
    assert_eq!([id, partition(4)].map(|it| fetcher.has_fetched(it)), [false, true]);
    assert_eq!(fetcher.next_unsettled(at(1001)), Some((id, Offset::ZERO..Offset::ZERO)));
}

#[test]
fn a_fetch_has_the_configured_limits() {
    let mut fetcher = parked();
    respond(&mut fetcher, 0);
    let limits = ["min.bytes=10", "max.bytes=20", "response.max.bytes=30", "wait.max.ms=40"];
    let limits = limits.map(|limit| format!("replica.fetch.{limit}"));
    let call = next_call(&mut fetcher, 1001, &limits.each_ref().map(String::as_str)).unwrap();
    let request = FetchRequest::decode(call.newest().1, call.newest().0).unwrap();
    let first = request.topics.iter().flat_map(|it| it.partitions).next().unwrap();
    assert_eq!(
        (request.min_bytes, first.partition_max_bytes, request.max_bytes, request.max_wait_ms),
        (10, 20, 30, 40)
    );
}

#[test]
fn a_refused_partition_is_retried_within_milliseconds() {
    let mut fetcher = parked();
    respond(&mut fetcher, 7);
    fetcher.back_off(at(1000), partition(3), Duration::from_secs(1));
    assert_eq!(next_fetch(&mut fetcher, 1000), Some((1, 0, 1, 1)));
    respond(&mut fetcher, 7);
    settle(&mut fetcher, 1001, 0);
    assert_eq!(next_fetch(&mut fetcher, 1001), Some((2, 1, 0, 500)));
}

#[test]
fn a_new_epoch_ends_a_parked_fetch_and_voids_its_response() {
    let mut fetcher = parked();
    fetcher.follow(at(1100), partition(3), LeaderEpoch::new(1));
    assert!(!fetcher.expects_records(partition(3)) && fetcher.expects_records(partition(4)));
    assert_eq!(fetcher.deadline(), Some(at(1103)));
    assert!(fetcher.interrupt(at(1103)));
    assert_eq!(fetcher.answered(1), None);
    settle(&mut fetcher, 1103, 0);
    assert_eq!(next_fetch(&mut fetcher, 1103), Some((0, 1000, 0, 10)));
    fetcher.follow(at(1104), partition(1000), LeaderEpoch::new(0));
    assert!(!fetcher.interrupt(at(1200)), "a short fetch keeps its session");
}

fn log(start: i64, end: i64, epochs: &LeaderEpochs) -> FollowerLog<'_> {
    FollowerLog {
        leader_epoch: LeaderEpoch::new(9),
        start: Offset::new(start),
        end: Offset::new(end),
        high_watermark: Offset::new(start),
        epochs,
        compacted_end: Offset::ZERO,
        lacks_space: false,
    }
}

#[test]
fn a_log_is_cut_where_either_side_ends_the_shared_epoch() {
    let epochs = [(1, 10), (3, 20), (5, 30)].map(|it| (LeaderEpoch::new(it.0), Offset::new(it.1)));
    let epochs = epochs.into_iter().collect();
    let log = log(10, 40, &epochs);
    let diverged =
        |epoch, end| log.diverged(LeaderEpoch::new(epoch), Offset::new(end), Offset::ZERO);
    for (epoch, end, cut) in [(5, 35, 35), (3, 38, 30), (3, 25, 25), (2, 28, 20), (0, 15, 10)] {
        assert_eq!(diverged(epoch, end), Some(LogRepair::Truncate(Offset::new(cut))));
    }
    assert_eq!(diverged(0, 4), Some(LogRepair::BeginAnew(Offset::new(4))));
    assert_eq!([diverged(5, 40), diverged(5, -1)], [None; 2]);
    let ahead = Offset::new(41);
    assert_eq!(log.out_of_range(OffsetLookup::LogStart, ahead), Some(LogRepair::BeginAnew(ahead)));
    assert_eq!(log.out_of_range(OffsetLookup::LogEnd, ahead), None);
}

#[test]
fn uncommitted_records_that_the_leader_cannot_compare_are_dropped() {
    let epochs = [(LeaderEpoch::new(0), Offset::ZERO)].into_iter().collect();
    let at = Offset::new(15);
    let repair = |committed, leader_start| {
        let log = FollowerLog { high_watermark: Offset::new(committed), ..log(0, 38, &epochs) };
        log.diverged(LeaderEpoch::new(0), at, Offset::new(leader_start))
    };
    assert_eq!(repair(14, 15), Some(LogRepair::Truncate(Offset::new(14))));
    assert_eq!([repair(15, 15), repair(14, 14)], [Some(LogRepair::Truncate(at)); 2]);
}

#[test]
fn an_earlier_leaders_uncommitted_records_that_end_at_the_leaders_log_start_are_unconfirmed() {
    let check = |epoch, committed, leader_start| {
        let epochs = [(LeaderEpoch::new(epoch), Offset::ZERO)].into_iter().collect();
        let log = FollowerLog { high_watermark: Offset::new(committed), ..log(0, 15, &epochs) };
        log.is_unconfirmed(Offset::new(leader_start))
    };
    assert!(check(8, 13, 15));
    assert_eq!([check(9, 13, 15), check(8, 15, 15), check(8, 13, 14)], [false; 3]);
}

#[test]
fn a_log_that_reaches_the_high_watermark_is_relied_on_before_the_image_says_so() {
    let epochs = [(LeaderEpoch::new(8), Offset::ZERO)].into_iter().collect();
    let is_relied_on = |(is_electable, committed)| {
        log(0, 15, &epochs).is_relied_on(is_electable, Offset::new(committed))
    };
    assert_eq!([(false, 15), (true, 16), (false, 16)].map(is_relied_on), [true, true, false]);
}

/// A batch of three records.
fn batch(base: i64, epoch: i32) -> Vec<u8> {
    let (base_offset, leader_epoch) = (Offset::new(base), LeaderEpoch::new(epoch));
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..Default::default() });
    let record = NewRecord { timestamp: Timestamp::new(0), key: None, value: None, headers: &[] };
    for _ in 0..3 {
        builder.append(&record).unwrap();
    }
    let mut bytes = Vec::new();
    builder.finish(&mut bytes).unwrap();
    bytes
}

#[test]
fn only_whole_ascending_batches_of_known_epochs_are_appended() {
    let epochs = LeaderEpochs::default();
    let valid = [batch(10, 1), batch(20, 9)].concat();
    let mut damaged = batch(30, 9);
    damaged[70] ^= 1;
    let mut overflowing = batch(30, 9);
    overflowing[..8].copy_from_slice(&i64::MAX.to_be_bytes());
    for (next, result) in [
        (batch(30, 9)[..70].to_vec(), Ok(&[][..])),
        (batch(30, 10), Err(UnfitBatch::LaterEpoch)),
        (batch(22, 9), Err(UnfitBatch::Overlaps)),
        (damaged, Err(UnfitBatch::Damaged)),
        (overflowing, Err(UnfitBatch::Damaged)),
    ] {
        assert_eq!(log(0, 10, &epochs).appendable(&[&valid[..], &next].concat()), Ok(&valid[..]));
        assert_eq!(log(0, 23, &epochs).appendable(&next), result);
    }
}

#[test]
fn a_compacted_log_that_loses_committed_records_is_copied_again() {
    let epochs = [(LeaderEpoch::new(1), Offset::new(10))].into_iter().collect();
    let log = FollowerLog { compacted_end: Offset::new(30), ..log(10, 40, &epochs) };
    let diverged = |end| log.diverged(LeaderEpoch::new(1), Offset::new(end), Offset::ZERO);
    assert_eq!(diverged(30), Some(LogRepair::Truncate(Offset::new(30))));
    assert_eq!(diverged(29), Some(LogRepair::BeginAnew(Offset::new(10))));
}

const RESTORED: ReturningReplica = ReturningReplica {
    is_copy: false,
    is_compacted: true,
    is_electable: false,
    leader_high_watermark: Offset::new(11),
    newest_record_age: None,
    delete_retention: Duration::from_secs(100),
};

/// Whether a log that ends at offset 10 is copied again when the next batch begins at 14.
fn is_discarded_at_a_gap(replica: ReturningReplica) -> bool {
    log(0, 10, &LeaderEpochs::default()).may_miss_deletions(&replica, &batch(14, 1))
}

#[test]
fn a_copy_keeps_its_log_at_a_gap_if_an_election_may_rely_on_it_or_nothing_is_compacted() {
    let copy = ReturningReplica { is_copy: true, ..RESTORED };
    assert!(is_discarded_at_a_gap(copy));
    for kept in [
        ReturningReplica { leader_high_watermark: Offset::new(10), ..copy },
        ReturningReplica { is_electable: true, ..copy },
        ReturningReplica { is_compacted: false, ..copy },
    ] {
        assert!(!is_discarded_at_a_gap(kept), "{kept:?}");
        assert!(is_discarded_at_a_gap(ReturningReplica { is_copy: false, ..kept }), "{kept:?}");
    }
}

#[test]
fn a_replica_keeps_its_log_at_a_gap_while_no_tombstone_can_have_expired() {
    for (seconds, is_discarded) in [(49, false), (50, true)] {
        let newest_record_age = Some(Duration::from_secs(seconds));
        let replica = ReturningReplica { newest_record_age, ..RESTORED };
        assert_eq!(is_discarded_at_a_gap(replica), is_discarded);
    }
}

#[test]
fn missing_batches_and_records_show_the_leaders_compaction() {
    let (epochs, mut thinned) = (LeaderEpochs::default(), batch(13, 1));
    // The last byte of the record count.
    thinned[60] -= 1;
    for (next, is_overtaken) in [(batch(13, 1), false), (batch(14, 1), true), (thinned, true)] {
        let batches = [batch(10, 1), next].concat();
        assert_eq!(log(0, 10, &epochs).may_miss_deletions(&RESTORED, &batches), is_overtaken);
    }
}

#[test]
fn a_log_start_within_a_batch_is_fetched_by_the_leaders_offset() {
    let (epochs, batch) = (LeaderEpochs::default(), batch(10, 1));
    assert_eq!(log(11, 11, &epochs).appendable(&batch), Err(UnfitBatch::BeginsAt(Offset::new(10))));
    let position = log(10, 10, &epochs).position(Offset::new(11), None);
    assert_eq!(position.offset, Offset::new(11));
    assert_eq!(log(10, 10, &epochs).appendable(&batch), Ok(&batch[..]));
}

#[test]
fn a_stale_response_that_is_accepted_would_be_noticed() {
    use crate::planted::{Bug, plant};
    plant(Some(Bug::AcceptStaleFetch));
    let result = std::panic::catch_unwind(a_new_epoch_ends_a_parked_fetch_and_voids_its_response);
    plant(None);
    assert!(result.is_err());
}

#[test]
fn a_restarted_replica_does_not_go_by_its_high_watermark_unless_it_may_be_elected() {
    let machine = Machine { memory_bytes: 1 << 30, cores: 1 };
    let overrides = &["log.cleanup.policy=compact"];
    let sources = Sources { file: None, overrides, machine, strict: true };
    let topic = BrokerSettings::resolve(&sources).unwrap().settings.topic_defaults;
    // Each batch begins a segment.
    let log = LogSettings {
        segment_bytes: 100,
        segment_age_max: Duration::MAX,
        index_interval_bytes: 4096,
        index_bytes_max: 4096,
    };
    let (durability, cleanup) = (Durability::Disk, topic.cleanup);
    let settings = PartitionSettings {
        log,
        durability,
        cleanup,
        tiering: Default::default(),
        copy_lag: None,
        copy: Default::default(),
        is_internal: false,
    };
    let directory =
        LogDirectory { index: 0, id: Uuid::ZERO, path: crate::io::FileName::new("data") };
    let empty = Log::new(&directory, "t-0", Vec::new());
    let mut replica = Partition::new(partition(0), empty, LeaderEpoch::new(2), settings);
    let (mut chunks, now) = (Chunks::new(1 << 20), Now::new(at(0), Timestamp::new(0)));
    for bytes in [0, 3, 6].map(|base| batch(base, 1)) {
        let prepared = replica.place(BatchHeader::decode(&bytes).unwrap());
        let (place, header, parts) =
            (prepared.place, &prepared.header, bytes.split_at(HEADER_BYTES));
        replica.log.append(place, header, parts, &log, || None, &mut chunks, now.instant);
        replica.appended(&prepared, parts.1, now);
    }
    let repair = |is_dispensable, end| {
        FollowerLog::of(&replica, is_dispensable).diverged(
            LeaderEpoch::new(1),
            Offset::new(end),
            Offset::ZERO,
        )
    };
    assert_eq!(repair(true, 3), Some(LogRepair::BeginAnew(Offset::ZERO)));
    assert_eq!(repair(true, 6), Some(LogRepair::Truncate(Offset::new(6))));
    assert_eq!(repair(false, 3), Some(LogRepair::Truncate(Offset::new(3))));
}

#[test]
fn a_partition_that_returns_during_a_fetch_is_told_its_offsets_again() {
    let mut fetcher = parked();
    fetcher.unfollow(partition(3));
    fetcher.follow(at(1100), partition(3), LeaderEpoch::new(0));
    respond(&mut fetcher, 7);
    assert!(!fetcher.expects_records(partition(3)));
    settle(&mut fetcher, 1101, 0);
    assert_eq!(next_fetch(&mut fetcher, 1101), Some((0, 1000, 0, 10)));
    respond(&mut fetcher, 8);
    assert_eq!(next_fetch(&mut fetcher, 1102), Some((1, 0, 0, 10)), "the new session lasts");
}

#[test]
fn fetches_are_short_while_a_disk_has_progress_to_tell() {
    let (mut fetcher, id) = (parked(), partition(3));
    let ahead = |durable| FetchPosition { durable: Some(Offset::new(durable)), ..position(9) };
    respond(&mut fetcher, 7);
    fetcher.set_step(id, FollowerStep::Fetch(ahead(0)));
    assert_eq!(next_fetch(&mut fetcher, 1001), Some((1, 1, 0, 1)));
    respond(&mut fetcher, 7);
    assert_eq!(next_fetch(&mut fetcher, 1161), Some((2, 0, 0, 10)), "the disk pauses");
    fetcher.synced(at(1162), id, ahead(4));
    assert!(fetcher.expects_records(id));
    respond(&mut fetcher, 7);
    assert_eq!(next_fetch(&mut fetcher, 1163), Some((3, 1, 0, 1)));
    fetcher.synced(at(1163), id, position(9));
    respond(&mut fetcher, 7);
    assert_eq!(next_fetch(&mut fetcher, 1164), Some((4, 1, 0, 500)));
}
