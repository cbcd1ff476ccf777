//! A follower's log on a disk that loses power: fetched batches, truncation at any offset, a log
//! reset, and a replica that is removed and assigned again.

mod copies;
mod scrubbing;
mod untimed;

use super::*;
use crate::io::DiskDone;
use crate::io::simulated::SimDisk;
use crate::log::{Part, ReadEnd};
use crate::planted::plant;
use crate::prng::Prng;
use crate::record::Batches;
use crate::store::MissingRecords;
use crate::wal::{Replay, Replayed, directory_name};

const ID: TopicPartition =
    TopicPartition { topic: Uuid::from_halves(0, 1), partition: PartitionIndex::new(0) };

/// The log end offset, and each batch's offset and checksum.
type Content = (i64, Vec<(i64, u32)>);

struct Follower {
    store: Store,
    recovery: Recovery,
    disk: SimDisk,
    in_flight: Vec<(u64, u32, u32)>,
    wals: Vec<u64>,
    generation: u32,
    prng: Prng,
    now: Now,
}

fn small_segments() -> PartitionSettings {
    let mut settings = settings();
    settings.log.segment_bytes = 20_000;
    settings
}

impl Follower {
    fn new(seed: u64) -> Self {
        let World { store, now, .. } = World::new_store();
        let disk = SimDisk::new(0, "data", 1 << 30, Prng::new(seed));
        let (recovery, in_flight, wals) = Default::default();
        let prng = Prng::new(seed);
        let mut follower =
            Self { store, recovery, disk, in_flight, wals, generation: 0, prng, now };
        follower.perform(DiskOp::CreateDirectory { path: FileName::new("data/wal") }).unwrap();
        follower.perform(DiskOp::SyncDirectory { path: FileName::new("data") }).unwrap();
        follower.restart();
        follower
    }

    fn perform(&mut self, op: DiskOp) -> DiskResult {
        let (number, _) = self.disk.submit(op);
        self.disk.complete(number)
    }

    fn replay(&mut self, wal_id: u64) -> Replayed {
        let mut replay = Replay::new(FileName::new("data/wal").join(&directory_name(wal_id)));
        let mut requests = Vec::new();
        replay.start(&mut DiskQueue::new(0, &mut requests));
        loop {
            let DiskRequest { token, op, .. } = requests.remove(0);
            let mut queue = DiskQueue::new(0, &mut requests);
            if let Some(replayed) = replay.completed(token, self.perform(op), &mut queue).unwrap() {
                return replayed;
            }
        }
    }

    /// Cuts the power and restarts. Replays the last two write-ahead logs, although the older one
    /// is no longer needed.
    fn restart(&mut self) {
        self.disk.cut();
        self.in_flight.clear();
        let wals = self.wals.clone().into_iter().rev().take(2);
        let mut sources =
            Sources::of(wals.map(|it| (it, self.replay(it))).collect(), self.now).unwrap();
        let mut source = sources.partitions.remove(&ID).unwrap_or_default();
        source.keep_generation(ID, self.generation);
        let wal_id = 1 + self.wals.len() as u64;
        self.wals.push(wal_id);
        let config = self.store.config.clone();
        self.store = Store::new(StoreConfig {
            wal_id,
            checkpoint_bytes: 40_000,
            first_checkpoint_bytes: 40_000,
            reserve_bytes: 256 << 10,
            ..config
        });
        self.store.join_cluster();
        self.store.open(self.now, vec![LogDirectory::only("data")]);
        let returning = Returning {
            id: ID,
            log_directory: Uuid::ZERO,
            name: "t-0".to_owned(),
            settings: small_segments(),
            leader_epoch: LeaderEpoch::new(0),
            source,
            has_directory: self.perform(DiskOp::List { path: FileName::new("data/t-0") }).is_ok(),
        };
        self.recovery = Recovery::new(vec![returning], 0);
        self.store.recover(&mut self.recovery).unwrap();
        while self.step() {}
        self.store.recovered(&sources.fences);
        while self.step() {}
    }

