//! Jobs, coordinators and leaders on different shards, whose requests interleave at random.

use core::time::Duration;
use std::collections::BTreeMap;

use super::marks::MARKS_MAX;
use super::thinning::{THINNED_AT, Thinning};
use super::writer::VERSIONS_MAX;
use super::*;
use crate::log::LeaderEpochs;
use crate::prng::Prng;
use crate::tier::{BackedUpOffsets, BucketDone, BucketError, BucketOp, ObjectVersion};
use crate::types::{
    Instant, LeaderEpoch, Now, Offset, PartitionIndex, Timestamp, TopicPartition, Uuid,
};

const SHARDS: usize = 3;
const SEGMENT_RECORDS: i64 = 10;

fn output(job: usize) -> TopicPartition {
    TopicPartition { topic: Uuid::ZERO, partition: PartitionIndex::new(job as i32) }
}

/// Each shard coordinates one job, and leads the output of the next. A job writes one result for each
/// record, so its offset equals the end of its output.
#[derive(Default)]
struct Jobs {
    objects: BTreeMap<String, Vec<u8>>,
    writers: [HistoryWriter; SHARDS],
    requests: [Option<BucketOp>; SHARDS],
    committed: [i64; SHARDS],
    uploaded: [i64; SHARDS],
    clock: i64,
    is_unthinned: bool,
    changes: usize,
}

impl Jobs {
    fn new() -> Self {
        let writers = [0, 1, 2].map(|run| HistoryWriter::new(run, Instant::new(0)));
        Self { writers, ..Self::default() }
    }

    fn begin(&mut self, shard: usize) -> Option<BucketOp> {
        let partition = output(shard).partition;
        let offsets = vec![(partition, Offset::new(self.committed[shard]))];
        let entry = BackedUpOffsets { group: "g".into(), topic: "t".into(), offsets };
        let round = HistoryRound {
            folder: String::new(),
            offsets: vec![(partition, OffsetsVersion(vec![(Uuid::ZERO, entry)]))],
            tiered: (shard == 0 && !self.is_unthinned).then(|| (0..SHARDS).map(output).collect()),
            ..HistoryRound::default()
        };
        let now = Now::new(Instant::new(0), Timestamp::new(self.clock));
        self.writers[shard].begin(Some(round), now, Duration::ZERO)
    }

    fn perform(&mut self, op: BucketOp) -> BucketDone {
        match op {
            BucketOp::List { .. } => return BucketDone::Names(self.names()),
            BucketOp::Get { key } => {
                let version = Some(ObjectVersion(String::new()));
                return BucketDone::Object(self.objects.get(&key).cloned().zip(version));
            }
            BucketOp::Put { key, bytes, .. } => drop(self.objects.insert(key, bytes)),
            BucketOp::Delete { keys } => self.objects.retain(|key, _| !keys.contains(key)),
            other => unreachable!("{other:?}"),
        }
        self.changes += 1;
        BucketDone::Done
    }

    fn step(&mut self, shard: usize, fails: bool) {
        let Some(op) = self.requests[shard].take() else {
            self.requests[shard] = self.begin(shard);
            return;
        };
        let result = if fails { Err(BucketError::Conflict) } else { Ok(self.perform(op)) };
        let job = (shard + 1) % SHARDS;
        let leader = LeaderEnd {
            id: output(job),
            end: Offset::new(self.committed[job]),
            last_segment: Offset::new(
                (self.committed[job] - 1) / SEGMENT_RECORDS * SEGMENT_RECORDS,
            ),
            uploaded_end: Offset::new(self.uploaded[job]),
            ..LeaderEnd::default()
        };
        let next = self.writers[shard].completed(result, &|| vec![leader]);
        self.requests[shard] = next.unwrap_or_default();
    }

    fn rounds(&mut self, count: usize) {
        for shard in (0..SHARDS).cycle().take(count * SHARDS) {
            self.step(shard, false);
            while self.requests[shard].is_some() {
                self.step(shard, false);
            }
        }
    }

    fn names(&self) -> Vec<String> {
        self.objects.keys().cloned().collect()
    }

    fn marks(&self) -> EndMarks {
        let mut all = EndMarks::default();
        self.objects.values().flat_map(|it| EndMarks::decode(it)).for_each(|it| all.merge(&it));
        all
    }

    fn restored(&self) -> [i64; SHARDS] {
        let (listing, marks) = (HistoryListing::of(self.names()), self.marks());
        let number = |job| {
            marks.covered(output(job), Offset::new(self.uploaded[job]), &LeaderEpochs::default())
        };
        let number = (0..SHARDS).map(number).min().unwrap();
        [0, 1, 2].map(|job| {
            let mut all = listing.versions.get(&output(job).partition).into_iter().flatten();
            all.rfind(|it| it.number <= number).map_or(0, |name| {
                let version = OffsetsVersion::decode(&self.objects[&name.to_string()]).unwrap();
                version.0[0].1.offsets[0].1.get()
            })
        })
    }
}

