//! The shared state of a shard, and the views of it that lower layers work on.

use std::sync::Arc;

use super::throttle::Throttle;
use crate::balance::{Placement, ShardVotes};
use crate::calls::ProducerIds;
use crate::config::BrokerSettings;
use crate::controller::Allowance;
use crate::gate::Gate;
use crate::metadata::Image;
use crate::node::LocalState;
use crate::partitions::{
    AppendOrder, FetchSessions, Leading, OperationId, Outbound, Partitions, Topics,
};
use crate::prng::Prng;
use crate::request::{
    Authorizer, ClusterView, Context, Identity, Mutations, PushedMetrics, RequestWatch, Responder,
    SharedResponses, Subscriptions,
};
use crate::secrets::SecretSource;
use crate::store::Store;
use crate::types::{Address, NodeId, Now, ShardId};

/// The state that request handlers and the other parts of a shard share.
#[derive(Debug)]
pub(super) struct Parts {
    pub(super) shard: ShardId,
    pub(super) shards: u16,
    pub(super) placement: Placement,
    pub(super) identity: Identity,
    pub(super) settings: Arc<BrokerSettings>,
    pub(super) image: Arc<Image>,
    pub(super) cluster: ClusterView,
    pub(super) topics: Topics,
    pub(super) store: Store,
    pub(super) outbound: Outbound,
    pub(super) append_order: AppendOrder,
    pub(super) sessions: FetchSessions,
    pub(super) leading: Leading,
    pub(super) subscriptions: Subscriptions,
    pub(super) pushed_metrics: Vec<PushedMetrics>,
    pub(super) watch: RequestWatch,
    pub(super) producer_ids: ProducerIds,
    pub(super) responder: Responder,
    pub(super) shared_responses: SharedResponses,
    pub(super) mutations: Mutations,
    pub(super) authorizer: Authorizer,
    pub(super) prng: Prng,
    pub(super) secrets: SecretSource,
    /// Set once the shard accepts connections. It stays set during the shutdown.
    pub(super) serving: bool,
    pub(super) stopping: bool,
}

impl Parts {
    /// Returns the address of a broker's `inter.broker.listener.name` listener. If the broker has
    /// none, returns the address of its first listener; the handshake there redirects to the right
    /// listener.
    pub(super) fn broker_address(&self, node: NodeId) -> Option<Address> {
        let listener = &self.settings.cluster.as_ref()?.inter_broker_listener;
        let broker = self.image.brokers.get(&node)?;
        let endpoint = broker.endpoint(listener).or(broker.endpoints.first())?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    #[inline]
    pub(super) fn gate(&self, throttle: &Throttle) -> Gate<'_> {
        Gate {
            settings: &self.settings,
            image: &self.image,
            has_quotas: !throttle.quotas.is_empty(),
        }
    }

    pub(super) fn partitions(&mut self, now: Now) -> Partitions<'_> {
        Partitions {
            now,
            shard: self.shard,
            node: self.identity.node,
            placement: &self.placement,
            settings: &self.settings,
            image: &self.image,
            store: &mut self.store,
            outbound: &mut self.outbound,
            append_order: &mut self.append_order,
            leading: &mut self.leading,
        }
    }

    pub(super) fn context(&mut self, now: Now, operation: OperationId) -> Context<'_> {
        Context {
            now,
            shard: self.shard,
            placement: &self.placement,
            identity: &self.identity,
            settings: &self.settings,
            image: &self.image,
            cluster: &self.cluster,
            topics: &self.topics,
            store: &mut self.store,
            outbound: &mut self.outbound,
            append_order: &mut self.append_order,
            sessions: &mut self.sessions,
            leading: &mut self.leading,
            subscriptions: &mut self.subscriptions,
            pushed_metrics: &mut self.pushed_metrics,
            watch: &mut self.watch,
            producer_ids: &mut self.producer_ids,
            responder: &mut self.responder,
            shared_responses: &mut self.shared_responses,
            authorizer: &mut self.authorizer,
            prng: &mut self.prng,
            secrets: &mut self.secrets,
            fetch_bytes_max: u64::MAX,
            allowance: Allowance::UNLIMITED,
            mutations: &mut self.mutations,
            introduced: None,
            silent_appends: 0,
            votes: ShardVotes::default(),
            fetch_session: None,
            operation,
        }
    }

    #[inline]
    pub(super) fn is_running(&self) -> bool {
        self.serving && !self.stopping
    }

    /// See [`Shard::is_kept_for_brokers`](super::Shard::is_kept_for_brokers).
    pub(super) fn is_kept_for_brokers(&self, listener: &str) -> bool {
        self.settings.cluster.as_ref().is_some_and(|it| it.inter_broker_listener == listener)
            && self.settings.listeners.len() > 1
            && self.image.brokers.len() > 1
    }

    pub(super) fn local_state(&mut self) -> LocalState<'_> {
        LocalState {
            identity: &self.identity,
            settings: &self.settings,
            image: &self.image,
            view: &self.cluster,
            topics: &self.topics,
            store: &mut self.store,
        }
    }
}
