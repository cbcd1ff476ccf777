//! A member that uses the consumer protocol (KIP-848), which consists of heartbeats only.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use millstream::client::groups::{Membership, committed};
use millstream::client::{ClientError, Cluster, Connection, TopicInfo};
use millstream::protocol::Array;
use millstream::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};

use super::ANSWER_MAX;

/// How long a rebalance waits for partitions that this member has to give up.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
const LEAVE_EPOCH: i32 = -1;

/// A member subscribed to one topic.
pub(super) struct Subscriber {
    connection: Connection,
    group: String,
    pub(super) topic: TopicInfo,
    pub(super) membership: Membership,
    /// The partitions that the member reports as owned to its coordinator.
    pub(super) owned: BTreeSet<i32>,
    pub(super) next_beat: Instant,
}

impl Subscriber {
    /// Creates a member that joins with its first heartbeat. `id` must be unique in the group.
    pub(super) fn new(
        address: &str,
        group: &str,
        topic: &TopicInfo,
        id: String,
    ) -> Result<Self, ClientError> {
        // Wait until the group has a coordinator, which is the only broker.
        committed(&mut Cluster::new(address)?, group)?;
        Ok(Self {
            connection: Connection::open(address, ANSWER_MAX)?,
            group: group.to_owned(),
            topic: topic.clone(),
            membership: Membership { id, generation: 0 },
            owned: BTreeSet::new(),
            next_beat: Instant::now(),
        })
    }

    /// Sends a heartbeat, and returns the assignment if it has changed. The caller must then update
    /// `owned`; the next heartbeat is due immediately.
    pub(super) fn beat(&mut self) -> Result<Option<BTreeSet<i32>>, ClientError> {
        let owned: Vec<i32> = self.owned.iter().copied().collect();
        let partitions =
            [TopicPartitions { topic_id: self.topic.id, partitions: Array::new(&owned) }];
        let topics = [self.topic.name.as_str()];
        let joins = self.membership.generation == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: &self.group,
            member_id: &self.membership.id,
            member_epoch: self.membership.generation,
            rebalance_timeout_ms: if joins { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: joins.then_some(Array::new(&topics)),
            topic_partitions: Some(match owned.is_empty() {
                true => Array::EMPTY,
                false => Array::new(&partitions),
            }),
            ..Default::default()
        };
        let answer = self.connection.call(&request)?;
        let response: ConsumerGroupHeartbeatResponse<'_> = answer.decode()?;
        if response.error_code != 0 {
            let what = format!("heartbeat to group {}", self.group);
            return Err(ClientError::refused(what, response.error_code, response.error_message));
        }
        self.membership.generation = response.member_epoch;
        self.next_beat = Instant::now();
        let assigned = response.assignment.map(|assignment| {
            assignment.topic_partitions.iter().flat_map(|of| of.partitions).collect()
        });
        if assigned.is_none() {
            self.next_beat += Duration::from_millis(response.heartbeat_interval_ms.max(0) as u64);
        }
        Ok(assigned)
    }

    /// Leaves the group; the next heartbeat joins it again.
    pub(super) fn leave(&mut self) -> Result<(), ClientError> {
        self.owned.clear();
        self.membership.generation = LEAVE_EPOCH;
        self.beat()?;
        self.membership.generation = 0;
        self.next_beat = Instant::now();
        Ok(())
    }
}
