//! A copy that has lagged for longer than the source keeps tombstones and markers.

use super::*;
use crate::record::{BatchHeader, EndTransactionMarker, Producer};
use crate::types::{ProducerEpoch, ProducerId};

const RETENTION: Duration = Duration::from_secs(60);

/// Each word is a batch: `a` writes that key, `A` deletes it, and `_` is an offset that compaction has
/// removed. A leading digit is the producer of a transaction, which `+` commits and `!` aborts.
fn log_from(words: &str) -> ModelLog {
    let (mut log, mut offset) = (ModelLog::default(), 0);
    for word in words.split_whitespace() {
        let id = word.chars().next().and_then(|first| first.to_digit(10));
        let producer = id.map_or(Producer::NONE, |id| Producer {
            id: ProducerId::new(id.into()),
            epoch: ProducerEpoch::new(0),
            base_sequence: 0,
        });
        let (letters, mut bytes) = (&word.as_bytes()[usize::from(id.is_some())..], Vec::new());
        let (base, timestamp) = (offset, Timestamp::new(5));
        offset += letters.len() as i64;
        match letters {
            b"_" => continue,
            b"+" | b"!" => {
                let marker =
                    EndTransactionMarker { committed: letters == b"+", coordinator_epoch: 0 };
                marker.write_batch(producer, timestamp, &mut bytes).unwrap();
                bytes[..8].copy_from_slice(&base.to_be_bytes());
            }
            _ => {
                let (base_offset, transactional) = (Offset::new(base), id.is_some());
                let options = BatchOptions {
                    base_offset,
                    producer,
                    transactional,
                    ..BatchOptions::default()
                };
                let mut builder = BatchBuilder::new(options);
                for (at, letter) in (base..).zip(letters) {
                    let key = [letter.to_ascii_lowercase()];
                    let value = letter.is_ascii_lowercase().then_some(&b"value"[..]);
                    let record = NewRecord { timestamp, key: Some(&key), value, headers: &[] };
                    match letter {
                        b'_' => builder.extend_to(Offset::new(at)).unwrap(),
                        _ => builder.append(&record).unwrap(),
                    }
                }
                builder.finish(&mut bytes).unwrap();
            }
        }
        log.batches.push((BatchHeader::decode(&bytes).unwrap(), bytes));
    }
    log
}

fn lagging(partitions: usize, ours: &ModelLog, theirs: &ModelLog) -> CopyRehearsal {
    let mut it = CopyRehearsal::new(13, partitions);
    it.topic.tombstones_last = Some(RETENTION);
    it.lead(CopyTask::Idle);
    it.pass(2 * RETENTION.as_secs());
    (it.host.logs, it.source.logs) =
        (vec![ours.clone(); partitions], vec![theirs.clone(); partitions]);
    it.restart(CopyTask::Copy);
    it
}

impl CopyRehearsal {
    #[track_caller]
    fn catches_up_within(&mut self, seconds: u64) {
        self.pass(seconds);
        assert_eq!(self.stop(), None);
        assert!(
            self.host.logs.iter().map(ModelLog::end).eq(self.source.logs.iter().map(ModelLog::end))
        );
    }

    fn goes_on_or_stops(&mut self, goes_on: bool, case: &str) {
        let before = self.host.logs.clone();
        self.pass(if goes_on { 10 } else { 45 });
        assert_eq!(self.stop(), (!goes_on).then_some(StopCause::Compacted), "{case}");
        match goes_on {
            true => self.catches_up_within(0),
            false => assert_eq!(self.host.logs, before, "{case}"),
        }
    }

    fn run_until_proven(&mut self) {
        for _ in 0..10_000 {
            if self.copier.partitions.values().any(|copy| copy.rereader.has_proven_gaps()) {
                return;
            }
            self.run(Duration::from_millis(10), &mut |_, _| ());
        }
        panic!("no proof ends");
    }
}

