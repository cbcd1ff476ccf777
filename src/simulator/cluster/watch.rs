//! Inspects a shard after each of its event loop turns, to check the properties that no client can
//! observe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout::{node_id, node_index};
use super::losses::CrashHistory;
use super::lost_disks::Holdings;
use super::nodes::SimNode;
use super::saturation::Saturation;
use super::{ClusterWorld, ShardPlace};
use crate::check::complete::{CommittedEnds, Holding};
use crate::check::one_leader::QuorumLeaders;
use crate::check::same_image::ImageHistory;
use crate::check::session::LeaderDuties;
use crate::check::stranger::LocalStarts;
use crate::check::{decided, decisions, memory, partitions_in, repaired, replicated, tiered};
use crate::client::is_of_clients;
use crate::io::simulated::Rot;
use crate::metadata::{Image, NO_LEADER, PartitionState};
use crate::model::{AccessCheck, CLUSTER_PACE};
use crate::types::{NodeId, Offset, TopicPartition, Uuid};

#[derive(Debug, Default)]
pub(super) struct Observations {
    images: ImageHistory,
    leaders: QuorumLeaders,
    pub(super) committed: CommittedEnds,
    pub(super) crashes: CrashHistory,
    /// What a removed leader may have committed in the step in which it dropped its replica: the
    /// records that all in-sync replicas had then.
    committed_unseen: BTreeMap<TopicPartition, Offset>,
    /// How far the leaders of each partition have compacted it.
    compacted: BTreeMap<TopicPartition, Offset>,
    /// Each replica's log end, and the value of `compacted` when that end last rose.
    copied: BTreeMap<(NodeId, TopicPartition), (Offset, Offset)>,
    /// All topics that have appeared in committed metadata.
    topics: BTreeSet<Uuid>,
    /// A node that may have lost records without noticing, and so remains an eligible leader. Until
    /// it has caught up, it is exempt from the check that eligible leaders have all committed
    /// records.
    pub(super) unknown_loss: Option<usize>,
    /// A node with a damaged file, which may refuse to start.
    pub(super) may_refuse_start: Option<usize>,
    pub(super) rotten_segment: Option<(usize, Rot)>,
    pub(super) fenced: BTreeSet<NodeId>,
    pub(super) local_starts: LocalStarts,
    pub(super) duties: LeaderDuties,
    /// When the replicas of any partition last changed.
    pub(super) last_move_at: u64,
    /// When a check last found the cluster healthy, and that a consumer had got a record.
    pub(super) last_read_at: u64,
    /// When a check first found an in-sync replica lagging on the node that cannot fetch.
    pub(super) lagging_since: BTreeMap<TopicPartition, u64>,
    pub(super) saturation: Saturation,
}

impl Observations {
    fn replicated(&self, id: TopicPartition) -> Offset {
        self.committed.end(id).max(self.committed_unseen.get(&id).copied().unwrap_or_default())
    }
}

