//! The roles of replicas in a cluster, and which appends each role accepts.

use core::time::Duration;

use super::append::AppendClass;
use super::barriers::Barriers;
use super::{AppendError, Reply, Store};
use crate::partition::{LeaderTerms, ReplicaRole};
use crate::planted::{Bug, planted};
use crate::record::BatchHeader;
use crate::types::{Instant, Now, Offset, TopicPartition};

/// How long a new leader refuses, with a retriable error, an unknown producer's batch whose
/// sequence is above 0. The producer's first batch may have been refused or lost just before the
/// election, and must not be overtaken (KAFKA-14312). After this time the producer is assumed to
/// have expired, and its batch is accepted.
const AWAITS_FIRST_BATCHES_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Roles {
    pub(super) is_member: bool,
    pub(super) barriers: Barriers,
    pub(super) has_barriers: bool,
    /// `is_member || has_barriers`, so that a standalone broker tests one flag for each append.
    pub(super) checks_appends: bool,
    /// End of the broker's controller session. After it the controller may have elected other
    /// leaders.
    session_until: Instant,
    /// Partitions that have changed while followers waited for them.
    news: Vec<TopicPartition>,
}

impl Store {
    /// Puts the store in cluster mode: partitions added from now on are followers until
    /// [`Store::lead`].
    pub fn join_cluster(&mut self) {
        (self.roles.is_member, self.roles.checks_appends) = (true, true);
    }

    pub fn set_session(&mut self, until: Instant) {
        self.roles.session_until = until;
    }

    /// Whether the broker's controller session is valid. Always true for a standalone broker.
    pub fn has_session(&self, now: Instant) -> bool {
        !self.roles.is_member || now < self.roles.session_until
    }

    /// Turns a sequence or transaction error into a retriable one in two cases:
    ///
    /// - An earlier batch of the producer is missing, and the producer will resend it.
    /// - This leader has no controller session. A newer leader may exist and have the missing
    ///   batches.
    #[cold]
    pub(super) fn soften_refusal(
        &mut self,
        error: AppendError,
        slot: u32,
        header: &BatchHeader,
        now: Now,
    ) -> AppendError {
        use AppendError::{NotInTransaction, OutOfOrder, TransactionOpen};
        let has_session = self.has_session(now.instant);
        let partition = &mut self.partitions[slot as usize];
        if !has_session && matches!(error, OutOfOrder | NotInTransaction | TransactionOpen) {
            partition.producers.refused(header, now);
            return AppendError::NotHere;
        }
        let terms = match partition.replica.role {
            ReplicaRole::Leader(terms) if partition.leader_epoch.get() > 0 => Some(terms),
            _ => None,
        };
        let is_final = error != OutOfOrder
            || !partition.producers.awaits_earlier_batch(header, terms, now)
            || planted(Bug::RefuseSequenceBehindRetry);
        if is_final {
            error
        } else if self.refuses(slot, header.total_bytes()) {
            AppendError::StorageFull
        } else {
            AppendError::AwaitsEarlierBatch
        }
    }

    /// Whether clients and coordinators may append to the partition.
    pub fn leads(&self, slot: u32) -> bool {
        self.partitions[slot as usize].is_leader() && !self.is_truncating(slot)
    }

    /// Makes this replica the leader. Its in-sync followers have the batches before `replicated`.
    ///
    /// # Panics
    ///
    /// During a truncation.
    pub fn lead(&mut self, slot: u32, terms: LeaderTerms, replicated: Offset) {
        assert!(!self.is_truncating(slot), "a leader's log does not shrink");
        self.partitions[slot as usize].replica.role = ReplicaRole::Leader(terms);
        self.set_replicated(slot, Some(replicated));
    }

    /// Lets a standalone broker serve a partition again after [`Store::resign`].
    pub fn lead_alone(&mut self, slot: u32) {
        self.partitions[slot as usize].replica.role = ReplicaRole::Standalone;
        self.partitions[slot as usize].set_replicated(None);
    }

