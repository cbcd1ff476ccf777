//! The readers that check a run's records.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use super::writers::Progress;
use super::{ReaderResult, remove};
use crate::cli::CliError;
use crate::client::{
    ClientError, Cluster, Fetcher, Flow, Member, OffsetAt, Patience, Progress as Reading, Span,
    TopicInfo, groups, offsets,
};
use crate::protocol::ErrorCode;
use crate::verification::{Finding, Ledger, Repeats, Written};

/// The label of the reader that follows the writers.
pub(super) const FOLLOWER: &str = "meanwhile";
pub(super) const WAIT: Duration = Duration::from_millis(200);
/// Base time that a group member stays before it leaves and rejoins. Each member adds a different
/// extra time, and the first member never leaves.
const STAY: Duration = Duration::from_secs(3);

/// Waits for a background reader to finish and returns its verdict.
pub(super) type Pending = Box<dyn FnOnce() -> Result<ReaderResult, CliError>>;

/// Reads the records of a run.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) cluster: Cluster,
    pub(super) topic: TopicInfo,
    pub(super) run: u64,
    pub(super) timeout: Duration,
}

impl Reader {
    /// Returns a copy of the reader with its own connections.
    pub(super) fn apart(&self) -> Self {
        let (cluster, topic) = (self.cluster.apart(), self.topic.clone());
        Self { cluster, topic, ..*self }
    }

    /// Returns the offset range to read in each partition, beginning at the log start offset. With
    /// `is_bounded` the range stops at the current end offset; otherwise it has no end.
    pub(super) fn spans(&mut self, is_bounded: bool) -> Result<Vec<Span>, ClientError> {
        let partitions: Vec<i32> = self.topic.partitions.iter().map(|info| info.index).collect();
        let mut at = |at| {
            let patience = Patience::new(self.timeout);
            offsets(&mut self.cluster, &mut self.topic, &partitions, at, patience)
        };
        let (starts, ends) = (at(OffsetAt::Start)?, at(OffsetAt::End)?);
        let span = |(partition, position)| Span {
            topic: 0,
            partition,
            position,
            end: is_bounded.then(|| ends[&partition]),
        };
        Ok(starts.into_iter().map(span).collect())
    }

    /// Waits for the currently open transactions to end. Returns a finding for each partition that
    /// is still blocked at the timeout.
    fn await_stable(&mut self) -> Result<Vec<Finding>, ClientError> {
        let mut uncommitted = self.apart();
        uncommitted.cluster.set_read_committed(false);
        let (whole, patience) = (uncommitted.spans(true)?, Patience::new(self.timeout));
        loop {
            let short =
                self.spans(true)?.into_iter().zip(&whole).filter(|(it, of)| it.end < of.end);
            let open: Vec<Finding> = short
                .filter_map(|(it, _)| {
                    Some(Finding::Unstable { partition: it.partition, offset: it.end? })
                })
                .collect();
            if open.is_empty() || patience.left().is_none() {
                return Ok(open);
            }
            thread::sleep(WAIT);
        }
    }

    /// Reads and checks all records up to the current end.
    ///
    /// # Errors
    ///
    /// Fails if a broker does not respond within the timeout.
    pub(super) fn read_to_the_end(
        mut self,
        written: &BTreeMap<u32, Written>,
    ) -> Result<ReaderResult, CliError> {
        let mut ledger = Ledger::new(self.run, Repeats::Wrong);
        if self.cluster.reads_committed() {
            self.await_stable()?.into_iter().for_each(|finding| ledger.found(finding));
        }
        let spans = self.spans(true)?;
        let mut fetcher = Fetcher::new(self.cluster, vec![self.topic], spans, self.timeout);
        while fetcher.poll(WAIT, |span, record| {
            ledger.take(span.partition, record.offset, record.value);
            Flow::More
        })? == Reading::Going
        {}
        Ok(judge("afterwards", ledger, written))
    }

    /// Starts a background thread that checks records as they are written.
    pub(super) fn follow(mut self, progress: Arc<Progress>) -> Result<Pending, CliError> {
        let mut ledger = Ledger::new(self.run, Repeats::Wrong);
        let spans = self.spans(false)?;
        let mut fetcher = Fetcher::new(self.cluster, vec![self.topic], spans, self.timeout);
        let thread = thread::spawn(move || {
            let mut silence = Silence::new(self.timeout);
            while !silence.is_over(&progress, &ledger) {
                fetcher.poll(WAIT, |span, record| {
                    ledger.take(span.partition, record.offset, record.value);
                    Flow::More
                })?;
            }
            Ok::<_, ClientError>(judge(FOLLOWER, ledger, &progress.journal().producers))
        });
        Ok(Box::new(|| Ok(thread.join().expect("a reader does not panic")?)))
    }