impl ClusterWorld<'_> {
    /// The node that leads the quorum in the highest epoch.
    pub(super) fn active_controller(&self) -> Option<usize> {
        let leaders = self.nodes.iter().enumerate().filter_map(|(index, node)| {
            let quorum = node.shard(0)?.quorum()?;
            quorum.is_leader().then(|| (quorum.epoch(), index))
        });
        leaders.max().map(|(_, index)| index)
    }

    pub(super) fn watch(&mut self, place: ShardPlace) {
        if self.as_stranger.is_some() {
            return self.watch_stranger(place);
        }
        let broker = self.nodes[place.node].process.as_mut().map(|process| &mut process.broker);
        self.model.judge("memory", memory::check(broker));
        self.watch_site(place);
        if place.shard == 0 {
            self.note_hung_disks(place.node);
            self.note_fencings(place.node);
            self.watch_metadata(place.node);
        } else {
            self.watch_standalone_image(place);
        }
        let result = decided::check(&mut self.model, &self.seen.topics);
        self.model.judge("decided", result);
        let (Some(shard), Some(image)) =
            (self.nodes[place.node].shard(place.shard), self.model.image())
        else {
            return;
        };
        if self.layout.acknowledges_from_memory && self.nodes[place.node].is_serving() {
            self.seen.crashes.note_serving(place.node, shard, &image, self.now);
        }
        let (node, now) = (node_id(place.node), self.now / CLUSTER_PACE);
        self.model.shares.observe(node, place.process, shard, now);
        self.model.judge("repaired", repaired::check_alarms(&self.model, shard.store()));
        let has_session = shard.store().has_session(self.nodes[place.node].clock(self.now).instant);
        for partition in shard.store().partitions() {
            self.seen.duties.note(place.node, partition, has_session, self.now);
            let id = partition.id;
            if self.layout.is_tiered {
                let highest = self.seen.local_starts.entry(id).or_default();
                *highest = partition.log.start_offset().max(*highest);
            }
            let Some(state) = image.partition(id) else { continue };
            if self.layout.elects_uncleanly && self.nodes[place.node].is_serving() {
                let compacted = self.seen.compacted.entry(id).or_default();
                if partition.is_leader() && partition.leader_epoch == state.leader_epoch {
                    *compacted = partition.first_dirty_offset.max(*compacted);
                    // A pass replaces segments before it moves the first dirty offset.
                    if shard.store().compacting() == Some(id) {
                        let ends = partition.log.compactable().map(|it| it.end_offset);
                        *compacted = ends.fold(*compacted, Ord::max);
                    }
                }
                let (end, source) = self.seen.copied.entry((node, id)).or_default();
                if partition.end().offset > *end {
                    *source = *compacted;
                }
                *end = partition.end().offset;
            }
            if let (start @ 1.., Some(model)) =
                (partition.log_start().get(), &mut self.model.cluster)
            {
                let highest = model.log_starts.entry((id.topic, id.partition.get())).or_default();
                *highest = start.max(*highest);
            }
            self.model
                .judge("tiered", tiered::check_replica(&self.bucket.store, &image, partition));
            let has_risen = self.seen.committed.note(node_id(place.node), partition);
            let result = self.check_complete(id, state, (!has_risen).then_some(place.node));
            self.model.judge("complete", result);
            if partition.is_leader() && !self.layout.elects_uncleanly {
                let result = replicated::check(&self.model, partition, self.seen.replicated(id));
                self.model.judge("replicated", result);
            }
        }
    }

    /// The partitions that a shard still leads, although its node is no longer a replica.
    pub(super) fn removed_leaders(&self, place: ShardPlace) -> Vec<TopicPartition> {
        let shard =
            self.nodes[place.node].shard(place.shard).filter(|_| self.as_stranger.is_none());
        let (Some(shard), Some(image)) = (shard, self.model.image()) else { return Vec::new() };
        let led = shard.store().partitions().filter(|it| it.is_leader()).map(|it| it.id);
        let own = node_id(place.node);
        led.filter(|id| image.partition(*id).is_some_and(|it| !it.replicas.contains(&own)))
            .collect()
    }

    /// Such a leader can commit records and drop its replica within one turn.
    pub(super) fn watch_removed_leaders(&mut self, place: ShardPlace, removed: &[TopicPartition]) {
        for id in removed {
            let (replica, image) = (self.nodes[place.node].replica(*id), self.model.image());
            if replica.is_none()
                && let Some(state) = image.as_ref().and_then(|it| it.partition(*id))
            {
                let nodes = state.in_sync_replicas.iter().filter_map(|it| node_index(*it));
                let copies = nodes.filter_map(|it| self.nodes[it].replica(*id));
                let end = copies.map(|it| self.holding(*id).end_of(it)).min();
                self.seen.committed_unseen.insert(*id, end.unwrap_or_default());
            }
            if replica.is_some_and(|it| self.seen.committed.note(node_id(place.node), it))
                && let Some(state) = image.as_ref().and_then(|it| it.partition(*id))
            {
                let result = self.check_complete(*id, state, None);
                self.model.judge("complete", result);
            }
        }
    }

    fn watch_site(&mut self, place: ShardPlace) {
        if let Some(shard) = self.layout.site.and(self.nodes[place.node].shard(place.shard))
            && let Err(it) = self.model.site.observe((place.node, place.shard), shard)
        {
            self.model.broken(it.property, format!("on {place}, {}", it.message));
        }
    }

    /// Checks that the replicas that may be elected leader have all committed records. If `only` is
    /// set, checks only the replica on that node.
    fn check_complete(
        &self,
        id: TopicPartition,
        state: &PartitionState,
        only: Option<usize>,
    ) -> Result<(), String> {
        let eligible =
            state.eligible_leaders.iter().filter(|id| node_index(**id) != self.seen.unknown_loss);
        let candidates = state.in_sync_replicas.iter().chain(eligible);
        let holding = if state.has_open_disk_quorum() { Holding::Memory } else { self.holding(id) };
        let is_visible = |node: &SimNode| {
            node.is_serving() && node.has_sound_disks() && !node.is_transferring(id)
        };
        if only.is_none() {
            // The controller ignores the log of a member whose assigned directory is offline.
            let image = self.model.image();
            let has_disk = |id: &&NodeId| {
                let broker = image.as_ref().and_then(|it| it.brokers.get(id));
                broker.is_none_or(|it| it.has_online_directory(state.directory_of(**id)))
            };
            let members =
                state.disk_quorum.iter().filter(has_disk).filter_map(|it| node_index(*it));
            let members = members.filter(|it| Some(*it) != self.seen.unknown_loss);
            let running = members.map(|it| &self.nodes[it]).filter(|it| is_visible(it));
            let (count, running) = (state.disk_quorum.len(), running.map(|it| it.replica(id)));
            let result = self.seen.committed.check_disk_quorum(id, count, running);
            result.map_err(|what| format!("{what} of {}", self.name_of(id)))?;
        }
        for index in candidates.filter_map(|id| node_index(*id)) {
            let node = &self.nodes[index];
            if only.is_none_or(|only| only == index) && is_visible(node) {
                self.seen.committed.check(id, node.replica(id), holding).map_err(|what| {
                    format!("node {} may lead {}, but {what}", node_id(index), self.name_of(id))
                })?;
            }
        }
        Ok(())
    }

    fn watch_metadata(&mut self, index: usize) {
        let node = &self.nodes[index];
        let Some(shard) = node.shard(0) else { return };
        if let Some(quorum) = shard.quorum() {
            self.model.judge("one_leader", self.seen.leaders.check(node_id(index), quorum));
        }
        if node.process.as_ref().is_some_and(|process| process.is_standalone) && node.is_serving() {
            let image = Arc::clone(shard.image());
            return self.publish_unless_older(image);
        }
        let Some(image) = shard.cluster_image().filter(|image| image.at.index > 0).cloned() else {
            return;
        };
        let before = self.seen.images.newest().cloned();
        self.model.judge("same_image", self.seen.images.check(node_id(index), &image));
        if before.as_ref().is_none_or(|before| before.at.index < image.at.index) {
            let before = before.unwrap_or_else(|| Arc::new(Image::new(image.cluster_id)));
            self.publish(Arc::clone(&image));
            self.image_committed(&before, &image);
        }
    }

    /// Any shard of a standalone broker may be the first to apply the deletion of a topic.
    fn watch_standalone_image(&mut self, place: ShardPlace) {
        let node = &self.nodes[place.node];
        if node.process.as_ref().is_some_and(|process| process.is_standalone)
            && node.is_serving()
            && let Some(shard) = node.shard(place.shard)
        {
            self.publish_unless_older(Arc::clone(shard.image()));
        }
    }

    pub(super) fn publish_unless_older(&mut self, image: Arc<Image>) {
        if self.model.image().is_none_or(|known| known.at.index <= image.at.index) {
            self.publish(image);
        }
    }

    fn publish(&mut self, image: Arc<Image>) {
        self.seen.topics.extend(image.topics().map(|topic| topic.id));
        self.model.cluster.get_or_insert_default().image = Some(image);
    }

    fn image_committed(&mut self, before: &Image, image: &Image) {
        self.tell_changes(before, image);
        let result = self.model.access.as_mut().map_or(Ok(()), |it| it.note_committed(image));
        self.model.judge("applied", result);
        self.model.judge("decisions", decisions::check(before, image));
        self.seen.fenced =
            image.brokers.values().filter(|it| it.is_fenced).map(|it| it.id).collect();
        for (id, state) in partitions_in(image) {
            let Some(old) = before.partition(id) else { continue };
            let is_elected = state.leader_epoch != old.leader_epoch && state.leader != NO_LEADER;
            self.report.cluster.count_change(old, state);
            self.watch_election(before, image, id, old);
            let Self { layout, nodes, seen, .. } = self;
            let held = Holdings { layout, nodes, committed: &seen.committed, image };
            self.lost_disks.watch_election(self.now, (id, state), seen.unknown_loss, &held);
            if state.replicas != old.replicas {
                self.seen.last_move_at = self.now;
                let leaves_fenced =
                    state.removing_replicas.iter().any(|it| self.seen.fenced.contains(it));
                self.report.cluster.replacements +=
                    u64::from(leaves_fenced && self.layout.balances_replicas);
            }
            let elected = if is_elected { Some(state.leader) } else { unseen_leader(old, state) };
            if let Some(node) = elected
                && state.is_recovering
                && self.layout.elects_uncleanly
            {
                self.elected_uncleanly(id, state, node);
            }
            if self.layout.acknowledges_from_memory {
                let kept = self.seen.crashes.check_eligible_kept(id, old, state);
                let kept = kept.map_err(|what| format!("{what} {}", self.name_of(id)));
                self.model.judge("eligible", kept);
                if let Some(node) = elected
                    && state.is_recovering
                {
                    self.elected_last_leader(id, state, node);
                }
            }
            self.model.judge("complete", self.check_complete(id, state, None));
        }
    }

    /// Handles an unclean election: removes from the model the acknowledged records that the new
    /// leader may lack.
    fn elected_uncleanly(&mut self, id: TopicPartition, state: &PartitionState, node: NodeId) {
        self.report.cluster.unclean_elections += 1;
        let leader = node_index(node).and_then(|index| self.nodes[index].replica(id));
        let kept = self.seen.committed.elected_uncleanly(id, state.leader_epoch, leader);
        let known = self.model.partitions.entry((id.topic, id.partition.get())).or_default();
        // A partial copy of a compacted log lacks the records that the rest has replaced.
        let (end, source) = self.seen.copied.get(&(node, id)).copied().unwrap_or_default();
        let replaced = known.keys_within(end.get()..source.max(end).get());
        known.acknowledged.retain(|at, it| *at < kept.get() && !replaced.contains(&it.key()));
        self.seen.compacted.entry(id).and_modify(|it| *it = end.min(*it));
        // Disconnect all clients. Otherwise an acknowledgement of the old leader that is still in
        // flight could add a lost record to the model again.
        (0..self.clients.len()).for_each(|client| self.disconnect_client(client));
    }

    /// Where the replicas of a partition must hold its committed records.
    fn holding(&self, id: TopicPartition) -> Holding {
        let image = self.layout.may_lose_records().then(|| self.model.image()).flatten();
        let topic = image.as_ref().and_then(|image| image.topic(id.topic));
        // Internal topics ignore `ack.durability`.
        match topic.is_some_and(|topic| is_of_clients(&topic.name)) {
            true => Holding::Memory,
            false => Holding::Disk,
        }
    }

    /// Handles the re-election of a partition's previous leader after all eligible replicas have
    /// crashed. Removes from the model the records that this leader had not synced before its
    /// crash.
    fn elected_last_leader(&mut self, id: TopicPartition, state: &PartitionState, node: NodeId) {
        let leader = node_index(node).expect("a leader was elected");
        // A log that extends the last leader's leads in its place, and need not have crashed.
        let running = self.nodes[leader].replica(id).map(|it| it.durable_end().offset);
        let Some(synced) = self.seen.crashes.kept_in_crash(leader, id).or(running) else { return };
        let committed = self.seen.replicated(id);
        if self.holding(id) == Holding::Disk || synced >= committed {
            return;
        }
        self.tell(|world| {
            format!("{} may LOSE the offsets from {synced} to {committed}", world.name_of(id))
        });
        self.report.cluster.memory_losses += 1;
        self.seen.committed.lose_from(id, state.leader_epoch, synced);
        self.seen.committed_unseen.entry(id).and_modify(|end| *end = synced.min(*end));
        let known = self.model.partitions.entry((id.topic, id.partition.get())).or_default();
        known.acknowledged.retain(|offset, _| *offset < synced.get());
        known.shown.retain(|offset, _| *offset < synced.get());
        self.replace_clients_after_loss();
    }

    pub(super) fn show_access(&mut self, place: ShardPlace, show: AccessCheck) {
        let Some(shard) = self.nodes[place.node].shard(place.shard) else { return };
        self.model.show_access(place.node, shard, self.now, show);
    }
}

/// The out-of-sync replica that was elected and deposed again between two images.
fn unseen_leader(old: &PartitionState, new: &PartitionState) -> Option<NodeId> {
    let last = new.last_known_eligible.first().or(new.in_sync_replicas.first())?;
    let was_complete = old.in_sync_replicas.contains(last) || old.eligible_leaders.contains(last);
    let skips_epoch = new.leader_epoch.get() - old.leader_epoch.get() > 1;
    (new.leader == NO_LEADER && skips_epoch && !was_complete).then_some(*last)
}
