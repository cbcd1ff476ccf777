//! Asks every core how it is doing. The answers are copies: nobody waits for a reader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use super::client_metrics::ClientMetrics;
use super::wake::Waker;
use crate::balance::home;
use crate::metrics::Histogram;
use crate::shard::{Report, Stage};
use crate::types::{Offset, ShardId, Timestamp, TopicPartition};

/// About as long as a transfer of partitions takes.
const TRANSFER_PAUSE: Duration = Duration::from_millis(2);

/// When the first record at or after an offset was written. Markers and aborted records do not count;
/// if nothing else follows, the time lies in the future.
pub(super) type Timestamps = BTreeMap<(TopicPartition, Offset), Timestamp>;

/// How one core is doing.
#[derive(Clone, Debug)]
pub struct CoreReport {
    pub shard: Report,
    /// How long its turns took, without the time asleep: their sum is the time that it was busy.
    pub turns: Histogram,
    pub sent: SendCounts,
    /// Messages sent to other cores, and how often one of those had to be woken.
    pub messages: u64,
    pub wakeups: u64,
    /// How often a partition's log could not be read.
    pub read_failures: u64,
}

/// Cumulative counts of one core's sends.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendCounts {
    pub file_bytes: u64,
    /// Sends from files that had to wait for commits.
    pub paced_sends: u64,
    pub zero_copy_bytes: u64,
    /// Connections that went back to sends that copy.
    pub zero_copy_fallbacks: u64,
}

/// What a core is asked, and where the answer goes.
#[derive(Debug)]
pub(super) enum Question {
    /// Whether it serves: answered at once, however much there is to report.
    Stage(Sender<Stage>),
    /// How it is doing.
    Report(Sender<Arc<CoreReport>>),
    /// When the first record at or behind each of these offsets was written.
    Timestamps(Vec<(TopicPartition, Offset)>, Sender<(ShardId, Vec<Option<Timestamp>>)>),
}

/// Asks every core of a broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Observer {
    cores: Vec<(Sender<Question>, Waker)>,
    /// What clients send of themselves.
    pub(super) client_metrics: ClientMetrics,
}

impl Observer {
    /// An observer of the cores that these wake, and the ends at which they hear its questions.
    pub(super) fn new(
        wakers: &[Waker],
        client_metrics: ClientMetrics,
    ) -> (Self, Vec<Receiver<Question>>) {
        let (cores, questions) = wakers
            .iter()
            .map(|waker| {
                let (sender, receiver) = channel();
                ((sender, waker.clone()), receiver)
            })
            .unzip();
        (Self { cores, client_metrics }, questions)
    }

    /// The least advanced stage of all cores; none when one does not answer within `patience`, as
    /// when it hangs or the broker has ended.
    pub fn stage(&self, patience: Duration) -> Option<Stage> {
        self.ask(patience, Question::Stage)?.into_iter().min()
    }

    /// How all cores are doing, in their order; none when one does not answer within `patience`.
    pub fn report(&self, patience: Duration) -> Option<Vec<Arc<CoreReport>>> {
        let end = Instant::now() + patience;
        loop {
            let left = end.checked_duration_since(Instant::now())?;
            let mut reports = self.ask(left, Question::Report)?;
            // Around a transfer, a partition may be in two reports or in none.
            let version = reports.first()?.shard.placement_version;
            if version.is_some() && reports.iter().all(|it| it.shard.placement_version == version) {
                reports.sort_by_key(|report| report.shard.shard);
                return Some(reports);
            }
            std::thread::sleep(TRANSFER_PAUSE);
        }
    }

    /// When the first record at or behind each of these offsets was written, as far as the cores
    /// tell within `patience`.
    pub fn timestamps(
        &self,
        records: &[(TopicPartition, Offset)],
        patience: Duration,
    ) -> Timestamps {
        let end = Instant::now() + patience;
        let mut by_core = vec![Vec::new(); self.cores.len()];
        for record in records {
            // A core passes the question on if the partition is elsewhere.
            by_core[home(record.0, self.cores.len() as u16).index()].push(*record);
        }
        let (answer, answers) = channel();
        for ((questions, waker), records) in self.cores.iter().zip(&by_core) {
            // A broker that has ended knows nothing.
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
