//! Detects when this broker cannot act as a leader. If it has lost contact with the cluster, it
//! sends its clients to other brokers. If its disk has stalled, it asks the controller to fence it.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::partitions::{PartitionService, ShardView};
use crate::shard::{Effects, Message};
use crate::store::{DirectorySpace, Store};
use crate::trace::Event;
use crate::types::{Instant, Lsn, Now, ShardId, TopicPartition, Uuid};

/// How often a broker that has lost its controller session checks that its followers still fetch.
const CONTACT_INTERVAL: Duration = Duration::from_millis(250);
/// A disk counts as stalled if it commits nothing for this multiple of `broker.session.timeout.ms`.
const STALL_SESSIONS: u32 = 3;

#[derive(Debug, Default)]
pub(in crate::shard) struct ShardHealth {
    /// While the broker has no controller session: when the session lapsed, and when the next check
    /// of the followers is due.
    lapse: Option<(Instant, Instant)>,
    /// While appends wait for the disk: the slowest write-ahead log with its last durable entry,
    /// and the time at which the disk counts as stalled if no later entry has become durable.
    awaited: Option<((u64, Lsn), Instant)>,
    is_stalled: bool,
    /// Log directories whose devices are known to be full.
    full_directories: BTreeSet<Uuid>,
}

impl ShardHealth {
    pub(super) fn deadline(&self, view: &ShardView) -> Instant {
        let Self { lapse, awaited, is_stalled, .. } = *self;
        let session_until = view.cluster.session_until.unwrap_or_default();
        let contact = lapse.map_or(session_until, |(_, next_check)| next_check);
        awaited.filter(|_| !is_stalled).map_or(contact, |(_, overdue)| overdue.min(contact))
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
    pub(in crate::shard) fn watch_disk(
        &mut self,
        now: Now,
        view: &ShardView,
        store: &Store,
        effects: &mut Effects,
    ) {
        let Some(settings) = view.settings.cluster.as_ref().filter(|_| view.serving) else {
            return;
        };
        let limit = settings.session_timeout * STALL_SESSIONS;
        let durable = store.commit_progress();
        let unchanged = self.awaited.filter(|(before, _)| *before == durable);
        self.awaited = store
            .awaits_disk()
            .then(|| unchanged.unwrap_or_else(|| (durable, now.instant.after(limit))));
        let is_stalled = self.awaited.is_some_and(|(_, overdue)| overdue <= now.instant);
        if std::mem::replace(&mut self.is_stalled, is_stalled) == is_stalled {
            return;
        }
        effects.log(match is_stalled {
            true => Event::ClusterProblem(format!(
                "the disk has stalled: no write completed for {limit:?}. Other brokers, if there \
                 are any, take over until it responds"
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
                effects.send_to_all(|| Message::DirectoryFull { id, is_full })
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
