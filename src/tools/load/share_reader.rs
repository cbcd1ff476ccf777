//! A share consumer that accepts every record: one ShareFetch in flight per leader, which carries
//! the acknowledgements for the response before it.

use std::collections::{BTreeMap, BTreeSet};

use super::consumer::{ConsumerRules, RETRY_AFTER, observe};
use super::link::Request;
use super::observed::{Fault, Observed};
use super::share_session::{
    AcknowledgeType, AcknowledgedRange, ShareFetchLimits, ShareSession, SharedPartition,
};
use super::topology::Topic;
use crate::protocol::messages::share_fetch::{PartitionData, ShareFetchResponse};
use crate::protocol::{ErrorCode, Writer, write_request};
use crate::record::Batches;
use crate::types::{Instant, Offset};

/// The share consumers of one group that read one topic.
///
/// A share group gets each record once. To read a topic repeatedly, the team joins a new group for
/// each pass.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareTeam {
    /// The prefix of the team's group ids.
    pub name: String,
    pub topic: usize,
    /// The end offset of each partition that has records to read at the start.
    pub ends: BTreeMap<i32, Offset>,
}

impl ShareTeam {
    /// The number of groups that exist beyond the current pass, so that no pass waits for its group.
    pub const PASSES_AHEAD: usize = 3;

    pub fn group_id(&self, pass: usize) -> String {
        format!("{}-{pass}", self.name)
    }
}

/// A consumer's state for one node.
#[derive(Debug)]
struct ShareLeader {
    id: i32,
    /// The consumer's partitions that this node leads.
    partitions: BTreeSet<SharedPartition>,
    session: ShareSession,
    /// End of the backoff after an error response.
    paused_until: Instant,
}

#[derive(Debug)]
pub(super) struct ShareReader {
    /// The index of its team in the run.
    pub(super) team: usize,
    group: String,
    member: String,
    partitions: Vec<i32>,
    leaders: Vec<ShareLeader>,
}

impl ShareReader {
    pub(super) fn new(team: usize, group: String, member: String, partitions: Vec<i32>) -> Self {
        Self { team, group, member, partitions, leaders: Vec::new() }
    }

    pub(super) fn nodes_len(&self) -> usize {
        self.leaders.len()
    }

    /// Updates the partition leaders. Returns the ids of the nodes not seen before.
    pub(super) fn lead(&mut self, topic: &Topic) -> Vec<i32> {
        let known = self.leaders.len();
        self.leaders.iter_mut().for_each(|leader| leader.partitions.clear());
        for &index in &self.partitions {
            let Some(&id @ 0..) = topic.leaders.get(index as usize) else { continue };
            let at = self.leaders.iter().position(|leader| leader.id == id).unwrap_or_else(|| {
                self.leaders.push(ShareLeader {
                    id,
                    partitions: BTreeSet::new(),
                    session: ShareSession::new(&self.group, &self.member),
                    paused_until: Instant::new(0),
                });
                self.leaders.len() - 1
            });
            self.leaders[at].partitions.insert((topic.id, index));
        }
        self.leaders[known..].iter().map(|leader| leader.id).collect()
    }

    /// Moves to another group. The caller closes the connections, which ends the old sessions.
    pub(super) fn join(&mut self, group: String) {
        for leader in &mut self.leaders {
            leader.session = ShareSession::new(&group, &self.member);
        }
        self.group = group;
    }

    /// Returns the earliest time for the next fetch from a node, or `None` if it leads no partition.
    pub(super) fn next_at(&self, node: usize) -> Option<Instant> {
        let leader = &self.leaders[node];
        (!leader.partitions.is_empty()).then_some(leader.paused_until)
    }

    /// Encodes the next request for a node into the empty `frame`.
    pub(super) fn request(
        &mut self,
        mut frame: Writer,
        node: usize,
        (limits, version): (ShareFetchLimits, i16),
        (correlation, now): (i32, Instant),
    ) -> Request {
        let ShareLeader { session, partitions, .. } = &mut self.leaders[node];
        session.fetch(partitions, (limits, version), |request| {
            write_request(&mut frame, correlation, Some(super::CLIENT_ID), version, request)
                .expect("names are far below the limits");
        });
        Request { frame, batches: Vec::new(), correlation, is_answered: true, made_at: now }
    }

    /// Handles a response. Returns true if leaders may have changed.
    pub(super) fn answered(
        &mut self,
        node: usize,
        response: &ShareFetchResponse<'_>,
        now: Instant,
        rules: &ConsumerRules,
        observed: &mut Observed,
    ) -> bool {
        let ShareLeader { session, paused_until, .. } = &mut self.leaders[node];
        let mut codes = Vec::new();
        if response.error_code == 0 {
            codes.extend(session.fetched(response).iter().map(|it| it.code).filter(|it| *it != 0));
        } else {
            session.reset(response.error_code);
            codes.push(response.error_code);
        }
        for topic in response.responses.iter().filter(|_| response.error_code == 0) {
            for data in topic.partitions {
                codes.extend((data.error_code != 0).then_some(data.error_code));
                observe_acquired(&data, now, rules, observed);
                for acquired in data.acquired_records {
                    session.acknowledge(AcknowledgedRange {
                        partition: (topic.topic_id, data.partition_index),
                        offsets: acquired.first_offset..acquired.last_offset.saturating_add(1),
                        kind: AcknowledgeType::Accept,
                    });
                }
            }
        }
        for code in &codes {
            observed.fault(Fault::Refused(*code));
            *paused_until = now.after(RETRY_AFTER);
        }
        !codes.is_empty()
    }

    pub(super) fn disconnected(&mut self, node: usize) {
        self.leaders[node].session.reset(ErrorCode::NetworkException.code());
    }
}

/// Measures the acquired records. A batch may hold others, which belong to other consumers.
fn observe_acquired(
    data: &PartitionData<'_>,
    now: Instant,
    rules: &ConsumerRules,
    observed: &mut Observed,
) {
    let acquired: Vec<_> = data.acquired_records.iter().collect();
    for batch in Batches::new(data.records.bytes()) {
        let header = batch.header();
        let (first, last) = (header.base_offset.get(), header.last_offset().get());
        let ahead = &acquired[acquired.partition_point(|it| it.last_offset < first)..];
        for it in ahead.iter().take_while(|it| it.first_offset <= last) {
            if !header.attributes.is_control() {
                let offsets = it.first_offset.max(first)..=it.last_offset.min(last);
                observe(&batch, offsets, now, rules, observed);
            }
        }
    }
}
