//! Routes answers to the requests that wait for them, on this shard or another.

use super::balancing::BalanceMessage;
use super::coordinators::CoordinatorHost;
use super::delivery::{DeliveryHost, LETTERS_DISK};
use super::objectives::ObjectiveHost;
use super::replica_host::{MIRROR_DISK, PROBE_DISK, take_successors};
use super::tiering::TieringHost;
use super::{Effect, Message, Shard, directories, moves, readers};
use crate::controller::{self, Command};
use crate::coordinator::transaction::TransactionResponse;
use crate::io::DiskResult;
use crate::node::{BOOT_DISK, DIRECTORIES_DISK, JOURNAL_DISK, QUORUM_DISK};
use crate::partitions::{
    Answer, Ask, BatchRejection, CoordinatorQuestion, HeldQuestion, Job, JobResult, Outbound,
    Prepared, Question,
};
use crate::protocol::ApiKey;
use crate::store::{Destination, Owner, Reply, StoreEvent};
use crate::tier::BucketResult;
use crate::types::{ConnectionId, LeaderEpoch, Now, ShardId, TopicPartition};

impl Shard {
    /// Processes store events and outbound work until none is left. This runs after every input and
    /// usually finds nothing, so it checks for work before doing anything else.
    pub(super) fn settle(&mut self, now: Now) {
        while !self.service.store_mut().events().is_empty() || self.service.outbound().is_asking() {
            let mut events = std::mem::take(&mut self.store_events);
            std::mem::swap(&mut events, self.service.store_mut().events());
            for event in events.drain(..) {
                self.store_event(now, event);
            }
            self.store_events = events;
            if !self.service.outbound().delivery_questions.is_empty() {
                self.with_delivery(now, |host| host.route_questions());
            }
            if !self.service.outbound().tier_requests.is_empty() {
                self.with_tiering(now, |host| host.take_requests());
            }
            if !self.service.outbound().share_questions.is_empty() {
                self.with_coordinators(now, move |host| host.route_share_calls(now));
            }
            for (reply, command) in std::mem::take(&mut self.service.outbound().commands) {
                self.route_command(now, Some(reply), command);
            }
            for question in std::mem::take(&mut self.service.outbound().coordinator_questions) {
                self.route_to_host(now, question);
            }
        }
        if self.service.outbound().has_effects() || !self.request_state.pushed_metrics.is_empty() {
            let Outbound { questions, jobs, events, .. } = self.service.outbound();
            self.effects.extend(questions.drain(..).map(|question| {
                let Question { to, id, ask, reply } = question;
                Effect::Send { to, message: Message::Ask { id, ask, reply } }
            }));
            self.effects.extend(jobs.drain(..).map(|job| Effect::Compute(Box::new(job))));
            self.effects.extend(events.drain(..).map(Effect::Log));
            let pushed = self.request_state.pushed_metrics.drain(..).map(Box::new);
            self.effects.extend(pushed.map(Effect::ClientMetrics));
        }
        self.service.store_mut().take_requests(&mut self.effects.disk_requests);
        self.effects.submit_disk_requests();
    }

    fn route_to_host(&mut self, now: Now, question: CoordinatorQuestion) {
        match self.view.placement.route(question.id) {
            Some(own) if own == self.view.shard => {
                self.with_coordinators(now, move |host| host.asked(now, question));
            }
            Some(other) => self.effects.send(other, Message::AskHost(question)),
            None => self.service.outbound().held.push_back(HeldQuestion::Host(question)),
        }
    }