    /// Ends a partition's role when its leader changes. Waiting producers and fetches get
    /// responses, queued fetched batches are dropped, and the high watermark is frozen.
    pub fn resign(&mut self, slot: u32, now: Now) {
        let partition = &mut self.partitions[slot as usize];
        partition.replica.role = ReplicaRole::Follower;
        partition.replica.has_refused_leader_only = false;
        partition.unsettled.end = partition.end().offset;
        let high_watermark = partition.high_watermark().offset;
        self.set_replicated(slot, Some(high_watermark));
        if planted(Bug::KeepWaitingProducers) {
            self.acknowledge_unreplicated(slot);
        }
        self.dismiss_clients(slot, now);
    }

    /// Fails the waiting appends of a partition and wakes its waiting fetches.
    pub fn dismiss_clients(&mut self, slot: u32, now: Now) {
        self.refuse_unreplicated(slot..=slot, AppendError::NotHere);
        self.refuse_queued(slot, now);
        self.wake_all(slot);
    }

    /// Checks whether the partition's role allows an append. Also takes an in-memory producer
    /// snapshot for a later truncation, if one is due.
    #[inline(never)]
    pub(super) fn admit(
        &mut self,
        class: &AppendClass,
        slot: u32,
        header: &BatchHeader,
        reply: Option<Reply>,
        now: Now,
    ) -> Result<(), AppendError> {
        let partition = &mut self.partitions[slot as usize];
        if self.roles.has_barriers {
            let is_led = partition.is_leader() || !self.roles.is_member;
            if let Some(barrier) = self.roles.barriers.of(partition)
                && is_led
                && matches!(class, AppendClass::Ordinary)
            {
                partition.producers.refused(header, now);
                return Err(AppendError::Barred(barrier));
            }
            if !self.roles.is_member {
                // A log that may still be replaced takes no markers. Their coordinator retries.
                return if partition.is_leader() { Ok(()) } else { Err(AppendError::NotHere) };
            }
        }
        partition.set_bookmark();
        if let AppendClass::Follower { .. } = class {
            return if partition.is_leader() { Err(AppendError::NotHere) } else { Ok(()) };
        }
        let is_leader_only = reply.is_some_and(Reply::is_leader_only);
        let has_session = now.instant < self.roles.session_until;
        let error = match partition.replica.role {
            ReplicaRole::Follower if !planted(Bug::AppendOnFollower) => AppendError::NotHere,
            ReplicaRole::Leader(_) if is_leader_only && planted(Bug::LeadWithoutSession) => {
                self.wake_followers(slot);
                return Ok(());
            }
            ReplicaRole::Leader(it) if it.is_stranded || !has_session && it.needs_session => {
                AppendError::NotHere
            }
            ReplicaRole::Leader(it) if it.lacks_in_sync && !is_leader_only => {
                AppendError::NotEnoughReplicas
            }
            // Without a controller session and with too few in-sync followers, this broker may have
            // been replaced as leader without knowing it.
            ReplicaRole::Leader(it) if !has_session && it.lacks_in_sync => AppendError::NotHere,
            ReplicaRole::Leader(_)
                if !has_session && is_leader_only && planted(Bug::RefuseWithoutSession) =>
            {
                AppendError::NotHere
            }
            ReplicaRole::Leader(it)
                if now.instant < it.elected_at.after(AWAITS_FIRST_BATCHES_FOR)
                    && partition.producers.lacks_first_batch(header) =>
            {
                AppendError::AwaitsEarlierBatch
            }
            _ => {
                self.wake_followers(slot);
                return Ok(());
            }
        };
        partition.producers.refused(header, now);
        Err(error)
    }

    /// Queues a notification if followers wait for the partition to change.
    pub fn wake_followers(&mut self, slot: u32) {
        let partition = &mut self.partitions[slot as usize];
        if std::mem::take(&mut partition.replica.is_followed) {
            self.roles.news.push(partition.id);
        }
    }

    pub fn has_news_for_followers(&self) -> bool {
        !self.roles.news.is_empty()
    }

    /// The next partition that has changed while followers waited for it.
    pub fn next_news_for_followers(&mut self) -> Option<TopicPartition> {
        self.roles.news.pop()
    }
}
