//! Collects status reports from all cores. Reports are copies, so a core never waits for a reader.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::client_metrics::ClientMetrics;
use super::clock;
use super::figures::{BrokerPulse, History};
use super::registry_link::RegistryLink;
use super::security::Security;
use super::wake::Waker;
use crate::balance::home;
use crate::metadata::Broker;
use crate::metrics::Histogram;
use crate::shard::{Report, ReportScope, Shard, Stage};
use crate::types::{ColdSort as _, Now, Offset, ShardId, Timestamp, TopicPartition};

/// Delay before the reports are requested again if partitions were moving between shards. It is
/// roughly the duration of such a transfer.
const TRANSFER_PAUSE: Duration = Duration::from_millis(2);

/// Timestamp of the first record at or after each offset, ignoring markers and aborted records. If
/// there is no such record, the timestamp lies in the future.
pub(super) type Timestamps = BTreeMap<(TopicPartition, Offset), Timestamp>;

/// Snapshot of one core's metrics and state.
#[derive(Clone, Debug)]
pub struct CoreReport {
    pub shard: Report,
    /// Durations of event loop turns, excluding sleep. Their sum is the core's busy time.
    pub turns: Histogram,
    pub sent: SendCounts,
    /// Counts of messages sent to other cores, and of wakeups of those cores.
    pub messages: u64,
    pub wakeups: u64,
    /// Syncs of segments that a sync of the whole file system has served.
    pub shared_syncs: u64,
    /// How often a partition's log could not be read.
    pub read_failures: u64,
    /// The failing requests of the whole broker to its bucket.
    pub bucket_failures: Vec<millstream_bucket::BucketFailure>,
    pub security: Arc<Security>,
}

/// Cumulative counts of one core's sends.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendCounts {
    pub file_bytes: u64,
    /// Sends from files that were delayed so that disk reads do not slow down write-ahead log
    /// commits.
    pub paced_sends: u64,
    pub zero_copy_bytes: u64,
    /// Connections that fell back from zero-copy to copying sends.
    pub zero_copy_fallbacks: u64,
}

/// The state of a core that [`Observer::read`] works on.
pub(super) struct CoreView<'a> {
    pub(super) shard: &'a mut Shard,
    pub(super) now: Now,
    pub(super) busy_nanos: u64,
}

/// A query to a core, with the channel for its reply.
pub(super) enum Question {
    /// Asks for the shard's lifecycle stage. Unlike a full report, this is always cheap.
    Stage(Sender<Stage>),
    Report(ReportScope, Sender<Arc<CoreReport>>),
    /// Runs on the core's thread, and sends its own reply.
    Read(Box<dyn FnOnce(CoreView<'_>) + Send>),
    /// The timestamp of the first record at or after each of these offsets.
    Timestamps(Vec<(TopicPartition, Offset)>, Sender<(ShardId, Vec<Option<Timestamp>>)>),
}

/// Queries all cores of a broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Observer {
    cores: Vec<(Sender<Question>, Waker)>,
    pub(super) client_metrics: ClientMetrics,
    pub(super) security: Arc<Security>,
    registry: Arc<RegistryLink>,
    history: Arc<Mutex<History>>,
    /// Set when somebody asks for figures that include the lag of groups.
    pub(super) is_watched: Arc<AtomicBool>,
}

impl Observer {
    /// Creates an observer and one query receiver per core.
    pub(super) fn new(
        wakers: &[Waker],
        client_metrics: ClientMetrics,
        security: Arc<Security>,
    ) -> (Self, Vec<Receiver<Question>>) {
        let (cores, questions) = wakers
            .iter()
            .map(|waker| {
                let (sender, receiver) = channel();
                ((sender, waker.clone()), receiver)
            })
            .unzip();
        let (registry, history, is_watched) = (Arc::default(), Arc::default(), Arc::default());
        (Self { cores, client_metrics, security, registry, history, is_watched }, questions)
    }

    /// The least advanced stage of all cores. `None` if a core does not reply within `patience`,
    /// because it hangs or has exited.
    pub fn stage(&self, patience: Duration) -> Option<Stage> {
        self.ask(patience, Question::Stage)?.into_iter().min()
    }

    /// The reports of all cores, in shard order. `None` if a core does not reply within `patience`.
    pub fn report(&self, patience: Duration) -> Option<Vec<Arc<CoreReport>>> {
        self.report_on(&ReportScope::All, patience)
    }

