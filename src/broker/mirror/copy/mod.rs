//! Copies the partitions of one mirror that one shard leads. Performs no I/O.
//!
//! A partition is fetched only after a *check*: Metadata gives its leader and its topic's id,
//! ListOffsets its range, and a Fetch the last copied batch. Any irregularity leads to another
//! check, and only evidence that lasts stops the partition. Nothing here truncates a log.
//!
//! A partition that is idle or waits is in a set or has a timer, and no turn visits it.

mod appending;
mod batches;
mod checking;
mod confirming;
mod consumption;
mod fetching;
mod host;
mod lag;
mod lane;
mod locating;
mod names;
mod pace;
mod partition;
mod proof;
mod rehearsal;
mod removed;
mod reporting;
mod requests;
mod rereading;
#[cfg(test)]
mod tests;
mod tombstones;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::appending::AppendQueue;
use self::batches::Likeness;
pub use self::batches::{BatchComparison, BatchQuestion, SourceBatches, lacks_records};
use self::consumption::ConsumptionSurvey;
pub use self::host::{
    CallKind, CopiedTopic, CopyHost, CopyTask, CopyTerms, FetchClass, Inspection, LocalLog,
    SourceResult,
};
use self::lane::{SourceBroker, SourceBrokers};
use self::locating::Locator;
use self::names::TopicNames;
pub use self::pace::{ByteDebt, CopyShare};
use self::partition::{CopyStage, Doubt, PartitionCopy, Setback, StartEvidence};
pub use self::proof::GapProof;
pub use self::rehearsal::{rehearsal_seeds, rehearse};
use self::rereading::{ProofTurn, Rereader};
use crate::config::{CopyEnd, MirrorStop, StopCause};
use crate::controller::MirrorChange;
use crate::planted::{Bug, planted};
use crate::protocol::{Call, ErrorCode};
use crate::store::AppendError;
use crate::types::{Instant, LeaderEpoch, Now, Offset, PartitionIndex, TopicPartition, Uuid};

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The interval of requests to the controller for one change.
const REPEAT: Duration = Duration::from_millis(500);
/// Limit on the timers that one turn handles.
const VISITS_MAX: usize = 1024;
/// A setback is reported from this many failures in a row, which an election does not cause.
const FAILURES_REPORTED: u32 = 7;

fn backoff(failures: u32) -> Duration {
    (BACKOFF_MIN * (1 << failures.min(10))).min(BACKOFF_MAX)
}

#[derive(Debug)]
struct CopierCall {
    token: u64,
    kind: CallKind,
    at: Instant,
    asked: Vec<TopicPartition>,
    bytes_max: usize,
}

#[derive(Debug)]
pub struct MirrorCopier {
    now: Now,
    terms: CopyTerms,
    partitions: BTreeMap<TopicPartition, PartitionCopy>,
    names: TopicNames,
    /// Set once a topic had no id. All fetches then name their topics.
    lacks_ids: bool,
    timers: BTreeSet<(Instant, TopicPartition)>,
    locator: Locator,
    survey: ConsumptionSurvey,
    brokers: SourceBrokers,
    calls: BTreeMap<u64, CopierCall>,
    /// The tokens of comparisons, each of which holds a batch of the source.
    comparisons: BTreeSet<u64>,
    proof_turn: ProofTurn,
    appends: AppendQueue,
    /// The broker's debt as of the last exchange, plus an estimate for the time since.
    debt: ByteDebt,
    /// The bytes fetched since the last tick, and since the last exchange.
    uncharged_bytes: u64,
    unshared_bytes: u64,
    copied_bytes: BTreeMap<Arc<str>, u64>,
    due: Wakeup,
}

/// The time of the copier's next tick.
#[derive(Debug, Default)]
struct Wakeup(Option<Instant>);

impl Wakeup {
    fn tick_at(&mut self, at: Instant) {
        self.0 = Some(self.0.map_or(at, |due| due.min(at)));
    }

