//! The sessions of one node's console. They are kept in memory, and end with the process.

use core::time::Duration;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::thread;
use std::time::Instant;

use super::lock;
use super::viewer::{Identity, Viewer};
use crate::security::http::session_token;

const SESSIONS_MAX: usize = 256;
/// One identity cannot push out the sessions of all others.
const SESSIONS_PER_IDENTITY_MAX: usize = 32;
const IDLE_MAX: Duration = Duration::from_secs(3600);
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
/// A viewer without a request for this long loses its connections and documents.
const ACTIVE_FOR: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct ConsoleSession {
    viewer: Arc<Viewer>,
    begun: Instant,
    used: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// By token. The hasher's random key hides from a lookup's time how near a guess was.
    #[expect(clippy::disallowed_types, reason = "the hasher must be keyed at random")]
    by_token: Mutex<std::collections::HashMap<String, ConsoleSession>>,
    /// The viewer with the node's credentials, and the time of its last use.
    shared: Mutex<Option<(Arc<Viewer>, Instant)>>,
    sweeper: OnceLock<()>,
}

impl ConsoleSession {
    fn is_over(&self) -> bool {
        self.used.elapsed() > IDLE_MAX || self.begun.elapsed() > AGE_MAX
    }
}

impl Sessions {
    /// Returns the token of a new session.
    pub(super) fn begin(self: &Arc<Self>, viewer: Viewer) -> String {
        self.start_sweeper();
        let viewer =
            if viewer.identity == Identity::Node { self.share(viewer) } else { Arc::new(viewer) };
        let (mut all, token, now) = (lock(&self.by_token), session_token(), Instant::now());
        let is_own = |it: &ConsoleSession| it.viewer.identity == viewer.identity;
        let has_too_many =
            all.values().filter(|it| is_own(it)).count() >= SESSIONS_PER_IDENTITY_MAX;
        if has_too_many || all.len() >= SESSIONS_MAX {
            let oldest = all
                .iter()
                .filter(|(_, it)| !has_too_many || is_own(it))
                .min_by_key(|(_, it)| it.used);
            let oldest = oldest.map(|(token, _)| token.clone()).unwrap_or_default();
            all.remove(&oldest);
        }
        all.insert(token.clone(), ConsoleSession { viewer, begun: now, used: now });
        token
    }

    pub(super) fn find(&self, token: &str) -> Option<Arc<Viewer>> {
        let mut all = lock(&self.by_token);
        let session = all.get_mut(token).filter(|it| !it.is_over())?;
        session.used = Instant::now();
        if let Some((_, used)) =
            lock(&self.shared).as_mut().filter(|_| session.viewer.identity == Identity::Node)
        {
            *used = session.used;
        }
        Some(Arc::clone(&session.viewer))
    }

    pub(super) fn end(&self, token: &str) {
        lock(&self.by_token).remove(token);
    }

    /// Returns the one viewer with the node's credentials, which is `new` at the first call.
    pub(super) fn share(self: &Arc<Self>, new: Viewer) -> Arc<Viewer> {
        self.start_sweeper();
        let mut shared = lock(&self.shared);
        let (viewer, used) = shared.get_or_insert_with(|| (Arc::new(new), Instant::now()));
        *used = Instant::now();
        Arc::clone(viewer)
    }

    /// Counts the viewers that make documents of their own; at least 1.
    pub(super) fn active_viewers(&self) -> u32 {
        let is_active = |it: &&ConsoleSession| {
            it.used.elapsed() < ACTIVE_FOR && it.viewer.identity != Identity::Node
        };
        lock(&self.by_token).values().filter(is_active).count().max(1) as u32
    }

    /// A node whose console is never opened has no thread for it.
    fn start_sweeper(self: &Arc<Self>) {
        self.sweeper.get_or_init(|| {
            let sessions: Weak<Self> = Arc::downgrade(self);
            let run = move || {
                while sessions.upgrade().map(|it| it.sweep()).is_some() {
                    thread::sleep(ACTIVE_FOR);
                }
            };
            // Without the thread, the limits on sessions and documents still bound the memory.
            drop(thread::Builder::new().name("console".to_owned()).spawn(run));
        });
    }

    fn sweep(&self) {
        let mut all = lock(&self.by_token);
        all.retain(|_, it| !it.is_over());
        let own = all
            .values()
            .filter(|it| it.viewer.identity != Identity::Node)
            .map(|it| (&it.viewer, it.used));
        let shared = lock(&self.shared);
        let viewers = own.chain(shared.iter().map(|(viewer, used)| (viewer, *used)));
        viewers
            .filter(|(_, used)| used.elapsed() > ACTIVE_FOR)
            .for_each(|(viewer, _)| viewer.rest());
    }
}