    /// Starts `members` background threads that read as one consumer group.
    pub(super) fn share(
        mut self,
        members: usize,
        progress: &Arc<Progress>,
    ) -> Result<Option<Pending>, CliError> {
        let ledger = Arc::new(Mutex::new(Ledger::new(self.run, Repeats::Expected)));
        let spans = self.spans(false)?;
        let group = format!("millstream-verify-{:x}", self.run);
        let member = |number: usize| {
            let (reader, spans, group) = (self.apart(), spans.clone(), group.clone());
            let (ledger, progress) = (Arc::clone(&ledger), Arc::clone(progress));
            thread::spawn(move || {
                reader.belong(&group, &spans, stay_of(number), &ledger, &progress)
            })
        };
        let threads: Vec<_> = (0..members).map(member).collect();
        if threads.is_empty() {
            return Ok(None);
        }
        let progress = Arc::clone(progress);
        Ok(Some(Box::new(move || {
            for thread in threads {
                thread.join().expect("a member does not panic")?;
            }
            self.remove_group(&group)?;
            let ledger = ledger.lock().unwrap_or_else(PoisonError::into_inner).clone();
            Ok(judge("as a group", ledger, &progress.journal().producers))
        })))
    }

    pub(super) fn remove_group(&mut self, group: &str) -> Result<(), ClientError> {
        let gone = ErrorCode::GroupIdNotFound;
        match remove(self.timeout, gone, || groups::delete(&mut self.cluster, group)) {
            // A member whose request to leave was lost stays until its session ends.
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {
                eprintln!("millstream: {error}");
                Ok(())
            }
            removed => removed,
        }
    }

    /// Consumes as a group member until no more records are expected. If `stay` is set, the member
    /// leaves and rejoins the group at that interval.
    fn belong(
        &self,
        group: &str,
        spans: &[Span],
        stay: Option<Duration>,
        ledger: &Mutex<Ledger>,
        progress: &Progress,
    ) -> Result<(), ClientError> {
        let mut silence = Silence::new(self.timeout);
        loop {
            let (topics, spans) = (vec![self.topic.clone()], spans.to_vec());
            let mut member = Member::new(group, self.cluster.apart(), topics, spans, self.timeout);
            let begun = Instant::now();
            while stay.is_none_or(|stay| begun.elapsed() < stay) {
                member.poll(WAIT, |span, record| {
                    let mut ledger = ledger.lock().unwrap_or_else(PoisonError::into_inner);
                    ledger.take(span.partition, record.offset, record.value);
                    Flow::More
                })?;
                let ledger = ledger.lock().unwrap_or_else(PoisonError::into_inner);
                if silence.is_over(progress, &ledger) {
                    drop(ledger);
                    return leave(member);
                }
            }
            leave(member)?;
        }
    }
}

/// Returns how long a member stays in its group; `None` for the first, which never leaves.
pub(super) fn stay_of(member: usize) -> Option<Duration> {
    (member > 0).then(|| STAY.mul_f64(1.0 + member as f64 / 7.0))
}

/// Leaves the group, ignoring errors caused by a failover or rebalance. A lost final commit only
/// makes the group read records again.
fn leave(member: Member) -> Result<(), ClientError> {
    use ErrorCode::{IllegalGeneration, RebalanceInProgress, UnknownMemberId};
    match member.leave() {
        Err(ClientError::TimedOut { .. }) => Ok(()),
        Err(error)
            if matches!(
                error.code(),
                Some(IllegalGeneration | RebalanceInProgress | UnknownMemberId)
            ) =>
        {
            Ok(())
        }
        left => left,
    }
}

/// Detects when a reader has no more records to wait for.
pub(super) struct Silence {
    /// Once the writers have finished, the reader gives up after this long without a new record.
    /// The limit allows for a broker that is temporarily down.
    limit: Duration,
    records: u64,
    since: Instant,
}

impl Silence {
    pub(super) fn new(limit: Duration) -> Self {
        Self { limit, records: 0, since: Instant::now() }
    }

    /// Returns true once all written records are read or the time limit has passed.
    pub(super) fn is_over(&mut self, progress: &Progress, ledger: &Ledger) -> bool {
        let written = progress.ended();
        if written.is_none() || ledger.records() != self.records {
            *self = Self { limit: self.limit, records: ledger.records(), since: Instant::now() };
        }
        written.is_some_and(|it| ledger.has_all(&it)) || self.since.elapsed() > self.limit
    }
}

pub(super) fn judge(
    reading: &'static str,
    ledger: Ledger,
    written: &BTreeMap<u32, Written>,
) -> ReaderResult {
    let records = ledger.records();
    let (findings, findings_count) = ledger.judge(written);
    ReaderResult { reading, records, findings, findings_count }
}