#[test]
fn no_order_of_requests_restarts_and_clocks_lets_a_job_skip() {
    for seed in 0..10 {
        let (mut jobs, mut prng) = (Jobs::new(), Prng::new(seed));
        for _ in 0..2000 {
            let at = prng.next_u64() as usize % SHARDS;
            jobs.clock = (prng.next_u64() % 1000) as i64;
            match prng.next_u64() % 100 {
                0 => {
                    jobs.writers[at] = HistoryWriter::new(prng.next_u64(), Instant::new(0));
                    jobs.requests[at] = None;
                }
                1..10 => jobs.uploaded[at] = jobs.committed[at],
                10..25 => jobs.committed[at] += 1,
                choice => jobs.step(at, choice < 30),
            }
            let restored = jobs.restored();
            assert!((0..SHARDS).all(|job| restored[job] <= jobs.uploaded[job]), "seed {seed}");
        }
        jobs.uploaded = jobs.committed;
        jobs.rounds(4);
        assert_eq!(jobs.restored(), jobs.committed, "seed {seed}");
        assert!(HistoryListing::of(jobs.names()).marks.len() <= 4 * SHARDS, "seed {seed}");
        let changes = jobs.changes;
        jobs.rounds(130);
        assert_eq!(jobs.changes, changes, "an idle cluster writes nothing");
    }
}

#[test]
fn stalled_uploads_keep_the_last_usable_version_in_a_bounded_history() {
    for (is_unthinned, versions_max) in [(false, THINNED_AT), (true, VERSIONS_MAX)] {
        let mut jobs = Jobs { is_unthinned, ..Jobs::new() };
        for end in 1..300 {
            (jobs.committed[0], jobs.uploaded[0]) = (end, end.min(20));
            jobs.rounds(2);
            let listing = HistoryListing::of(jobs.names());
            assert!(listing.versions.values().all(|it| it.len() <= versions_max));
        }
        assert_eq!(jobs.restored(), [20, 0, 0]);
        assert!(jobs.marks().of(output(0)).len() <= MARKS_MAX);
    }
}

#[test]
fn the_usable_version_follows_uploads_that_always_lag() {
    let mut jobs = Jobs::new();
    for end in 1..500 {
        jobs.committed = [end; SHARDS];
        jobs.uploaded = [(end - 40).max(0) / SEGMENT_RECORDS * SEGMENT_RECORDS; SHARDS];
        jobs.rounds(1);
        assert!(jobs.restored().iter().all(|it| *it >= jobs.uploaded[0] - 20), "at {end}");
    }
}

#[test]
fn records_of_a_later_epoch_do_not_satisfy_a_mark() {
    let (end, mut marks) = (Offset::new(20), EndMarks::default());
    let leader_epoch = LeaderEpoch::new(1);
    marks.note(7, &LeaderEnd { id: output(0), leader_epoch, end, ..LeaderEnd::default() });
    for (start, number) in [(19, 0), (20, 7)] {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(leader_epoch, Offset::ZERO);
        epochs.assign(LeaderEpoch::new(2), Offset::new(start));
        assert_eq!(marks.covered(output(0), Offset::new(30), &epochs), number);
    }
}

/// Runs a round of a shard that only leads `leader`, in a folder whose newest version is `number`.
fn marks_after_round(
    writer: &mut HistoryWriter,
    number: u64,
    leader: Option<LeaderEnd>,
) -> EndMarks {
    let (now, taken_at) = (Now::new(Instant::new(0), Timestamp::new(0)), Timestamp::new(0));
    let name = VersionName { number, partition: PartitionIndex::new(0), taken_at };
    writer.begin(Some(HistoryRound::default()), now, Duration::ZERO).unwrap();
    let leaders = || Vec::from_iter(leader);
    let listing = Ok(BucketDone::Names(vec![name.to_string()]));
    let Some(BucketOp::Put { bytes, .. }) = writer.completed(listing, &leaders).unwrap() else {
        return EndMarks::default();
    };
    assert!(writer.completed(Ok(BucketDone::Done), &leaders).unwrap().is_none());
    EndMarks::decode(&bytes).unwrap()
}

#[test]
fn a_deposed_leader_does_not_vouch_for_the_results_at_its_successor() {
    let leader = |epoch, end| LeaderEnd {
        id: output(0),
        leader_epoch: LeaderEpoch::new(epoch),
        end: Offset::new(end),
        last_segment: Offset::new(10),
        uploaded_end: Offset::new(10),
    };
    let [mut deposed, mut successor] = [1, 2].map(|run| HistoryWriter::new(run, Instant::new(0)));
    marks_after_round(&mut successor, 5, None);
    successor.leader_added(&leader(2, 10), Instant::new(0));
    let own = marks_after_round(&mut successor, 8, Some(leader(2, 15)));
    let stale = marks_after_round(&mut deposed, 9, Some(leader(1, 10)));
    let mut all = own.clone();
    all.merge(&stale);
    let covered = |end| all.covered(output(0), Offset::new(end), &LeaderEpochs::default());
    assert_eq!([covered(10), covered(15)], [5, 8]);

    let (read, tiered) = (vec![("own".into(), own), ("stale".into(), stale)], [output(0)].into());
    let thinning = Thinning { listing: HistoryListing::default(), read, tiered };
    assert!(thinning.surplus().is_empty());
}

#[test]
fn the_first_mark_of_an_epoch_stays_until_a_later_one_is_uploaded() {
    let (mut marks, leader_epoch) = (EndMarks::default(), LeaderEpoch::new(2));
    let mut note = |number, end, uploaded_end| {
        let [end, uploaded_end] = [end, uploaded_end].map(Offset::new);
        let leader =
            LeaderEnd { id: output(0), leader_epoch, end, uploaded_end, ..LeaderEnd::default() };
        marks.note(number, &leader);
        Vec::from_iter(marks.of(output(0)).iter().map(|it| it.number))
    };
    note(5, 3, 0);
    note(6, 4, 0);
    assert_eq!(note(7, 5, 0), [5, 7]);
    assert_eq!(note(7, 5, 5), [7]);
}
