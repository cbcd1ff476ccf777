//! Creates group coordinators and executes their effects.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use super::{CoordinatorHost, Wait};
use crate::controller::setting_authors::group_settings;
use crate::coordinator::group::{Effect, Groups, Request, Settings, SettingsOfGroups};
use crate::metadata::resource_type;
use crate::partitions::{Answer, ShardView, offsets_batch_options};
use crate::prng::Prng;
use crate::record::{BatchOptions, Codec, Compression};
use crate::shard::Message;
use crate::store::Marker;
use crate::types::{CollectTree as _, Now, ShardId, TopicPartition};

const USE_REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn new_guest(view: &ShardView, prng: &mut Prng) -> Box<Groups> {
    let image = Arc::clone(&view.image);
    Box::new(Groups::new(settings(view), image, prng.fork()))
}

/// The broker's group settings, with the overrides of individual groups.
pub(super) fn settings(view: &ShardView) -> Settings {
    let (broker, image) = (&view.settings, &view.image);
    let own = image.resources(resource_type::GROUP).map(|group| {
        let settings = image.settings(resource_type::GROUP, group).expect("it has some");
        (group.to_owned(), group_settings(settings, broker))
    });
    let own = Arc::new(own.collect_tree());
    Settings {
        classic: broker.classic_groups,
        consumer: Arc::new(broker.consumer_groups.clone()),
        streams: broker.streams_groups,
        share: broker.share_groups,
        groups: SettingsOfGroups { defaults: broker.group_defaults, own },
        offsets: broker.offsets,
    }
}

impl CoordinatorHost<'_> {
    /// Tells the first shard of offsets in a transaction, since a stopping node waits for the
    /// clients that send them.
    pub(super) fn report_use(&mut self, now: Now, request: &Request) {
        if matches!(request, Request::CommitInTransaction(..))
            && self.coordinators.use_report_at <= now.instant
            && self.view.settings.cluster.as_ref().is_some_and(|it| !it.farewell.is_zero())
        {
            self.coordinators.use_report_at = now.instant.after(USE_REPORT_INTERVAL);
            self.effects.send(ShardId::FIRST, Message::CoordinatorUsed);
        }
    }

    /// Executes a group coordinator's effects, up to and including the first response. The
    /// remaining effects are queued as a `Step` and run after that response is delivered.
    pub(super) fn carry_out_for_groups(
        &mut self,
        now: Now,
        id: TopicPartition,
        mut effects: VecDeque<Effect>,
    ) {
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Respond { reply, response } => {
                    self.carry_out(id, effects);
                    return self.respond(reply, Answer::Group(Box::new(response)));
                }
                Effect::AskShareState(question) => {
                    let (call, request) = *question;
                    let reply = self.reply_to_host(Wait::GroupShareState(id, call));
                    self.service.outbound().ask_share_state(request, reply);
                }
                Effect::Append { id: append, records } => {
                    let producer = self
                        .coordinators
                        .machine::<Groups>(id)
                        .and_then(|groups| groups.producer_of(append));
                    let codec = Codec::from_id(self.view.settings.offsets_codec);
                    let options = BatchOptions {
                        compression: Compression::new(codec.unwrap_or_default()),
                        ..producer.map(offsets_batch_options).unwrap_or_default()
                    };
                    if let Some(result) =
                        self.append_batch(now, id, append, &records, options, false)
                        && let Some(groups) = self.coordinators.machine::<Groups>(id)
                    {
                        // Run the new effects after the queued ones, so that appends stay in order.
                        let mut more = Vec::new();
                        groups.appended(now, append, result.map(drop), &mut more);
                        effects.extend(more);
                    }
                }
            }
        }
        self.coordinators.schedule(id);
    }

    /// Reports a committed marker to the partition's group coordinator, if it has one.
    pub(super) fn end_group_transaction(&mut self, id: TopicPartition, marker: Marker) {
        let Marker { producer_id, committed, .. } = marker;
        match self.loading(id) {
            // Keep the marker until the load ends. The producer cannot commit offsets meanwhile, so
            // its later markers have nothing to end and are ignored.
            Some(loading) => _ = loading.ended.entry(producer_id).or_insert(committed),
            None => self.with_machine(id, |it: &mut Groups, _: &mut Vec<Effect>| {
                it.end_transaction(producer_id, committed)
            }),
        }
    }
}
