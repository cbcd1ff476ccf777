//! The state that a shard keeps for its request handlers.

use super::{Authorizer, PushedMetrics, RequestWatch, Responder, SharedResponses, Subscriptions};
use crate::partitions::FetchSessions;
use crate::secrets::SecretSource;

/// The handlers' caches and sessions, and the outputs that the shard collects after a handler.
#[derive(Debug)]
pub struct RequestState {
    pub sessions: FetchSessions,
    /// Client metrics subscriptions.
    pub subscriptions: Subscriptions,
    pub shared_responses: SharedResponses,
    pub authorizer: Authorizer,
    pub secrets: SecretSource,
    /// The buffer for the response.
    pub responder: Responder,
    /// Metrics pushed by clients, which the shard forwards.
    pub pushed_metrics: Vec<PushedMetrics>,
    pub watch: RequestWatch,
    pub mutations: Mutations,
}

impl RequestState {
    pub(crate) fn new(sessions: FetchSessions, secrets: SecretSource) -> Self {
        Self {
            sessions,
            subscriptions: Subscriptions::default(),
            shared_responses: SharedResponses::default(),
            authorizer: Authorizer::default(),
            secrets,
            responder: Responder::default(),
            pushed_metrics: Vec::new(),
            watch: RequestWatch::default(),
            mutations: Mutations::default(),
        }
    }
}

/// A request's use of the partition mutation quota (KIP-599).
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutations {
    /// Number of partitions created or deleted.
    pub partitions: usize,
    /// Whether to throttle the client if its quota is exhausted. Set if the quota rejected part of
    /// the request, or if the request's version predates the quota.
    pub waits: bool,
}
