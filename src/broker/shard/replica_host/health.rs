//! Detects when this broker cannot act as a leader. If it has lost contact with the cluster, it
//! sends its clients to other brokers. If a stalled disk keeps it from storing metadata, it asks
//! the controller to fence it.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::node::ClusterNode;
use crate::partitions::{PartitionService, ShardView};
use crate::replication::{DiskCondition, DiskJudge};
use crate::shard::{Effects, Message};
use crate::store::DirectorySpace;
use crate::trace::Event;
use crate::types::{Instant, Lsn, Now, ShardId, TopicPartition, Uuid};

/// How often a broker that has lost its controller session checks that its followers still fetch.
const CONTACT_INTERVAL: Duration = Duration::from_millis(250);
/// A disk counts as stalled if it commits nothing for this multiple of `broker.session.timeout.ms`.
const STALL_SESSIONS: u32 = 3;
/// The disks are checked this often within that time.
const STALL_CHECKS: u32 = 32;

/// `None` unless the shard serves in a cluster.
pub(super) fn stall_limit(view: &ShardView) -> Option<Duration> {
    let settings = view.settings.cluster.as_ref().filter(|_| view.serving)?;
    Some(settings.session_timeout * STALL_SESSIONS)
}

#[derive(Debug, Default)]
pub(in crate::shard) struct ShardHealth {
    /// While the broker has no controller session: when the session lapsed, and when the next check
    /// of the followers is due.
    lapse: Option<(Instant, Instant)>,
    /// Needs no timer, since the renewals of the session and the checks of followers wake the shard.
    next_disk_check: Instant,
    /// The store's commit progress at the last check, if appends waited then.
    progress: Option<(u64, Lsn)>,
    /// While appends wait for the first disk: the last durable entry of its write-ahead log, and
    /// since when that is so.
    awaited: Option<(Lsn, Instant)>,
    /// Since when the removal of a replica, and so the next image, waits beside a hung disk.
    removing_since: Option<Instant>,
    /// Set from a failed handover until no disk is hung.
    is_trapped: bool,
    is_stalled: bool,
    /// Log directories whose devices are known to be full.
    full_directories: BTreeSet<Uuid>,
    /// Idle except on the first shard.
    pub(in crate::shard) judge: DiskJudge,
    /// The controller does not resign for a slow disk before this time.
    pub(super) resigns_from: Instant,
}

impl ShardHealth {
    pub(super) fn deadline(&self, view: &ShardView) -> Instant {
        let session_until = view.cluster.session_until.unwrap_or_default();
        self.lapse.map_or(session_until, |(_, next_check)| next_check)
    }

    /// While the broker has no controller session, periodically checks that its followers still
    /// fetch. Checks once more when the session returns. Returns whether a check ran, in which case
    /// partitions may have stopped or resumed serving clients.
    #[inline]
    pub(in crate::shard) fn watch_session(
        &mut self,
        now: Now,
        view: &ShardView,
        service: &mut PartitionService,
        effects: &mut Effects,
    ) -> bool {
        let fetched_since = if service.store().has_session(now.instant) {
            if self.lapse.take().is_none() {
                return false;
            }
            None
        } else {
            let (since, next_check) = self.lapse.get_or_insert((now.instant, now.instant));
            if now.instant < *next_check {
                return false;
            }
            *next_check = now.instant.after(CONTACT_INTERVAL);
            let patience = view.settings.replication.fetch_wait_max + 2 * CONTACT_INTERVAL;
            now.instant.since(*since).checked_sub(patience).map(|time| since.after(time))
        };
        check_contacts(now, fetched_since, view, service, effects);
        true
    }

    /// Detects a stalled disk. Runs at the end of an event loop iteration, after its commit has
    /// begun.
    #[inline]
    pub(in crate::shard) fn watch_disk(
        &mut self,
        now: Now,
        view: &ShardView,
        service: &mut PartitionService,
        node: Option<&ClusterNode>,
        effects: &mut Effects,
    ) {
        if self.next_disk_check <= now.instant
            && let Some(limit) = stall_limit(view)
        {
            self.next_disk_check = now.instant.after(limit / STALL_CHECKS);
            let of_store = self.stalled_since(now.instant, view, service);
            let of_quorum = node.and_then(|it| it.quorum.awaits_disk_since());
            let mut stalls = of_store.into_iter().chain(of_quorum);
            let is_stalled = self.is_trapped || stalls.any(|it| now.instant.since(it) >= limit);
            self.set_stalled(is_stalled, limit, effects);
        }
    }