    /// Whether `at` is still to come, in which case a tick follows then.
    fn waits_until(&mut self, now: Now, at: Instant) -> bool {
        let waits = at > now.instant;
        if waits {
            self.tick_at(at);
        }
        waits
    }
}

impl MirrorCopier {
    pub fn new(now: Now, terms: CopyTerms) -> Self {
        Self {
            now,
            terms,
            partitions: BTreeMap::new(),
            names: TopicNames::default(),
            lacks_ids: false,
            timers: BTreeSet::new(),
            locator: Locator::default(),
            survey: ConsumptionSurvey::default(),
            brokers: SourceBrokers::default(),
            calls: BTreeMap::new(),
            comparisons: BTreeSet::new(),
            proof_turn: ProofTurn::default(),
            appends: AppendQueue::default(),
            debt: ByteDebt::new(now.instant),
            uncharged_bytes: 0,
            unshared_bytes: 0,
            copied_bytes: BTreeMap::new(),
            due: Wakeup::default(),
        }
    }

    pub fn set_terms(&mut self, terms: CopyTerms) {
        self.terms = terms;
    }

    /// Takes up a partition, or follows a change of its topic, its task or its leader epoch.
    pub fn lead(
        &mut self,
        now: Now,
        id: TopicPartition,
        topic: &Arc<CopiedTopic>,
        epoch: LeaderEpoch,
        task: CopyTask,
    ) {
        self.begin_input(now);
        if self.partitions.get(&id).is_some_and(|it| it.topic.source_id != topic.source_id) {
            self.keep_only(id.topic, &|_| false);
        }
        let copy = self.partitions.entry(id).or_insert_with(|| {
            self.names.add(topic, id.topic);
            PartitionCopy::new(now.instant, topic.clone())
        });
        copy.topic = topic.clone();
        if (copy.task, copy.own_epoch) == (task, epoch) {
            return;
        }
        // Another leader may have changed the log.
        copy.last_batch.take_if(|_| copy.own_epoch != epoch);
        (copy.task, copy.own_epoch, copy.starts) = (task, epoch, StartEvidence::default());
        copy.rereader = Rereader::default();
        copy.held.clear();
        copy.recovered();
        self.rest(id, Duration::ZERO);
    }

    /// Drops the other partitions of a topic.
    pub fn keep_only(&mut self, topic: Uuid, is_kept: &dyn Fn(TopicPartition) -> bool) {
        let [first, last] =
            [0, i32::MAX].map(|it| TopicPartition { topic, partition: PartitionIndex::new(it) });
        let gone = self.partitions.range(first..=last).map(|it| *it.0).filter(|id| !is_kept(*id));
        let mut dropped = None;
        for id in Vec::from_iter(gone) {
            self.enter(id, CopyStage::Resting);
            dropped = self.partitions.remove(&id).map(|it| it.topic);
        }
        let Some(dropped) =
            dropped.filter(|_| self.partitions.range(first..=last).next().is_none())
        else {
            return;
        };
        // A recopy's new topic may have taken the entries already.
        self.names.remove(&dropped, topic);
    }

    pub fn has_partitions(&self) -> bool {
        !self.partitions.is_empty()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due.0
    }

    /// Commits have no event, so a copier that waits for one looks in every turn.
    pub fn wants_tick(&self, now: Instant) -> bool {
        self.due.0.is_some_and(|it| it <= now) || self.appends.is_blocked
    }

    pub fn tick(&mut self, now: Now, share: &CopyShare, host: &mut dyn CopyHost) {
        (self.now, self.due.0) = (now, None);
        let bytes = core::mem::take(&mut self.uncharged_bytes);
        if let Some(rate) = self.terms.bytes_per_second {
            self.debt.charge(now.instant, rate, bytes * share.shards);
            self.unshared_bytes += bytes;
        }
        self.append_held(share, host);
        for _ in 0..VISITS_MAX {
            let Some(&(_, id)) = self.timers.first().filter(|it| it.0 <= now.instant) else {
                break;
            };
            self.set_timer(id, None);
            self.visit(id, host);
        }
        self.brokers.forget_unused(now.instant);
        self.send_fetches(share, host);
        self.send_checks(share, host);
        self.send_metadata(host);
        self.send_survey(host);
        if let Some(&(at, _)) = self.timers.first() {
            self.due.tick_at(at);
        }
    }

