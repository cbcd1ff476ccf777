//! The marks of a cluster's member, whose metadata may lag behind the versions of the offsets.

use core::time::Duration;

use millstream::log::LeaderEpochs;
use millstream::prng::Prng;
use millstream::tier::{
    BucketDone, BucketOp, BucketOwner, EndMarks, HistoryRound, HistoryWriter, LeaderEnd,
    ObjectVersion, OwnerStamp, OwnerStamps, VersionName,
};
use millstream::types::{Instant, Now, Offset, PartitionIndex, Timestamp, TopicPartition, Uuid};

/// A shard that leads one partition by its own metadata, and the marks that it has written.
struct Member {
    writer: HistoryWriter,
    leader: Option<LeaderEnd>,
    stamps: Vec<OwnerStamp>,
    marks: EndMarks,
}

fn output() -> TopicPartition {
    TopicPartition { topic: Uuid::from_halves(1, 1), partition: PartitionIndex::new(0) }
}

fn leader(end: i64) -> LeaderEnd {
    LeaderEnd { id: output(), end: Offset::new(end), ..LeaderEnd::default() }
}

impl Member {
    fn new(leader: Option<LeaderEnd>) -> Self {
        let mut prng = Prng::new(1);
        let first = Some(OwnerStamps::first(&mut prng));
        let all = core::iter::successors(first, |last| Some(last.renewed(&mut prng)));
        let stamps = all.map(|stamps| stamps.current).take(100).collect();
        let writer = HistoryWriter::new(1, Instant::new(0));
        Self { writer, leader, stamps, marks: EndMarks::default() }
    }

    /// The bucket has the version `number` and the stamp `stored`. The metadata has `applied`.
    fn round(&mut self, number: u64, stored: usize, applied: usize) {
        let (owner_key, stamp) = (Some("owner".to_owned()), Some(self.stamps[applied]));
        let round = HistoryRound { owner_key, stamp, ..HistoryRound::default() };
        let taken_at = Timestamp::new(0);
        let name = VersionName { number, partition: PartitionIndex::new(0), taken_at };
        let now = Now::new(Instant::new(0), taken_at);
        let mut next = self.writer.begin(Some(round), now, Duration::ZERO);
        while let Some(op) = next {
            let done = match op {
                BucketOp::List { .. } => BucketDone::Names(vec![name.to_string()]),
                BucketOp::Get { .. } => {
                    let owner = BucketOwner::released(self.stamps[stored]).encode();
                    BucketDone::Object(Some((owner, ObjectVersion(String::new()))))
                }
                BucketOp::Put { bytes, .. } => {
                    self.marks = EndMarks::decode(&bytes).unwrap();
                    BucketDone::Done
                }
                other => unreachable!("{other:?}"),
            };
            let leader = self.leader;
            next = self.writer.completed(Ok(done), &|| Vec::from_iter(leader)).unwrap();
        }
    }

    fn covered(&self, id: TopicPartition, end: i64) -> u64 {
        self.marks.covered(id, Offset::new(end), &LeaderEpochs::default())
    }
}

#[test]
fn a_deposed_leader_vouches_for_no_later_version_even_if_its_successor_writes_no_mark() {
    let mut deposed = Member::new(Some(leader(10)));
    deposed.round(5, 0, 0);
    deposed.round(5, 1, 1);
    assert_eq!(deposed.covered(output(), 10), 0);
    deposed.round(5, 2, 2);
    assert_eq!(deposed.covered(output(), 10), 5);
    // The election follows the stamp 3, which was committed before the bucket had it.
    deposed.round(6, 2, 3);
    (7..30).for_each(|number| deposed.round(number, number as usize, 3));
    deposed.leader = None;
    deposed.round(30, 40, 40);
    assert_eq!(deposed.covered(output(), 10), 5);
}

#[test]
fn a_leader_whose_metadata_has_caught_up_vouches_again() {
    let mut late = Member::new(Some(leader(10)));
    (1..30).for_each(|number| late.round(number, number as usize, 0));
    late.round(30, 31, 31);
    assert_eq!(late.covered(output(), 10), 29);
}

#[test]
fn a_new_leader_keeps_its_first_end_until_its_metadata_is_current() {
    let mut new = Member::new(None);
    new.round(5, 0, 0);
    new.writer.leader_added(&leader(0), Instant::new(0));
    new.leader = Some(leader(10));
    new.round(6, 1, 1);
    assert_eq!(new.covered(output(), 0), 0);
    new.round(6, 3, 3);
    assert_eq!([0, 10].map(|end| new.covered(output(), end)), [5, 6]);
}

#[test]
fn topics_that_always_change_are_marked_with_the_number_of_their_last_backup() {
    let mut member = Member::new(None);
    member.round(5, 0, 0);
    member.round(6, 2, 2);
    member.writer.backup_begun(Some(1));
    member.round(7, 4, 4);
    assert_eq!(member.covered(LeaderEnd::of_topic_list().id, 0), 0);
    member.writer.backup_completed();
    member.round(8, 6, 6);
    assert_eq!(member.covered(LeaderEnd::of_topic_list().id, 0), 5);
}
