//! Connects a copier to the store and to its source.

use core::time::Duration;
use std::sync::Arc;

use super::MirrorContext;
use super::inspecting::{InspectionOrder, Inspector};
use crate::config::TopicMirror;
use crate::controller::{MirrorChange, SKIPPED_PRODUCER_IDS_END, skips_producer_ids};
use crate::mirror::copy::{CallKind, CopyHost, LocalLog, SourceBatches};
use crate::partition::ReplicaRole;
use crate::partitions::ShardView;
use crate::protocol::{ApiKey, Call};
use crate::store::{AppendError, Store};
use crate::trace::Event;
use crate::types::{Offset, TopicPartition};

const TIMEOUT: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct CopyPort<'a, 'c> {
    pub(super) ctx: &'a mut MirrorContext<'c>,
    pub(super) mirror: &'a Arc<str>,
    pub(super) inspector: &'a mut Inspector,
    pub(super) last_token: &'a mut u64,
}

pub(super) fn local_log(view: &ShardView, store: &Store, id: TopicPartition) -> Option<LocalLog> {
    let slot = store.slot(id)?;
    let partition = store.partition(slot);
    let obstacle = match partition.replica.role {
        _ if partition.replica.lacks_space => Some("this node's disk is full"),
        ReplicaRole::Leader(it) if it.lacks_in_sync => {
            Some("fewer replicas are in sync than min.insync.replicas")
        }
        _ => None,
    };
    // A partition must come to rest before it can change its shard.
    let is_moving = view.placement.route(id) != Some(view.shard) || store.is_ending_move(slot);
    Some(LocalLog {
        start: partition.log_start(),
        end: partition.end().offset,
        high_watermark: partition.high_watermark().offset,
        durable_end: partition.durable_end().offset,
        last_epoch: partition.epochs.epoch_at(partition.end().offset.plus(-1)),
        open_transactions: partition.producers.open_transaction_count(),
        is_busy: is_moving || !store.leads(slot) || store.has_queued_copies(slot),
        obstacle,
    })
}

impl CopyPort<'_, '_> {
    fn next_token(&mut self) -> u64 {
        *self.last_token += 1;
        *self.last_token
    }
}

impl CopyHost for CopyPort<'_, '_> {
    fn log(&self, id: TopicPartition) -> Option<LocalLog> {
        local_log(self.ctx.view, self.ctx.service.store(), id)
    }

    fn append(
        &mut self,
        id: TopicPartition,
        batches: &[u8],
        response_bytes: usize,
    ) -> Result<(), AppendError> {
        let store = self.ctx.service.store_mut();
        store.append_mirrored(
            store.slot(id).ok_or(AppendError::Offline)?,
            batches,
            response_bytes,
            self.ctx.now,
        )
    }

    fn begin_at(&mut self, id: TopicPartition, offset: Offset) {
        let store = self.ctx.service.store_mut();
        if let Some(slot) = store.slot(id) {
            store.begin_copy_at(slot, offset, self.ctx.now);
        }
    }

    fn follow_start(&mut self, id: TopicPartition, start: Offset) -> bool {
        let store = self.ctx.service.store_mut();
        store.slot(id).is_some_and(|slot| store.follow_source_start(slot, start, self.ctx.now))
    }

    fn skip_producer_ids(&mut self, id: TopicPartition) -> bool {
        let (view, store) = (self.ctx.view, self.ctx.service.store());
        let Some((topic, slot)) = view.image.topic(id.topic).zip(store.slot(id)) else {
            return false;
        };
        let first = TopicMirror::first_producer(&topic.settings);
        let highest = store.partition(slot).producers.highest_id_below(SKIPPED_PRODUCER_IDS_END);
        let Some(highest) = highest.filter(|it| *it >= first) else { return true };
        self.ctx.request_change(MirrorChange::SkipProducerIds { id, highest });
        !skips_producer_ids(&view.image)
    }

    fn end_copy(&mut self, id: TopicPartition) -> Result<Option<Offset>, AppendError> {
        let store = self.ctx.service.store_mut();
        store.end_copy(store.slot(id).ok_or(AppendError::Offline)?, self.ctx.now)
    }

    fn inspect(
        &mut self,
        id: TopicPartition,
        offset: Offset,
        theirs: Option<SourceBatches>,
    ) -> u64 {
        let token = self.next_token();
        self.inspector.queue(InspectionOrder {
            mirror: self.mirror.clone(),
            token,
            id,
            offset,
            theirs,
        });
        token
    }

    fn addresses(&self) -> (usize, usize) {
        self.ctx
            .links
            .get(self.mirror)
            .map_or((0, 0), |it| (it.source.bootstrap.len(), it.addresses().count()))
    }

    fn call(&mut self, kind: CallKind, call: Call, buffer: Vec<u8>) -> Option<u64> {
        let link = self.ctx.links.get(self.mirror)?;
        let (number, to) = match kind {
            CallKind::Locate(index) => (0, link.addresses().nth(index)?),
            CallKind::Check(node) | CallKind::Survey(node) => (1, link.brokers.get(&node)?),
            CallKind::Fetch(node, class) => (2 + class as u8, link.brokers.get(&node)?),
        };
        let (lane, to, token) = (link.lane(self.ctx.part, number), to.clone(), self.next_token());
        let timeout = if call.api() == ApiKey::Fetch { FETCH_TIMEOUT } else { TIMEOUT };
        self.ctx.call_source(self.mirror, (number, &to), call, timeout, token);
        self.ctx.peers.offer_buffer(lane, &to, buffer);
        Some(token)
    }

    fn request(&mut self, change: MirrorChange) {
        self.ctx.request_change(change);
    }

    fn warn(&mut self, problem: String) {
        self.ctx.effects.log(Event::MirrorProblem(format!("mirror {}: {problem}", self.mirror)));
    }
}
