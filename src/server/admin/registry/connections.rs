//! Bounds the connections of the registry's port. As on the admin port, a new connection replaces
//! one that only waits. With thousands of connections, one search selects several of them.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;

use crate::admin::lock;
use crate::admin::places::ConnectionPhase;
use crate::descriptors::{descriptor_limit, registry_connections};

pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for the head of the first request, for a body, and for the wait in a queue.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time limit from a response to the head of the next request.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// A connection is `Silent` until the head of its first request is complete, and stays `Sending`
/// between requests.
pub(super) struct RegistryConnection {
    pub(super) host: IpAddr,
    /// The phase, and when it began.
    phase: Mutex<(ConnectionPhase, Instant)>,
    task: OnceLock<AbortHandle>,
}

impl RegistryConnection {
    pub(super) fn new(host: IpAddr) -> Arc<Self> {
        let phase = Mutex::new((ConnectionPhase::Silent, Instant::now()));
        Arc::new(Self { host, phase, task: OnceLock::new() })
    }

    pub(super) fn enter(&self, phase: ConnectionPhase) {
        *lock(&self.phase) = (phase, Instant::now());
    }

    pub(super) fn phase(&self) -> (ConnectionPhase, Instant) {
        *lock(&self.phase)
    }

    pub(super) fn close(&self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }

    fn is_open(&self) -> bool {
        self.task.get().is_some_and(|task| !task.is_finished())
    }
}

pub(super) struct RegistryConnections {
    /// Includes connections that have ended since the last search.
    open: Vec<Arc<RegistryConnection>>,
    capacity: usize,
    swept: Instant,
}

impl RegistryConnections {
    pub(super) fn within_descriptor_limit() -> Self {
        let capacity = registry_connections(descriptor_limit());
        Self { open: Vec::new(), capacity, swept: Instant::now() }
    }

    pub(super) fn capacity(&self) -> usize {
        self.capacity
    }

    pub(super) fn spawn(
        &mut self,
        connection: Arc<RegistryConnection>,
        serve: impl Future<Output = ()> + Send + 'static,
    ) {
        // The box frees the future's memory when it ends, although the handle lives on.
        connection.task.get_or_init(|| tokio::spawn(Box::pin(serve)).abort_handle());
        self.open.push(connection);
    }

    pub(super) fn close_overdue(&mut self) {
        if self.swept.elapsed() < SWEEP_INTERVAL {
            return;
        }
        self.swept = Instant::now();
        self.open.retain(|it| it.is_open());
        let overdue = self.open.iter().filter(|it| match it.phase() {
            (ConnectionPhase::Working, _) => false,
            (ConnectionPhase::Sending, since) => self.swept - since > IDLE_MAX,
            (_, since) => self.swept - since > WAIT_MAX,
        });
        overdue.for_each(|it| it.close());
    }

    /// Returns once there is room for another connection.
    pub(super) async fn make_room(&mut self) {
        while self.open.len() >= self.capacity {
            // Lets the tasks read the requests that have arrived, and closed tasks end.
            tokio::task::yield_now().await;
            self.open.retain(|it| it.is_open());
            if self.open.len() >= self.capacity {
                let order = closing_order(self.open.iter().map(|it| (it.host, it.phase())));
                order.take(self.capacity.div_ceil(64)).for_each(|at| self.open[at].close());
            }
        }
    }
}

/// Orders the indexes of the waiting connections: first those with the most newer connections of
/// the same host and phase. A flood therefore replaces its own oldest connections.
fn closing_order(
    open: impl Iterator<Item = (IpAddr, (ConnectionPhase, Instant))>,
) -> impl Iterator<Item = usize> {
    let all = open.enumerate().map(|(at, (host, (phase, since)))| ((host, phase), since, at));
    let mut waiting = Vec::from_iter(all.filter(|((_, it), ..)| *it != ConnectionPhase::Working));
    waiting.sort_unstable();
    let groups = waiting.chunk_by(|one, other| one.0 == other.0);
    let ranked = groups.flat_map(|group| group.iter().rev().enumerate());
    let mut ranked =
        Vec::from_iter(ranked.map(|(newer, (_, since, at))| (Reverse(newer), *since, *at)));
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., at)| at)
}

#[cfg(test)]
mod tests {
    use super::ConnectionPhase::{Sending, Silent, Working};
    use super::*;

    #[test]
    fn a_flood_is_closed_before_older_connections_of_other_hosts_and_phases() {
        let start = Instant::now();
        let open = [(2, Silent), (1, Sending), (1, Working), (1, Silent), (1, Silent), (1, Silent)];
        let open = open.into_iter().zip(0..).map(|((host, phase), second)| {
            (IpAddr::from([127, 0, 0, host]), (phase, start + Duration::from_secs(second)))
        });
        assert_eq!(Vec::from_iter(closing_order(open)), [3, 4, 0, 1, 5]);
    }
}
