//! Connects the machines that find slow disks to the store, the other shards and the other brokers.

use core::time::Duration;

use super::ShardHealth;
use super::health::stall_limit;
use crate::io::{DiskQueue, DiskResult};
use crate::node::ClusterNode;
use crate::partitions::{PartitionService, ShardView};
use crate::peers::{Lane, Peers};
use crate::replication::{
    DiskCondition, DiskConditions, DiskJudge, DiskReport, DiskWaits, JudgeFacts, JudgeOutput,
};
use crate::shard::cluster::Caller;
use crate::shard::{Effects, Message};
use crate::store::Owner;
use crate::trace::Event;
use crate::types::{Now, ShardId, Uuid};

/// The [`Owner::Outside`] value that tags the disk requests of probes.
pub(in crate::shard) const PROBE_DISK: u32 = 6;
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often leaders are reviewed while a disk gives way.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
/// Limits the elections if no other voter wins them.
const RESIGNATION_PAUSE: Duration = Duration::from_secs(30);

/// A message between shards about slow disks.
#[derive(Debug)]
pub enum DiskNews {
    /// To the first shard: the sender's waits in the last window.
    Waits(Vec<(Uuid, DiskWaits)>),
    /// To the first shard: another broker's report.
    Report(DiskReport),
    Conditions(DiskConditions),
}

pub(in crate::shard) struct DiskHost<'a> {
    pub(in crate::shard) health: &'a mut ShardHealth,
    pub(in crate::shard) view: &'a ShardView,
    pub(in crate::shard) service: &'a mut PartitionService,
    pub(in crate::shard) peers: &'a mut Peers,
    pub(in crate::shard) node: Option<&'a mut ClusterNode>,
    pub(in crate::shard) effects: &'a mut Effects,
}

impl DiskHost<'_> {
    #[inline]
    pub(in crate::shard) fn tick(&mut self, now: Now) {
        if let Some(waits) = self.service.check_waits(now.instant) {
            self.effects.send(ShardId::FIRST, Message::Disks(Box::new(DiskNews::Waits(waits))));
        }
        let disks = &mut self.service.leading_mut().disks;
        if !disks.received.is_empty() {
            for news in disks.received.drain(..).map(DiskNews::Report) {
                self.effects.send(ShardId::FIRST, Message::Disks(Box::new(news)));
            }
        }
        if disks.review_at.is_some_and(|at| at <= now.instant) {
            self.review_leaders(now);
            self.review_controller(now);
        }
        if self.health.judge.deadline().is_some_and(|at| at <= now.instant) {
            self.with_judge(now, DiskJudge::tick);
        }
    }

    /// Applies a report of a full directory. The first shard passes on only changes of the result.
    pub(in crate::shard) fn count_full(&mut self, id: Uuid, is_full: bool) {
        let space = &mut self.service.leading_mut().space;
        let was_full = space.is_full(id);
        space.count(id, is_full);
        if self.view.shard == ShardId::FIRST && space.is_full(id) != was_full {
            self.effects.send_to_others(ShardId::FIRST, || Message::DirectoryFull { id, is_full });
        }
    }

    pub(in crate::shard) fn take_news(&mut self, now: Now, news: DiskNews) {
        match news {
            DiskNews::Waits(waits) => {
                self.with_judge(now, |it, facts| it.take_waits(facts, &waits))
            }
            DiskNews::Report(report) => {
                self.with_judge(now, |it, facts| it.take_report(facts, report))
            }
            DiskNews::Conditions(conditions) => {
                let disks = &mut self.service.leading_mut().disks;
                (disks.conditions, disks.review_at) = (conditions, Some(now.instant));
            }
        }
    }

    pub(in crate::shard) fn probe_answered(&mut self, now: Now, token: u32, result: DiskResult) {
        self.with_judge(now, |it, facts| it.disk_answered(facts, token, result));
    }

    #[cold]
    fn with_judge(&mut self, now: Now, input: impl FnOnce(&mut DiskJudge, &JudgeFacts<'_>)) {
        let Self { health, view, service, peers, node, effects } = self;
        let Some(hung_after) = stall_limit(view).filter(|_| !view.stopping) else { return };
        let online = service.store().directories().map(|it| it.directory);
        let judged = online.filter(|it| !service.leading().space.is_full(it.id));
        let facts = JudgeFacts {
            now: now.instant,
            own: super::own_follower_id(view),
            image: &view.image,
            directories: &Vec::from_iter(judged.map(|it| (it.id, it.path.clone()))),
            is_enabled: view.settings.replication.slow_gives_way,
            hung_after,
        };
        input(&mut health.judge, &facts);
        while let Some(output) = health.judge.next_output() {
            match output {
                JudgeOutput::Log(event) => effects.log(event),
                JudgeOutput::Disk(token, op) => {
                    let owner = Owner::Outside(PROBE_DISK).encode();
                    DiskQueue::new(owner, &mut effects.disk_requests).push(token, op);
                }
                JudgeOutput::Publish(it) => effects
                    .send_to_all(|| Message::Disks(Box::new(DiskNews::Conditions(it.clone())))),
                JudgeOutput::Report(to, report) => {
                    let mut caller = Caller { peers, view, node: node.as_deref(), effects };
                    if let Some(peer) = caller.broker_peer(to)
                        && caller.peers.pending(Lane::Disks, &peer.address) == 0
                    {
                        caller.call_peer(
                            now,
                            Lane::Disks,
                            peer,
                            report.call(to),
                            REPORT_TIMEOUT,
                            0,
                        );
                    }
                }
            }
        }
    }

    #[cold]
    fn review_leaders(&mut self, now: Now) {
        let leading = self.service.leading_mut();
        leading.disks.review_at =
            leading.disks.conditions.any_gives_way().then(|| now.instant.after(REVIEW_INTERVAL));
        let led = Vec::from_iter(leading.leaderships.by_partition.keys().copied());
        let mut partitions = self.service.at(now, self.view);
        let count = led.into_iter().filter(|id| partitions.review_disks(*id)).count();
        if count > 0 {
            self.effects.log(Event::Cluster(format!(
                "a disk is slow or hung: moving the leadership of {count} partition(s) to other \
                 brokers"
            )));
        }
    }

    /// Resigns as the active controller if the metadata log is on a slow disk.
    fn review_controller(&mut self, now: Now) {
        let (Some(node), Some(settings)) = (&mut self.node, &self.view.settings.cluster) else {
            return;
        };
        let mut directories = self.service.store().directories().map(|it| it.directory.id);
        let home = directories.find(|id| settings.metadata_log_home.iter().all(|it| it.1 == *id));
        let conditions = &self.service.leading().disks.conditions;
        if home.is_some_and(|id| conditions.of(self.view.identity.node, id).gives_way())
            && self.health.resigns_from <= now.instant
            && node.quorum.give_way(now, |it| conditions.worst_of(it) == DiskCondition::Sound)
        {
            self.health.resigns_from = now.instant.after(RESIGNATION_PAUSE);
        }
    }
}
