//! The state of one partition's copy. None of it has to survive a crash.

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

use super::lag::SourceEnds;
use super::rereading::Rereader;
use super::{CopiedTopic, CopyTask, FetchClass};
use crate::config::{MirrorStop, StopCause};
use crate::protocol::ErrorCode;
use crate::record::BatchHeader;
use crate::types::{Instant, LeaderEpoch, NodeId, Now, Offset, Timestamp};

/// A partition that lags for longer is fetched on the connection for catch-ups.
const LIVE_LAG_MAX: Duration = Duration::from_secs(3);
/// Even clear evidence must last this long, since one broker's metadata may be stale.
const BRIEF_DOUBT: Duration = Duration::from_secs(2);
/// A doubt needs at least this many further observations.
const OBSERVATIONS_MIN: u32 = 4;

/// The requests of a check to the source's leader, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CheckStep {
    Start,
    End,
    LastBatch,
    /// A fetch for the search of the partition's [`Rereader`].
    Reread,
    /// A fetch for its proof.
    Prove,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CopyStage {
    Resting,
    Locating,
    Checking(CheckStep),
    /// Waits for the header of the last local batch.
    Reading,
    Comparing,
    /// Is overtaken, and waits to learn whether the missed records were consumed.
    Surveying,
    /// The checks have passed.
    Fetching(FetchClass),
    /// Waits until the image shows the stop.
    Stopping(MirrorStop),
}

/// The reason for another check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Setback {
    /// The host reports failed calls by address.
    Unreachable,
    Refused(i16),
    Malformed,
    Local(&'static str),
    /// The partition stops if this lasts.
    Suspected(StopCause),
}

impl fmt::Display for Setback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Unreachable => f.write_str("its leader at the source does not answer"),
            Self::Refused(code) => match ErrorCode::from_code(code) {
                Some(error @ ErrorCode::TopicAuthorizationFailed) => {
                    write!(f, "the source answers {}: allow READ on the topic there", error.name())
                }
                Some(error) => write!(f, "the source answers {}", error.name()),
                None => write!(f, "the source answers with error code {code}"),
            },
            Self::Malformed => f.write_str("the source's response is malformed or incomplete"),
            Self::Local(text) => f.write_str(text),
            Self::Suspected(_) => {
                f.write_str("the source fails a check, and the copy will stop if that lasts")
            }
        }
    }
}

/// Evidence for a stop. Time counts only while the source keeps repeating it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Doubt {
    pub(super) cause: StopCause,
    seen_at: Instant,
    lasted: Duration,
}

impl Doubt {
    /// Adds an observation. Returns whether the partition has to stop.
    pub(super) fn confirm(
        doubt: &mut Option<Self>,
        now: Instant,
        cause: StopCause,
        wait: Duration,
    ) -> bool {
        use StopCause::{Damaged, Missing, OtherCluster, Truncated};
        let may_heal = matches!(cause, Damaged | Missing | OtherCluster | Truncated);
        let wait = if may_heal { wait } else { wait.min(BRIEF_DOUBT) };
        let lasted = doubt.filter(|it| it.cause == cause).map_or(Duration::ZERO, |it| {
            it.lasted + now.since(it.seen_at).min(wait / OBSERVATIONS_MIN)
        });
        *doubt = Some(Self { cause, seen_at: now, lasted });
        lasted >= wait
    }
}

/// The source's log start offset and high watermark, as of a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceBounds {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) at: Instant,
}

/// Only a log start that is known to belong to the copied log may delete records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StartEvidence {
    /// The answer to ListOffsets in the current check.
    pub(super) listed: Offset,
    /// Reported by name while the copy was proven. The next check can confirm it.
    pub(super) claimed: Offset,
    pub(super) trusted: Offset,
    /// When a check is due to learn or to confirm a later start.
    pub(super) check_at: Option<Instant>,
    /// Set if the last check has matched a topic id or a batch, or had an empty log.
    pub(super) is_proven: bool,
}

