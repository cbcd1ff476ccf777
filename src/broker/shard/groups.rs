//! Connects group coordinators to the shard's coordinator layer (`coordinators.rs`).

use std::collections::VecDeque;
use std::sync::Arc;

use super::Shard;
use super::coordinator_loading::Loading;
use super::coordinators::Wait;
use super::guest::{Guest, GuestEffects, effects_of};
use crate::config::GroupSettings;
use crate::coordinator::group::{Effect, Groups, Settings, SettingsOfGroups};
use crate::coordinator::{AppendFailure, AppendId};
use crate::handlers::CoordinatorKind;
use crate::metadata::{Image, resource_type};
use crate::partitions::{Answer, Ask, LoadedEntry, offsets_batch_options};
use crate::protocol::DecodeError;
use crate::record::{BatchOptions, Codec, Compression};
use crate::store::{Marker, Reply};
use crate::types::{CollectTree as _, Instant, Now, TopicPartition, Uuid};

impl Guest for Groups {
    fn kind(&self) -> CoordinatorKind {
        CoordinatorKind::Groups
    }

    fn deadline(&self) -> Option<Instant> {
        Self::deadline(self)
    }

    fn replay(&mut self, entry: &LoadedEntry) -> Result<(), DecodeError> {
        match entry {
            LoadedEntry::Record(record, None) => {
                Self::replay(self, &record.key, record.value.as_deref())
            }
            LoadedEntry::Record(record, Some(producer)) => {
                self.replay_in_transaction(*producer, &record.key, record.value.as_deref())
            }
            LoadedEntry::Marker { producer, committed } => {
                self.end_transaction(*producer, *committed);
                Ok(())
            }
        }
    }

    fn loaded(&mut self, now: Now, loading: &Loading, image: &Image) -> Box<dyn GuestEffects> {
        let exists = |name: &str, id: Uuid| {
            image.topic_named(name).is_some_and(|topic| id == Uuid::ZERO || id == topic.id)
        };
        let deleted: Vec<&str> = loading.deleted.iter().map(String::as_str).collect();
        for (producer, committed) in &loading.ended {
            self.end_transaction(*producer, *committed);
        }
        effects_of(|out| {
            Self::loaded(self, now, out);
            self.topics_deleted(now, &deleted, out);
            self.forget_missing_topics(now, exists, out);
        })
    }

    fn metadata_changed(&mut self, image: &Arc<Image>, topics_created: bool) {
        Self::metadata_changed(self, image, topics_created);
    }

    fn appended(
        &mut self,
        now: Now,
        append: AppendId,
        result: Result<(), AppendFailure>,
    ) -> Box<dyn GuestEffects> {
        effects_of(|out| Self::appended(self, now, append, result, out))
    }

    fn tick(&mut self, now: Now) -> Box<dyn GuestEffects> {
        effects_of(|out| Self::tick(self, now, out))
    }

    fn unload(self: Box<Self>) -> Box<dyn GuestEffects> {
        effects_of(|out| Self::unload(*self, out))
    }
}

impl GuestEffects for Vec<Effect> {
    fn carry_out(self: Box<Self>, shard: &mut Shard, now: Now, id: TopicPartition) {
        shard.carry_out_for_groups(now, id, *self);
    }
}

impl Shard {
    pub(super) fn new_groups(&mut self) -> Box<Groups> {
        let image = Arc::clone(&self.parts.image);
        Box::new(Groups::new(self.settings_of_groups(), image, self.parts.prng.fork()))
    }

    /// The broker's group settings, with the overrides of individual groups.
    pub(super) fn settings_of_groups(&self) -> Settings {
        let (broker, image) = (&self.parts.settings, &self.parts.image);
        let own = image.resources(resource_type::GROUP).map(|group| {
            let settings = image.settings(resource_type::GROUP, group).expect("it has some");
            // The overrides were valid when set; if they no longer are, use the broker's defaults.
            let settings =
                GroupSettings::resolve(settings, broker).unwrap_or(broker.group_defaults);
            (group.to_owned(), settings)
        });
        let own = Arc::new(own.collect_tree());
        Settings {
            classic: broker.classic_groups,
            consumer: Arc::new(broker.consumer_groups.clone()),
            streams: broker.streams_groups,
            groups: SettingsOfGroups { defaults: broker.group_defaults, own },
            offsets: broker.offsets,
        }
    }

    /// Passes an input to the partition's group coordinator, if any, and executes the effects.
    pub(super) fn with_groups(
        &mut self,
        now: Now,
        id: TopicPartition,
        input: impl FnOnce(&mut Groups, &mut Vec<Effect>),
    ) {
        let Some(groups) = self.coordinators.machine::<Groups>(id) else { return };
        let mut effects = Vec::new();
        input(groups, &mut effects);
        self.carry_out_for_groups(now, id, effects);
    }

    fn carry_out_for_groups(&mut self, now: Now, id: TopicPartition, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Respond { reply, response } => {
                    self.host_respond(now, reply, Answer::Group(Box::new(response)));
                }
                Effect::Append { id: append, records } => {
                    let producer = self
                        .coordinators
                        .machine::<Groups>(id)
                        .and_then(|groups| groups.producer_of(append));
                    let codec = Codec::from_id(self.parts.settings.offsets_codec);
                    let options = BatchOptions {
                        compression: Compression::new(codec.unwrap_or_default()),
                        ..producer.map(offsets_batch_options).unwrap_or_default()
                    };
                    if let Some(result) =
                        self.append_records(now, id, append, &records, options, false)
                        && let Some(groups) = self.coordinators.machine::<Groups>(id)
                    {
                        // Queue the new effects last, to keep appends in the order of their ids.
                        let mut more = Vec::new();
                        groups.appended(now, append, result, &mut more);
                        effects.extend(more);
                    }
                }
            }
        }
        self.coordinators.schedule(id);
    }

    /// Appends a marker to any partition. If the partition has a group coordinator when the marker
    /// commits, the coordinator is notified before the marker's sender.
    pub(super) fn append_marker(
        &mut self,
        now: Now,
        id: TopicPartition,
        marker: Marker,
        sender: Reply,
    ) {
        let reply = self.reply_to_host(Wait::ReceivedMarker(id, marker, sender));
        self.serve_partition(now, id, Ask::EndTransaction(marker), reply);
    }

    pub(super) fn end_group_transaction(&mut self, now: Now, id: TopicPartition, marker: Marker) {
        let Marker { producer_id, committed, .. } = marker;
        match self.loading(id) {
            // No offsets are appended during the load, so only a producer's first marker matters.
            Some(loading) => _ = loading.ended.entry(producer_id).or_insert(committed),
            None => self.with_groups(now, id, |it, _| it.end_transaction(producer_id, committed)),
        }
    }
}
