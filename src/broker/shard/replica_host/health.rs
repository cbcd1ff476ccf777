//! Detects when this broker cannot act as a leader. If it has lost contact with the cluster, it
//! sends its clients to other brokers. If its disk has stalled, it asks the controller to fence it.

use core::time::Duration;

use crate::shard::{Effect, Message, Shard};
use crate::trace::Event;
use crate::types::{Instant, Lsn, Now, ShardId, TopicPartition};

/// How often a broker that has lost its controller session checks that its followers still fetch.
const CONTACT_INTERVAL: Duration = Duration::from_millis(250);
/// A disk counts as stalled if it commits nothing for this multiple of `broker.session.timeout.ms`.
const STALL_SESSIONS: u32 = 3;

#[derive(Debug, Default)]
pub(in crate::shard) struct ShardHealth {
    /// While the broker has no controller session: when the session lapsed, and when the next check
    /// of the followers is due.
    lapse: Option<(Instant, Instant)>,
    /// While appends wait for the disk: the last durable write-ahead log entry, and the time at
    /// which the disk counts as stalled if no later entry has become durable.
    awaited: Option<(Lsn, Instant)>,
    is_stalled: bool,
}

impl Shard {
    pub(super) fn health_deadline(&self) -> Instant {
        let ShardHealth { lapse, awaited, is_stalled } = self.health;
        let session_until = self.parts.cluster.session_until.unwrap_or_default();
        let contact = lapse.map_or(session_until, |(_, next_check)| next_check);
        awaited.filter(|_| !is_stalled).map_or(contact, |(_, overdue)| overdue.min(contact))
    }

    pub(super) fn watch_session(&mut self, now: Now) {
        if self.parts.store.has_session(now.instant) {
            if self.health.lapse.take().is_some() {
                self.check_contacts(now, None);
            }
            return;
        }
        let (since, next_check) = self.health.lapse.get_or_insert((now.instant, now.instant));
        if *next_check <= now.instant {
            *next_check = now.instant.after(CONTACT_INTERVAL);
            let patience = self.parts.settings.replication.fetch_wait_max + 2 * CONTACT_INTERVAL;
            let overdue = now.instant.since(*since).checked_sub(patience);
            let fetched_since = overdue.map(|time| since.after(time));
            self.check_contacts(now, fetched_since);
        }
    }

    fn check_contacts(&mut self, now: Now, fetched_since: Option<Instant>) {
        let led: Vec<TopicPartition> =
            self.parts.leading.leaderships.by_partition.keys().copied().collect();
        let (mut partitions, mut has_stranded) = (self.parts.partitions(now), false);
        for id in led {
            if partitions.with_leadership(id, |it, _| it.check_contact(fetched_since)) == Some(true)
            {
                partitions
                    .store
                    .dismiss_clients(partitions.store.slot(id).expect("it is led"), now);
                has_stranded = true;
            }
            // Force a read: otherwise the fetches of an idle partition are not recorded.
            partitions.leading.wake_followers(id);
        }
        if has_stranded {
            let problem = "this broker has no session with the controller, and lacks in-sync \
                           followers: it sends producers and groups to other brokers";
            self.effects.push(Effect::Log(Event::ClusterProblem(problem.to_owned())));
        }
        self.uncoordinate_lost(now);
        self.coordinate_all();
    }

    /// Detects a stalled disk. Runs at the end of an event loop iteration, after its commit has
    /// begun.
    pub(in crate::shard) fn watch_disk(&mut self, now: Now) {
        let Some(settings) = self.parts.settings.cluster.as_ref().filter(|_| self.serving) else {
            return;
        };
        let (limit, store) = (settings.session_timeout * STALL_SESSIONS, &self.parts.store);
        let (health, durable) = (&mut self.health, store.wal().durable_lsn());
        let unchanged = health.awaited.filter(|(before, _)| *before == durable);
        health.awaited = store
            .awaits_disk()
            .then(|| unchanged.unwrap_or_else(|| (durable, now.instant.after(limit))));
        let is_stalled = health.awaited.is_some_and(|(_, overdue)| overdue <= now.instant);
        if std::mem::replace(&mut health.is_stalled, is_stalled) == is_stalled {
            return;
        }
        self.effects.push(Effect::Log(match is_stalled {
            true => Event::ClusterProblem(format!(
                "the disk has stalled: no write completed for {limit:?}. Other brokers, if there \
                 are any, take over until it responds"
            )),
            false => Event::Cluster("the stalled disk responds again".to_owned()),
        }));
        self.send(ShardId::FIRST, Message::DiskStalled(is_stalled));
    }
}
