//! The consumer protocol (KIP-848): the broker assigns partitions, and members learn of them
//! through heartbeats.

use std::collections::BTreeSet;

use super::{Member, MemberRequest, REBALANCE_MILLIS, TOPIC};
use crate::client::{View, Wants, response};
use crate::protocol::Array;
use crate::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};

const VERSION: i16 = 1;
const LEAVE_EPOCH: i32 = -1;

impl Member {
    /// Sends a heartbeat. Returns false if none is due.
    pub(super) fn ask_consumer(
        &mut self,
        view: &mut View<'_>,
        wants: &mut Wants,
        is_due: bool,
    ) -> bool {
        if !is_due && self.epoch != 0 && !self.leaves {
            return false;
        }
        self.beat_at = view.now;
        if self.id.is_empty() {
            self.id = format!("{}-{}", self.client, view.now);
        }
        // Sometimes send a full heartbeat, with all fields set. If the response with an assignment
        // was lost, only a full heartbeat makes the broker send that assignment again.
        let says_all = self.epoch == 0 || view.prng.percent(50);
        let (id, indexes) = (self.id.clone(), self.positions.keys().copied().collect::<Vec<_>>());
        let (topic_id, _) = self.topic.expect("asked for first");
        let owned = [TopicPartitions { topic_id, partitions: Array::new(&indexes) }];
        let owned = if indexes.is_empty() { Array::EMPTY } else { Array::new(&owned) };
        let rebalance_millis = REBALANCE_MILLIS * view.model.pace() as i32;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group,
            member_id: &id,
            member_epoch: if self.leaves { LEAVE_EPOCH } else { self.epoch },
            rebalance_timeout_ms: if says_all { rebalance_millis } else { -1 },
            subscribed_topic_names: says_all.then_some(Array::new(&[TOPIC])),
            topic_partitions: Some(owned),
            ..Default::default()
        };
        self.ask(wants, VERSION, &request, MemberRequest::Heartbeat);
        true
    }

    /// Accepts the broker's assignment. The member may commit before it gives up partitions.
    pub(super) fn heartbeat_answered(
        &mut self,
        view: &mut View<'_>,
        frame: &[u8],
        correlation: i32,
    ) -> Result<(), String> {
        let answer: ConsumerGroupHeartbeatResponse<'_> = response(frame, VERSION, correlation)?;
        if !self.is_fine(answer.error_code)? {
            return Ok(());
        }
        if self.leaves {
            self.left(view);
            return Ok(());
        }
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.iter();
            let assigned: BTreeSet<i32> = topics.flat_map(|topic| topic.partitions).collect();
            let gives_up = self.positions.keys().any(|partition| !assigned.contains(partition));
            self.commits_first = gives_up && view.prng.percent(60);
            self.assign(view, assigned);
        }
        Ok(())
    }
}