    /// Adds this shard's bytes to the debt of the whole broker, and adopts that.
    pub fn share_debt(&mut self, now: Instant, all: &mut ByteDebt) {
        let bytes = core::mem::take(&mut self.unshared_bytes);
        match self.terms.bytes_per_second {
            Some(rate) => all.charge(now, rate, bytes),
            None => *all = ByteDebt::new(now),
        }
        self.debt = *all;
    }

    pub fn awaits(&self, token: u64) -> bool {
        self.calls.contains_key(&token)
    }

    /// Ends a call of [`CopyHost::call`].
    pub fn answered(
        &mut self,
        now: Now,
        token: u64,
        result: SourceResult,
        host: &mut dyn CopyHost,
    ) {
        let Some(call) = self.calls.remove(&token) else { return };
        self.begin_input(now);
        if result.is_ok() {
            self.locator.heard_source();
        }
        match call.kind {
            CallKind::Locate(address) => self.metadata_answered(&call, address, result, host),
            CallKind::Check(node) => self.check_answered(&call, node, result, host),
            CallKind::Survey(node) => self.survey_answered(node, result, host),
            CallKind::Fetch(node, class)
                if self.brokers.lane((node, class)).unconfirmed.is_some() =>
            {
                self.confirmation_answered((node, class), result, host)
            }
            CallKind::Fetch(node, class) => self.fetch_answered(&call, (node, class), result, host),
        }
    }

    fn begin_input(&mut self, now: Now) {
        (self.now, self.due.0) = (now, Some(now.instant));
    }

    fn copy(&mut self, id: TopicPartition) -> &mut PartitionCopy {
        self.partitions.get_mut(&id).expect("a dropped partition has left all sets")
    }

    fn is_awaiting(&self, id: TopicPartition, token: u64) -> bool {
        self.partitions.get(&id).is_some_and(|it| it.awaited == token)
    }

    /// Returns whether the call is in flight.
    fn send(
        &mut self,
        kind: CallKind,
        (call, asked): (Call, Vec<TopicPartition>),
        (bytes_max, buffer): (usize, Vec<u8>),
        host: &mut dyn CopyHost,
    ) -> bool {
        let Some(token) = host.call(kind, call, buffer) else {
            let setback = Setback::Refused(ErrorCode::LeaderNotAvailable.code());
            asked.into_iter().for_each(|id| self.retry(id, setback, host));
            self.due.tick_at(self.now.instant.after(BACKOFF_MIN));
            return false;
        };
        asked.iter().for_each(|id| self.copy(*id).awaited = token);
        self.calls
            .insert(token, CopierCall { token, kind, at: self.now.instant, asked, bytes_max });
        true
    }

    /// Moves a partition into the set of its next stage. Results of the last stage are ignored.
    fn enter(&mut self, id: TopicPartition, stage: CopyStage) {
        self.set_timer(id, None);
        self.set_listed(id, false);
        let copy = self.copy(id);
        (copy.stage, copy.awaited, copy.polls) = (stage, 0, 0);
        (copy.is_answered, copy.growth) = (false, 0);
        self.set_listed(id, true);
        if matches!(stage, CopyStage::Fetching(_) | CopyStage::Stopping(_)) {
            self.set_timer(id, Some(Duration::ZERO));
        }
    }

