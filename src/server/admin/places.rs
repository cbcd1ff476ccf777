//! Bounds the connections of the admin port. A new connection replaces one that only waits, so that
//! silent clients, slow senders and slow readers cannot keep a health check out.

use core::net::IpAddr;
use core::time::Duration;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::task::JoinHandle;

use crate::descriptors::{admin_connections, descriptor_limit};

/// Fewer if `ulimit -n` is below 1,024.
pub(super) const CONNECTIONS_MAX: usize = 64;
/// The wait for a free place while the node works on all connections.
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum ConnectionPhase {
    /// The client has sent no byte yet.
    #[default]
    Silent,
    /// The handshake or the request is incomplete.
    Receiving,
    /// The request waits for its turn.
    Queued,
    /// The node builds the response. Closing the connection would not stop that work.
    Working,
    Sending,
}

/// The phase of one connection, which its task sets.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedPhase(Arc<Mutex<ConnectionPhase>>);

impl SharedPhase {
    pub(super) fn set(&self, phase: ConnectionPhase) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }

    fn get(&self) -> ConnectionPhase {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct AdminConnection {
    pub(super) host: IpAddr,
    pub(super) phase: SharedPhase,
    pub(super) task: JoinHandle<()>,
}

/// Returns once `open`, which has the oldest connection first, has room for another one.
pub(super) async fn make_room(open: &mut Vec<AdminConnection>) {
    let capacity = admin_connections(descriptor_limit()).min(CONNECTIONS_MAX);
    loop {
        // Lets the tasks read the requests that have arrived, so that their phases are current.
        tokio::task::yield_now().await;
        open.retain(|it| !it.task.is_finished());
        if open.len() < capacity {
            return;
        }
        match next_to_close(&Vec::from_iter(open.iter().map(|it| (it.host, it.phase.get())))) {
            Some(at) => open.remove(at).task.abort(),
            None => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// The oldest connection of the largest group with one host and phase. A flood therefore replaces its
/// own connections, and not a slow scrape.
fn next_to_close(open: &[(IpAddr, ConnectionPhase)]) -> Option<usize> {
    let waiting = (0..open.len()).filter(|at| open[*at].1 != ConnectionPhase::Working);
    waiting.rev().max_by_key(|at| open.iter().filter(|it| **it == open[*at]).count())
}

#[cfg(test)]
mod tests {
    use super::ConnectionPhase::{Queued, Receiving, Sending, Silent, Working};
    use super::*;

    #[test]
    fn a_flood_loses_its_own_oldest_connection() {
        let [one, other] = [1, 2].map(|last| IpAddr::from([127, 0, 0, last]));
        for phase in [Silent, Receiving, Queued, Sending] {
            assert_eq!(next_to_close(&[(other, phase), (one, phase), (one, phase)]), Some(1));
            assert_eq!(next_to_close(&[(one, Working), (one, Working), (one, phase)]), Some(2));
        }
        assert_eq!(next_to_close(&[(one, Sending), (one, Silent), (one, Silent)]), Some(1));
        assert_eq!(next_to_close(&[(one, Working)]), None);
    }
}