    /// Runs one event loop turn and completes one random disk request. Returns `false` if none was
    /// pending.
    fn step(&mut self) -> bool {
        self.store.tick(self.now);
        self.store.end_turn(self.now);
        let mut requests = Vec::new();
        self.store.take_requests(&mut requests);
        self.in_flight
            .extend(requests.into_iter().map(|it| (self.disk.submit(it.op).0, it.owner, it.token)));
        if self.in_flight.is_empty() {
            return false;
        }
        let next = self.prng.below(self.in_flight.len() as u64) as usize;
        let (number, owner, token) = self.in_flight.remove(next);
        let (result, now) = (self.disk.complete(number), self.now);
        match Owner::decode(owner) {
            Owner::Recovery(key) => {
                self.store.recovery_completed(&mut self.recovery, key, token, result, now).unwrap();
            }
            owner => self.store.completed(owner, token, result, now).unwrap(),
        }
        true
    }

    fn is_done(&self) -> bool {
        let is_done =
            |slot| self.store.settlement(slot).is_settled() && !self.store.is_truncating(slot);
        self.store.slot(ID).map_or(!self.store.is_removing(), is_done)
    }

    fn read(&mut self, slot: u32, limits: ReadLimits) -> Vec<u8> {
        let reply = Reply::to_request(ShardId::FIRST, 0, 0);
        if let ReadOutcome::Done(answer) = self.store.read(slot, limits, reply) {
            self.store.events().push(StoreEvent::Read(reply, ID, answer));
        }
        let parts = loop {
            match self.store.events().pop() {
                Some(StoreEvent::Read(_, _, Ok(ReadDone::Parts(parts)))) => break parts,
                Some(StoreEvent::Read(_, _, other)) => panic!("{other:?}"),
                Some(_) => {}
                None => assert!(self.step()),
            }
        };
        let bytes = parts.iter().map(|part| match part {
            Part::Memory(range) => range.to_vec(),
            Part::File { file, position, len } => self.disk.peek(file, *position, *len),
        });
        bytes.collect::<Vec<_>>().concat()
    }

    fn content(&mut self) -> Content {
        let slot = self.store.slot(ID).unwrap();
        let partition = self.store.partition(slot);
        let (mut offset, mut batches) = (partition.log.start_offset(), Vec::new());
        let end = ReadEnd { offset: partition.end().offset, place: None };
        assert!((offset..=end.offset).contains(&partition.high_watermark().offset));
        while offset < end.offset {
            let bytes =
                self.read(slot, ReadLimits { offset, end, bytes_max: 1 << 20, first_whole: true });
            assert!(Batches::new(&bytes).next().is_some());
            for batch in Batches::new(&bytes) {
                assert!(batch.checksum_holds());
                batches.push((batch.header().base_offset.get(), batch.header().crc));
                offset = batch.header().next_offset();
            }
        }
        (end.offset.get(), batches)
    }

    fn timestamp_at(&self, offset: i64) -> Timestamp {
        Timestamp::new(self.now.timestamp.get() + offset)
    }

    /// A start recognizes the checkpoint's segment by the timestamp of its first batch.
    fn check_first_timestamp(&self, content: &Content) {
        let checkpoint = self.store.partition(self.store.slot(ID).unwrap()).log.checkpoint();
        let base = checkpoint.synced.segment_base_offset;
        if checkpoint.synced.position.get() > 0 && base >= checkpoint.start_offset {
            let first = content.1.iter().find(|batch| batch.0 >= base.get()).unwrap();
            assert_eq!(checkpoint.first_timestamp, Some(self.timestamp_at(first.0)));
        }
    }

    /// Appends the batches of one random fetch response. Returns the log's content after each
    /// batch.
    fn fetch(&mut self, slot: u32, mut content: Content) -> Vec<Content> {
        let (mut bytes, mut contents) = (Vec::new(), vec![content.clone()]);
        let size_max = [100, 6000][self.prng.below(2) as usize];
        for _ in 0..=self.prng.below(20) {
            let base_offset = Offset::new(content.0 + self.prng.below(3) as i64);
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
            let value = vec![self.prng.next_u64() as u8; self.prng.below(size_max) as usize];
            let (timestamp, value) = (self.timestamp_at(base_offset.get()), Some(&value[..]));
            let key = self.prng.below(12).to_be_bytes();
            builder.append(&NewRecord { timestamp, key: Some(&key), value, headers: &[] }).unwrap();
            let mut batch = Vec::new();
            let header = builder.finish(&mut batch).unwrap();
            bytes.append(&mut batch);
            content.0 = header.next_offset().get();
            content.1.push((base_offset.get(), header.crc));
            contents.push(content.clone());
        }
        self.store.set_replicated(slot, Some(Offset::new(content.0)));
        let response_bytes = if self.prng.percent(50) { bytes.len() } else { 0 };
        self.store.append_fetched(slot, &bytes, response_bytes, self.now).unwrap();
        contents
    }