    fn set_listed(&mut self, id: TopicPartition, is_listed: bool) {
        fn set<T: Ord>(set: &mut BTreeSet<T>, item: T, is_listed: bool) {
            let has_changed = if is_listed { set.insert(item) } else { set.remove(&item) };
            assert!(has_changed, "a partition is in the set of its stage alone");
        }
        let copy = self.partitions.get_mut(&id).expect("it changes its stage");
        match copy.stage {
            CopyStage::Locating => set(&mut self.locator.waiting, id, is_listed),
            CopyStage::Surveying => self.survey.set_listed(id, is_listed),
            CopyStage::Checking(step) => {
                set(&mut self.brokers.of(copy.leader.0).checks[step as usize], id, is_listed);
            }
            CopyStage::Fetching(class) => {
                let SourceBroker { lanes, session, .. } = self.brokers.of(copy.leader.0);
                set(&mut lanes[class as usize].members, (copy.served, id), is_listed);
                copy.observe(copy.bounds(session.confirmed_at));
                match class {
                    FetchClass::Live if is_listed => session.join(id, &copy.topic),
                    FetchClass::Live => session.leave(id, &copy.topic),
                    FetchClass::CatchUp => {}
                }
            }
            _ => {}
        }
    }

    fn set_timer(&mut self, id: TopicPartition, after: Option<Duration>) {
        let at = after.map(|it| self.now.instant.after(it));
        if let Some(before) = core::mem::replace(&mut self.copy(id).wake_at, at) {
            self.timers.remove(&(before, id));
        }
        self.timers.extend(at.map(|at| (at, id)));
    }

    /// Looks at the local log again, less often with each time.
    fn poll(&mut self, id: TopicPartition) {
        let polls = self.copy(id).polls;
        self.copy(id).polls = polls.saturating_add(1);
        self.set_timer(id, Some(backoff(polls / 2)));
    }

    /// Begins another check after `pause`. Held batches are still appended.
    fn rest(&mut self, id: TopicPartition, pause: Duration) {
        self.enter(id, CopyStage::Resting);
        self.set_timer(id, Some(pause));
    }

    fn retry(&mut self, id: TopicPartition, setback: Setback, host: &mut dyn CopyHost) {
        let (now, terms) = (self.now.instant, self.terms);
        let copy = self.copy(id);
        if copy.task != CopyTask::Copy {
            return self.rest(id, terms.watch_interval.max(BACKOFF_MAX));
        }
        if matches!(copy.stage, CopyStage::Stopping(_)) {
            return;
        }
        (copy.failures, copy.setback) = (copy.failures.saturating_add(1), Some(setback));
        if let Setback::Suspected(cause) = setback {
            if Doubt::confirm(&mut copy.doubt, now, cause, terms.truncation_wait) {
                return match cause {
                    StopCause::Overtaken
                        if terms.skips_gaps || copy.topic.is_purged_once_consumed() =>
                    {
                        self.skip_gap(id, host)
                    }
                    StopCause::Overtaken => self.enter(id, CopyStage::Surveying),
                    StopCause::Compacted => {
                        copy.rereader.want_proof(copy.leader.0);
                        host.warn(format!(
                            "topic {} lags for longer than delete.retention.ms, so the source's log is read again to see whether a tombstone is lost",
                            copy.topic.name
                        ));
                        copy.held.clear();
                        copy.recovered();
                        self.rest(id, Duration::ZERO)
                    }
                    _ => self.stop(id, cause, host),
                };
            }
        } else if copy.failures == FAILURES_REPORTED && setback != Setback::Unreachable {
            // Log lines are limited by their text, so all partitions of a topic share one.
            host.warn(format!("cannot copy topic {}: {setback}", copy.topic.name));
        }
        let pause = backoff(copy.failures);
        // Another broker may have newer metadata.
        self.locator.is_doubted |= self.partitions[&id].failures > 1;
        self.rest(id, pause);
    }

    fn retry_unanswered(&mut self, call: &CopierCall, setback: Setback, host: &mut dyn CopyHost) {
        for id in &call.asked {
            if self.is_awaiting(*id, call.token) {
                self.retry(*id, setback, host);
            }
        }
    }

