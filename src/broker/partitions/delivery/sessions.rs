//! Share sessions: the partitions that a member fetches from this broker, and the epoch of its next
//! request. A session ends when its member closes or replaces it, or with the connection that
//! opened it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ShareHolder;
use crate::coordinator::share::ShareFailure;
use crate::protocol::ErrorCode;
use crate::types::{ConnectionId, ShardId, TopicPartition};

pub const OPENING_EPOCH: i32 = 0;
pub const CLOSING_EPOCH: i32 = -1;
/// Limits on the partitions of one session and of all sessions. They need not exist, so the
/// metadata does not bound them.
pub const SESSION_PARTITIONS_MAX: usize = 20_000;
const ALL_PARTITIONS_MAX: usize = 1_000_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ShareSessionKey {
    pub group: Arc<str>,
    pub member: Arc<str>,
}

/// Names a connection on all shards: its shard and id when it opened its first session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SessionOwner {
    pub shard: ShardId,
    pub connection: ConnectionId,
}

#[derive(Debug)]
pub enum ShareSessionCall {
    /// Replaces the member's session, if it has one. The member keeps its records.
    Open { owner: SessionOwner, partitions: Vec<TopicPartition> },
    /// Checks and raises the epoch, and changes the partitions. With [`CLOSING_EPOCH`], only checks
    /// that the session exists.
    Continue { epoch: i32, added: Vec<TopicPartition>, forgotten: Vec<TopicPartition> },
    /// Removes the session with this serial number. The caller has released its records.
    Close { serial: u64 },
}

/// A session after a request's changes.
#[derive(Clone, Debug)]
pub struct ShareSessionView {
    /// Later sessions have higher numbers.
    pub serial: u64,
    /// The serial number of the session with which the group returned to this broker after having
    /// had none. Its offsets may have been altered or deleted in between.
    pub generation: u64,
    pub partitions: Arc<[TopicPartition]>,
    /// The number of partitions, at the end of `partitions`, that the request has added.
    pub added: usize,
    /// The group's lock duration.
    pub lock: Duration,
}

/// A session whose records must be released.
#[derive(Debug)]
pub struct EndedSession {
    pub group: Arc<str>,
    pub holder: ShareHolder,
    pub partitions: Arc<[TopicPartition]>,
}

#[derive(Debug)]
struct ShareSession {
    serial: u64,
    generation: u64,
    owner: SessionOwner,
    next_epoch: i32,
    /// In the order in which they were added.
    partitions: Arc<[TopicPartition]>,
    known: BTreeSet<TopicPartition>,
}

impl ShareSession {
    fn view(&self, added: usize, lock: Duration) -> ShareSessionView {
        let Self { serial, generation, .. } = *self;
        ShareSessionView {
            serial,
            generation,
            partitions: Arc::clone(&self.partitions),
            added,
            lock,
        }
    }

    /// Returns the number of partitions that are new.
    fn update(&mut self, mut added: Vec<TopicPartition>, forgotten: &[TopicPartition]) -> usize {
        added.retain(|id| self.known.insert(*id));
        let removed = forgotten.iter().filter(|id| self.known.remove(id)).count();
        if added.is_empty() && removed == 0 {
            return 0;
        }
        added.retain(|id| self.known.contains(id));
        let kept = self.partitions.iter().filter(|id| self.known.contains(id));
        self.partitions = kept.chain(&added).copied().collect();
        added.len()
    }
}

/// All share sessions of a broker.
#[derive(Debug, Default)]
pub struct ShareSessions {
    by_key: BTreeMap<ShareSessionKey, ShareSession>,
    by_owner: BTreeMap<(SessionOwner, u64), ShareSessionKey>,
    partitions: usize,
    last_serial: u64,
}

impl ShareSessions {
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn clear(&mut self) {
        *self = Self { last_serial: self.last_serial, ..Self::default() };
    }

