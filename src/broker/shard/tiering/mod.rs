//! Hosts the machines of tiered storage: it feeds them the state of the shard, sends their requests
//! to the bucket, and routes the results.

mod backup_age;
mod backups;
mod deletions;
mod history;
mod leading;
mod ownership;
mod questions;
mod read_queue;
mod reading;
mod restarts;
mod schema_copy;
mod trust;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::backup_age::BackupClock;
use self::deletions::Deletions;
use self::leading::HostedLeader;
use self::ownership::Ownership;
use self::questions::TierQuestion;
use self::read_queue::ReadQueue;
use self::restarts::{PendingRestart, Unanswered};
pub(super) use self::schema_copy::SCHEMAS_BACKUP_DISK;
use self::schema_copy::SchemaCopy;
use self::trust::BucketTrust;
use super::coordinators::Coordinators;
use super::images::partitions_of;
use super::replica_host::{Following, Roles};
use super::{Effect, Effects};
use crate::config::{TIERING_SYSTEM, TierMode, TieringSettings, asks_for_tiering};
use crate::controller::BucketSwap;
use crate::metadata::LogIndex;
use crate::metrics::TierMetrics;
use crate::partitions::{Answer, PartitionService, ShardView, TierRequest};
use crate::prng::Prng;
use crate::store::{Destination, Reply};
use crate::tier::{
    BackupWriter, BucketError, BucketOp, BucketResult, ClusterKeys, HistoryWriter, PageCache,
    PageLookup, RemoteReader,
};
use crate::trace::Event;
use crate::types::{Instant, Now, ShardId, TopicPartition, Uuid};

/// The part that waits for the bucket or for the local log.
#[derive(Clone, Copy, Debug)]
enum Recipient {
    /// The hosted leader with this serial number. `is_upload` is set while it counts as one of the
    /// shard's uploads.
    Leader {
        id: TopicPartition,
        serial: u64,
        is_upload: bool,
    },
    /// The restart with this serial number.
    Restart(TopicPartition, u64),
    /// The reader's request with this number.
    Reader(u64),
    /// A lookup in the pages of a manifest.
    Pages(PageLookup),
    Question(u64),
    /// A marker that a leader writes again. If the log refuses it, the next round finds it missing.
    Marker,
    Purge,
    Backup,
    Schemas,
    History,
    Fence,
    OwnerWatch,
    OwnerKeeper,
}

#[derive(Debug, Default)]
pub(super) struct Tiering {
    leaders: BTreeMap<TopicPartition, HostedLeader>,
    leaders_due: BTreeSet<(Instant, TopicPartition)>,
    uploads: usize,
    /// The partitions that wait for their turn to upload.
    upload_queue: VecDeque<TopicPartition>,
    /// Leaders change nothing in the bucket until then, unless a client needs it.
    quiet_until: Instant,
    questions: BTreeMap<u64, TierQuestion>,
    questions_due: BTreeSet<(Instant, u64)>,
    read_queue: ReadQueue,
    pub(super) reader: RemoteReader,
    pages: PageCache,
    restarts: BTreeMap<TopicPartition, PendingRestart>,
    restarts_due: BTreeSet<(Instant, TopicPartition)>,
    trust: BucketTrust,
    ownership: Ownership,
    deletions: Deletions,
    backup: Option<BackupWriter>,
    history: Option<HistoryWriter>,
    /// Only the shard that leads `_schemas` has one.
    schema_copy: Option<Box<SchemaCopy>>,
    /// The backup of the image at this position.
    encoded_metadata: Option<(LogIndex, Vec<u8>)>,
    /// Set once a round of backups has seen a tiered topic, or that the cluster has had one.
    has_backups: bool,
    pub(super) backup_clock: BackupClock,
    recipients: BTreeMap<u64, Recipient>,
    last_number: u64,
    deadline: Option<Instant>,
    /// Answers for the shard to deliver.
    pub(super) answers: VecDeque<(Reply, Answer)>,
}

impl Tiering {
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn reschedule(&mut self) {
        let all = [
            self.leaders_due.first().map(|it| it.0),
            self.questions_due.first().map(|it| it.0),
            self.restarts_due.first().map(|it| it.0),
            self.trust.deadline(),
            self.ownership.deadline(),
            self.deletions.deadline(),
            self.backup.as_ref().and_then(BackupWriter::deadline),
            self.history.as_ref().and_then(HistoryWriter::deadline),
        ];
        self.deadline = all.into_iter().flatten().min();
    }