#[test]
fn a_removed_value_needs_a_later_committed_record_of_its_key() {
    for (case, ours, theirs, goes_on) in [
        ("replaced ahead", "a z", "_ z _ a", true),
        ("replaced in a batch", "za z", "z_ z _ ya", true),
        ("deleted by a kept tombstone", "a z", "_ z _ A", true),
        ("deleted by a lost tombstone", "a z", "_ z _ b", false),
        ("one of two", "a b z", "_ _ z _ b", false),
        ("replaced in the copy", "a a z", "_ a z _ b", true),
        ("deleted in the copy", "a A z", "_ _ z _ b", true),
        ("written again in the copy", "a A a z", "_ _ _ z _ b", false),
        ("replaced by a commit", "a z", "_ z _ 1a 2b 2! 1+", true),
        ("replaced by an abort", "a z", "_ z _ 1a 2b 2+ 1! 1b 1+", false),
        ("replaced by an open transaction", "a z", "_ z _ 1a", false),
        ("replaced by an abort in the copy", "a 1a 1! z", "_ _ _ z _ b", false),
        ("aborted", "1a 1a 1! z", "_ _ _ z _ b", true),
        ("committed", "1a 1+ z", "_ _ z _ b", false),
        ("committed and replaced", "1a 1+ z", "_ _ z _ a", true),
        ("replaced before its commit", "1a a 1+ z", "_ a _ z _ b", true),
        ("later than a committed record", "1a a 1+ z", "_ _ _ z _ b", false),
    ] {
        let mut it = lagging(1, &log_from(ours), &log_from(theirs));
        it.goes_on_or_stops(goes_on, case);
    }
}

#[test]
fn a_transaction_that_is_open_at_the_gap_needs_a_record_at_the_source() {
    for (case, ours, theirs, goes_on) in [
        ("kept", "y 1a z", "y 1a z _ 1+", true),
        ("kept in part", "y 1a 1b z", "y 1a _ z _ 1+ b", true),
        ("kept in part, with a lost tombstone", "y 1a 1b z", "y 1a _ z _ 1+ c", false),
        ("aborted and removed in part", "y 1a 1b z", "y 1a _ z _ 1! c", true),
        ("the marker may be a later one's", "y 1a z", "y _ z _ 1+ a", false),
        ("only an earlier one is kept", "y 1b 1+ 1a z", "y 1b 1+ _ z _ a", false),
        ("below the log start", "1a y z", "1a y z _ b", false),
    ] {
        let [ours, theirs] =
            [ours, theirs].map(|words| ModelLog { start: Offset::new(1), ..log_from(words) });
        let mut it = lagging(1, &ours, &theirs);
        it.host.open_transactions = 1;
        it.goes_on_or_stops(goes_on, case);
    }
}

#[test]
fn a_later_compaction_matters_only_if_it_removes_a_tombstone_or_a_marker() {
    for (case, later, proofs, end) in [
        ("a value", "_ b 1c 1+ z _ y _ B 2d 2+ a a", 1, 13),
        ("the value that has replaced a copied one", "_ b 1c 1+ z _ y a B 2d 2+ _ a", 1, 13),
        ("a marker", "_ b 1c 1+ z _ y a B _ _ a a", 2, 13),
        ("a tombstone", "_ _ 1c 1+ z _ y a _ 2d 2+ a a", 2, 8),
    ] {
        let theirs = log_from("_ b 1c 1+ z _ y a B 2d 2+ a a");
        let mut it = lagging(1, &log_from("a b 1c 1+ z"), &theirs);
        it.run_until_proven();
        it.source.logs[0] = log_from(later);
        it.pass(20);
        let stop = (end < 13).then_some(StopCause::Compacted);
        assert_eq!((it.stop(), it.host.logs[0].end().get()), (stop, end), "{case}");
        assert_eq!(it.host.warnings, proofs + usize::from(stop.is_some()), "{case}");
    }
}

#[test]
fn keys_that_outgrow_the_memory_take_several_passes() {
    let keys = "a b c d e f g h i j k l m n o p q r s t";
    let ours = log_from(&format!("{keys} z"));
    for lost in keys.split(' ').chain(["none"]) {
        let theirs = format!("{} z _ {} y", "_ ".repeat(20), keys.replace(lost, "_"));
        let mut it = lagging(1, &ours, &log_from(&theirs));
        // Four keys fit.
        it.share.memory_bytes = 1400;
        it.pass(120);
        let stop = (lost != "none").then_some(StopCause::Compacted);
        assert_eq!((it.stop(), it.host.logs[0] == ours), (stop, stop.is_some()), "{lost}");
    }
}

