//! Sends followers' calls to the leaders, on a shard's own connections or on shared ones, and
//! passes the responses to the partitions' shards.

use core::fmt::Display;
use core::ops::Bound;
use std::collections::BTreeMap;

use super::following::{FetcherHost, error_name};
use super::{Following, ReplicaHost};
use crate::peers::Lane;
use crate::protocol::messages::fetch::{FetchResponse, PartitionData};
use crate::protocol::messages::list_offsets::ListOffsetsResponse;
use crate::protocol::{CallResponse, CallResult};
use crate::replication::{
    FetchedOffsets, FetcherCall, FetcherContext, RelayMessage, RelayedResponse, RelayedResult,
    ReplicaFetcher, carrier_of,
};
use crate::shard::Message;
use crate::trace::Event;
use crate::types::{Map, NodeId, Now, Offset, PartitionIndex, ShardId, TopicPartition};

/// The fetch responses on all connections of a shard may be at most 1/4 the size of its memory for
/// in-memory tails (the partitions' newest records).
const MEMORY_SHARE: usize = 4;

/// One of a shard's connections to a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchLink {
    pub(super) leader: NodeId,
    pub(super) is_shared: bool,
}

impl FetchLink {
    fn lane(self) -> Lane {
        if self.is_shared { Lane::Relay(self.leader) } else { Lane::Fetcher(self.leader) }
    }

    fn fetcher(self, following: &mut Following) -> Option<&mut ReplicaFetcher> {
        match self.is_shared {
            true => following.relays.get_mut(&self.leader).map(|it| &mut it.fetcher),
            false => following.fetchers.get_mut(&self.leader),
        }
    }
}

fn next_leader<T>(all: &BTreeMap<NodeId, T>, after: &mut Bound<NodeId>) -> Option<NodeId> {
    let (&leader, _) = all.range((*after, Bound::Unbounded)).next()?;
    *after = Bound::Excluded(leader);
    Some(leader)
}

fn each_partition<'a>(
    fetched: &FetchResponse<'a>,
    mut visit: impl FnMut(TopicPartition, PartitionData<'a>),
) {
    for topic in fetched.responses {
        for data in topic.partitions {
            let partition = PartitionIndex::new(data.partition_index);
            visit(TopicPartition { topic: topic.topic_id, partition }, data);
        }
    }
}

