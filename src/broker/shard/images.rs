//! Applies metadata images: creates, updates and removes this shard's partitions.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::replica_host::check_followers;
use super::{Message, Shard, directories, moves};
use crate::config::TopicMirror;
use crate::metadata::{Image, Topic, complete_defaults, resource_type};
use crate::node::directory_name;
use crate::partition::Partition;
use crate::protocol::ApiKey;
use crate::quota::Limits;
use crate::trace::Event;
use crate::types::{Now, PartitionIndex, ShardId, TopicPartition, Uuid};

/// The work of applied images that waits until the directories of removed replicas are gone.
#[derive(Debug, Default)]
pub(super) struct PendingImages {
    /// Topics with a new replica that needs the name of such a directory.
    deferred_topics: BTreeSet<Uuid>,
    /// Indexes of the images that this shard has not yet confirmed to the first shard.
    unacknowledged: Vec<u64>,
}

/// Whether the images differ in a SCRAM credential or a delegation token.
fn has_other_credentials(image: &Image, before: &Image) -> bool {
    image.carried.changes_from(&before.carried).iter().any(|record| record.kind_name() != "acl")
}

impl Shard {
    /// Applies an image, and confirms it to the first shard once it has taken full effect.
    pub(super) fn apply_image(&mut self, now: Now, image: Arc<Image>, changed: &[Uuid]) {
        for id in directories::offline(&image, self.view.identity.node) {
            if self.service.store().log_directory(id).is_some() {
                self.service.store_mut().set_offline(id, now);
                self.uncoordinate_lost(now);
            }
        }
        if moves::end_if_decided(now, self.service.store_mut(), &image) {
            self.uncoordinate_lost(now);
        }
        for id in changed {
            match image.topic(*id) {
                None => self.drop_topic(now, *id),
                Some(topic) => self.drop_partitions_beyond(now, topic),
            }
        }
        let before = &self.view.topics;
        let topics_created = changed.iter().any(|id| before.by_id(*id).is_none());
        let mut changed = changed.to_vec();
        let altered = self.alter_settings(&image);
        if altered {
            changed.extend(image.topics().map(|topic| topic.id));
        }
        self.view.topics.update(&image, &changed, &self.view.settings);
        for topic in changed.iter().filter_map(|id| image.topic(*id)) {
            self.producer_ids.skip_below(TopicMirror::first_producer(&topic.settings));
            self.take_topic(now, topic);
        }
        let index = image.at.index;
        self.view.successors.forget_applied(&image);
        self.take_quotas(&image);
        let configured =
            altered || !image.has_same_settings(&self.view.image, resource_type::GROUP);
        if has_other_credentials(&image, &self.view.image) {
            self.connections.sweep_now(now.instant);
        }
        let before = std::mem::replace(&mut self.view.image, image);
        if self.view.cluster.is_member && self.view.serving {
            self.roles().take_all(now, &changed);
            if before.brokers != self.view.image.brokers {
                check_followers(now, &self.view, &mut self.service, &self.connections);
            }
            self.uncoordinate_lost(now);
        }
        self.seal_strays(now, &before);
        self.with_tiering(now, |host| host.topics_changed(&changed));
        self.with_mirroring(now, |host| host.metadata_changed(&changed));
        self.coordinators.metadata_changed(&self.view, topics_created, configured);
        self.with_delivery(now, move |host| host.metadata_changed(configured));
        self.images.unacknowledged.push(index);
        if self.view.serving {
            self.start_coordinators();
        }
        self.partitions_removed(now);
    }

    /// Applies the quotas of an image.
    pub(super) fn take_quotas(&mut self, image: &Image) {
        if image.quotas != self.view.image.quotas {
            let of_all = image.quotas.iter().flat_map(|(entity, quotas)| {
                quotas.iter().map(move |(name, value)| (entity, name.as_str(), value.get()))
            });
            self.set_quotas(Limits::of_entities(of_all));
        }
    }

    /// Applies the image's defaults and dynamic broker settings. Returns whether they have changed.
    pub(super) fn alter_settings(&mut self, image: &Image) -> bool {
        let node = self.view.identity.node.to_string();
        let of = |image: &Image, resource: &str| {
            image.settings(resource_type::BROKER, resource).cloned().unwrap_or_default()
        };
        let (for_all, for_this) = (of(image, ""), of(image, &node));
        let (known, before) = (&self.view.image, complete_defaults(image, &self.view.settings));
        let is_same = for_all == of(known, "") && for_this == of(known, &node);
        if is_same && matches!(before, Cow::Borrowed(_)) {
            return false;
        }
        let settings = before.altered(&for_all, &for_this).unwrap_or_else(|errors| {
            // The dynamic settings may conflict with a configuration file that was edited after
            // they were set. Apply the ones that still fit, rather than fail.
            let problem = errors.to_string();
            self.effects.log(Event::AlterationsUnused { problem });
            before.altered_fitting(&for_all, &for_this)
        });
        let storage = &settings.storage;
        self.service.store_mut().set_producer_expiry(storage.producer_id_expiry);
        if storage.compaction != before.storage.compaction {
            let cores = usize::from(self.view.shards);
            self.service.store_mut().set_compaction(&storage.compaction, cores);
        }
        self.view.settings = Arc::new(settings);
        moves::pace(&self.view, self.service.store_mut());
        let network = &self.view.settings.network;
        self.admission.configure(network, &mut self.connections, &mut self.effects);
        true
    }

