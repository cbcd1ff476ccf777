use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::prng::Prng;
use crate::record::{BatchBuilder, BatchOptions, NewRecord};
use crate::tier::{
    BucketDone, BucketError, BucketOp, BucketResult, ClusterKeys, ObjectVersion, Precondition,
    RestoreFence,
};
use crate::types::ProducerId;

const KEYS: ClusterKeys = ClusterKeys(Uuid::ZERO);

/// In these tests a log is a slice with one byte for each record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct SchemaBucket(BTreeMap<String, Vec<u8>>);

fn leader(incarnation: u64, epoch: i32) -> SchemaBackupWriter {
    let leadership =
        SchemaLeadership { topic: Uuid::ZERO, incarnation, epoch: LeaderEpoch::new(epoch) };
    SchemaBackupWriter::new(KEYS, leadership, Prng::new(incarnation * 1000 + epoch as u64))
}

fn facts(log: &[u8]) -> SchemaLogFacts {
    let end = Offset::new(log.len() as i64);
    SchemaLogFacts { last_stable: end, end, ..SchemaLogFacts::default() }
}

fn batch(offset: usize, value: u8) -> Vec<u8> {
    let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
    let timestamp = Timestamp::new(1);
    builder
        .append(&NewRecord { timestamp, key: None, value: Some(&[value]), headers: &[] })
        .unwrap();
    builder.finish(&mut bytes).unwrap();
    bytes[..8].copy_from_slice(&(offset as i64).to_be_bytes());
    bytes
}

impl SchemaBucket {
    fn perform(&mut self, op: BucketOp) -> BucketResult {
        let version = |bytes: &Vec<u8>| ObjectVersion(format!("{:?}", &bytes[..4]));
        match op {
            BucketOp::Get { key } => {
                return Ok(BucketDone::Object(
                    self.0.get(&key).map(|it| (it.clone(), version(it))),
                ));
            }
            BucketOp::List { folder } => {
                let below = self.0.keys().filter_map(|key| key.strip_prefix(&folder));
                let names = below.filter_map(|it| it.split_inclusive('/').next());
                let names: BTreeSet<_> = names.map(str::to_owned).collect();
                return Ok(BucketDone::Names(names.into_iter().collect()));
            }
            BucketOp::Put { key, bytes, precondition } => {
                let current = self.0.get(&key).map(version);
                let holding = current.map_or(Precondition::Absent, Precondition::Unchanged);
                if ![Precondition::None, holding].contains(&precondition) {
                    return Err(BucketError::Conflict);
                }
                self.0.insert(key, bytes);
            }
            BucketOp::Delete { keys } => self.0.retain(|key, _| !keys.contains(key)),
            other => panic!("{other:?}"),
        }
        Ok(BucketDone::Done)
    }

    /// Carries out a step, and returns the next one unless the round has ended.
    fn step(
        &mut self,
        writer: &mut SchemaBackupWriter,
        step: SchemaBackupStep,
        log: &[u8],
    ) -> Option<SchemaBackupStep> {
        match step {
            SchemaBackupStep::Ask(op) => Some(writer.completed(self.perform(op))),
            SchemaBackupStep::Read { offset, .. } => {
                let offsets = (offset.get() as usize..log.len()).take(20);
                let bytes: Vec<u8> = offsets.flat_map(|at| batch(at, log[at])).collect();
                Some(writer.log_read(&bytes, &[]))
            }
            SchemaBackupStep::Done | SchemaBackupStep::Failed(_) => None,
        }
    }

    fn round(&mut self, writer: &mut SchemaBackupWriter, facts: SchemaLogFacts, log: &[u8]) {
        let mut next = Some(writer.begin(facts));
        while let Some(step) = next {
            next = self.step(writer, step, log);
        }
    }