impl ReplicaHost<'_> {
    pub(super) fn tick_following(&mut self, now: Now) {
        let store = self.service.store();
        self.following.patience.check(now.instant, |id, end| {
            let partition = store.slot(id).map(|slot| store.partition(slot));
            partition.is_none_or(|it| it.durable_end().offset >= end.min(it.end().offset))
        });
        if self.following.fetchers.values().any(ReplicaFetcher::is_ahead) {
            self.report_syncs(now);
        }
        let mut after = Bound::Unbounded;
        while let Some(leader) = next_leader(&self.following.fetchers, &mut after) {
            self.tick_fetcher(now, leader);
        }
        let mut after = Bound::Unbounded;
        while let Some(leader) = next_leader(&self.following.relays, &mut after) {
            if !self.tick_link(now, FetchLink { leader, is_shared: true }) {
                self.following.relays.remove(&leader);
            }
        }
    }

    /// After a commit, updates the positions that are ahead of their disks.
    #[cold]
    fn report_syncs(&mut self, now: Now) {
        let committed = self.service.store().wals().map(|it| it.durable_lsn().get()).sum();
        if std::mem::replace(&mut self.following.committed_entries, committed) == committed {
            return;
        }
        let mut after = Bound::Unbounded;
        while let Some(leader) = next_leader(&self.following.fetchers, &mut after) {
            self.fetcher_host(now, leader).iter_mut().for_each(FetcherHost::report_syncs);
        }
    }

    fn carrier(&self, leader: NodeId) -> Option<ShardId> {
        let connections = self.view.settings.replication.connections;
        carrier_of(self.view.shard, self.view.shards, connections, leader)
    }

    fn tick_fetcher(&mut self, now: Now, leader: NodeId) {
        let carrier = self.carrier(leader);
        let Following { fetchers, extras, .. } = &mut *self.following;
        let Some(fetcher) = fetchers.get_mut(&leader) else { return };
        // The switch happens between two calls, so that the leader has no fetch left to notify.
        if carrier.is_some()
            && !fetcher.is_relayed()
            && !fetcher.is_calling()
            && !extras.get_mut(&leader).is_some_and(|it| it.is_needed(now.instant))
        {
            fetcher.join_relay(now.instant);
            if extras.remove(&leader).is_some() {
                self.caller().hang_up(|lane, _| lane == Lane::Fetcher(leader));
            }
        }
        let is_used = match carrier.filter(|_| self.following.fetchers[&leader].is_relayed()) {
            Some(carrier) => self.report_steps(now, leader, carrier),
            None => self.tick_link(now, FetchLink { leader, is_shared: false }),
        };
        if !is_used {
            self.following.fetchers.remove(&leader);
            self.following.extras.remove(&leader);
        }
    }

    /// Returns whether the fetcher still has partitions.
    fn report_steps(&mut self, now: Now, leader: NodeId, carrier: ShardId) -> bool {
        let token = self.following.last_token + 1;
        let Some(mut host) = self.fetcher_host(now, leader) else { return false };
        host.settle();
        let is_used = !host.fetcher.is_empty();
        if let Some(report) = host.fetcher.next_report(token) {
            self.following.last_token = token;
            self.relay_to(now, carrier, leader, RelayMessage::Steps(report));
        }
        is_used
    }

    /// Sends the link's next call. Closes it and returns `false` if it has no partitions.
    fn tick_link(&mut self, now: Now, link: FetchLink) -> bool {
        let Some(fetcher) = link.fetcher(self.following).filter(|it| !it.is_empty()) else {
            self.caller().hang_up(|lane, _| lane == link.lane());
            return false;
        };
        if fetcher.wants_interrupt(now.instant)
            && self.caller().clear_lane(now, link.lane())
            && let Some(fetcher) = link.fetcher(self.following)
        {
            fetcher.interrupt(now.instant);
        }
        if !link.is_shared
            && let Some(mut host) = self.fetcher_host(now, link.leader)
        {
            host.settle();
        }
        if let Some(fetcher) = link.fetcher(self.following) {
            fetcher.end_pauses(now.instant);
            if fetcher.has_call() {
                self.call_leader(now, link);
            }
        }
        true
    }

    fn response_memory_bytes(&self) -> usize {
        self.service.store().tail_bytes_max() / (MEMORY_SHARE * self.following.connections().max(1))
    }

    fn call_leader(&mut self, now: Now, link: FetchLink) {
        let (own, token) = (super::own_follower_id(self.view), self.following.last_token + 1);
        let memory_bytes = self.response_memory_bytes();
        let Some(fetcher) = link.fetcher(self.following) else { return };
        let (image, settings) = (&*self.view.image, &self.view.settings.replication);
        let context = FetcherContext { now: now.instant, own, image, settings, memory_bytes };
        let Some(call) = fetcher.next_call(&context, token) else { return };
        let timeout = settings.socket_timeout + settings.fetch_wait_max;
        let Some(address) = self.view.broker_address(link.leader) else {
            fetcher.answered(token);
            return self.call_failed(now, link, &"it has not registered a listener");
        };
        self.following.last_token = token;
        self.caller().call(now, link.lane(), &address, call, timeout, token);
    }

    fn call_failed(&mut self, now: Now, link: FetchLink, why: &dyn Display) {
        if self.view.image.brokers.get(&link.leader).is_none_or(|it| it.is_fenced) {
            self.following.give_up_predecessor(now.instant, link.leader);
        }
        let pause_max = self.view.settings.replication.fetch_backoff;
        if link.fetcher(self.following).is_some_and(|it| it.failed(now.instant, pause_max)) {
            let problem = format!("cannot replicate from node {}: {why}", link.leader);
            self.effects.log(Event::ClusterProblem(problem));
        }
    }

    pub(super) fn leader_answered(
        &mut self,
        now: Now,
        link: FetchLink,
        token: u64,
        result: CallResult<'_>,
    ) {
        match (link.fetcher(self.following).and_then(|it| it.answered(token)), result) {
            (None, _) => {}
            (Some(_), Err(failure)) => self.call_failed(now, link, &failure),
            (Some(FetcherCall::Fetch), Ok(response)) => self.fetched(now, link, response),
            (Some(FetcherCall::ListOffsets), Ok(response)) => self.listed(now, link, response),
        }
    }

    fn fetched(&mut self, now: Now, link: FetchLink, response: CallResponse<'_>) {
        let fetched = match response.decode::<FetchResponse<'_>>() {
            Ok(fetched) if fetched.error_code == 0 => fetched,
            Ok(refused) => return self.call_failed(now, link, &error_name(refused.error_code)),
            Err(_) => return self.call_failed(now, link, &"its response cannot be decoded"),
        };
        let Some(fetcher) = link.fetcher(self.following) else { return };
        fetcher.fetched(response.version, fetched.session_id);
        if link.is_shared {
            return self.distribute(now, link.leader, &fetched);
        }
        if let Some(extra) = self.following.extras.get_mut(&link.leader) {
            extra.bytes += response.body.len() as u64;
        }
        let Some(mut host) = self.fetcher_host(now, link.leader) else { return };
        each_partition(&fetched, |id, data| {
            if host.fetcher.expects_records(id) {
                let (offsets, records) = FetchedOffsets::split(&data);
                host.partition_fetched(id, &offsets, records, response.body.len());
            }
        });
    }

    /// Splits a shared connection's response by shard. The carrier's own records need no copy.
    fn distribute(&mut self, now: Now, leader: NodeId, fetched: &FetchResponse<'_>) {
        let configured = self.view.settings.replication.response_bytes_max.unsigned_abs();
        let bytes_max = (self.response_memory_bytes() as u64).min(configured.into());
        let Some(relay) = self.following.relays.get_mut(&leader) else { return };
        let mut parts = BTreeMap::<ShardId, RelayedResponse>::new();
        let (mut own, mut own_bytes, mut largest) = (Vec::new(), 0, 0);
        each_partition(fetched, |id, data| {
            let (offsets, records) = FetchedOffsets::split(&data);
            let route = relay.fetcher.expects_records(id).then(|| relay.route(id, records.len()));
            let Some((shard, token)) = route.flatten() else { return };
            largest = records.len().max(largest);
            if shard == self.view.shard {
                own_bytes += records.len();
                return own.push((id, token, data));
            }
            let part = parts.entry(shard).or_default();
            part.record_bytes += records.len();
            part.results.push((id, token, RelayedResult::Fetched(offsets, records.to_vec())));
        });
        let partition_max = self.view.settings.replication.partition_bytes_max.unsigned_abs();
        let is_limited = largest > partition_max as usize / 4 * 3;
        if let Some((shard, extra)) = relay.judge_load(now.instant, bytes_max, is_limited) {
            parts.entry(shard).or_default().extra = Some(extra);
        }
        if let Some(mut host) = self.fetcher_host(now, leader) {
            for (id, token, data) in own {
                if host.fetcher.awaits_relay(id, token) {
                    let (offsets, records) = FetchedOffsets::split(&data);
                    host.partition_fetched(id, &offsets, records, own_bytes);
                }
            }
        }
        for (shard, part) in parts {
            self.relay_to(now, shard, leader, RelayMessage::Response(part));
        }
    }

    fn listed(&mut self, now: Now, link: FetchLink, response: CallResponse<'_>) {
        let Ok(listed) = response.decode::<ListOffsetsResponse<'_>>() else {
            return self.call_failed(now, link, &"its response cannot be decoded");
        };
        let mut offsets = Map::default();
        for topic in listed.topics {
            for found in topic.partitions.iter().filter(|it| it.error_code == 0) {
                let id = self.view.topics.partition(topic.name, found.partition_index);
                offsets.extend(id.map(|id| (id, Offset::new(found.offset))));
            }
        }
        let Some(fetcher) = link.fetcher(self.following) else { return };
        for (id, lookup) in fetcher.sent_lookups() {
            let (offset, leader) = (offsets.get(&id).copied(), link.leader);
            if link.is_shared {
                let route = self.following.relays.get_mut(&leader).and_then(|it| it.route(id, 0));
                let Some((shard, token)) = route else { continue };
                let results = vec![(id, token, RelayedResult::Listed(lookup, offset))];
                let part = RelayedResponse { results, ..RelayedResponse::default() };
                self.relay_to(now, shard, leader, RelayMessage::Response(part));
            } else if let Some(mut host) = self.fetcher_host(now, leader) {
                host.partition_listed(id, lookup, offset);
            }
        }
    }

    fn relay_to(&mut self, now: Now, to: ShardId, leader: NodeId, message: RelayMessage) {
        match to == self.view.shard {
            true => self.relayed(now, to, leader, message),
            false => self.effects.send(to, Message::Relay(leader, Box::new(message))),
        }
    }

    pub(in crate::shard) fn relayed(
        &mut self,
        now: Now,
        from: ShardId,
        leader: NodeId,
        message: RelayMessage,
    ) {
        match message {
            // A write during shutdown could come after the final checkpoint.
            _ if self.view.stopping => {}
            RelayMessage::Steps(report) => {
                self.following.relays.entry(leader).or_default().apply(now.instant, from, &report);
            }
            RelayMessage::Response(part) => self.take_part(now, from, leader, part),
        }
    }

    fn take_part(&mut self, now: Now, carrier: ShardId, leader: NodeId, part: RelayedResponse) {
        let Some(mut host) = self.fetcher_host(now, leader) else { return };
        for (id, token, result) in part.results {
            match result {
                _ if !host.fetcher.awaits_relay(id, token) => {}
                RelayedResult::Fetched(offsets, records) => {
                    host.partition_fetched(id, &offsets, &records, part.record_bytes);
                }
                RelayedResult::Listed(lookup, offset) => host.partition_listed(id, lookup, offset),
            }
        }
        if let Some(extra) = part.extra.filter(|_| host.fetcher.is_relayed()) {
            let report = host.fetcher.leave_relay(now.instant);
            self.following.extras.insert(leader, extra);
            self.relay_to(now, carrier, leader, RelayMessage::Steps(report));
        }
    }
}