    /// Passes an input to the coordinators, and delivers the resulting answers. Delivering an
    /// answer may call this function recursively. `depth` makes each call run only the steps that
    /// its own input has queued.
    #[inline(never)]
    pub(super) fn with_coordinators(
        &mut self,
        now: Now,
        input: impl FnOnce(&mut CoordinatorHost<'_>),
    ) {
        let depth = self.coordinators.depth();
        input(&mut self.coordinator_host());
        while let Some((reply, answer)) = self.coordinator_host().next_answer(now, depth) {
            self.deliver(now, reply, answer);
        }
    }

    /// Passes an input to the share sessions and share partitions, and delivers their answers.
    #[inline(never)]
    pub(super) fn with_delivery(&mut self, now: Now, input: impl FnOnce(&mut DeliveryHost<'_>)) {
        let Self { delivery, view, service, effects, metrics, .. } = self;
        input(&mut DeliveryHost { now, delivery, view, service, effects, metrics });
        self.delivery.reschedule();
        while let Some((reply, answer)) = self.delivery.answers.pop_front() {
            self.deliver(now, reply, answer);
        }
    }

    /// Passes an input to tiered storage, and delivers its answers.
    #[inline(never)]
    pub(super) fn with_tiering(&mut self, now: Now, input: impl FnOnce(&mut TieringHost<'_>)) {
        let Self {
            tiering, following, coordinators, view, service, prng, effects, metrics, ..
        } = self;
        let Some(settings) = view.settings.tiering.clone() else { return };
        let metrics = &mut metrics.tier;
        input(&mut TieringHost {
            now,
            settings,
            tiering,
            following,
            coordinators,
            view,
            service,
            prng,
            effects,
            metrics,
        });
        self.tiering.reschedule();
        while let Some(swap) = self.tiering.next_swap() {
            match self.view.cluster.is_member {
                true => self.replica_host().swap_bucket_setting(now, &swap),
                false => self.route_command(now, None, Command::SwapBucketSetting(Box::new(swap))),
            }
        }
        while let Some((reply, answer)) = self.tiering.answers.pop_front() {
            self.deliver(now, reply, answer);
        }
    }

    pub(super) fn bucket_answered(&mut self, now: Now, token: u64, result: BucketResult) {
        self.with_tiering(now, move |host| host.bucket_answered(token, result));
    }

    fn coordinator_host(&mut self) -> CoordinatorHost<'_> {
        let Self { coordinators, view, service, producer_ids, effects, metrics, .. } = self;
        CoordinatorHost { coordinators, view, service, producer_ids, effects, metrics }
    }

    pub(super) fn start_coordinators(&mut self) {
        self.coordinators.start_all(&self.view, self.service.store(), &mut self.prng);
    }

    /// Unloads the coordinators of partitions that this shard no longer leads in the same epoch.
    pub(super) fn uncoordinate_lost(&mut self, now: Now) {
        self.with_coordinators(now, move |host| host.unload_lost());
    }

    fn store_event(&mut self, now: Now, event: StoreEvent) {
        match event {
            StoreEvent::Appended(reply, answer) => {
                self.deliver(now, reply, Answer::Appended(answer));
            }
            StoreEvent::Deleted(reply, start) => {
                self.deliver(now, reply, Answer::Deleted(Ok(start)));
            }
            StoreEvent::Compact(id, step) => {
                let job = Job::compact(id, self.view.shard, step);
                self.service.outbound().jobs.push(job);
            }
            StoreEvent::Readable(waiter) if waiter.shard == self.view.shard => {
                self.look_again(now, waiter.fetch);
            }
            StoreEvent::Readable(waiter) => {
                self.effects.send(waiter.shard, Message::Readable { fetch: waiter.fetch });
            }
            StoreEvent::Read(reply, id, answer) => {
                let answer = self.service.at(now, &self.view).read_ended(id, reply, answer);
                if let Some(answer) = answer {
                    self.deliver(now, reply, answer);
                }
            }
            StoreEvent::Room => self.wake_without_room(now),
            StoreEvent::MetadataIsOld if !self.view.stopping => {
                self.with_journal(now, |it, _| it.write_snapshot())
            }
            StoreEvent::MetadataIsOld => {}
            StoreEvent::Plenty => self.with_journal(now, |it, _| it.retry_snapshot()),
            StoreEvent::Log(event) => self.effects.log(event),
            StoreEvent::Drained => self.effects.send(ShardId::FIRST, Message::Drained),
            StoreEvent::Removed => self.partitions_removed(now),
            StoreEvent::Copied(id, target) => {
                if let Some(command) = moves::completion(&self.view.image, id, target) {
                    self.route_command(now, None, command);
                }
            }
            StoreEvent::DirectoryFailed(it, error) => {
                self.effects.log(directories::failure_event(&self.view.image, &it, error));
                self.uncoordinate_lost(now);
                self.effects.send(ShardId::FIRST, Message::DirectoryFailed { id: it.id });
            }
            StoreEvent::Truncated(id) => {
                if !self.roles().truncated(now, id) {
                    self.start_coordinators();
                }
            }
            StoreEvent::TransferDurable(id, source) => {
                self.effects.send_balance(source, BalanceMessage::Durable(id))
            }
            StoreEvent::WantsCopy { id, offsets, attempt } => {
                self.replica_host().ask_for_copy(now, id, offsets, attempt)
            }
            StoreEvent::Stopped => self.store_stopped(now),
        }
    }

    /// Routes an answer to the destination in `reply`.
    pub(super) fn deliver(&mut self, now: Now, reply: Reply, answer: Answer) {
        if reply.shard != self.view.shard {
            self.effects.send(reply.shard, Message::Answer { reply, answer });
            return;
        }
        match reply.to {
            Destination::Request => {
                let id = reply.key;
                // The request may be gone.
                let Some(operation) = self.operations.get_mut(id) else { return };
                let settled =
                    operation.answered(&mut context!(self, now, id, operation), reply.item, answer);
                self.settled(now, id, settled);
            }
            Destination::Connection => self.silently_appended(now, ConnectionId::new(reply.key)),
            Destination::Coordinators => {
                self.with_coordinators(now, move |host| host.answered(now, reply.key, answer))
            }
            Destination::Delivery => {
                self.with_delivery(now, move |host| host.answered(reply.key, answer))
            }
            Destination::DeadLetters => {
                self.with_delivery(now, move |host| host.letter_answered(reply.key, answer))
            }
            Destination::Tiering => {
                self.with_tiering(now, move |host| host.answered(reply.key, answer))
            }
            Destination::Mirroring => {
                self.with_mirroring(now, move |host| host.answered(reply, answer))
            }
            Destination::Verification => self.batch_verified(now, reply.key, answer),
            Destination::Lookup => self.lookups.looked_up(answer),
            Destination::Recall => readers::answered(&mut self.service, reply.key, answer),
            Destination::Compaction | Destination::ProducerIds => {
                unreachable!("it asks no partition")
            }
        }
    }

    /// Routes the controller's answer to the destination in `reply`.
    pub(super) fn deliver_command(&mut self, now: Now, reply: Reply, answer: controller::Answer) {
        if reply.shard != self.view.shard {
            self.effects.send(reply.shard, Message::Commanded { reply, answer });
            return;
        }
        if reply.to == Destination::Coordinators {
            return self.with_coordinators(now, move |host| host.commanded(now, reply.key, answer));
        }
        if let (Destination::ProducerIds, controller::Answer::ProducerIds(first)) =
            (reply.to, &answer)
        {
            return self.producer_ids.ordered_arrived(*first);
        }
        if reply.to == Destination::Mirroring {
            return self.with_mirroring(now, move |host| host.commanded(reply, answer));
        }
        if reply.to == Destination::DeadLetters {
            return self
                .with_delivery(now, move |host| host.letter_topic_created(reply.key, answer));
        }
        let id = reply.key;
        let Some(operation) = self.operations.get_mut(id) else { return };
        let settled = operation.commanded(&mut context!(self, now, id, operation), answer);
        match operation.api {
            // Many Metadata requests may wait for the same new topic. Let them go through the
            // backlog, so that their large responses are not all built at once.
            ApiKey::Metadata => self.look_again(now, id),
            _ => self.settled(now, id, settled),
        }
    }

    pub(super) fn computed(
        &mut self,
        now: Now,
        id: TopicPartition,
        reply: Reply,
        result: JobResult,
    ) {
        match result {
            JobResult::Found(found) => {
                self.service.outbound().record_searches -= 1;
                let answer = self.service.at(now, &self.view).record_found(id, found);
                self.deliver(now, reply, answer);
            }
            JobResult::NotInBatch(target) => {
                self.service.outbound().record_searches -= 1;
                let ask = Ask::Find { target, current_leader_epoch: LeaderEpoch::UNKNOWN };
                if let Some(answer) = self.service.at(now, &self.view).serve(id, ask, reply) {
                    self.deliver(now, reply, answer);
                }
            }
            JobResult::LoadedBatches(read) => {
                self.with_coordinators(now, move |host| host.batches_loaded(now, reply.key, read))
            }
            JobResult::Letters(batch) => {
                self.with_delivery(now, move |host| host.letters_composed(reply.key, batch));
                self.send_letters(now);
            }
            JobResult::Compacted(work) => {
                if let Err(fault) = self.service.store_mut().compaction_computed(id, *work, now) {
                    self.effects.fail(fault);
                }
            }
            result @ JobResult::Compared(_) => {
                self.with_mirroring(now, move |host| host.computed(reply, result))
            }
            JobResult::AwaitsSchemas(job) => self.effects.push(Effect::AwaitSchemas(job)),
            JobResult::Prepared { connection, prepared, working_bytes_max } => {
                let lending = &mut self.service.outbound().lending;
                lending.job_ended(working_bytes_max);
                if let Ok(made) = &prepared
                    && working_bytes_max > 0
                {
                    lending.of(made.header.attributes.is_transactional()).keep(&made.body);
                }
                self.prepared(now, (connection, id), reply, prepared);
            }
        }
    }

    /// Handles a batch that a worker thread has validated or rejected, then appends the
    /// connection's batches that are next in order.
    fn prepared(
        &mut self,
        now: Now,
        route: (ConnectionId, TopicPartition),
        reply: Reply,
        prepared: Result<Prepared, BatchRejection>,
    ) {
        let (batch, rejection) = prepared.map_or_else(|it| (None, Some(it)), |it| (Some(it), None));
        if let Some(request) = self.service.append_order().job_ended(route, reply, batch) {
            self.service.at(now, &self.view).verify_batch(route, reply, request);
        }
        if let Some(BatchRejection::Unchecked(header)) = rejection {
            // The partition must expect the retry before it sees the producer's next batch.
            let ask = Ask::RefuseUnchecked(header);
            if let Some(answer) = self.service.at(now, &self.view).ask(route.1, ask, reply) {
                self.deliver(now, reply, answer);
            }
        } else if let Some(rejection) = rejection
            && let Some(operation) = self.operations.get_mut(reply.key)
        {
            let mut context = context!(self, now, reply.key, operation);
            let settled = operation.refused(&mut context, reply.item, rejection);
            self.settled(now, reply.key, settled);
        }
        self.append_ready(now, route);
    }

    /// Handles the result of a waiting batch's transaction verification.
    #[cold]
    fn batch_verified(&mut self, now: Now, key: u64, answer: Answer) {
        let Answer::Transaction(response) = &answer else {
            unreachable!("a verification was answered by {answer:?}")
        };
        let is_granted = matches!(**response, TransactionResponse::Granted(_));
        let (route, reply) = self.service.append_order().verification_ended(key, is_granted);
        if !is_granted {
            self.deliver(now, reply, answer);
        }
        self.append_ready(now, route);
    }

    fn append_ready(&mut self, now: Now, route: (ConnectionId, TopicPartition)) {
        while let Some((reply, batch)) = self.service.append_order().next(route) {
            if let Some(operation) = self.operations.get_mut(reply.key) {
                operation.stamps.prepared = now.instant;
            }
            let ask = batch.into_ask(&self.view.topics, route.1, now.timestamp);
            if let Some(answer) = self.service.at(now, &self.view).ask(route.1, ask, reply) {
                self.deliver(now, reply, answer);
            }
        }
    }

    pub(super) fn message(&mut self, now: Now, from: ShardId, message: Message) {
        match message {
            Message::Ask { id, ask, reply } => {
                if let Some(answer) = self.service.at(now, &self.view).serve(id, ask, reply) {
                    self.deliver(now, reply, answer);
                }
            }
            Message::AskHost(it) => self.with_coordinators(now, move |host| host.asked(now, it)),
            Message::Delivery(it) => self.with_delivery(now, move |host| host.asked(*it)),
            Message::Balance(message) => self.balance_message(now, from, *message),
            Message::Answer { reply, answer } => self.deliver(now, reply, answer),
            Message::Readable { fetch } => self.look_again(now, fetch),
            Message::Recall(recall) => self.release_chunks(now, &recall),
            Message::Followed(wake) => self.service.leading_mut().sessions.wake(wake),
            Message::Relay(leader, it) => self.replica_host().relayed(now, from, leader, *it),
            Message::Delegation(message) => self.peer_message(now, from, *message),
            Message::Command { reply, command } => self.route_command(now, reply, command),
            Message::Commanded { reply, answer } => self.deliver_command(now, reply, answer),
            Message::Image { image, changed } => self.apply_image(now, image, &changed),
            Message::ImageApplied { index } => self.image_applied(now, index),
            Message::Replay { logs } => self.startup.replay(logs, &mut self.effects),
            Message::Replayed { logs } => self.with_boot(now, |boot, _| boot.replayed(now, logs)),
            Message::Recover { image, sources, fences, directories } => {
                self.recover(now, image, *sources, &fences, &directories);
            }
            Message::Recovered { missing } => {
                self.with_boot(now, |boot, _| boot.shard_recovered(missing))
            }
            Message::Cluster(view) => self.take_view(*view),
            Message::DiskStalled(is_stalled) => {
                self.with_membership(now, |it, _| it.count_stalled_shard(is_stalled))
            }
            Message::CoordinatorUsed => {
                self.with_membership(now, |it, parts| it.coordinator_used(now, parts))
            }
            Message::Replicated => self.with_membership(now, |it, _| it.shard_drained(now)),
            Message::Disks(news) => self.disk_host().take_news(now, *news),
            Message::Succeeded(all) => {
                take_successors(now, &mut self.view, &mut self.service, &all);
                self.uncoordinate_lost(now);
            }
            Message::DirectoryFull { id, is_full } => self.disk_host().count_full(id, is_full),
            Message::Delivered(note) => {
                let Self { objectives, view, service, effects, timing, .. } = self;
                let (now, delays) = (now.instant, &timing.delays);
                ObjectiveHost { now, objectives, delays, view, service, effects }.noted(&note);
            }
            Message::Yield(until) => self.service.store_mut().yield_until(until),
            Message::Stop => self.stop(now),
            Message::Serve => self.serve(now),
            Message::CollectUsage(usage) => self.throttle.hub.collect(now.instant, from, &usage),
            Message::CollectedUsage(all) => {
                self.throttle.quotas.used_elsewhere(&all.without(self.view.shard), now.instant)
            }
            Message::Used { usage } => self.throttle.quotas.used_elsewhere(&usage, now.instant),
            Message::Connected { connection, address, is_served } => {
                let (outbound, effects) = (self.service.outbound(), &mut self.effects);
                let connection = (from, connection);
                self.admission.connected(now, connection, address, is_served, outbound, effects);
            }
            Message::Admitted { connection, verdict } => self.admitted(now, connection, verdict),
            Message::Disconnected { connection, address } => {
                self.admission.disconnected(now, (from, connection), address, &mut self.effects);
            }
            Message::Drained => self.with_boot(now, |boot, _| boot.shard_drained()),
            Message::DirectoryFailed { id } => self.set_directory_offline(now, id),
            Message::Stopped => self.with_boot(now, |boot, _| boot.shard_stopped()),
        }
    }

    pub(super) fn disk_answered(&mut self, now: Now, owner: Owner, token: u32, result: DiskResult) {
        match owner {
            Owner::Replay(key) => {
                self.startup.replay_answered(key, token, result, &mut self.effects)
            }
            Owner::Recovery(key) => {
                let Self { startup, service, effects, .. } = self;
                startup.recovery_answered(now, key, token, result, service.store_mut(), effects);
            }
            Owner::Outside(BOOT_DISK) => {
                self.with_boot(now, |it, prng| it.disk_answered(prng, token, result))
            }
            Owner::Outside(DIRECTORIES_DISK) => {
                self.with_boot(now, |it, prng| it.directory_answered(prng, token, result))
            }
            Owner::Outside(JOURNAL_DISK) => {
                self.with_journal(now, |it, store| it.disk_answered(store, token, result))
            }
            Owner::Outside(QUORUM_DISK) => {
                self.with_node(now, move |node, _| node.quorum.disk_answered(now, token, result))
            }
            Owner::Outside(LETTERS_DISK) => {
                self.with_delivery(now, move |host| host.letter_file_read(token, result))
            }
            Owner::Outside(MIRROR_DISK) => {
                self.with_mirroring(now, move |host| host.disk_answered(token, result))
            }
            Owner::Outside(PROBE_DISK) => self.disk_host().probe_answered(now, token, result),
            Owner::Outside(super::tiering::SCHEMAS_BACKUP_DISK) => {
                self.with_tiering(now, move |host| host.schema_file_read(result))
            }
            Owner::Outside(_) => {
                self.with_coordinators(now, move |host| host.loading_part_read(now, token, result))
            }
            _ => {
                if let Err(fault) = self.service.store_mut().completed(owner, token, result, now) {
                    self.effects.fail(fault);
                }
            }
        }
        self.metadata_decided(now);
        self.startup.progressed(self.service.store_mut(), &mut self.effects);
    }
}