    /// Since when the store has kept the node from storing or applying metadata.
    #[cold]
    fn stalled_since(
        &mut self,
        now: Instant,
        view: &ShardView,
        service: &mut PartitionService,
    ) -> Option<Instant> {
        let progress = service.store().awaits_disk().then(|| service.store().commit_progress());
        if std::mem::replace(&mut self.progress, progress) == progress && progress.is_some() {
            service.time_all_appends(now);
        }
        let (store, leading) = (service.store(), service.leading());
        let (first, durable) =
            (store.directories().next()?.directory.id, store.wal().durable_lsn());
        let waits = store.wal().is_committing() || leading.disks.meter.pending(first).is_some();
        let unchanged = self.awaited.filter(|(before, _)| *before == durable);
        self.awaited =
            (waits && !leading.space.is_full(first)).then(|| unchanged.unwrap_or((durable, now)));
        let is_hung = leading.disks.conditions.worst_of(view.identity.node) == DiskCondition::Hung;
        let mut led = leading.leaderships.by_partition.values();
        self.is_trapped = is_hung && (self.is_trapped || led.any(|it| it.is_trapped(now)));
        self.removing_since =
            (is_hung && store.is_removing()).then(|| self.removing_since.unwrap_or(now));
        self.awaited.map(|(_, since)| since).into_iter().chain(self.removing_since).min()
    }

    fn set_stalled(&mut self, is_stalled: bool, limit: Duration, effects: &mut Effects) {
        if std::mem::replace(&mut self.is_stalled, is_stalled) == is_stalled {
            return;
        }
        effects.log(match is_stalled {
            true => Event::ClusterProblem(format!(
                "the disk has stalled: no write completed for {limit:?}, and this node cannot store \
                 metadata or hand its partitions over. Other brokers, if there are any, take over \
                 until it responds"
            )),
            false => Event::Cluster("the stalled disk responds again".to_owned()),
        });
        effects.send(ShardId::FIRST, Message::DiskStalled(is_stalled));
    }

    /// Reports the log directories that have become full or have space again.
    #[inline]
    pub(in crate::shard) fn watch_space(
        &mut self,
        now: Now,
        view: &ShardView,
        service: &mut PartitionService,
        effects: &mut Effects,
    ) {
        if view.is_running() {
            service.report_refusals(now.instant, |id, is_full| {
                effects.send(ShardId::FIRST, Message::DirectoryFull { id, is_full })
            });
        }
        for DirectorySpace { directory, space, is_full } in service.store().directories() {
            if is_full == self.full_directories.contains(&directory.id) {
                continue;
            }
            let free_bytes = space.map_or(0, |space| space.free_bytes);
            let path = directory.path.to_string();
            effects.log(if is_full {
                self.full_directories.insert(directory.id);
                Event::DeviceFull { directory: path, free_bytes }
            } else {
                self.full_directories.remove(&directory.id);
                Event::DeviceHasSpace { directory: path, free_bytes }
            });
        }
    }
}

fn check_contacts(
    now: Now,
    fetched_since: Option<Instant>,
    view: &ShardView,
    service: &mut PartitionService,
    effects: &mut Effects,
) {
    let led: Vec<TopicPartition> =
        service.leading().leaderships.by_partition.keys().copied().collect();
    let mut has_stranded = false;
    for id in led {
        let mut partitions = service.at(now, view);
        if partitions.with_leadership(id, |it, _| it.check_contact(fetched_since)) == Some(true) {
            let store = service.store_mut();
            store.dismiss_clients(store.slot(id).expect("it is led"), now);
            has_stranded = true;
        }
        // Make the followers' sessions read the partition again. They skip idle partitions, so the
        // next check would otherwise find no recent fetch.
        service.leading_mut().wake_followers(id);
    }
    if has_stranded {
        let problem = "this broker has no session with the controller, and lacks in-sync \
                           followers: it sends producers and groups to other brokers";
        effects.log(Event::ClusterProblem(problem.to_owned()));
    }
}
