//! The writer threads and their shared progress.

use core::time::Duration;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use super::journal::Journal;
use super::pace::WritePace;
use super::transactions::transact;
use crate::cli::{CliError, timestamp};
use crate::client::{
    Acks, ClientError, Cluster, OutgoingRecord, Producer, ProducerOptions, TopicInfo,
};
use crate::record::Compression;
use crate::verification::{Identity, Written};

const JOURNAL_EVERY: Duration = Duration::from_secs(1);
/// Minimum interval between two saves of the journal file. The interval shrinks to this at the end
/// of a run, so that finished writers are noticed quickly.
const JOURNAL_EVERY_MIN: Duration = Duration::from_millis(50);

/// Record and batch parameters of the producers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) value_bytes: usize,
    pub(super) batch_bytes: usize,
    pub(super) compression: Compression,
    pub(super) timeout: Duration,
}

impl Shape {
    pub(super) fn options(self, first: Identity) -> ProducerOptions {
        ProducerOptions {
            acks: Acks::All,
            compression: self.compression,
            timeout: self.timeout,
            batch_bytes: self.batch_bytes,
            partition: Some(first.partition),
            seed: first.run,
        }
    }

    pub(super) fn append(self, producer: &mut Producer, of: Identity) -> Result<(), ClientError> {
        let value = of.encode(self.value_bytes.saturating_sub(Identity::BYTES_MIN));
        let (value, timestamp) = (Some(&value[..]), timestamp::now());
        let record = OutgoingRecord { key: None, value, headers: &[], timestamp };
        producer.append_to(Some(of.partition), &record)
    }
}

/// The writers' progress, shared with the concurrent readers.
#[derive(Debug)]
pub(super) struct Progress {
    journal: Mutex<Journal>,
    is_over: AtomicBool,
}

impl Progress {
    /// Creates the initial state, with the producers spread over the partitions. A transactional
    /// writer gets two producer numbers, one for each of its partitions.
    pub(super) fn new(
        topic: &TopicInfo,
        run: u64,
        producers: u32,
        transactions: bool,
    ) -> Result<Self, CliError> {
        let count = topic.partitions.len();
        if count == 0 {
            bail!("topic {} has no partitions", topic.name);
        }
        // A producer's `end` is unknown until it finishes, so it starts at `u64::MAX`.
        let lane = |producer: u32| {
            let partition = topic.partitions[producer as usize % count].index;
            let twin = (transactions && producer.is_multiple_of(2)).then_some(producer + 1);
            (producer, Written { partition, acknowledged: 0, end: u64::MAX, twin })
        };
        let numbers = if transactions { 2 * producers } else { producers };
        let producers = (0..numbers).map(lane).collect();
        let journal = Mutex::new(Journal { topic: topic.name.clone(), run, producers });
        Ok(Self { journal, is_over: AtomicBool::new(false) })
    }

    /// Returns a snapshot of the progress.
    pub(super) fn journal(&self) -> Journal {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the final state of all producers, or `None` while any is still writing.
    pub(super) fn ended(&self) -> Option<BTreeMap<u32, Written>> {
        self.is_over.load(Ordering::Acquire).then(|| self.journal().producers)
    }

    pub(super) fn know(&self, producer: u32, change: impl FnOnce(&mut Written)) {
        let mut journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        journal.producers.entry(producer).and_modify(change);
    }

    /// Runs the writers to the end, and periodically saves their progress to `path`, if given.
    ///
    /// # Errors
    ///
    /// Fails if a broker accepts no records within the timeout, or the journal cannot be written.
    pub(super) fn write(
        &self,
        cluster: &Cluster,
        shape: Shape,
        pace: &WritePace,
        path: Option<&Path>,
    ) -> Result<Journal, CliError> {
        let begun = self.journal();
        let note = |journal: Journal| path.map_or(Ok(()), |path| journal.write(path));
        let first = |producer: u32| {
            let partition = begun.producers[&producer].partition;
            Identity { run: begun.run, producer, partition, number: 0 }
        };
        let topic = begun.topic.as_str();
        let write = &|producer: u32| match begun.producers[&producer].twin {
            Some(twin) => {
                transact(self, (cluster, topic), [producer, twin].map(first), shape, pace)
            }
            None => self.produce(cluster.apart(), topic, first(producer), shape, pace),
        };
        let step = if begun.transactional().next().is_some() { 2 } else { 1 };
        let result = thread::scope(|scope| {
            let writers = begun.producers.keys().step_by(step);
            let threads: Vec<_> =
                writers.map(|producer| scope.spawn(move || write(*producer))).collect();
            let mut noted = Ok(());
            while noted.is_ok() && !threads.iter().all(thread::ScopedJoinHandle::is_finished) {
                noted = note(self.journal());
                let left = pace.until.saturating_duration_since(Instant::now());
                thread::sleep(left.clamp(JOURNAL_EVERY_MIN, JOURNAL_EVERY));
            }
            let ended = threads.into_iter().map(|it| it.join().expect("a writer does not panic"));
            let ended: Result<Vec<()>, ClientError> = ended.collect();
            ended.map_err(CliError::from).and(noted)
        });
        self.is_over.store(true, Ordering::Release);
        note(self.journal())?;
        result.map(|()| self.journal())
    }

    fn produce(
        &self,
        cluster: Cluster,
        topic: &str,
        mut next: Identity,
        shape: Shape,
        pace: &WritePace,
    ) -> Result<(), ClientError> {
        let mut producer = Producer::new(cluster, topic, shape.options(next))?;
        while pace.goes_on(next.number) {
            let (since, first) = (Instant::now(), next.number);
            // Append until this tick's records are all queued, or a full batch has been sent.
            while producer.sent().records == first && pace.burst() != Some(next.number - first) {
                shape.append(&mut producer, next)?;
                next.number += 1;
            }
            producer.flush()?;
            let acknowledged = producer.sent().records;
            self.know(next.producer, |written| written.acknowledged = acknowledged);
            pace.acknowledged(since, next.number - first);
        }
        let acknowledged = producer.finish()?.records;
        self.know(next.producer, |written| {
            (written.acknowledged, written.end) = (acknowledged, next.number);
        });
        Ok(())
    }
}