    fn compact(&mut self) {
        self.store.config.compaction.enabled = true;
        let cleanup = &mut self.store.partition_mut(0).settings.cleanup;
        (cleanup.compact, cleanup.dirty_ratio_min) = (true, 0.0);
        for _ in 0..100 {
            while self.step() {}
            self.now.instant = self.now.instant.after(Duration::from_secs(3600));
            for event in std::mem::take(self.store.events()) {
                if let StoreEvent::Compact(id, step) = event {
                    self.store.compaction_computed(id, step.run(), self.now).unwrap();
                }
            }
        }
        assert!(self.store.segments_compacted() > 0 && self.store.compacting().is_none());
        self.store.config.compaction.enabled = false;
    }

    /// Starts a random change. Returns the contents that a power cut may leave, with the completed
    /// change last.
    fn change(&mut self, before: Content) -> Vec<Content> {
        let slot = self.store.slot(ID).unwrap();
        let (kept, rest) = before.1.split_at(self.prng.below(1 + before.1.len() as u64) as usize);
        let start = self.store.partition(slot).log.start_offset().get();
        let cut = kept.last().map_or(start, |batch| batch.0 + 1);
        let after = match self.prng.below(10) {
            0 => {
                self.generation += 1;
                self.store.remove(ID, self.now);
                return vec![Content::default()];
            }
            1 | 2 => {
                let start = self.prng.below(100) as i64;
                self.store.begin_anew(slot, Offset::new(start), self.now);
                (start, Vec::new())
            }
            3 => {
                self.store.truncate(slot, Offset::new(cut), self.now);
                (cut, kept.to_vec())
            }
            4 => {
                self.store.set_replicated(slot, Some(Offset::new(before.0)));
                assert!(self.store.follow_log_start(slot, Offset::new(cut)));
                (before.0, rest.to_vec())
            }
            _ => return self.fetch(slot, before),
        };
        vec![before, after]
    }
}

fn run(seed: u64) {
    let (mut follower, mut content) = (Follower::new(seed), Content::default());
    for change in 0..30 {
        let mut possible = follower.change(content);
        let loses_power = follower.prng.percent(35);
        let steps_max = [4, 40][follower.prng.below(2) as usize];
        for _ in 0..if loses_power { follower.prng.below(steps_max) } else { 10_000 } {
            if !follower.is_done() {
                follower.step();
            }
        }
        if follower.is_done() || !loses_power {
            possible.drain(..possible.len() - 1);
        }
        if loses_power {
            follower.restart();
        } else if follower.store.slot(ID).is_none() {
            let log = follower.store.new_log(Uuid::ZERO, ID, "t-0");
            let partition = Partition::new(ID, log, LeaderEpoch::new(0), small_segments());
            follower.store.add(partition.of_generation(follower.generation));
        }
        content = follower.content();
        assert!(
            possible.contains(&content),
            "seed {seed}, change {change}: {content:?}, not {possible:?}"
        );
        follower.check_first_timestamp(&content);
    }
}

#[test]
fn a_power_cut_leaves_the_log_before_or_after_a_change() {
    (0..40).for_each(run);
}

fn is_noticed(bug: Bug) -> bool {
    plant(Some(bug));
    let result = std::panic::catch_unwind(|| (0..400).for_each(run));
    plant(None);
    result.is_err()
}

#[test]
fn the_entries_of_a_removed_replica_would_be_noticed() {
    assert!(is_noticed(Bug::ReviveRemovedReplica));
}

#[test]
fn a_shortening_before_its_commit_would_be_noticed() {
    assert!(is_noticed(Bug::ShortenBeforeCommit));
}

#[test]
fn the_active_segment_is_removed_once_the_leader_has_deleted_all_records() {
    for seed in 0..6 {
        let mut follower = Follower::new(seed);
        let (end, _) = follower.fetch(0, Content::default()).pop().unwrap();
        while follower.step() {}
        for (start, is_empty) in [(end - 1, false), (end, true)] {
            assert!(follower.store.follow_log_start(0, Offset::new(start)));
            for _ in 0..3 {
                follower.now.instant = follower.now.instant.after(Duration::from_secs(3600));
                while follower.step() {}
            }
            assert_eq!(follower.store.partition(0).log.size_bytes() == 0, is_empty, "{seed}");
        }
        follower.restart();
        assert_eq!(follower.content(), (end, Vec::new()));
    }
}