#[test]
fn tombstones_that_outgrow_the_list_are_passed_only_by_another_proof() {
    let many = "_ X ".repeat(1500);
    // The first list ends after 1,024 tombstones.
    for (later, expected) in [
        ("a z _ y {} _ A y", (None, 3007)),
        ("_ z _ y {} _ _ y", (Some(StopCause::Compacted), 2052)),
    ] {
        let [theirs, later] =
            ["a z _ y {} _ A y", later].map(|words| log_from(&words.replace("{}", &many)));
        let mut it = lagging(1, &log_from("a z"), &theirs);
        it.share.memory_bytes = 128 << 10;
        it.run_until_proven();
        it.source.logs[0] = later;
        it.pass(60);
        assert_eq!((it.stop(), it.host.logs[0].end().get()), expected);
    }
}

#[test]
fn partitions_take_turns_and_one_that_cannot_prove_holds_up_no_other() {
    let (ours, theirs) = (log_from("a z"), log_from("_ z _ a y"));
    lagging(5, &ours, &theirs).catches_up_within(10);
    let mut it = lagging(2, &ours, &theirs);
    while it.copier.proof_turn.prover(&it.copier.partitions, it.copier.now.instant).is_none() {
        it.run(Duration::from_millis(10), &mut |_, _| ());
    }
    let stalled = it
        .copier
        .proof_turn
        .prover(&it.copier.partitions, it.copier.now.instant)
        .unwrap()
        .partition
        .get() as usize;
    it.source.logs[stalled].batches[1].1[65] ^= 1;
    it.pass(80);
    assert_eq!(it.host.logs[1 - stalled].end(), theirs.end());
    it.source.logs[stalled] = theirs;
    it.catches_up_within(10);
}

#[test]
fn a_merged_batch_with_a_gap_is_proven_like_any_other() {
    lagging(1, &log_from("a z"), &log_from("_ za_ y")).catches_up_within(10);
    lagging(1, &log_from("a z"), &log_from("_ zB_ a")).catches_up_within(10);
    lagging(1, &log_from("a z"), &log_from("_ zb_ y")).stops_unchanged(StopCause::Compacted);
}

fn bytes_of(words: &str) -> Vec<u8> {
    log_from(words).batches.into_iter().flat_map(|(_, bytes)| bytes).collect()
}

#[test]
fn a_batch_with_a_damaged_offset_is_not_read_as_proof() {
    use super::super::batches::plausible_slice;
    let (sound, first) = (bytes_of("a _ b c"), bytes_of("a").len());
    let plausible = |bytes: &[u8]| plausible_slice(bytes, Offset::ZERO, Offset::new(4)).len();
    assert_eq!(plausible(&sound), sound.len());
    for base in [0, 1_i64 << 40] {
        let mut damaged = sound.clone();
        damaged[first..][..8].copy_from_slice(&base.to_be_bytes());
        assert_eq!(plausible(&damaged), first, "at {base}");
    }
}

#[test]
fn values_before_a_start_that_moves_during_the_comparison_need_no_successor() {
    use super::super::proof::{GapProof, ProofPhase};
    let mut it = lagging(1, &log_from("k x k z"), &log_from("_ x k z _ b"));
    let id = *it.copier.partitions.keys().next().unwrap();
    let log = it.host.log(id).unwrap();
    let mut proof = GapProof::new(&log, Offset::ZERO..Offset::new(6), 1 << 20, 1 << 20);
    proof.read(&[], &bytes_of("_ _ _ _ _ b")).unwrap();
    proof.read(&bytes_of("k x"), &bytes_of("_ x")).unwrap();
    assert_eq!((proof.phase, proof.position().get()), (ProofPhase::Comparing, 2));
    proof.follow_start(Offset::new(3));
    proof.read(&bytes_of("_ _ _ z"), &bytes_of("_ _ _ z")).unwrap();
    assert_eq!(proof.phase, ProofPhase::Proven);
    it.catches_up_within(10);
}