#[derive(Debug)]
pub(super) struct PartitionCopy {
    pub(super) topic: Arc<CopiedTopic>,
    pub(super) task: CopyTask,
    pub(super) own_epoch: LeaderEpoch,
    pub(super) stage: CopyStage,
    /// The token of the last call or read in this stage; 0 if its result must be ignored.
    pub(super) awaited: u64,
    pub(super) wake_at: Option<Instant>,
    /// The number of times in a row that the local log has been polled.
    pub(super) polls: u32,
    /// The source's leader. It changes only in [`CopyStage::Locating`].
    pub(super) leader: (NodeId, LeaderEpoch),
    pub(super) has_same_id: bool,
    pub(super) checked_at: Instant,
    /// The log end once the held batches are appended.
    pub(super) end: Offset,
    /// The next offset to fetch.
    pub(super) position: Offset,
    /// Set until an empty log has fetched batches.
    pub(super) is_blank: bool,
    /// When this leader last fetched into an empty log.
    pub(super) blank_at: Option<Instant>,
    /// The newest batch that this leader has read or appended.
    pub(super) last_batch: Option<BatchHeader>,
    /// A batch that the source had at the last check or in a later fetch.
    pub(super) source_batch: Option<BatchHeader>,
    /// Set if the source's last batch has not fitted into the size of ours.
    pub(super) needs_wide_probe: bool,
    /// The tokens of the held responses with batches for this log, oldest first.
    pub(super) held: Vec<u64>,
    /// The token of the last response with records. The lowest goes first in a request.
    pub(super) served: u64,
    /// Set once a fetch has answered in this stage. A session then omits only unchanged offsets.
    pub(super) is_answered: bool,
    /// The offsets that the source has gained during a catch-up, and that are still to be appended.
    pub(super) growth: u64,
    pub(super) source: Option<SourceBounds>,
    pub(super) starts: StartEvidence,
    pub(super) ends: SourceEnds,
    pub(super) rereader: Rereader,
    taken_at: Instant,
    pub(super) failures: u32,
    pub(super) setback: Option<Setback>,
    pub(super) doubt: Option<Doubt>,
}

fn age(now: Now, time: Timestamp) -> Duration {
    Duration::from_millis(now.timestamp.get().saturating_sub(time.get()).max(0).unsigned_abs())
}

impl PartitionCopy {
    pub(super) fn new(now: Instant, topic: Arc<CopiedTopic>) -> Self {
        Self {
            topic,
            task: CopyTask::Idle,
            own_epoch: LeaderEpoch::UNKNOWN,
            stage: CopyStage::Resting,
            awaited: 0,
            wake_at: None,
            polls: 0,
            leader: (NodeId::new(-1), LeaderEpoch::UNKNOWN),
            has_same_id: false,
            checked_at: now,
            end: Offset::ZERO,
            position: Offset::ZERO,
            is_blank: false,
            blank_at: None,
            last_batch: None,
            source_batch: None,
            needs_wide_probe: false,
            held: Vec::new(),
            served: 0,
            is_answered: false,
            growth: 0,
            source: None,
            starts: StartEvidence::default(),
            ends: SourceEnds::default(),
            rereader: Rereader::default(),
            taken_at: now,
            failures: 0,
            setback: None,
            doubt: None,
        }
    }

    pub(super) fn recovered(&mut self) {
        (self.failures, self.setback, self.doubt) = (0, None, None);
    }

    /// The source's offsets, given the time of the last fetch of the leader's session.
    pub(super) fn bounds(&self, session_at: Instant) -> Option<SourceBounds> {
        let is_in_session = self.stage == CopyStage::Fetching(FetchClass::Live) && self.is_answered;
        self.source.map(|it| {
            if is_in_session { SourceBounds { at: it.at.max(session_at), ..it } } else { it }
        })
    }

    /// Takes offsets that are known to belong to the copied log.
    pub(super) fn observe(&mut self, bounds: Option<SourceBounds>) {
        self.source = bounds;
        if let Some(bounds) = bounds {
            self.ends.note(bounds.end, bounds.at);
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        self.source.is_some_and(|it| self.position < it.end)
    }

    pub(super) fn fitting_class(&self, now: Instant) -> FetchClass {
        let is_recent =
            self.ends.reached(self.position).is_some_and(|it| now.since(it) <= LIVE_LAG_MAX);
        if self.is_behind() && !is_recent { FetchClass::CatchUp } else { FetchClass::Live }
    }

    /// The lag of a log that ends at `offset`. `newest` is the timestamp of its newest record.
    pub(super) fn lag(&self, now: Now, offset: Offset, newest: Option<Timestamp>) -> Duration {
        if let Some(at) = self.ends.reached(offset) {
            return now.instant.since(at);
        }
        let newest = self.last_batch.map(|it| it.max_timestamp).or(newest);
        let newest = newest.filter(|it| it.get() > 0 && *it <= now.timestamp);
        age(now, newest.unwrap_or(self.topic.since)).max(now.instant.since(self.taken_at))
    }

    /// Whether the source may have dropped tombstones or markers for records of this copy. Any such
    /// tombstone was still there when the copy began.
    pub(super) fn may_miss_tombstones(&self, now: Now) -> bool {
        self.topic.tombstones_last.filter(|_| !self.is_blank).is_some_and(|retention| {
            let copy_age =
                self.blank_at.map_or(age(now, self.topic.since), |it| now.instant.since(it));
            self.lag(now, self.position, None).min(copy_age) >= retention
        })
    }
}
