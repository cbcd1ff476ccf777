//! Gathers the evidence on which a cluster claims a prefix that has no owner: no other cluster writes
//! heartbeats, all logs match their manifests, and each topic's folder is explained.

use core::time::Duration;

use super::{OwnerDoubt, OwnerFacts, silence_of_stopped};
use crate::tier::{BucketDone, BucketOp, Heartbeat};
use crate::types::{Instant, Uuid};

/// This many changes of the heartbeat may be the last writes of this cluster's own brokers.
const OWN_HEARTBEATS_MAX: u32 = 2;
/// A heartbeat that is this much overdue is not watched. A wrong time zone makes a smaller error.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(86_400);
/// The time that the leaders get for their comparisons before the operator is told.
const MATCH_WAIT: Duration = Duration::from_secs(30);

pub(super) enum FoundingStep {
    Ask(BucketOp),
    Claim,
    Wait,
}

#[derive(Debug, Default)]
pub(super) struct Founding {
    began_at: Option<Instant>,
    /// The heartbeat, and when it was first read.
    heartbeat: Option<(Vec<u8>, Instant)>,
    heartbeat_changes: u32,
    /// The notes of deleted topics, once this attempt has listed them.
    notes: Option<Vec<String>>,
    pub(super) doubt: Option<OwnerDoubt>,
}

impl Founding {
    /// Begins an attempt.
    pub(super) fn begin(&mut self, facts: &OwnerFacts) -> BucketOp {
        self.notes = None;
        BucketOp::Get { key: facts.keys.heartbeat() }
    }

    pub(super) fn answered(
        &mut self,
        done: BucketDone,
        facts: &OwnerFacts,
        is_known: impl Fn(Uuid) -> bool,
    ) -> FoundingStep {
        match (done, self.notes.take()) {
            (BucketDone::Object(object), _) => self.heartbeat_read(object.map(|it| it.0), facts),
            (BucketDone::Names(notes), None) => {
                self.notes = Some(notes);
                FoundingStep::Ask(BucketOp::List { folder: facts.keys.folder() })
            }
            (BucketDone::Names(names), Some(notes)) => {
                let mut topics = names.iter().filter_map(|it| it.strip_suffix('/')?.parse().ok());
                let unknown = topics.find(|id| !is_known(*id) && !notes.contains(&id.to_string()));
                self.doubt = unknown.map(OwnerDoubt::UnknownTopic);
                unknown.map_or(FoundingStep::Claim, |_| FoundingStep::Wait)
            }
            (done, _) => unreachable!("no request is answered by {done:?}"),
        }
    }

    fn heartbeat_read(&mut self, bytes: Option<Vec<u8>>, facts: &OwnerFacts) -> FoundingStep {
        let now = facts.now.instant;
        let is_silent = bytes.is_none_or(|bytes| self.is_silent(bytes, facts));
        let is_late = now.since(*self.began_at.get_or_insert(now)) >= MATCH_WAIT;
        // The doubt outlasts the other cluster's stop, which may be the restart of its own upgrade.
        self.doubt = if self.heartbeat_changes > OWN_HEARTBEATS_MAX {
            Some(OwnerDoubt::LiveHeartbeat)
        } else if is_silent && facts.logs_match {
            return FoundingStep::Ask(BucketOp::List { folder: facts.keys.deleted() });
        } else {
            (is_late && !facts.logs_match).then_some(OwnerDoubt::Unmatched)
        };
        FoundingStep::Wait
    }

    fn is_silent(&mut self, bytes: Vec<u8>, facts: &OwnerFacts) -> bool {
        let (now, heartbeat) = (facts.now.instant, Heartbeat::decode(&bytes).ok());
        let wait = silence_of_stopped(heartbeat.map_or(facts.interval, |it| it.interval));
        let millis = heartbeat.map_or(0, |it| facts.now.trusted.get() - it.written_at.get());
        let age = Duration::from_millis(millis.max(0).cast_unsigned());
        self.heartbeat_changes += u32::from(self.heartbeat.take_if(|it| it.0 != bytes).is_some());
        let (_, since) = self.heartbeat.get_or_insert((bytes, now));
        now.since(*since) >= wait || (self.heartbeat_changes == 0 && age > wait + CLOCK_ERROR_MAX)
    }
}
