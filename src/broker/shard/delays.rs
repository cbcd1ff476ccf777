//! Divides a latency among its causes, and names the culprit. Objectives, the slow log and `top` all
//! take their explanations from here.

use core::net::SocketAddr;
use std::collections::VecDeque;

use crate::metrics::{Blame, ByCause, Circumstances, DelayCause, Stamps, Suspects, Times};
use crate::partition::AppendRun;
use crate::types::Instant;

/// A core that does not poll for this long counts as busy.
const BUSY_NANOS_MIN: u64 = 1_000_000;
const BUSY_SPANS_KEPT: usize = 64;
/// A new sample makes up 1/8 of the usual commit time.
const COMMIT_SMOOTHING: u64 = 8;

/// A request whose response is ready.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredRequest {
    pub(super) stamps: Stamps,
    pub(super) times: Times,
    pub(super) suspects: Suspects,
    /// See [`Session::pressure`](crate::gate::Session::pressure).
    pub(super) pressure: Option<(Instant, Blame)>,
    /// The throttle time in the response.
    pub(super) quota_nanos: u64,
}

/// A consumer's fetch whose response is ready.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredFetch {
    pub(super) consumer: SocketAddr,
    pub(super) arrived: Instant,
    pub(super) answered: Instant,
    /// See [`RequestWatch::lingered_nanos`](crate::request::RequestWatch::lingered_nanos).
    pub(super) lingered_nanos: u64,
    pub(super) throttled_until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Delays {
    /// The start and end of times in which the core was busy or did not run, the newest first.
    busy_spans: VecDeque<(u64, u64)>,
    /// The smoothed commit time of requests that met no checkpoint.
    usual_commit_nanos: u64,
}

impl Delays {
    #[inline]
    pub(super) fn was_busy(&mut self, end: Instant, nanos: u64) {
        if nanos >= BUSY_NANOS_MIN {
            self.add_busy_span(end.get().saturating_sub(nanos), end.get());
        }
    }

    fn add_busy_span(&mut self, start: u64, now: u64) {
        let spans = &mut self.busy_spans;
        // Drop the span that is shortest for its age, so that a stall outlasts the turns after it.
        let staleness = |(start, end): (u64, u64)| now.saturating_sub(end) / (end - start).max(1);
        if spans.len() == BUSY_SPANS_KEPT
            && let Some(at) = (0..spans.len()).max_by_key(|at| staleness(spans[*at]))
        {
            spans.remove(at);
        }
        spans.push_front((start, now));
    }

    #[inline]
    pub(super) fn note_commit(&mut self, stamps: &Stamps, times: &Times) {
        if times.commit > 0 && stamps.checkpoint_until <= stamps.received {
            let rest = self.usual_commit_nanos * (COMMIT_SMOOTHING - 1);
            self.usual_commit_nanos = (rest + times.commit) / COMMIT_SMOOTHING;
        }
    }

    /// The two longest busy times between two instants. A request needs the core about twice, so
    /// further ones have only overlapped with its other waits.
    fn busy_nanos(&self, from: Instant, to: Instant) -> u64 {
        let (from, to) = (from.get(), to.get());
        let recent = self.busy_spans.iter().take_while(|(_, end)| *end > from);
        let overlaps = recent.map(|(start, end)| to.min(*end).saturating_sub(from.max(*start)));
        let longest =
            overlaps.fold([0, 0], |[first, second], it| [first.max(it), second.max(first.min(it))]);
        longest.iter().sum()
    }

    pub(super) fn explain(&self, request: &AnsweredRequest) -> (ByCause, Blame) {
        let AnsweredRequest { stamps, times, suspects, .. } = request;
        let met_checkpoint = stamps.checkpoint_until > stamps.received;
        let circumstances = Circumstances {
            usual_commit_nanos: met_checkpoint.then_some(self.usual_commit_nanos),
            awaits_followers: suspects.awaits_followers,
            quota_nanos: request.quota_nanos,
            busy_nanos: self.busy_nanos(stamps.received, Instant::new(u64::MAX)),
        };
        let mut nanos = circumstances.explain(times);
        // Time in the socket belongs to the cause of the back-pressure, if there was any.
        if let Some((until, blame)) = request.pressure {
            let (from, to) = (stamps.arrived(), until.min(stamps.received));
            let held = nanos_between(from, to).saturating_sub(self.busy_nanos(from, to));
            nanos[DelayCause::Core as usize] -= held;
            nanos[blame.cause as usize] += held;
            if blame.node.is_some() && held > (times.total() + request.quota_nanos) / 2 {
                return (nanos, blame);
            }
        }
        (nanos, suspects.blame(DelayCause::greatest(&nanos)))
    }

    /// Divides the time from the append of `run` to its delivery.
    pub(super) fn explain_delivery(&self, run: &AppendRun, fetch: &AnsweredFetch) -> ByCause {
        let [stored, visible] = [run.stored, run.visible].map(|it| it.unwrap_or(fetch.answered));
        let wanted = Instant::new(fetch.arrived.get() + fetch.lingered_nanos);
        let (mut nanos, mut from) = (ByCause::default(), run.appended());
        for (cause, end) in [
            (DelayCause::Disk, stored),
            (DelayCause::Replication, visible),
            (DelayCause::Quota, fetch.throttled_until.unwrap_or(visible)),
            (DelayCause::Consumer, wanted),
            (DelayCause::Core, fetch.answered),
        ] {
            let to = end.min(fetch.answered).max(from);
            let busy = self.busy_nanos(from, to);
            nanos[cause as usize] += nanos_between(from, to).saturating_sub(busy);
            nanos[DelayCause::Core as usize] += busy;
            from = to;
        }
        nanos
    }
}

#[inline]
pub(super) fn nanos_between(from: Instant, to: Instant) -> u64 {
    to.get().saturating_sub(from.get())
}
