//! Sends a member's heartbeats from a background thread, so that they continue while the member is
//! busy.

use core::time::Duration;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;

use crate::client::groups::{Membership, ask};
use crate::client::{ClientError, Cluster};
use crate::protocol::messages::heartbeat::HeartbeatRequest;

const INTERVAL: Duration = Duration::from_secs(1);

/// The heartbeat thread's handle. Heartbeats stop when it is dropped or the member must rejoin.
#[derive(Debug)]
pub(super) struct Heart {
    thread: thread::JoinHandle<()>,
    /// Dropping this sender stops the thread.
    _life: Sender<()>,
}

impl Heart {
    pub(super) fn new(cluster: Cluster, group: &str, member: &Membership) -> Self {
        let (life, end) = channel();
        let (group, member) = (group.to_owned(), member.clone());
        let thread = thread::spawn(move || beat(cluster, &group, &member, &end));
        Self { thread, _life: life }
    }

    /// Returns true if heartbeats have stopped and the member must rejoin.
    pub(super) fn has_stopped(&self) -> bool {
        self.thread.is_finished()
    }
}

pub(in crate::client) fn heartbeat(
    cluster: &mut Cluster,
    group: &str,
    member: &Membership,
) -> Result<(), ClientError> {
    let request = HeartbeatRequest {
        group_id: group,
        generation_id: member.generation,
        member_id: &member.id,
        ..Default::default()
    };
    ask(cluster, group, &request, |answer, response| {
        answer.check(response.error_code, || "heartbeat".to_owned())
    })
}

fn beat(mut cluster: Cluster, group: &str, member: &Membership, end: &Receiver<()>) {
    while end.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let beat = heartbeat(&mut cluster, group, member);
        // Keep sending after a retriable error: a coordinator that comes back still knows the
        // member.
        if beat.is_err_and(|error| !error.is_retriable()) {
            return;
        }
    }
}
