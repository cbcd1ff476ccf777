//! Decides which records of a batch compaction keeps, by Kafka's rules (KIP-58, KIP-354, KIP-534).

use core::ops::RangeInclusive;
use core::time::Duration;
use std::sync::Arc;

use super::CompactionError;
use super::latest_offsets::{LatestOffsets, SECTION_BYTES_MAX};
use crate::planted::{Bug, planted};
use crate::record::{Batch, BatchBuilder, BatchHeader, BatchOptions, Record, is_producer_reset};
use crate::types::{Map, Offset, ProducerId, Timestamp};

/// Inputs to the decision whether a record is kept.
#[derive(Clone, Debug)]
pub(super) struct KeepRules {
    /// When the compaction began.
    pub now: Timestamp,
    /// `delete.retention.ms`: how long tombstones are kept once a compaction has seen them.
    pub delete_retention: Duration,
    pub has_lagging_replica: bool,
    /// The last offsets of the batches that each active producer may send again. They keep their
    /// headers even if all their records are removed, so that a replica that copies the log knows
    /// the producer's sequence, and recognizes a retry. Kafka keeps only the newest.
    pub last_of_producers: Arc<Map<ProducerId, RangeInclusive<Offset>>>,
}

impl KeepRules {
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = header.last_offset();
        header.has_producer()
            && self.last_of_producers.get(&header.producer_id).is_some_and(|recent| {
                // Compaction meets only transactions that have ended, and those have no retries.
                *recent.end() == last
                    || recent.contains(&last) && !header.attributes.is_transactional()
            })
    }

    /// Whether a tombstone or transaction marker with this delete horizon may be removed. None may
    /// be removed while a replica lags: a replica that never received it would keep the deleted key
    /// or the open transaction forever.
    fn has_expired(&self, horizon: Timestamp) -> bool {
        self.now >= horizon && !self.has_lagging_replica
    }

    fn horizon(&self) -> Timestamp {
        let retention = i64::try_from(self.delete_retention.as_millis()).unwrap_or(i64::MAX);
        Timestamp::new(self.now.get().saturating_add(retention))
    }

    fn keeps(
        &self,
        record: &Record<'_>,
        latest: &LatestOffsets,
        horizon: Option<Timestamp>,
    ) -> bool {
        // The scan for keys stopped before this record. It may be its key's latest, so keep it.
        if record.offset >= latest.end() {
            return !planted(Bug::ExpireUnseen) || record.value.is_some();
        }
        let Some(key) = record.key else { return false };
        let expired = horizon.is_some_and(|horizon| self.has_expired(horizon));
        let expired = expired && !latest.has_unread();
        latest.is_latest(key, record.offset) && (record.value.is_some() || !expired)
    }
}