    pub(super) fn report_on(
        &self,
        scope: &ReportScope,
        patience: Duration,
    ) -> Option<Vec<Arc<CoreReport>>> {
        let end = Instant::now() + patience;
        loop {
            let left = end.checked_duration_since(Instant::now())?;
            let mut reports = self.ask(left, |answer| Question::Report(scope.clone(), answer))?;
            // A partition that is moving between shards may be in two reports or in none. Retry
            // until all shards report the same version of the partition-to-shard assignment.
            let version = reports.first()?.shard.placement_version;
            if version.is_some() && reports.iter().all(|it| it.shard.placement_version == version) {
                reports.cold_sort_by_key(|report| report.shard.shard);
                return Some(reports);
            }
            std::thread::sleep(TRANSFER_PAUSE);
        }
    }

    /// Calls `read` on every core, and returns the results in the order of the cores. The cores
    /// serve no client meanwhile, so it must be short.
    pub(super) fn read<T: Send + 'static>(
        &self,
        patience: Duration,
        read: impl Fn(CoreView<'_>) -> T + Clone + Send + 'static,
    ) -> Option<Vec<T>> {
        let question = |answer: Sender<(ShardId, T)>| {
            let read = read.clone();
            Question::Read(Box::new(move |core| drop(answer.send((core.shard.id(), read(core))))))
        };
        let mut results = self.ask(patience, question)?;
        results.cold_sort_by_key(|(shard, _)| *shard);
        Some(results.into_iter().map(|(_, result)| result).collect())
    }

    pub(super) fn pulse(&self, patience: Duration) -> Option<BrokerPulse> {
        let cores = self.read(patience, |core| (core.shard.pulse(core.now), core.busy_nanos))?;
        Some(BrokerPulse::of(clock::now(), cores))
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The registered brokers, as this node knows them.
    pub fn brokers(&self, patience: Duration) -> Option<Vec<Broker>> {
        let of_first = |core: CoreView<'_>| {
            let image = core.shard.cluster_image().unwrap_or(core.shard.image());
            image
                .brokers
                .values()
                .take_while(|_| core.shard.id() == ShardId::FIRST)
                .cloned()
                .collect()
        };
        self.read(patience, of_first)?.into_iter().next()
    }

    pub fn registry_link(&self) -> &Arc<RegistryLink> {
        &self.registry
    }

    pub fn security(&self) -> &Security {
        &self.security
    }

    /// The timestamp of the first record at or after each offset. Results that take longer than
    /// `patience` are omitted.
    pub fn timestamps(
        &self,
        records: &[(TopicPartition, Offset)],
        patience: Duration,
    ) -> Timestamps {
        let end = Instant::now() + patience;
        let mut by_core = vec![Vec::new(); self.cores.len()];
        for record in records {
            // Ask the partition's initial core, which forwards the query if the partition has
            // moved.
            by_core[home(record.0, self.cores.len() as u16).index()].push(*record);
        }
        let (answer, answers) = channel();
        for ((questions, waker), records) in self.cores.iter().zip(&by_core) {
            // Ignore a failed send: that core has exited, and its timestamps are omitted.
            let _ = questions.send(Question::Timestamps(records.clone(), answer.clone()));
            waker.wake();
        }
        drop(answer);
        let mut found = Timestamps::new();
        let left = || end.saturating_duration_since(Instant::now());
        while let Ok((core, timestamps)) = answers.recv_timeout(left()) {
            let records = by_core[core.index()].iter().zip(timestamps);
            found.extend(records.filter_map(|(record, timestamp)| Some((*record, timestamp?))));
        }
        found
    }

    fn ask<T>(
        &self,
        patience: Duration,
        question: impl Fn(Sender<T>) -> Question,
    ) -> Option<Vec<T>> {
        let end = Instant::now() + patience;
        let (answer, answers) = channel();
        for (questions, waker) in &self.cores {
            questions.send(question(answer.clone())).ok()?;
            waker.wake();
        }
        drop(answer);
        let answered = |_| answers.recv_timeout(end.saturating_duration_since(Instant::now())).ok();
        let all: Vec<T> = self.cores.iter().map_while(answered).collect();
        (all.len() == self.cores.len()).then_some(all)
    }
}
