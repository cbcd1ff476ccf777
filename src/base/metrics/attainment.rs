//! Counts the requests that miss a latency objective, and finds where they spent their time.

use std::collections::BTreeMap;

use super::Times;
use crate::types::{NodeId, Uuid};

/// What delayed a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DelayCause {
    Disk,
    Checkpoint,
    Replication,
    Quota,
    /// A core was busy with other work, or did not run.
    Core,
    /// Batches were decompressed, or their transaction was verified.
    Validation,
    /// The broker could not take the request, which misses every objective.
    Refusal,
    /// The consumer had not asked for the records, or had asked to wait.
    Consumer,
}

/// A number for each [`DelayCause`].
pub type ByCause = [u64; DelayCause::ALL.len()];

impl DelayCause {
    pub const ALL: [Self; 8] = [
        Self::Disk,
        Self::Checkpoint,
        Self::Replication,
        Self::Quota,
        Self::Core,
        Self::Validation,
        Self::Refusal,
        Self::Consumer,
    ];

    pub fn greatest(nanos: &ByCause) -> Self {
        Self::ALL.into_iter().max_by_key(|cause| nanos[*cause as usize]).unwrap_or(Self::Core)
    }

    /// The name in metrics and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Checkpoint => "checkpoint",
            Self::Replication => "replication",
            Self::Quota => "quota",
            Self::Core => "core",
            Self::Validation => "validation",
            Self::Refusal => "refusal",
            Self::Consumer => "consumer",
        }
    }
}

/// The main cause of a delay, with its node and log directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Blame {
    pub cause: DelayCause,
    /// `None` if the client caused the delay, or the node is unknown.
    pub node: Option<NodeId>,
    /// Zero if the cause involves no log directory, or that directory is unknown.
    pub directory: Uuid,
}

impl From<DelayCause> for Blame {
    fn from(cause: DelayCause) -> Self {
        Self { cause, node: None, directory: Uuid::ZERO }
    }
}

/// The replicas for which a request has waited.
#[derive(Clone, Copy, Debug, Default)]
pub struct Suspects {
    pub leader: NodeId,
    /// The leader's log directory that committed last.
    pub directory: Uuid,
    pub awaits_followers: bool,
    /// The follower that confirmed last, with its log directory.
    pub follower: Option<(NodeId, Uuid)>,
}

impl Suspects {
    pub fn blame(&self, cause: DelayCause) -> Blame {
        use DelayCause::{
            Checkpoint, Consumer, Core, Disk, Quota, Refusal, Replication, Validation,
        };
        let place = match cause {
            Disk | Checkpoint | Refusal => Some((self.leader, self.directory)),
            Core | Validation => Some((self.leader, Uuid::ZERO)),
            Replication => self.follower,
            Quota | Consumer => None,
        };
        Blame { cause, node: place.map(|it| it.0), directory: place.map_or(Uuid::ZERO, |it| it.1) }
    }
}

/// The facts beside its stages that explain the latency of a produce request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Circumstances {
    /// If a checkpoint ran meanwhile: the time that a commit usually takes without one.
    pub usual_commit_nanos: Option<u64>,
    pub awaits_followers: bool,
    /// The throttle time in the response, which the client has to wait.
    pub quota_nanos: u64,
    /// The time for which the request's core could not attend to it.
    pub busy_nanos: u64,
}

impl Circumstances {
    /// Divides the latency of a request among the causes.
    pub fn explain(&self, times: &Times) -> ByCause {
        let mut nanos = ByCause::default();
        let mut add = |cause: DelayCause, more: u64| nanos[cause as usize] += more;
        // A busy core begins a commit late, and notices its end or a follower's fetch late.
        let late_commit = self.busy_nanos.min(times.commit);
        let late_answer = (self.busy_nanos - late_commit).min(times.answer);
        let (stored, answer) =
            (times.room + times.commit - late_commit, times.answer - late_answer);
        add(DelayCause::Core, times.socket + late_commit + late_answer);
        match self.usual_commit_nanos {
            Some(usual) => {
                add(DelayCause::Disk, stored.min(usual));
                add(DelayCause::Checkpoint, stored.saturating_sub(usual) + times.append);
            }
            None => {
                add(DelayCause::Disk, stored);
                add(DelayCause::Core, times.append);
            }
        }
        add(if self.awaits_followers { DelayCause::Replication } else { DelayCause::Core }, answer);
        add(DelayCause::Validation, times.prepare);
        add(DelayCause::Quota, self.quota_nanos);
        nanos
    }
}

