//! Fetch sessions of followers, one per connection. Unlike a consumer's session, a follower's
//! session does not read all its partitions for each request. It reads only the partitions that are
//! marked as due: those that the request names, that reported a change, or that were not idle at
//! the last response.

use super::OperationId;
use super::fetch_session::{EPOCH_FINAL, EPOCH_INITIAL, SessionError};
use super::leading::FollowerWake;
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest};
use crate::replication::{FetchPosition, FollowerId};
use crate::types::{ConnectionId, LeaderEpoch, Map, Offset, PartitionIndex, TopicPartition};

/// Maximum partitions in all sessions of a shard, about 64 MiB.
const PARTITIONS_MAX: usize = 1 << 19;
/// Maximum bytes read for a follower whose disk is full. Such a follower requests 0 bytes, but may
/// still accept transaction markers and coordinator records.
const FULL_FOLLOWER_BYTES: u64 = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct SessionPartition {
    pub(crate) position: FetchPosition,
    pub(crate) bytes_max: u64,
    /// The log start offset and the high watermark of the last response.
    pub(crate) told: Option<(Offset, Offset)>,
    /// Index of the partition's item in the pending fetch.
    pub(crate) item: Option<usize>,
    /// Size of the partition's last read, if it was dropped because it did not fit into the
    /// response.
    pub(crate) backlog_bytes: u64,
    /// Number of the last request that returned records of this partition. The least recently
    /// served partition is read first.
    pub(crate) served: u64,
    is_due: bool,
}

#[derive(Debug, Default)]
pub struct FollowerSession {
    /// 0 if the follower wants no session.
    pub(crate) id: i32,
    epoch: i32,
    pub(crate) follower: FollowerId,
    pub(crate) requests: u64,
    pub(crate) pending: Option<OperationId>,
    pub(crate) partitions: Map<TopicPartition, SessionPartition>,
    due: Vec<TopicPartition>,
}

impl FollowerSession {
    pub(crate) fn set_due(&mut self, id: TopicPartition) {
        let partition = self.partitions.get_mut(&id);
        if partition.is_some_and(|it| !std::mem::replace(&mut it.is_due, true)) {
            self.due.push(id);
        }
    }

    /// The partitions to read, in the order in which they get room in the response.
    pub(crate) fn take_due(&mut self) -> Vec<(u64, TopicPartition)> {
        let due = self.due.drain(..).filter_map(|id| {
            let partition = self.partitions.get_mut(&id)?;
            std::mem::take(&mut partition.is_due).then_some((partition.served, id))
        });
        let mut due: Vec<_> = due.collect();
        due.sort_unstable();
        due
    }

    /// Resets `backlog_bytes` of the partitions that are due to be read. Call after an empty
    /// response. Otherwise the response space reserved for these partitions would keep other
    /// partitions out of the next response too.
    pub(crate) fn forget_backlogs(&mut self) {
        for id in &self.due {
            self.partitions.entry(*id).and_modify(|partition| partition.backlog_bytes = 0);
        }
    }

    fn set(&mut self, id: TopicPartition, wanted: &FetchPartition) {
        let position = FetchPosition {
            leader_epoch: LeaderEpoch::new(wanted.current_leader_epoch),
            offset: Offset::new(wanted.fetch_offset),
            durable: Some(Offset::new(wanted.millstream_durable_offset)).filter(|it| it.get() >= 0),
            last_epoch: LeaderEpoch::new(wanted.last_fetched_epoch),
            log_start: Offset::new(wanted.log_start_offset),
            lacks_space: wanted.partition_max_bytes == 0,
        };
        let partition = self.partitions.entry(id).or_default();
        let before = std::mem::replace(&mut partition.position, position);
        // Resend the offsets if the follower's leader epoch or disk-full state has changed, because
        // the follower has then ignored the previous response.
        partition.told.take_if(|_| {
            before.leader_epoch != position.leader_epoch
                || before.lacks_space != position.lacks_space
        });
        partition.bytes_max = match position.lacks_space {
            true => FULL_FOLLOWER_BYTES,
            false => u64::try_from(wanted.partition_max_bytes).unwrap_or(1),
        };
        self.set_due(id);
    }

