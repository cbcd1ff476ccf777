//! Runs replication on a shard: leading, following, health checks and repair.

mod bucket_swap;
mod disks;
mod fetching;
mod following;
mod health;
mod leading;
mod log_reports;
mod mirroring;
mod repair;
mod roles;
mod space;
mod usage;

pub use self::disks::DiskNews;
pub(super) use self::disks::{DiskHost, PROBE_DISK};
use self::fetching::FetchLink;
pub(super) use self::following::Following;
pub(super) use self::health::ShardHealth;
pub(super) use self::leading::{check_followers, take_successors, wake_followers};
pub(super) use self::mirroring::{CopyLedger, MIRROR_DISK, MirrorHost};
pub(super) use self::roles::Roles;
use super::Effects;
use super::cluster::Caller;
use crate::node::ClusterNode;
use crate::partitions::{PartitionService, ShardView};
use crate::peers::{Lane, Peers};
use crate::protocol::CallResult;
use crate::replication::FollowerId;
use crate::types::{BrokerEpoch, Instant, Now, Offset};

/// A simulated event from the other replicas of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicationInput {
    /// All other in-sync replicas have the batches before this offset.
    Replicated(Offset),
    /// Another leader was elected, whose log lacks the batches from this offset on.
    Diverged(Offset),
}

/// The fetchers, together with the shard state that the calls of replication work on.
pub(super) struct ReplicaHost<'a> {
    pub(super) following: &'a mut Following,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) peers: &'a mut Peers,
    pub(super) node: Option<&'a ClusterNode>,
    pub(super) effects: &'a mut Effects,
}

/// When replication next has work to do.
pub(super) fn deadline(
    following: &Following,
    health: &ShardHealth,
    view: &ShardView,
    service: &PartitionService,
) -> Option<Instant> {
    let others = [
        following.deadline(),
        following.reports.deadline(),
        following.successions.deadline(),
        service.store().scrubbing_deadline(),
        usage::deadline(view, service.leading()),
        service.leading().disks.meter.deadline(),
        service.leading().disks.review_at,
        health.judge.deadline(),
    ];
    let due = leading::deadline(view, service).min(health.deadline(view));
    view.is_running().then(|| others.into_iter().flatten().fold(due, Instant::min))
}

impl ReplicaHost<'_> {
    fn caller(&mut self) -> Caller<'_> {
        Caller { peers: self.peers, view: self.view, node: self.node, effects: self.effects }
    }

    /// Sends the calls of leaders and followers that are due, and advances the scrub.
    pub(super) fn tick(&mut self, now: Now) {
        self.alter_partitions(now);
        if usage::deadline(self.view, self.service.leading()).is_some_and(|due| due <= now.instant)
        {
            self.report_usage(now);
        }
        self.tick_following(now);
        if self.following.reports.deadline().is_some_and(|due| due <= now.instant) {
            self.report_logs(now);
        }
        self.service.store_mut().tick_scrubbing(now.instant);
    }

    pub(super) fn answered(&mut self, now: Now, lane: Lane, token: u64, result: CallResult<'_>) {
        match lane {
            // Ignore responses during shutdown: a write could come after the final checkpoint.
            _ if self.view.stopping => {}
            Lane::Fetcher(leader) | Lane::Relay(leader) => {
                let link = FetchLink { leader, is_shared: matches!(lane, Lane::Relay(_)) };
                self.leader_answered(now, link, token, result);
            }
            Lane::Repair => self.copy_answered(result),
            _ => self.in_sync_answered(now, result),
        }
    }
}

fn own_follower_id(view: &ShardView) -> FollowerId {
    let node = view.identity.node;
    let registered = view.image.brokers.get(&node);
    FollowerId { node, broker_epoch: registered.map_or(BrokerEpoch::new(-1), |it| it.epoch) }
}