    /// The records of each backup.
    fn backups(&self) -> Vec<Vec<u8>> {
        let records = |(key, bytes): (&String, &Vec<u8>)| {
            let (folder, mut all) = (key.strip_suffix(SCHEMA_INDEX)?, Vec::<u8>::new());
            for piece in SchemaIndex::decode(bytes).unwrap().pieces {
                let object = &self.0[&format!("{folder}{piece}")];
                SchemaPiece::decode(object, &mut |it| all.extend(it.value.unwrap())).unwrap();
            }
            Some(all)
        };
        self.0.iter().filter_map(records).collect()
    }
}

#[test]
fn pieces_are_merged_and_an_unchanged_log_changes_nothing() {
    let (mut bucket, mut writer, mut log) = (SchemaBucket::default(), leader(1, 0), Vec::new());
    for value in 0..200 {
        log.push(value);
        bucket.round(&mut writer, facts(&log), &log);
        assert!(bucket.0.len() < 90);
    }
    assert_eq!(bucket.backups(), [log.clone()]);
    assert!(matches!(writer.begin(facts(&log)), SchemaBackupStep::Done));
    let before = bucket.clone();
    bucket.round(&mut leader(1, 1), facts(&log), &log);
    assert_eq!(bucket, before);
    bucket.0.pop_first();
    (0..120).for_each(|_| bucket.round(&mut writer, facts(&log), &log));
    assert_eq!(bucket.backups(), [log]);
    assert!(writer.take_notice().unwrap().contains("is missing"));
}

#[test]
fn a_log_that_lacks_backed_up_records_destroys_none() {
    for (mut writer, log, start, expected) in [
        (leader(1, 6), "abcd", 0, "abcd"),
        (leader(1, 6), "", 0, "abc"),
        (leader(1, 6), "ab", 0, "abc ab"),
        (leader(1, 6), "abxy", 0, "abc abxy"),
        (leader(1, 6), "abcd", 2, "abc cd"),
        (leader(1, 4), "ab", 0, "abc"),
        (leader(2, 4), "ab", 0, "abc ab"),
    ] {
        let (mut bucket, log) = (SchemaBucket::default(), log.as_bytes());
        bucket.round(&mut leader(1, 5), facts(b"abc"), b"abc");
        let (start, first_dirty) = (Offset::new(start), facts(log).end);
        bucket.round(&mut writer, SchemaLogFacts { start, first_dirty, ..facts(log) }, log);
        assert_eq!(bucket.backups().join(&b' '), expected.as_bytes());
    }
}

#[test]
fn a_replaced_cluster_writes_nothing() {
    let fence = RestoreFence::beyond(ProducerId::new(0)).encode();
    let mut bucket = SchemaBucket([(KEYS.fence(), fence)].into());
    bucket.round(&mut leader(1, 0), facts(b"a"), b"a");
    assert_eq!(bucket.0.len(), 1);
}

#[test]
fn racing_leaders_and_lost_responses_leave_a_whole_backup() {
    for seed in 0..40 {
        let (mut bucket, mut prng, mut log) = (SchemaBucket::default(), Prng::new(seed), vec![0]);
        bucket.round(&mut leader(1, 0), facts(&log), &log);
        let mut leaders = [(leader(1, 1), None), (leader(1, 2), None)];
        for value in 0..200 {
            let (writer, next) = &mut leaders[usize::from(prng.percent(50))];
            *next = match next.take() {
                Some(SchemaBackupStep::Ask(op)) if prng.percent(10) => {
                    _ = prng.percent(50).then(|| bucket.perform(op));
                    Some(writer.completed(Err(BucketError::Failed(String::new()))))
                }
                Some(step) => bucket.step(writer, step, &log),
                None => {
                    log.push(value);
                    let first_dirty = if prng.percent(50) { facts(&log).end } else { Offset::ZERO };
                    Some(writer.begin(SchemaLogFacts { first_dirty, ..facts(&log) }))
                }
            };
            assert!(bucket.backups().iter().all(|it| log.starts_with(it)), "seed {seed}");
        }
        (0..2).for_each(|_| bucket.round(&mut leaders[1].0, facts(&log), &log));
        assert_eq!(bucket.backups().pop(), Some(log), "seed {seed}");
    }
}