    /// The image with this node's alterations while [`Shard::settings`] may lack them: before a
    /// cluster node serves, and always on a controller without the broker role.
    pub fn image_with_alterations(&self) -> Option<&Arc<Image>> {
        let is_current = self.view.settings.cluster.as_ref()?.is_broker && self.view.serving;
        self.node.as_ref().filter(|_| !is_current)?.altering_image()
    }

    /// False until a new or restored node has caught up: it may lack alterations that were in force.
    pub fn knows_alterations(&self) -> bool {
        self.view.serving
            || self.node.as_ref().is_some_and(|it| it.authorizing_image(ApiKey::Vote).is_some())
    }

    fn drop_topic(&mut self, now: Now, topic: Uuid) {
        let Some(entry) = self.view.topics.by_id(topic) else { return };
        let topic = Arc::clone(&entry.topic);
        self.with_coordinators(now, |host| host.topic_deleted(&topic));
        let is_deleted = |id| self.service.store().slot(id).is_some() && !self.is_stray(id);
        if partitions_of(&topic).any(is_deleted) {
            self.with_tiering(now, |host| host.topic_deleted(topic.id));
        }
        self.view.placement.forget_topic(topic.id);
        for partition in partitions_of(&topic) {
            self.drop_replica(now, partition);
        }
    }

    /// Drops partitions beyond the topic's count, which can shrink when controllers are restored
    /// from a backup.
    fn drop_partitions_beyond(&mut self, now: Now, topic: &Topic) {
        let Some(before) = self.view.image.topic(topic.id) else { return };
        for id in partitions_of(before).skip(topic.partitions.len()) {
            self.drop_replica(now, id);
        }
    }

    fn drop_replica(&mut self, now: Now, id: TopicPartition) {
        self.roles().give_up(id);
        match self.is_stray(id) {
            true => self.service.store_mut().set_aside(id, now),
            false => self.service.store_mut().remove(id, now),
        }
    }

    /// Whether the stored replica was marked as a stray since startup, so that its files must be
    /// set aside rather than deleted.
    fn is_stray(&self, id: TopicPartition) -> bool {
        let (image, store) = (&self.view.image, self.service.store());
        let mark = |slot| Some((image.at.term, store.partition(slot).generation));
        store.slot(id).is_some_and(|slot| image.stray_mark(id) == mark(slot))
    }

    /// Handles the replicas that were marked as strays since the metadata image `before`: ends
    /// their replication and seals their logs.
    fn seal_strays(&mut self, now: Now, before: &Image) {
        let image = Arc::clone(&self.view.image);
        for (id, mark) in image.stray_marks() {
            if before.stray_mark(id) != Some(mark) && self.is_stray(id) {
                self.roles().give_up(id);
                self.service.store_mut().seal_stray(id, now);
            }
        }
    }

    fn take_topic(&mut self, now: Now, topic: &Arc<Topic>) {
        let entry = self.view.topics.by_id(topic.id).expect("updated").clone();
        for (id, state) in partitions_of(topic).zip(&topic.partitions) {
            if self.view.placement.owner(id) != self.view.shard {
                continue;
            }
            let (store, generation) = (self.service.store(), state.replica_generation);
            // Drop an outdated replica. Do so too if the store lacks the replica: after a log
            // directory failure, its leader or follower state remains and must be removed.
            if store.slot(id).is_none_or(|slot| store.partition(slot).generation != generation) {
                self.drop_replica(now, id);
            }
            let here = (self.view.cluster.is_member || state.leader == self.view.identity.node)
                && self.service.store().log_directory(state.log_directory).is_some();
            if !here {
                continue;
            }
            if self.view.serving {
                self.service.store_mut().want_move(id, state.next_log_directory);
            }
            let settings = entry.partition_settings(id.partition);
            match self.service.store().slot(id) {
                Some(slot) => {
                    self.service.store_mut().set_leader_epoch(slot, state.leader_epoch);
                    let partition = self.service.partition_mut(slot);
                    partition.configure(settings);
                    partition.timeline.take_if(|_| !self.view.topics.times_deliveries(id.topic));
                }
                None if generation > 0 && self.service.store().is_removing() => {
                    self.images.deferred_topics.insert(topic.id);
                }
                None => {
                    let name = directory_name(topic, id);
                    let log = self.service.store().new_log(state.log_directory, id, &name);
                    let partition = Partition::new(id, log, state.leader_epoch, settings);
                    self.service.store_mut().add(partition.of_generation(generation));
                }
            }
        }
    }

    /// Once the directories of deleted partitions are out of the way, creates the replicas that
    /// waited for those names, and confirms the applied metadata images to the first shard.
    pub(super) fn partitions_removed(&mut self, now: Now) {
        if self.service.store().is_removing() {
            return;
        }
        while !self.view.stopping
            && let Some(id) = self.images.deferred_topics.pop_first()
        {
            let Some(topic) = self.view.image.topic(id).cloned() else { continue };
            self.take_topic(now, &topic);
            if self.view.serving {
                self.roles().take_all(now, &[id]);
                self.with_tiering(now, |host| host.topics_changed(&[id]));
                self.with_mirroring(now, |host| host.metadata_changed(&[id]));
                self.start_coordinators();
            }
        }
        for index in std::mem::take(&mut self.images.unacknowledged) {
            self.effects.send(ShardId::FIRST, Message::ImageApplied { index });
        }
    }
}

pub(super) fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> + use<> {
    let (topic, count) = (topic.id, topic.partitions.len());
    (0..count as i32)
        .map(PartitionIndex::new)
        .map(move |partition| TopicPartition { topic, partition })
}