    /// Serves a call. `lock` is the group's lock duration, which the view repeats.
    ///
    /// # Errors
    ///
    /// The session is missing or at another epoch, or a limit is reached.
    pub fn serve(
        &mut self,
        key: &ShareSessionKey,
        call: ShareSessionCall,
        sessions_max: usize,
        lock: Duration,
    ) -> Result<ShareSessionView, ShareFailure> {
        match call {
            ShareSessionCall::Open { owner, partitions } => {
                self.open(key, owner, sessions_max)?;
                self.update(key, partitions, &[], lock)
            }
            ShareSessionCall::Continue { epoch: CLOSING_EPOCH, .. } => {
                Ok(self.by_key.get(key).ok_or_else(not_found)?.view(0, lock))
            }
            ShareSessionCall::Continue { epoch, added, forgotten } => {
                let session = self.by_key.get_mut(key).ok_or_else(not_found)?;
                let expected = session.next_epoch;
                if epoch != expected {
                    let message = format!("the share session is at epoch {expected}, not {epoch}");
                    return Err(ShareFailure::new(ErrorCode::InvalidShareSessionEpoch, message));
                }
                session.next_epoch = epoch.checked_add(1).unwrap_or(1);
                self.update(key, added, &forgotten, lock)
            }
            ShareSessionCall::Close { serial } => {
                self.by_key.get(key).filter(|it| it.serial == serial).ok_or_else(not_found)?;
                Ok(self.remove(key).ok_or_else(not_found)?.view(0, lock))
            }
        }
    }

    fn open(
        &mut self,
        key: &ShareSessionKey,
        owner: SessionOwner,
        sessions_max: usize,
    ) -> Result<(), ShareFailure> {
        self.last_serial += 1;
        let serial = self.last_serial;
        let first = ShareSessionKey { group: Arc::clone(&key.group), member: Arc::from("") };
        let of_group = self.by_key.range(first..).next().filter(|it| it.0.group == key.group);
        let generation = of_group.map_or(serial, |(_, session)| session.generation);
        self.remove(key);
        if self.len() >= sessions_max {
            let message = format!(
                "the broker has {sessions_max} share sessions: see group.share.max.share.sessions"
            );
            return Err(ShareFailure::new(ErrorCode::ShareSessionLimitReached, message));
        }
        let (partitions, known) = (Arc::default(), BTreeSet::new());
        let session = ShareSession { serial, generation, owner, next_epoch: 1, partitions, known };
        self.by_owner.insert((owner, serial), key.clone());
        self.by_key.insert(key.clone(), session);
        Ok(())
    }

    fn update(
        &mut self,
        key: &ShareSessionKey,
        added: Vec<TopicPartition>,
        forgotten: &[TopicPartition],
        lock: Duration,
    ) -> Result<ShareSessionView, ShareFailure> {
        let session = self.by_key.get_mut(key).ok_or_else(not_found)?;
        self.partitions -= session.partitions.len();
        let added = session.update(added, forgotten);
        self.partitions += session.partitions.len();
        if session.partitions.len() <= SESSION_PARTITIONS_MAX
            && self.partitions <= ALL_PARTITIONS_MAX
        {
            return Ok(session.view(added, lock));
        }
        self.remove(key);
        let message = format!(
            "a share session may have {SESSION_PARTITIONS_MAX} partitions, and all sessions of a \
             broker {ALL_PARTITIONS_MAX}"
        );
        Err(ShareFailure::new(ErrorCode::ShareSessionLimitReached, message))
    }

    fn remove(&mut self, key: &ShareSessionKey) -> Option<ShareSession> {
        let session = self.by_key.remove(key)?;
        self.by_owner.remove(&(session.owner, session.serial));
        self.partitions -= session.partitions.len();
        Some(session)
    }

    /// Removes the next session that a closed connection has opened.
    pub fn end_next_of(&mut self, owner: SessionOwner) -> Option<EndedSession> {
        let key = self.by_owner.range((owner, 0)..=(owner, u64::MAX)).next()?.1.clone();
        let session = self.remove(&key)?;
        let holder = ShareHolder { member: key.member, session: session.serial };
        Some(EndedSession { group: key.group, holder, partitions: session.partitions })
    }
}

fn not_found() -> ShareFailure {
    let message = "the member has no share session on this broker: open one with epoch 0";
    ShareFailure::new(ErrorCode::ShareSessionNotFound, message)
}
