//! Tells the coordinator that a member lives, whatever the member is busy with.

use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;

use crate::client::groups::{Membership, ask};
use crate::client::{ClientError, Cluster};
use crate::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

const INTERVAL: Duration = Duration::from_secs(1);

/// Beats until it is dropped, or the group wants its members to join again.
#[derive(Debug)]
pub(super) struct Heart {
    stopped: Arc<AtomicBool>,
    /// The thread hears when this is gone.
    _life: Sender<()>,
}

impl Heart {
    pub(super) fn new(cluster: Cluster, group: &str, member: &Membership) -> Self {
        let (life, end) = channel();
        let stopped = Arc::new(AtomicBool::new(false));
        let (group, member, told) = (group.to_owned(), member.clone(), Arc::clone(&stopped));
        thread::spawn(move || {
            beat(cluster, &group, &member, &end);
            told.store(true, Ordering::Release);
        });
        Self { stopped, _life: life }
    }

    /// Whether the member has to join again.
    pub(super) fn has_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }
}

fn beat(mut cluster: Cluster, group: &str, member: &Membership, end: &Receiver<()>) {
    let request = HeartbeatRequest {
        group_id: group,
        generation_id: member.generation,
        member_id: &member.id,
        ..Default::default()
    };
    while end.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let beat = ask(&mut cluster, group, &request, |answer| {
            let response: HeartbeatResponse = answer.decode()?;
            match response.error_code {
                0 => Ok(()),
                code => Err(ClientError::refused("heartbeat", code, None)),
            }
        });
        // A broker that is away for a moment knows the member when it is back.
        if beat.is_err_and(|error| !error.is_retriable()) {
            return;
        }
    }
}
