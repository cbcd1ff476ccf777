//! Tests of each machine by itself, without a store.

mod jobs;
mod lane;
mod partitions;

use crate::io::{AnsweringDisk, DiskRequest, DiskResult, FileName};
use crate::log::{Log, LogDirectory};
use crate::partition::{Partition, Prepared};
use crate::record::{BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, NewRecord};
use crate::store::directories::Directories;
use crate::store::lane::LaneIndex;
use crate::store::output::{JobOutput, Outputs};
use crate::store::table::PartitionTable;
use crate::store::tails::Tails;
use crate::store::{Owner, Reply, StoreConfig};
use crate::types::{Instant, LeaderEpoch, Now, ShardId, Timestamp, TopicPartition, Uuid};

use super::{KIB, TOTAL_BYTES, config, settings};

const REPLY: Reply = Reply::to_request(ShardId::FIRST, 7, 0);
/// The slot of the only partition.
const SLOT: u32 = 0;
const OTHER_DIRECTORY: Uuid = Uuid::from_halves(0, 2);

/// The inputs that machines borrow, with one empty partition in the first of two log directories.
struct Inputs {
    config: StoreConfig,
    table: PartitionTable,
    out: Outputs,
    directories: Directories,
    tails: Tails,
    disk: AnsweringDisk,
    id: TopicPartition,
    now: Now,
    is_stopping: bool,
    is_recovered: bool,
}

impl Inputs {
    fn new() -> Self {
        let mut inputs = Self {
            config: config(),
            table: PartitionTable::default(),
            out: Outputs::default(),
            directories: Directories::default(),
            tails: Tails::new(256 * KIB),
            disk: AnsweringDisk::new(TOTAL_BYTES),
            id: TopicPartition::default(),
            now: Now::new(Instant::new(0), Timestamp::new(0)),
            is_stopping: false,
            is_recovered: true,
        };
        inputs.open();
        inputs
    }

    fn open(&mut self) {
        let other = LogDirectory { index: 1, id: OTHER_DIRECTORY, path: FileName::new("other") };
        self.directories.open(
            vec![LogDirectory::only("data"), other],
            self.now.instant,
            &self.config,
            &mut self.out,
        );
        assert!(self.next_result().is_none());
        let log = Log::new(self.directories.place(0), "t-0", Vec::new());
        let mut partition = Partition::new(self.id, log, LeaderEpoch::new(0), settings());
        partition.set_replicated(None);
        self.table.insert(partition, LaneIndex::FIRST);
    }

    /// Executes requests, up to the first one that is not for a directory's space or for the log.
    fn next_result(&mut self) -> Option<(Owner, u32, DiskResult)> {
        while !self.out.requests().is_empty() {
            let DiskRequest { owner, token, op } = self.out.requests().remove(0);
            let result = self.disk.answer(op);
            match Owner::decode(owner) {
                Owner::Space(index) => {
                    self.directories
                        .completed(index as usize, token, result, &mut self.out)
                        .unwrap();
                }
                Owner::Log(slot) => self
                    .directories
                    .log_completed(slot, token, result, &mut self.table, &mut self.out)
                    .unwrap(),
                owner => return Some((owner, token, result)),
            }
        }
        None
    }

    /// The next batch of the partition, with one record of `len` bytes, and its body.
    fn batch(&self, len: usize) -> (Prepared, Vec<u8>) {
        let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
        let (timestamp, value) = (self.now.timestamp, vec![7; len]);
        builder
            .append(&NewRecord { timestamp, key: None, value: Some(&value), headers: &[] })
            .unwrap();
        builder.finish(&mut bytes).unwrap();
        let header = BatchHeader::decode(&bytes).unwrap();
        (self.table[SLOT].prepare(&header, None), bytes.split_off(HEADER_BYTES))
    }

    /// Appends a record to the tail, and declares it committed.
    fn append(&mut self, len: usize) {
        let ((prepared, body), before) = (self.batch(len), self.table[SLOT].log.unreserved_bytes());
        self.tails.append(
            SLOT,
            &prepared,
            (&prepared.header.encode(), &body),
            self.now,
            &mut self.table,
            &mut self.out,
        );
        let (end, partition) = (self.table[SLOT].end(), &mut self.table[SLOT]);
        self.directories.count_unreserved(1, before, partition.log.unreserved_bytes());
        partition.set_durable_end(end);
    }

    fn seal(&mut self) {
        self.directories.end_active(SLOT, &mut self.table, &mut self.out);
        assert!(self.next_result().is_none() && self.table[SLOT].log.is_sealed_whole());
    }

    fn add_segments(&mut self, count: usize) {
        for _ in 0..count {
            self.append(KIB);
            self.seal();
        }
    }

    fn job_outputs(&mut self) -> Vec<JobOutput> {
        std::iter::from_fn(|| self.out.next_of_jobs()).collect()
    }
}