/// The cumulative counts of one objective.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attainment {
    pub requests: u64,
    /// The requests that missed the objective, each under the cause of most of its time.
    pub missed: ByCause,
    /// The time of those requests.
    pub missed_nanos: ByCause,
    /// The missed requests by culprit.
    pub blamed: BTreeMap<Blame, u64>,
}

impl Attainment {
    /// Notes that `count` requests, which are counted already, have missed. Each took `nanos`.
    pub fn miss(&mut self, nanos: &ByCause, blame: Blame, count: u64) {
        self.missed[blame.cause as usize] += count;
        *self.blamed.entry(blame).or_default() += count;
        for (sum, more) in self.missed_nanos.iter_mut().zip(nanos) {
            *sum = sum.saturating_add(more.saturating_mul(count));
        }
    }

    pub fn add(&mut self, other: &Self) {
        *self = self.combined(other, u64::saturating_add);
    }

    /// The counts since `before`. If they have begun again meanwhile, all of them are new.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        if before.requests > self.requests {
            self.clone()
        } else {
            self.combined(before, u64::saturating_sub)
        }
    }

    fn combined(&self, other: &Self, combine: fn(u64, u64) -> u64) -> Self {
        let each =
            |one: &ByCause, other: &ByCause| core::array::from_fn(|at| combine(one[at], other[at]));
        let mut blamed = self.blamed.clone();
        for (blame, count) in &other.blamed {
            let own = blamed.entry(*blame).or_default();
            *own = combine(*own, *count);
        }
        blamed.retain(|_, count| *count > 0);
        Self {
            blamed,
            requests: combine(self.requests, other.requests),
            missed: each(&self.missed, &other.missed),
            missed_nanos: each(&self.missed_nanos, &other.missed_nanos),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_delay_is_blamed_on_its_cause_and_no_time_is_lost() {
        let plain = Circumstances::default();
        let commit = Times { commit: 50, answer: 2, ..Times::default() };
        let answer = Times { commit: 2, answer: 50, ..Times::default() };
        let replicated = Circumstances { awaits_followers: true, ..plain };
        for (circumstances, times, expected) in [
            (plain, commit, DelayCause::Disk),
            (plain, Times { room: 90, ..answer }, DelayCause::Disk),
            (
                Circumstances { usual_commit_nanos: Some(3), ..plain },
                commit,
                DelayCause::Checkpoint,
            ),
            // The disk is as slow without a checkpoint.
            (Circumstances { usual_commit_nanos: Some(45), ..plain }, commit, DelayCause::Disk),
            (replicated, answer, DelayCause::Replication),
            (plain, answer, DelayCause::Core),
            (replicated, Times { socket: 90, ..answer }, DelayCause::Core),
            (plain, Times { append: 90, ..commit }, DelayCause::Core),
            (Circumstances { busy_nanos: 40, ..plain }, commit, DelayCause::Core),
            (Circumstances { busy_nanos: 45, ..replicated }, answer, DelayCause::Core),
            (Circumstances { busy_nanos: 4, ..plain }, commit, DelayCause::Disk),
            (Circumstances { quota_nanos: 500, ..plain }, commit, DelayCause::Quota),
            (plain, Times { prepare: 90, ..commit }, DelayCause::Validation),
        ] {
            let nanos = circumstances.explain(&times);
            assert_eq!(DelayCause::greatest(&nanos), expected, "{circumstances:?}");
            assert_eq!(nanos.iter().sum::<u64>(), times.total() + circumstances.quota_nanos);
        }
    }
}
