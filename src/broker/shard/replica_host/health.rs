//! Detects when this broker cannot act as a leader. If it has lost contact with the cluster, it
//! sends its clients to other brokers. If its disk has stalled, it asks the controller to fence it.

use core::time::Duration;
use std::collections::BTreeSet;

use super::space::report_refusals;
use crate::shard::{Effects, Message, Parts};
use crate::store::DirectorySpace;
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
    pub(super) fn deadline(&self, parts: &Parts) -> Instant {
        let Self { lapse, awaited, is_stalled, .. } = *self;
        let session_until = parts.cluster.session_until.unwrap_or_default();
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
        parts: &mut Parts,
        effects: &mut Effects,
    ) -> bool {
        let fetched_since = if parts.store.has_session(now.instant) {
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
            let patience = parts.settings.replication.fetch_wait_max + 2 * CONTACT_INTERVAL;
            now.instant.since(*since).checked_sub(patience).map(|time| since.after(time))
        };
        check_contacts(now, fetched_since, parts, effects);
        true
    }

    /// Detects a stalled disk. Runs at the end of an event loop iteration, after its commit has
    /// begun.
    pub(in crate::shard) fn watch_disk(&mut self, now: Now, parts: &Parts, effects: &mut Effects) {
        let Some(settings) = parts.settings.cluster.as_ref().filter(|_| parts.serving) else {
            return;
        };
        let (limit, store) = (settings.session_timeout * STALL_SESSIONS, &parts.store);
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
        parts: &mut Parts,
        effects: &mut Effects,
    ) {
        if parts.is_running() {
            report_refusals(now, parts, effects);
        }
        for DirectorySpace { directory, space, is_full } in parts.store.directories() {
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
    parts: &mut Parts,
    effects: &mut Effects,
) {
    let led: Vec<TopicPartition> = parts.leading.leaderships.by_partition.keys().copied().collect();
    let (mut partitions, mut has_stranded) = (parts.partitions(now), false);
    for id in led {
        if partitions.with_leadership(id, |it, _| it.check_contact(fetched_since)) == Some(true) {
            partitions.store.dismiss_clients(partitions.store.slot(id).expect("it is led"), now);
            has_stranded = true;
        }
        // Make the followers' sessions read the partition again. They skip idle partitions, so the
        // next check would otherwise find no recent fetch.
        partitions.leading.wake_followers(id);
    }
    if has_stranded {
        let problem = "this broker has no session with the controller, and lacks in-sync \
                           followers: it sends producers and groups to other brokers";
        effects.log(Event::ClusterProblem(problem.to_owned()));
    }
}