/// Appends the retained part of a batch to `out`. Record offsets and the batch's offset range are
/// preserved, and aborted records are dropped.
///
/// A batch with a valid checksum that cannot be decoded is kept as the client wrote it. Later
/// tombstones are then kept too, since they may delete its records.
pub(super) fn keep(
    batch: &Batch<'_>,
    latest: &mut LatestOffsets,
    rules: &KeepRules,
    scratch: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<(), CompactionError> {
    let header = batch.header();
    let damaged = CompactionError::Damaged(header.base_offset);
    if !batch.checksum_holds() {
        return Err(damaged);
    }
    let horizon = header.attributes.has_delete_horizon().then_some(header.base_timestamp);
    // A replica that rebuilds its producers from the log needs the reset.
    if is_producer_reset(header) {
        out.extend_from_slice(batch.bytes());
        return Ok(());
    }
    if header.attributes.is_control() {
        let has_data = latest.transactions.met_marker(header);
        if keep_marker(batch, has_data, horizon, rules, out).is_none() {
            out.extend_from_slice(batch.bytes());
        }
        return Ok(());
    }
    latest.transactions.met_data(header);
    if latest.transactions.is_aborted(header) && !planted(Bug::KeepAbortedInCompaction) {
        if !rules.is_last_of_producer(header) {
            return Ok(());
        }
        return rebuild(header, BatchOptions::like(header), &[], out).map_err(|_| damaged);
    }
    let records = batch.records(SECTION_BYTES_MAX, scratch).ok();
    let records = records.and_then(|it| it.collect::<Result<Vec<_>, _>>().ok());
    let Some(mut kept) = records.filter(|it| are_in_place(it, header)) else {
        latest.kept_unread();
        out.extend_from_slice(batch.bytes());
        return Ok(());
    };
    let count = kept.len();
    kept.retain(|record| rules.keeps(record, latest, horizon));
    if kept.is_empty() && !rules.is_last_of_producer(header) {
        return Ok(());
    }
    let sets_horizon = horizon.is_none() && kept.iter().any(|record| record.value.is_none());
    if kept.len() == count && !sets_horizon {
        out.extend_from_slice(batch.bytes());
        return Ok(());
    }
    let delete_horizon = if sets_horizon { Some(rules.horizon()) } else { horizon };
    let options = BatchOptions { delete_horizon, ..BatchOptions::like(header) };
    rebuild(header, options, &kept, out).map_err(|_| damaged)
}

/// Whether the offsets ascend within the batch's range. A mirror does not check that.
fn are_in_place(records: &[Record<'_>], header: &BatchHeader) -> bool {
    let offsets = header.base_offset..=header.last_offset();
    records.is_sorted_by(|a, b| a.offset < b.offset)
        && records.iter().all(|it| offsets.contains(&it.offset))
}

/// Appends a transaction marker to `out` unless it has expired. A marker is kept while any batch of
/// its transaction remains, and for `delete.retention.ms` after that. A consumer or follower that
/// has read such a batch needs the marker to learn the outcome. Returns `None` if the batch cannot
/// be decoded.
fn keep_marker(
    batch: &Batch<'_>,
    has_data: bool,
    horizon: Option<Timestamp>,
    rules: &KeepRules,
    out: &mut Vec<u8>,
) -> Option<()> {
    let header = batch.header();
    let is_needed = has_data || rules.is_last_of_producer(header);
    if planted(Bug::DropMarkerEarly) {
        return Some(());
    }
    if is_needed || horizon.is_some_and(|horizon| !rules.has_expired(horizon)) {
        out.extend_from_slice(batch.bytes());
    } else if horizon.is_none() {
        let mut scratch = Vec::new();
        let records = batch.records(SECTION_BYTES_MAX, &mut scratch).ok()?;
        let records: Vec<_> = records.collect::<Result<_, _>>().ok()?;
        let delete_horizon = Some(rules.horizon());
        rebuild(
            header,
            BatchOptions { delete_horizon, ..BatchOptions::like(header) },
            &records,
            out,
        )
        .ok()?;
    }
    Some(())
}

fn rebuild(
    header: &BatchHeader,
    options: BatchOptions,
    kept: &[Record<'_>],
    out: &mut Vec<u8>,
) -> Result<(), crate::record::BuildError> {
    let mut builder = BatchBuilder::new(options);
    for record in kept {
        builder.append_record(record)?;
    }
    if kept.is_empty() {
        builder.extend_max_timestamp(header.max_timestamp);
    }
    builder.extend_to(header.last_offset())?;
    builder.finish(out)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::AbortedTransaction;
    use crate::record::{Batches, EndTransactionMarker, NewRecord, Producer};
    use crate::types::ProducerEpoch;

    const DAY: i64 = 86_400_000;

    fn batch(base: i64, producer: i64, records: &[(Option<&str>, Option<&str>)]) -> Vec<u8> {
        let producer = Producer {
            id: ProducerId::new(producer),
            epoch: ProducerEpoch::new(0),
            base_sequence: if producer < 0 { -1 } else { base as i32 },
        };
        let base_offset = Offset::new(base);
        let options = BatchOptions { base_offset, producer, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for (at, (key, value)) in (0..).zip(records) {
            let record = NewRecord {
                timestamp: Timestamp::new(100 + base + at),
                key: key.map(str::as_bytes),
                value: value.map(str::as_bytes),
                headers: &[],
            };
            builder.append(&record).unwrap();
        }
        let mut out = Vec::new();
        builder.finish(&mut out).unwrap();
        out
    }

    fn latest(log: &[u8]) -> LatestOffsets {
        let mut latest = LatestOffsets::new(Offset::ZERO, 1 << 20);
        Batches::new(log).for_each(|batch| assert!(latest.see(&batch, &mut Vec::new())));
        latest
    }

    fn rules(now: i64, producers: &[(i64, i64)]) -> KeepRules {
        let last = producers.iter().map(|(id, offset)| {
            (ProducerId::new(*id), Offset::new(*offset)..=Offset::new(*offset))
        });
        KeepRules {
            now: Timestamp::new(now),
            delete_retention: Duration::from_millis(DAY as u64),
            has_lagging_replica: false,
            last_of_producers: Arc::new(last.collect()),
        }
    }

    fn compacted(log: &[u8], latest: &LatestOffsets, rules: &KeepRules) -> Vec<u8> {
        let (mut latest, mut out) = (latest.clone(), Vec::new());
        Batches::new(log)
            .for_each(|batch| keep(&batch, &mut latest, rules, &mut Vec::new(), &mut out).unwrap());
        out
    }

    /// Offset, key and value of each record, and base offset and last offset of each batch.
    type Seen = (Vec<(i64, String, Option<String>)>, Vec<(i64, i64)>);

    fn seen(log: &[u8]) -> Seen {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let (mut records, mut batches) = (Vec::new(), Vec::new());
        for batch in Batches::new(log) {
            assert!(batch.checksum_holds());
            let header = batch.header();
            batches.push((header.base_offset.get(), header.last_offset().get()));
            for record in batch.records(1 << 20, &mut Vec::new()).unwrap() {
                let record = record.unwrap();
                assert_eq!(record.timestamp.get(), 100 + record.offset.get());
                let key = text(record.key.unwrap());
                records.push((record.offset.get(), key, record.value.map(text)));
            }
        }
        (records, batches)
    }

    fn record(offset: i64, key: &str, value: &str) -> (i64, String, Option<String>) {
        (offset, key.to_owned(), Some(value.to_owned()))
    }

    #[test]
    fn the_last_record_of_each_key_stays_at_its_offset() {
        let log = [
            batch(0, -1, &[(Some("a"), Some("1")), (Some("b"), Some("1")), (Some("a"), Some("2"))]),
            batch(3, -1, &[(Some("b"), Some("2"))]),
            batch(4, -1, &[(Some("c"), Some("1")), (None, Some("no key"))]),
        ]
        .concat();
        let kept = compacted(&log, &latest(&log), &rules(0, &[]));
        let expected = vec![record(2, "a", "2"), record(3, "b", "2"), record(4, "c", "1")];
        assert_eq!(seen(&kept), (expected, vec![(0, 2), (3, 3), (4, 5)]));
    }

    #[test]
    fn what_the_map_has_not_seen_stays() {
        let first = batch(0, -1, &[(Some("a"), Some("1")), (Some("a"), Some("2"))]);
        let second = batch(2, -1, &[(Some("a"), Some("3")), (Some("a"), Some("4"))]);
        let log = [first.clone(), second].concat();
        let (records, _) = seen(&compacted(&log, &latest(&first), &rules(0, &[])));
        let expected = [record(1, "a", "2"), record(2, "a", "3"), record(3, "a", "4")];
        assert_eq!(records, expected);
    }

    #[test]
    fn a_tombstone_stays_until_its_horizon_that_the_first_compaction_sets() {
        let log = [
            batch(0, -1, &[(Some("a"), Some("1")), (Some("b"), Some("1"))]),
            batch(2, -1, &[(Some("a"), None)]),
        ]
        .concat();
        let latest = latest(&log);
        let once = compacted(&log, &latest, &rules(5, &[]));
        let with_tombstone = vec![record(1, "b", "1"), (2, "a".to_owned(), None)];
        assert_eq!(seen(&once).0, with_tombstone);
        let header = *Batches::new(&once).last().unwrap().header();
        assert!(header.attributes.has_delete_horizon());
        assert_eq!(header.base_timestamp.get(), 5 + DAY);
        assert_eq!(header.max_timestamp.get(), 102);
        // Later passes leave the horizon unchanged.
        let twice = compacted(&once, &latest, &rules(4 + DAY, &[]));
        assert_eq!(twice, once);
        let late = compacted(&once, &latest, &rules(5 + DAY, &[]));
        assert_eq!(seen(&late), (vec![record(1, "b", "1")], vec![(0, 1)]));
    }

    #[test]
    fn a_live_producers_last_batch_leaves_its_header() {
        let log = [
            batch(0, 7, &[(Some("a"), Some("1"))]),
            batch(1, 7, &[(Some("a"), Some("2")), (Some("a"), Some("3"))]),
            batch(3, 8, &[(Some("a"), Some("4"))]),
            batch(4, -1, &[(Some("a"), Some("5"))]),
        ]
        .concat();
        let kept = compacted(&log, &latest(&log), &rules(0, &[(7, 2)]));
        assert_eq!(seen(&kept), (vec![record(4, "a", "5")], vec![(1, 2), (4, 4)]));
        let header = *Batches::new(&kept).next().unwrap().header();
        assert_eq!((header.record_count, header.base_sequence, header.last_sequence()), (0, 1, 2));
        assert_eq!(header.max_timestamp.get(), 102);
        // The empty batch is kept as long as its producer is active.
        let again = compacted(&kept, &latest(&log), &rules(0, &[(7, 2)]));
        assert_eq!(again, kept);
        let dead = compacted(&kept, &latest(&log), &rules(0, &[]));
        assert_eq!(seen(&dead).1, vec![(4, 4)]);
    }

    #[test]
    fn each_batch_that_a_producer_may_retry_leaves_its_header() {
        let log = Vec::from_iter((0..4).flat_map(|at| batch(at, 7, &[(Some("a"), Some("1"))])));
        let recent = [(ProducerId::new(7), Offset::new(1)..=Offset::new(3))];
        let rules = KeepRules {
            last_of_producers: Arc::new(recent.into_iter().collect()),
            ..rules(0, &[])
        };
        let kept = compacted(&log, &latest(&log), &rules);
        assert_eq!(seen(&kept), (vec![record(3, "a", "1")], vec![(1, 1), (2, 2), (3, 3)]));
    }

    /// A transaction of producer 7 with one value for the key `a`, and its marker.
    fn transaction(base: i64, committed: bool) -> Vec<u8> {
        let mut data = batch(base, 7, &[(Some("a"), Some("1"))]);
        data[22] |= 0x10;
        let checksum = crate::record::crc32c(&data[21..]);
        data[17..21].copy_from_slice(&checksum.to_be_bytes());
        let producer = BatchOptions::like(Batch::first(&data).unwrap().header()).producer;
        let (marker, at) = (EndTransactionMarker { committed, coordinator_epoch: 0 }, data.len());
        marker.write_batch(producer, Timestamp::new(1), &mut data).unwrap();
        data[at..at + 8].copy_from_slice(&(base + 1).to_be_bytes());
        data
    }

    #[test]
    fn aborted_records_go_at_once_and_markers_outlive_their_records() {
        let log = [transaction(0, true), transaction(2, true), transaction(4, false)].concat();
        let mut latest = LatestOffsets::new(Offset::ZERO, 1 << 20);
        let [first_offset, marker_offset, last_stable_offset] = [4, 5, 6].map(Offset::new);
        let producer_id = ProducerId::new(7);
        let aborted =
            AbortedTransaction { producer_id, first_offset, marker_offset, last_stable_offset };
        latest.transactions.add_aborted(&[aborted], last_stable_offset);
        Batches::new(&log).for_each(|batch| assert!(latest.see(&batch, &mut Vec::new())));
        let mut log = log;
        let mut pass = |now, producers: &[_]| -> Vec<i64> {
            log = compacted(&log, &latest, &rules(now, producers));
            Batches::new(&log).map(|batch| batch.header().base_offset.get()).collect()
        };
        // The first pass removes the records. Only the second starts their markers' retention time.
        for now in [0, 5 * DAY, 6 * DAY - 1] {
            assert_eq!(pass(now, &[]), [1, 2, 3, 5]);
        }
        assert_eq!(pass(6 * DAY, &[(7, 5)]), [2, 3, 5], "the last marker has the epoch");
        assert_eq!(pass(6 * DAY, &[]), [2, 3]);
    }

    #[test]
    fn tombstones_and_markers_wait_for_a_lagging_replica() {
        let mut log = [transaction(0, true), batch(2, -1, &[(Some("a"), None)])].concat();
        let latest = latest(&log);
        for now in [0, 2 * DAY, 4 * DAY] {
            log = compacted(
                &log,
                &latest,
                &KeepRules { has_lagging_replica: true, ..rules(now, &[]) },
            );
            assert_eq!(Batches::new(&log).count(), 2);
        }
        assert!(compacted(&log, &latest, &rules(4 * DAY, &[])).is_empty());
    }

    #[test]
    fn a_map_that_is_full_ends_with_a_batch() {
        let log: Vec<Vec<u8>> =
            (0..10).map(|at| batch(at, -1, &[(Some(&format!("key {at}")), None)])).collect();
        let mut latest = LatestOffsets::new(Offset::ZERO, 150);
        let seen = log
            .iter()
            .take_while(|bytes| latest.see(&Batch::first(bytes).unwrap(), &mut Vec::new()));
        assert_eq!((seen.count(), latest.end().get()), (3, 3));
    }

    #[test]
    fn a_damaged_batch_ends_it() {
        let mut log = batch(0, -1, &[(Some("a"), Some("1"))]);
        let mut map = latest(&log);
        *log.last_mut().unwrap() ^= 1;
        let damaged = keep(
            &Batch::first(&log).unwrap(),
            &mut map,
            &rules(0, &[]),
            &mut Vec::new(),
            &mut Vec::new(),
        );
        assert_eq!(damaged, Err(CompactionError::Damaged(Offset::ZERO)));
    }

    /// A client can write a batch with a valid checksum that is undecodable or too large to
    /// decompress.
    #[test]
    fn a_batch_that_cannot_be_looked_into_stays_and_what_it_may_hold_is_not_deleted_for_good() {
        let mut unread = batch(1, -1, &[(Some("a"), Some("2"))]);
        // The attributes name a compression codec that does not exist.
        unread[22] |= 7;
        let checksum = crate::record::crc32c(&unread[21..]);
        unread[17..21].copy_from_slice(&checksum.to_be_bytes());
        let log = [
            batch(0, -1, &[(Some("a"), Some("1"))]),
            unread.clone(),
            batch(2, -1, &[(Some("a"), None)]),
        ];
        let latest = latest(&log.concat());
        assert_eq!(latest.end(), Offset::new(3));
        let once = compacted(&log.concat(), &latest, &rules(0, &[]));
        let late = compacted(&once, &latest, &rules(2 * DAY, &[]));
        assert_eq!(late, once);
        assert!(late.starts_with(&unread));
        let tombstone = &late[unread.len()..];
        assert_eq!(seen(tombstone).0, vec![(2, "a".to_owned(), None)]);
        assert_eq!(seen(&compacted(tombstone, &latest, &rules(2 * DAY, &[]))).0, vec![]);
    }
}