    fn apply(&mut self, request: &FetchRequest<'_>) {
        let id = |topic, index| TopicPartition { topic, partition: PartitionIndex::new(index) };
        for topic in request.topics {
            for wanted in topic.partitions {
                self.set(id(topic.topic_id, wanted.partition), &wanted);
            }
        }
        for topic in request.forgotten_topics_data {
            for index in topic.partitions {
                self.partitions.remove(&id(topic.topic_id, index));
            }
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.requests += 1;
    }
}

#[derive(Debug, Default)]
pub struct FollowerSessions {
    sessions: Map<ConnectionId, FollowerSession>,
    last_id: i32,
    /// Fetches to resume at the end of the event loop iteration. Reading only then lets one
    /// response carry all appends of the iteration.
    pub woken: Vec<OperationId>,
}

impl FollowerSessions {
    pub(crate) fn is_fetching(&self, connection: ConnectionId) -> bool {
        self.sessions.get(&connection).is_some_and(|session| session.pending.is_some())
    }

    pub(crate) fn of(&mut self, connection: ConnectionId) -> &mut FollowerSession {
        self.sessions.get_mut(&connection).expect("a pending fetch has its session")
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId) {
        self.sessions.remove(&connection);
    }

    /// Removes the session of a connection that moves to another shard.
    pub fn take(&mut self, connection: ConnectionId) -> Option<FollowerSession> {
        self.sessions.remove(&connection)
    }

    /// Adopts a session from another shard. Marks all its partitions to be read again: until a
    /// partition is read from here, it sends its change notifications to the old shard.
    pub fn adopt(&mut self, connection: ConnectionId, mut session: FollowerSession) {
        let ids: Vec<TopicPartition> = session.partitions.keys().copied().collect();
        ids.into_iter().for_each(|id| session.set_due(id));
        self.sessions.insert(connection, session);
    }

    pub fn retain(&mut self, is_open: impl Fn(ConnectionId) -> bool) {
        self.sessions.retain(|connection, _| is_open(*connection));
    }

    /// Applies a fetch request to the connection's session, and records `operation` as its pending
    /// fetch.
    pub(crate) fn request(
        &mut self,
        connection: ConnectionId,
        follower: FollowerId,
        request: &FetchRequest<'_>,
        operation: OperationId,
    ) -> Result<(), SessionError> {
        let is_full = matches!(request.session_epoch, EPOCH_INITIAL | EPOCH_FINAL);
        if is_full {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            let id = if request.session_epoch == EPOCH_FINAL { 0 } else { self.last_id };
            self.sessions
                .insert(connection, FollowerSession { id, follower, ..Default::default() });
        }
        let session = self.sessions.get_mut(&connection);
        let session = session
            .filter(|it| is_full || (it.id == request.session_id && it.follower == follower))
            .ok_or(SessionError::NotFound)?;
        if !is_full && session.epoch != request.session_epoch {
            return Err(SessionError::Epoch);
        }
        let before = session.partitions.len();
        session.apply(request);
        session.pending = Some(operation);
        if session.partitions.len() > before
            && self.sessions.values().map(|it| it.partitions.len()).sum::<usize>() > PARTITIONS_MAX
        {
            self.remove(connection);
            return Err(SessionError::NotFound);
        }
        self.woken.push(operation);
        Ok(())
    }

    pub fn wake(&mut self, wake: FollowerWake) {
        let Some(session) = self.sessions.get_mut(&wake.watcher.connection) else { return };
        session.set_due(wake.id);
        let pending = session.pending.filter(|it| wake.is_urgent && !self.woken.contains(it));
        self.woken.extend(pending);
    }
}