    /// Drops the records of an overtaken copy, which the source has deleted too. The next check finds
    /// an empty log, which begins at the source's start.
    fn skip_gap(&mut self, id: TopicPartition, host: &mut dyn CopyHost) {
        let Some(log) = host.log(id).filter(|it| !it.is_busy) else {
            return self.rest(id, BACKOFF_MAX);
        };
        host.follow_start(id, log.end);
        self.copy(id).recovered();
        self.rest(id, Duration::ZERO);
    }

    fn stop(&mut self, id: TopicPartition, cause: StopCause, host: &mut dyn CopyHost) {
        let Some(log) = host.log(id).filter(|it| !it.is_busy) else {
            return self.rest(id, BACKOFF_MAX);
        };
        let copy = self.copy(id);
        let source = match (cause, copy.source) {
            (StopCause::Overtaken, Some(source)) => source.start,
            (StopCause::OtherCluster | StopCause::Recreated | StopCause::Missing, _)
            | (_, None) => Offset::new(-1),
            (_, Some(source)) => source.end,
        };
        let stop = MirrorStop { cause, at: log.end, source };
        host.warn(format!(
            "partition {}-{} has stopped, and keeps its records: {stop}",
            copy.topic.name, id.partition
        ));
        copy.held.clear();
        self.enter(id, CopyStage::Stopping(stop));
    }

    /// Handles a partition's timer.
    fn visit(&mut self, id: TopicPartition, host: &mut dyn CopyHost) {
        let copy = self.copy(id);
        match (copy.task, copy.stage) {
            (CopyTask::Idle, _) => {}
            (CopyTask::Switch { is_reported }, _) => self.switch(id, is_reported, host),
            (_, CopyStage::Stopping(stop)) => {
                host.request(MirrorChange::Stop { id, leader_epoch: copy.own_epoch, stop });
                self.set_timer(id, Some(REPEAT));
            }
            (_, CopyStage::Fetching(_)) => self.follow_start(id, host),
            _ if !copy.held.is_empty() => self.poll(id),
            _ => self.enter(id, CopyStage::Locating),
        }
    }

    fn follow_start(&mut self, id: TopicPartition, host: &mut dyn CopyHost) {
        let StartEvidence { trusted: start, check_at, .. } = self.copy(id).starts;
        let until_check = check_at.map(|it| it.since(self.now.instant));
        match host.log(id).filter(|it| it.start < start) {
            _ if until_check == Some(Duration::ZERO) => self.rest(id, Duration::ZERO),
            Some(log) if log.is_busy || log.end < start || !host.follow_start(id, start) => {
                self.poll(id)
            }
            _ => {
                self.copy(id).polls = 0;
                self.set_timer(id, until_check);
            }
        }
    }

    /// Runs after a reported reset too, since an unclean election may have lost it.
    fn switch(&mut self, id: TopicPartition, is_reported: bool, host: &mut dyn CopyHost) {
        let is_ready = host.log(id).is_some_and(|it| !it.is_busy) && host.skip_producer_ids(id);
        let end = if is_ready { host.end_copy(id) } else { Ok(None) };
        let log = host.log(id);
        let is_committed = end.unwrap_or(None).zip(log).is_some_and(|(end, log)| {
            log.high_watermark.min(log.durable_end) >= end || planted(Bug::MirrorReportsResetEarly)
        });
        let (at, copy) = (self.now.timestamp, self.copy(id));
        if !is_committed {
            copy.setback = match end {
                Err(AppendError::StorageFull) => Some(appending::DISK_FULL),
                _ => log.and_then(|it| it.obstacle).map(Setback::Local),
            };
            copy.failures = copy.polls;
            return self.poll(id);
        }
        copy.recovered();
        if !is_reported {
            let end = log.and_then(|log| {
                Some(CopyEnd { leader_epoch: log.last_epoch?, offset: log.end.plus(-1) })
            });
            host.request(MirrorChange::Reset { id, leader_epoch: copy.own_epoch, at, end });
            self.set_timer(id, Some(REPEAT));
        }
    }
}
