//! Runs the periodic work of a mirror in rounds, and knows how old the last complete one is.

#[cfg(test)]
pub(super) mod fixture;
mod round;
pub(super) mod source;

use core::fmt::Debug;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::round::{SyncAnswer, SyncOutput, SyncRound};
use super::MirrorReport;
use crate::config::{MirrorSettings, MirrorState, TopicMirror};
use crate::metadata::{Image, Topic};
use crate::types::{Address, Instant, NodeId, Now, Uuid};

/// Changes that arrive within this time start one round.
const RESTART_DELAY: Duration = Duration::from_millis(10);
/// The wait after a failed round. It doubles with each failure, up to the interval.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// This many failed rounds in a row are not reported, since each election causes them.
const QUIET_FAILURES: u32 = 2;
/// The time that the copy of records may need to reconnect and to report a stop.
const STOP_DELAY: Duration = Duration::from_secs(10);

/// The topics of this cluster, each with its parsed `mirror.*` settings.
pub trait TargetTopics {
    fn named(&self, name: &str) -> Option<(&Topic, Option<&TopicMirror>)>;
}

/// The state that is constant during one input.
pub struct SyncFacts<'a> {
    pub now: Now,
    pub node: NodeId,
    pub image: &'a Image,
    pub topics: &'a dyn TargetTopics,
    pub mirror: &'a Arc<MirrorSettings>,
    pub any_source: &'a Address,
    /// The brokers in the source's last Metadata response.
    pub source_brokers: &'a BTreeMap<NodeId, Address>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl<'a> SyncFacts<'a> {
    /// The topic of that name, if it belongs to this mirror.
    pub(super) fn copy_named(&self, name: &str) -> Option<(&'a Topic, &'a TopicMirror)> {
        let (topic, copy) = self.topics.named(name)?;
        Some((topic, copy.filter(|it| it.name == self.mirror.name)?))
    }

    /// Without topic ids, only its records show that a topic was recreated. If that has happened
    /// by now, the copy has stopped at this time.
    pub(super) fn end_of_doubt(&self) -> Instant {
        self.now.instant.after(self.mirror.truncation_wait).after(STOP_DELAY)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoundProgress {
    /// The round goes on with its next answer, or in the next turn if it expects none.
    Waits,
    /// The round goes on with the next image, or at this time.
    WaitsUntil(Instant),
    Ended,
}

/// The content of the rounds of one mirror.
pub trait RoundWork: Default + Debug {
    /// The purpose of a call or a question in flight.
    type Wait: Debug;
    /// Whether there is work before the mirror has a topic.
    const FINDS_TOPICS: bool;

    fn runs_on(image: &Image, node: NodeId) -> bool;

    fn interval(mirror: &MirrorSettings) -> Duration;

    /// Takes a new image. Returns whether earlier rounds no longer cover this broker's work.
    fn has_new_duties(&mut self, _: &SyncFacts<'_>) -> bool {
        false
    }

    /// Starts a round. The previous one may be unfinished, and gets no more answers.
    fn begin(&mut self, facts: &SyncFacts<'_>, round: &mut SyncRound<Self::Wait>);

    fn answered(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut SyncRound<Self::Wait>,
        wait: Self::Wait,
        answer: SyncAnswer<'_>,
    );

    /// Does the work of one turn.
    fn advance(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut SyncRound<Self::Wait>,
    ) -> RoundProgress;

    fn report(&self, age: RoundAge, report: &mut MirrorReport);
}

#[derive(Clone, Copy, Debug)]
pub struct RoundAge {
    /// The age of the source's state that was last copied completely, or else of the first round.
    pub age: Duration,
    /// Whether a complete round covers the present settings and duties.
    pub is_complete: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TopicNeed {
    Nothing,
    Copying { stops: usize },
    Recopy,
}

impl TopicNeed {
    fn of(copy: &TopicMirror) -> Option<Self> {
        match copy.state {
            _ if copy.wants_recopy => Some(Self::Recopy),
            MirrorState::Copying => Some(Self::Copying { stops: copy.stopped.len() }),
            MirrorState::Paused => Some(Self::Nothing),
            _ => None,
        }
    }

    fn exceeds(self, before: Option<Self>) -> bool {
        match (self, before) {
            (Self::Nothing, _) | (Self::Copying { .. }, None) => false,
            (Self::Copying { stops }, Some(Self::Copying { stops: before })) => stops < before,
            _ => Some(self) != before,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SyncActivity {
    /// Nothing is left to copy. The source may be gone, and is not called.
    Idle,
    Paused,
    BetweenRounds,
    InRound,
}

/// Call [`Self::metadata_changed`] first, with all topics, and take the outputs after each input.
#[derive(Debug)]
pub struct SyncRounds<W: RoundWork> {
    work: W,
    round: SyncRound<W::Wait>,
    mirror: Option<Arc<MirrorSettings>>,
    /// The mirror's topics that are copying or paused.
    topics: BTreeMap<Uuid, TopicNeed>,
    activity: SyncActivity,
    due: Option<Instant>,
    failures: u32,
    copied_until: Instant,
    is_complete: bool,
    skipped: Vec<String>,
    problems: Vec<String>,
}

impl<W: RoundWork> Default for SyncRounds<W> {
    fn default() -> Self {
        Self {
            work: W::default(),
            round: SyncRound::default(),
            mirror: None,
            topics: BTreeMap::new(),
            activity: SyncActivity::Idle,
            due: None,
            failures: 0,
            copied_until: Instant::new(0),
            is_complete: false,
            skipped: Vec::new(),
            problems: Vec::new(),
        }
    }
}

impl<W: RoundWork> SyncRounds<W> {
    pub fn metadata_changed(&mut self, facts: &SyncFacts<'_>, changed: &[Uuid]) {
        let (now, mirror) = (facts.now.instant, facts.mirror);
        let mut restarts = self.mirror.replace(Arc::clone(mirror)).as_ref() != Some(mirror);
        restarts |= self.work.has_new_duties(facts);
        for &id in changed {
            let copy = facts.image.topic(id).and_then(|it| facts.copy_named(&it.name));
            match copy.and_then(|(_, copy)| TopicNeed::of(copy)) {
                Some(need) => restarts |= need.exceeds(self.topics.insert(id, need)),
                None => _ = self.topics.remove(&id),
            }
        }
        if self.activity == SyncActivity::Idle {
            (self.copied_until, self.is_complete) = (now, false);
        }
        let finds_topics = W::FINDS_TOPICS && mirror.state != MirrorState::Switched;
        let has_work = finds_topics || self.topics.values().any(|it| *it != TopicNeed::Nothing);
        match self.activity {
            _ if !has_work && self.topics.is_empty() => {
                self.interrupt(SyncActivity::Idle, None);
                (self.work, self.skipped) = Default::default();
            }
            _ if !has_work || mirror.state == MirrorState::Paused => {
                self.interrupt(SyncActivity::Paused, None);
            }
            SyncActivity::InRound if !restarts => self.due = Some(now),
            SyncActivity::BetweenRounds if !restarts => {}
            _ => {
                self.interrupt(SyncActivity::BetweenRounds, Some(now.after(RESTART_DELAY)));
                self.is_complete = false;
            }
        }
    }

    fn interrupt(&mut self, activity: SyncActivity, due: Option<Instant>) {
        self.round.abandon();
        self.problems.clear();
        (self.activity, self.due, self.failures) = (activity, due, 0);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Call once the deadline has passed.
    pub fn tick(&mut self, facts: &SyncFacts<'_>) {
        let now = facts.now.instant;
        if self.activity == SyncActivity::BetweenRounds {
            self.activity = SyncActivity::InRound;
            self.round.begin(now);
            self.work.begin(facts, &mut self.round);
        }
        self.due = match self.work.advance(facts, &mut self.round) {
            RoundProgress::Waits => (self.round.in_flight() == 0).then_some(now),
            RoundProgress::WaitsUntil(at) => Some(at),
            RoundProgress::Ended => Some(self.end_round(facts)),
        };
    }

    pub fn answered(&mut self, facts: &SyncFacts<'_>, token: u32, answer: SyncAnswer<'_>) {
        if let Some(wait) = self.round.take_wait(token) {
            self.work.answered(facts, &mut self.round, wait, answer);
            self.due = Some(facts.now.instant);
        }
    }

    /// Returns the start of the next round.
    fn end_round(&mut self, facts: &SyncFacts<'_>) -> Instant {
        let (now, interval) = (facts.now.instant, W::interval(facts.mirror));
        if W::FINDS_TOPICS && !self.round.has_failed {
            let unreplaced = self.topics.iter().filter(|(_, need)| **need == TopicNeed::Recopy);
            for name in unreplaced.filter_map(|(id, _)| Some(&facts.image.topic(*id)?.name)) {
                self.round.fail(format_args!("topic {name} is not recopied: the source lacks it"));
            }
        }
        let (skipped, mut problems) = self.round.take_notes();
        self.activity = SyncActivity::BetweenRounds;
        if let Some(until) = self.round.copied_until.filter(|it| *it >= self.copied_until) {
            (self.copied_until, self.is_complete) = (until, true);
        }
        if !self.round.has_failed || !skipped.is_empty() {
            self.skipped = skipped;
        }
        self.failures = if self.round.has_failed { self.failures.saturating_add(1) } else { 0 };
        let is_late = now.since(self.copied_until) / (QUIET_FAILURES + 1) > interval;
        if self.failures <= QUIET_FAILURES && !is_late {
            problems.clear();
        }
        if let Some(new) = problems.iter().find(|it| !self.problems.contains(it)) {
            self.round.push(SyncOutput::Problem(format!("mirror {}: {new}", facts.mirror.name)));
        }
        self.problems = problems;
        match self.failures.checked_sub(1) {
            Some(earlier) => now.after(interval.min(RETRY_DELAY * (1 << earlier.min(16)))),
            None => self.round.began.after(interval).max(now.after(RESTART_DELAY)),
        }
    }

    pub fn take_outputs(&mut self) -> Vec<SyncOutput> {
        self.round.take_outputs()
    }

    pub fn report(&self, now: Instant, report: &mut MirrorReport) {
        let age = match self.activity {
            SyncActivity::Idle => RoundAge { age: Duration::ZERO, is_complete: true },
            _ => RoundAge { age: now.since(self.copied_until), is_complete: self.is_complete },
        };
        self.work.report(age, report);
        report.skipped.extend_from_slice(&self.skipped);
        report.problems.extend_from_slice(&self.problems);
    }
}
