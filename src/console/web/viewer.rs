//! One identity's connections to the brokers, and the documents that were made with them. Viewers
//! with different credentials share nothing.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use rustix::time::{ClockId, clock_gettime};

use super::document::Document;
use super::failure::ApiError;
use super::lock;
use super::route::ClientRoute;
use crate::client::Cluster;
use crate::insight::copy_meter::CopyMeter;
use crate::types::Principal;

const CLIENTS_KEPT: usize = 2;
/// After this time a client logs in again, so that a changed password ends the session.
const CLIENT_AGE_MAX: Duration = Duration::from_secs(120);
const DOCUMENTS_KEPT: usize = 32;
/// A document counts as watched for this long after a request, which is two polls of a page.
const WATCHED_FOR: Duration = Duration::from_secs(7);
/// A document is reused for this many times the CPU time that it took, times the number of watched
/// documents and of viewers. That bounds the console's share of a core, however large the cluster is.
const REUSE_FACTOR: u32 = 200;
const REUSE_MIN: Duration = Duration::from_secs(2);
const REUSE_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Identity {
    /// The node's own credentials, or none in a cluster without logins.
    Node,
    User(String),
    /// The bearer of an OAuth token.
    Token,
}

impl Identity {
    pub(super) fn name(&self) -> Option<&str> {
        if let Self::User(name) = self { Some(name) } else { None }
    }
}

/// What the console allows a viewer beyond figures, or the reason why not. The brokers' ACLs apply too.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rights {
    /// Settings, users and ACLs.
    pub(super) details: Result<(), &'static str>,
    pub(super) records: Result<(), &'static str>,
    /// Subjects, and the decoding of records.
    pub(super) schemas: Result<(), &'static str>,
    pub(super) changes: Result<(), &'static str>,
    /// Deleting topics and groups, and editing ACLs.
    pub(super) administration: Result<(), &'static str>,
}

type Outcome = Result<Arc<Document>, ApiError>;
/// A document and the end of its use. It is locked while the document is made.
type DocumentSlot = Arc<Mutex<Option<(Instant, Outcome)>>>;

#[derive(Debug)]
pub(super) struct Viewer {
    pub(super) identity: Identity,
    /// `None` for the node itself, and for a token that only the brokers can check.
    pub(super) principal: Option<Principal>,
    route: ClientRoute,
    clients: Mutex<Vec<(Instant, Cluster)>>,
    /// Each with the time of its last use.
    documents: Mutex<BTreeMap<String, (Instant, DocumentSlot)>>,
    membership: Mutex<Vec<(i64, bool)>>,
    pub(super) moves: Mutex<CopyMeter>,
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

impl Viewer {
    pub(super) fn new(
        identity: Identity,
        principal: Option<Principal>,
        route: ClientRoute,
    ) -> Self {
        let (clients, documents, membership, moves) = Default::default();
        Self { identity, principal, route, clients, documents, membership, moves }
    }

    /// Runs `ask` with a client that no other request uses meanwhile.
    pub(super) fn ask<T>(
        &self,
        ask: impl FnOnce(&mut Cluster) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let kept = lock(&self.clients).pop().filter(|(since, _)| since.elapsed() < CLIENT_AGE_MAX);
        let (since, mut cluster) = match kept {
            Some(kept) => kept,
            None => (Instant::now(), self.route.client()?),
        };
        cluster.set_read_committed(false);
        let answer = ask(&mut cluster);
        let mut clients = lock(&self.clients);
        if clients.len() < CLIENTS_KEPT && !answer.as_ref().is_err_and(|it| it.status >= 500) {
            clients.push((since, cluster));
        }
        answer
    }

    /// Returns the recent document of this name, or makes it. `viewers` share the console's CPU time.
    pub(super) fn document(
        &self,
        name: String,
        viewers: u32,
        make: &dyn Fn(&mut Cluster) -> Result<Document, ApiError>,
    ) -> Outcome {
        let slot = self.slot(name);
        let mut slot = lock(&slot);
        if let Some((_, outcome)) = slot.as_ref().filter(|(until, _)| *until > Instant::now()) {
            return outcome.clone();
        }
        *slot = None;
        let before = thread_time();
        let outcome = self.ask(make).map(Arc::new);
        let watched =
            lock(&self.documents).values().filter(|it| it.0.elapsed() < WATCHED_FOR).count();
        let reuse =
            thread_time().saturating_sub(before) * REUSE_FACTOR * viewers * watched.max(1) as u32;
        let reuse = if outcome.is_ok() { reuse.clamp(REUSE_MIN, REUSE_MAX) } else { REUSE_MIN };
        *slot = Some((Instant::now() + reuse, outcome.clone()));
        outcome
    }

    fn slot(&self, name: String) -> DocumentSlot {
        let mut documents = lock(&self.documents);
        let (used, slot) =
            documents.entry(name).or_insert_with(|| (Instant::now(), Arc::default()));
        *used = Instant::now();
        let slot = Arc::clone(slot);
        if documents.len() > DOCUMENTS_KEPT {
            let oldest = documents.values().map(|(used, _)| *used).min();
            documents.retain(|_, (used, _)| Some(*used) != oldest);
        }
        slot
    }

    /// Drops documents and connections if a broker has come or gone, so that this shows at once.
    pub(super) fn follow_membership(&self) {
        let now = self.route.membership();
        let before = std::mem::replace(&mut *lock(&self.membership), now.clone());
        if before != now && !before.is_empty() {
            self.rest();
        }
    }

    pub(super) fn forget_documents(&self) {
        lock(&self.documents).clear();
    }

    /// Frees the viewer's memory and connections until its next request.
    pub(super) fn rest(&self) {
        self.forget_documents();
        lock(&self.clients).clear();
    }
}