    /// The next request for the controller.
    pub(super) fn next_swap(&mut self) -> Option<BucketSwap> {
        self.ownership.swaps.pop_front()
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn await_result(&mut self, recipient: Recipient) -> u64 {
        let token = self.next_number();
        self.recipients.insert(token, recipient);
        token
    }
}

/// Removes the first entry of a schedule, if it is due.
fn pop_due<T: Ord>(schedule: &mut BTreeSet<(Instant, T)>, now: Instant) -> Option<T> {
    schedule.first().filter(|(due, _)| *due <= now)?;
    schedule.pop_first().map(|(_, item)| item)
}

/// Refuses the start of a standalone broker whose tiered topics would lose their uploaded records.
/// In a cluster, the controller refuses such a broker.
pub(super) fn obstacle_to_start(view: &ShardView) -> Option<String> {
    let is_exposed = view.settings.tiering.is_none() && !view.cluster.is_member;
    let mut topics = view.image.topics().take_while(|_| is_exposed);
    topics.find(|topic| asks_for_tiering(&topic.settings)).map(|topic| {
        format!(
            "topic {} is tiered, but tiered storage is off: set {TIERING_SYSTEM}=true and \
             remote.log.storage.url",
            topic.name
        )
    })
}

pub(super) struct TieringHost<'a> {
    pub(super) now: Now,
    pub(super) settings: Arc<TieringSettings>,
    pub(super) tiering: &'a mut Tiering,
    pub(super) following: &'a mut Following,
    pub(super) coordinators: &'a Coordinators,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) prng: &'a mut Prng,
    pub(super) effects: &'a mut Effects,
    pub(super) metrics: &'a mut TierMetrics,
}