/// Otherwise a crash could leave what looks like the remains of a deleted write-ahead log.
#[test]
fn a_partition_gets_its_directory_only_after_its_first_commit() {
    for seed in 0..20 {
        let mut follower = Follower::new(seed);
        follower.fetch(0, Content::default());
        while follower.perform(DiskOp::List { path: FileName::new("data/t-0") }).is_err() {
            assert!(follower.step(), "{seed}: it gets no directory");
        }
        assert!(follower.store.partition(0).durable_end().offset > Offset::ZERO, "{seed}");
    }
}

#[test]
fn a_restart_keeps_the_high_watermark_below_the_log_end() {
    let mut follower = Follower::new(1);
    let first = follower.fetch(0, Content::default()).pop().unwrap();
    while follower.step() {}
    let high_watermark = Offset::new(first.0);
    let second = follower.fetch(0, first).pop().unwrap();
    follower.store.set_replicated(0, Some(high_watermark));
    while follower.step() {}
    follower.store.out.want_checkpoint();
    while follower.step() {}
    follower.restart();
    assert_eq!(follower.content(), second);
    assert_eq!(follower.store.partition(0).high_watermark().offset, high_watermark);
    assert_eq!(follower.store.missing_records(), MissingRecords::None);
    (follower.wals, follower.generation) = (Vec::new(), 1);
    follower
        .perform(DiskOp::RemoveDirectory {
            path: FileName::new("data/wal").join(&directory_name(1)),
        })
        .unwrap();
    follower.perform(DiskOp::SyncDirectory { path: FileName::new("data/wal") }).unwrap();
    follower.restart();
    assert_eq!(
        follower.store.missing_records(),
        MissingRecords::Unknown,
        "the write-ahead logs are gone"
    );
}

/// An unclean election may truncate a log at any offset, including one in a gap left by compaction.
/// The log must still end with a batch, because consumers could not get past a gap at its end.
#[test]
fn a_compacted_log_ends_with_a_batch_wherever_it_is_cut() {
    for seed in 0..4 {
        let (mut follower, mut content) = (Follower::new(seed), Content::default());
        while follower.store.partition(0).log.segments() < 5 {
            content = follower.fetch(0, content).pop().unwrap();
            while follower.step() {}
        }
        follower.compact();
        let (_, mut batches) = follower.content();
        while let Some((cut, _)) = batches.pop() {
            follower.store.truncate(0, Offset::new(cut), follower.now);
            if follower.prng.percent(30) {
                (0..follower.prng.below(25)).for_each(|_| _ = follower.step());
                follower.restart();
                follower.store.truncate(0, Offset::new(cut), follower.now);
            }
            while follower.step() {}
            assert_eq!(follower.content().1, batches, "seed {seed}, cut at {cut}");
        }
    }
}

#[test]
fn a_cut_above_the_high_watermark_reads_little_and_leaves_the_same_files() {
    let [with_bookmarks, without] = [true, false].map(|has_bookmarks| {
        let (mut follower, mut end) = (Follower::new(1), 0);
        follower.store.partition_mut(0).settings.log.segment_bytes = 16 << 20;
        let mut cut = Offset::ZERO;
        while follower.store.partition(0).log.size_bytes() < 2 << 20 {
            follower.now.timestamp = Timestamp::new(end % 500);
            cut = Offset::new(end);
            end = follower.fetch(0, (end, Vec::new())).pop().unwrap().0;
            follower.store.set_replicated(0, Some(cut));
            while follower.step() {}
        }
        if !has_bookmarks {
            follower.store.partition_mut(0).take_shortcut(cut, follower.now);
        }
        let before = follower.disk.counts.requests;
        follower.store.truncate(0, cut, follower.now);
        while follower.step() {}
        let files = ["log", "index", "timeindex"].map(|kind| {
            let path = FileName::new("data/t-0").join(&format!("{:020}.{kind}", 0));
            match follower.perform(DiskOp::ReadFile { path, bytes_max: 1 << 30 }) {
                Ok(DiskDone::Bytes(bytes)) => bytes,
                other => panic!("{other:?}"),
            }
        });
        (follower.disk.counts.requests - before, files)
    });
    assert!(with_bookmarks.1 == without.1);
    assert!(with_bookmarks.0 + 7 <= without.0, "2 MiB are eight reads");
}
