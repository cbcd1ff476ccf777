//! The part of the host (`coordinators.rs`) that is particular to groups.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Shard;
use super::coordinator_loading::Loading;
use super::coordinators::{HostedMachine, Wait};
use crate::config::GroupSettings;
use crate::coordinator::group::{Effect, Groups, Settings, SettingsOfGroups};
use crate::metadata::resource_type;
use crate::partitions::{Answer, Ask, offsets_batch_options};
use crate::record::{BatchOptions, Codec, Compression};
use crate::store::{Marker, Reply};
use crate::types::{CollectTree as _, Now, TopicPartition, Uuid};

impl Shard {
    pub(super) fn new_groups(&mut self) -> Box<Groups> {
        let image = Arc::clone(&self.parts.image);
        Box::new(Groups::new(self.settings_of_groups(), image, self.parts.prng.fork()))
    }

    /// What the broker says of groups, and what single groups say.
    pub(super) fn settings_of_groups(&self) -> Settings {
        let (broker, image) = (&self.parts.settings, &self.parts.image);
        let own = image.resources(resource_type::GROUP).map(|group| {
            let settings = image.settings(resource_type::GROUP, group).expect("it has some");
            // They fitted the broker's when they were made; if not, the broker's count.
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

    fn groups(&mut self, id: TopicPartition) -> Option<&mut Groups> {
        match self.coordinators.machine(id)? {
            HostedMachine::Groups(groups) => Some(groups),
            HostedMachine::Transactions(_) => None,
        }
    }

    /// Gives an input to the groups of a partition, if it has groups, and carries out the effects.
    pub(super) fn with_groups(
        &mut self,
        now: Now,
        id: TopicPartition,
        input: impl FnOnce(&mut Groups, &mut Vec<Effect>),
    ) {
        let Some(groups) = self.groups(id) else { return };
        let mut effects = Vec::new();
        input(groups, &mut effects);
        self.carry_out_for_groups(now, id, effects);
    }

    pub(super) fn carry_out_for_groups(
        &mut self,
        now: Now,
        id: TopicPartition,
        effects: Vec<Effect>,
    ) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Respond { reply, response } => {
                    self.host_respond(now, reply, Answer::Group(Box::new(response)));
                }
                Effect::Append { id: append, records } => {
                    let producer = self.groups(id).and_then(|groups| groups.producer_of(append));
                    let codec = Codec::from_id(self.parts.settings.offsets_codec);
                    let options = BatchOptions {
                        compression: Compression::new(codec.unwrap_or_default()),
                        ..producer.map(offsets_batch_options).unwrap_or_default()
                    };
                    if let Some(result) =
                        self.append_records(now, id, append, &records, options, false)
                        && let Some(groups) = self.groups(id)
                    {
                        // Appends reach the log in the order of their ids.
                        let mut more = Vec::new();
                        groups.appended(now, append, result, &mut more);
                        effects.extend(more);
                    }
                }
            }
        }
        self.coordinators.schedule(id);
    }

    /// The log has been replayed: applies what happened meanwhile, and begins to serve.
    pub(super) fn groups_loaded(&mut self, now: Now, id: TopicPartition, loading: &Loading) {
        let image = Arc::clone(&self.parts.image);
        let exists = |name: &str, id: Uuid| {
            image.topic_named(name).is_some_and(|topic| id == Uuid::ZERO || id == topic.id)
        };
        let deleted: Vec<&str> = loading.deleted.iter().map(String::as_str).collect();
        self.with_groups(now, id, |groups, out| {
            for (producer, committed) in &loading.ended {
                groups.end_transaction(*producer, *committed);
            }
            groups.loaded(now, out);
            groups.topics_deleted(now, &deleted, out);
            groups.forget_missing_topics(now, exists, out);
        });
    }

    /// Appends a marker to any partition. If the partition has groups by the time of the commit, they
    /// learn of it before the marker's sender does.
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
            // No offsets are appended during the load, so only a producer's first marker ends any.
            Some(loading) => _ = loading.ended.entry(producer_id).or_insert(committed),
            None => self.with_groups(now, id, |it, _| it.end_transaction(producer_id, committed)),
        }
    }
}