impl TieringHost<'_> {
    /// Starts to serve.
    pub(super) fn begin(&mut self) {
        self.tiering.quiet_until = self.now.instant.after(self.settings.interval);
        let writer = BackupWriter::new(self.keys(), self.tiering.quiet_until);
        self.tiering.backup.get_or_insert(writer);
        let history = HistoryWriter::new(self.prng.next_u64(), self.tiering.quiet_until);
        self.tiering.history.get_or_insert(history);
        if self.view.shard == ShardId::FIRST {
            self.begin_purge();
        }
        self.begin_checks();
        self.topics_changed(&self.view.image.topics().map(|it| it.id).collect::<Vec<_>>());
    }

    pub(super) fn stop(&mut self) {
        for id in self.tiering.leaders.keys().copied().collect::<Vec<_>>() {
            self.drop_leader(id);
        }
        self.tiering.restarts.clear();
        self.tiering.restarts_due.clear();
    }

    pub(super) fn topics_changed(&mut self, topics: &[Uuid]) {
        self.review_ownership(topics);
        for topic in topics {
            let first = TopicPartition { topic: *topic, ..TopicPartition::default() };
            let hosted = self.tiering.leaders.range(first..).map(|(id, _)| *id);
            let mut ids: BTreeSet<_> = hosted.take_while(|id| id.topic == *topic).collect();
            let entry = self.view.topics.by_id(*topic).filter(|it| it.tiering != TierMode::Off);
            ids.extend(entry.into_iter().flat_map(|it| partitions_of(&it.topic)));
            for id in ids {
                self.review_leader(id);
                self.mark_if_new(id);
            }
        }
        self.report_matching_logs();
    }

    pub(super) fn take_requests(&mut self) {
        for request in core::mem::take(&mut self.service.outbound().tier_requests) {
            match request {
                TierRequest::Ask(id, ask, reply) => self.asked(id, ask, reply),
                TierRequest::SkipUploaded(id) => self.begin_skip(id),
                TierRequest::Claim(id) => self.hurry_leader(id),
            }
        }
    }

    pub(super) fn tick(&mut self) {
        const LEADERS_PER_TURN: usize = 256;
        let now = self.now.instant;
        self.run_ownership();
        self.run_checks();
        for _ in 0..LEADERS_PER_TURN {
            let Some(id) = pop_due(&mut self.tiering.leaders_due, now) else { break };
            self.run_leader(id);
        }
        while let Some(key) = pop_due(&mut self.tiering.questions_due, now) {
            self.give_up(key);
        }
        while let Some(id) = pop_due(&mut self.tiering.restarts_due, now) {
            self.end_restart(id, Err(Unanswered));
        }
        self.run_purge();
        self.run_backup();
        self.run_history();
    }

    /// Whether this is the one shard that does the work of the whole cluster.
    fn acts_for_cluster(&self) -> bool {
        let ShardView { image, identity, shard, cluster, .. } = self.view;
        let first_broker = image.brokers.values().find(|it| !it.is_fenced).map(|it| it.id);
        *shard == ShardId::FIRST
            && self.service.store().has_session(self.now.instant)
            && (!cluster.is_member || first_broker == Some(identity.node))
    }

    pub(super) fn bucket_answered(&mut self, token: u64, result: BucketResult) {
        self.metrics.failures +=
            u64::from(result.as_ref().is_err_and(|it| *it != BucketError::Conflict));
        match self.tiering.recipients.remove(&token).expect("a request was made") {
            Recipient::Leader { id, serial, is_upload } => {
                self.leader_answered(id, serial, result);
                self.end_upload(is_upload);
            }
            Recipient::Restart(id, serial) => self.restart_answered(id, serial, result),
            Recipient::Pages(lookup) => self.pages_answered(lookup, result),
            Recipient::Reader(number) => {
                self.tiering.reader.completed(number, result);
                self.run_reader();
            }
            Recipient::Backup => self.backup_answered(result),
            Recipient::Schemas => self.schema_bucket_answered(result),
            Recipient::History => self.history_answered(result),
            Recipient::Fence => self.fence_answered(result),
            Recipient::OwnerWatch => self.watch_answered(result),
            Recipient::OwnerKeeper => self.keeper_answered(result),
            Recipient::Purge => self.purge_answered(result),
            other => unreachable!("{other:?} does not ask the bucket"),
        }
    }

    /// Handles an answer of the local log.
    pub(super) fn answered(&mut self, token: u64, answer: Answer) {
        match self.tiering.recipients.remove(&token).expect("the log was asked") {
            Recipient::Leader { id, serial, .. } => self.aborted_found(id, serial, answer),
            Recipient::Question(key) => self.locally_answered(key, answer),
            Recipient::Schemas => self.schema_log_answered(answer),
            Recipient::Marker => {}
            other => unreachable!("{other:?} does not ask the log"),
        }
    }

    /// Every request passes here, so no machine can change another cluster's prefix.
    fn ask_bucket(&mut self, recipient: Recipient, op: BucketOp) {
        let token = self.tiering.await_result(recipient);
        if op.is_change() && !matches!(recipient, Recipient::OwnerKeeper) && !self.is_owner() {
            let refusal = BucketError::Failed("this cluster does not own the bucket".to_owned());
            return self.bucket_answered(token, Err(refusal));
        }
        self.effects.push(Effect::Bucket { token, op: Box::new(op) });
    }

    /// Lets `ask` put a question to the local log, whose answer goes to [`TieringHost::answered`].
    fn ask_log(
        &mut self,
        recipient: Recipient,
        ask: impl FnOnce(&mut crate::partitions::Partitions<'_>, Reply) -> Option<Answer>,
    ) {
        let token = self.tiering.await_result(recipient);
        let reply = Reply::new(self.view.shard, Destination::Tiering, token);
        if let Some(answer) = ask(&mut self.service.at(self.now, self.view), reply) {
            self.answered(token, answer);
        }
    }

    fn keys(&self) -> ClusterKeys {
        let image = &self.view.image;
        ClusterKeys(image.bucket_source().unwrap_or(image.cluster_id.digest()))
    }

    fn roles(&mut self) -> Roles<'_> {
        Roles { following: self.following, view: self.view, service: self.service }
    }

    /// Logs a problem under its topic's name. Lines are limited by their text, so all partitions of a
    /// topic with the same problem share one limit.
    fn report(&mut self, id: TopicPartition, problem: &str) {
        let topic = self.view.image.topic(id.topic).map_or("", |topic| &topic.name);
        self.effects.log(Event::BucketProblem(format!("topic {topic}: {problem}")));
    }
}
