//! Remembers why groups have rebalanced. The reasons are in memory only, so a new coordinator begins
//! without any.

use std::collections::VecDeque;
use std::sync::Arc;

use super::kind::Kind;
use super::timers::Timer;
use super::{GroupState, Groups, Request};
use crate::types::{Now, Timestamp};

/// Limits on the reasons kept for one partition of `__consumer_offsets`, and for one group.
const REASONS_MAX: usize = 200;
const GROUP_REASONS_MAX: usize = 10;
/// Ids and reasons from clients are cut to this many characters.
const TEXT_CHARS_MAX: usize = 200;

/// The beginning of a rebalance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rebalance {
    pub at: Timestamp,
    /// The client id of the member that caused it, or else its member id. Empty if no member did.
    pub member: String,
    pub reason: &'static str,
    /// The reason that the client has given (KIP-800).
    pub client_reason: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct RebalanceLog(VecDeque<(Arc<str>, Rebalance)>);

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

impl Kind {
    /// A number that rises when a rebalance begins.
    pub(super) fn rebalances_begun(&self) -> i64 {
        match self {
            Self::Classic(group) => {
                i64::from(group.generation)
                    + i64::from(group.state == GroupState::PreparingRebalance)
            }
            Self::Consumer(group) => group.epoch().into(),
            Self::Streams(group) => group.epoch().into(),
            Self::Share(group) => group.epoch().into(),
        }
    }
}

impl Rebalance {
    /// Describes the rebalance that `request` would begin. `is_known` says whether the group has a
    /// member with a given id.
    pub(super) fn by_request(now: Now, request: &Request, is_known: impl Fn(&str) -> bool) -> Self {
        const JOINED: &str = "a member joined";
        const LEFT: &str = "a member left";
        const TOPICS: &str = "the subscribed topics or their partitions changed";
        let beat = |epoch: i32, subscribes: bool| match epoch {
            0 => JOINED,
            ..0 => LEFT,
            _ if subscribes => "a member changed its subscription",
            _ => TOPICS,
        };
        let (member, reason, client_reason) = match request {
            Request::Join(it) if is_known(&it.member_id) => {
                (&*it.client_id, "a member asked for a new assignment", it.reason.as_deref())
            }
            Request::Join(it) => (&*it.client_id, JOINED, it.reason.as_deref()),
            Request::Leave(it) => {
                let first = it.members.first();
                let name = first.map(|it| it.instance_id.as_ref().unwrap_or(&it.member_id));
                (name.map_or("", String::as_str), LEFT, first.and_then(|it| it.reason.as_deref()))
            }
            Request::ConsumerHeartbeat(it) | Request::ScreenedHeartbeat(it, _) => (
                &*it.client_id,
                beat(it.epoch, it.topics.is_some() || it.expression.is_some()),
                None,
            ),
            Request::ShareHeartbeat(it) => {
                (&*it.client_id, beat(it.epoch, it.topics.is_some()), None)
            }
            Request::StreamsHeartbeat(it) if it.epoch > 0 => {
                (&*it.client_id, "a member, a topic or a setting of the group changed", None)
            }
            Request::StreamsHeartbeat(it) => (&*it.client_id, beat(it.epoch, false), None),
            _ => ("", TOPICS, None),
        };
        let client_reason = client_reason.filter(|it| !it.is_empty()).map(cut);
        Self { at: now.timestamp, member: cut(member), reason, client_reason }
    }

    pub(super) fn by_timer(now: Now, timer: &Timer) -> Self {
        let (member, reason) = match timer {
            Timer::Member(_, id) => {
                (&**id, "a member sent no heartbeat within its session timeout")
            }
            Timer::Progress(_, id) => {
                (&**id, "a member did not give up its partitions within the rebalance timeout")
            }
            Timer::Sync(_) => {
                ("", "members did not fetch their assignment within the rebalance timeout")
            }
            Timer::Resolve(_) => ("", "other topics match a subscribed pattern"),
            Timer::Join(_) | Timer::Prune(_) | Timer::Expiration => {
                ("", "the group's topics changed")
            }
        };
        Self { at: now.timestamp, member: cut(member), reason, client_reason: None }
    }
}

impl RebalanceLog {
    pub(super) fn add(&mut self, group: &Arc<str>, rebalance: Rebalance) {
        let mut own = self.0.iter().enumerate().filter(|(_, it)| it.0 == *group);
        let oldest = own.next().map(|(at, _)| at).filter(|_| 1 + own.count() >= GROUP_REASONS_MAX);
        if let Some(at) = oldest.or((self.0.len() >= REASONS_MAX).then_some(0)) {
            self.0.remove(at);
        }
        self.0.push_back((Arc::clone(group), rebalance));
    }
}

impl Groups {
    /// The last rebalances of a group, the oldest first.
    pub fn rebalances(&self, group: &str) -> impl Iterator<Item = &Rebalance> {
        self.rebalances.0.iter().filter(move |it| *it.0 == *group).map(|it| &it.1)
    }

    pub(super) fn rebalances_begun(&self, group: &str) -> i64 {
        self.groups.get(group).map_or(0, |group| group.kind.rebalances_begun())
    }
}
