//! Keeps a share consumer in its group from a background thread, so that the heartbeats continue
//! while the consumer is busy.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;

use crate::client::groups::ask;
use crate::client::share_groups::explain_disabled;
use crate::client::{ClientError, Cluster};
use crate::load::SharedPartition;
use crate::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use crate::protocol::{Array, ErrorCode};

const JOINING_EPOCH: i32 = 0;
const LEAVING_EPOCH: i32 = -1;
/// The heartbeat interval of a member without partitions. A coordinator assigns a new topic only
/// after it has initialized its state, and the usual interval would delay the start by seconds.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A new assignment, or the error that has ended the membership.
type Assigned = Result<BTreeSet<SharedPartition>, ClientError>;

/// The handle of the heartbeat thread. The member leaves its group when the handle is dropped.
#[derive(Debug)]
pub(super) struct ShareHeartbeats {
    assignments: Receiver<Assigned>,
    stop: Sender<()>,
}

impl ShareHeartbeats {
    pub(super) fn start(cluster: Cluster, group: &str, member: &str, topics: Vec<String>) -> Self {
        let ((assign, assignments), (stop, stopped)) = (channel(), channel());
        let (group, member) = (group.to_owned(), member.to_owned());
        let mut membership =
            ShareMembership { cluster, group, member, topics, epoch: JOINING_EPOCH };
        thread::spawn(move || {
            if let Err(error) = membership.stay(&assign, &stopped) {
                drop(assign.send(Err(explain_disabled(error))));
            }
            membership.leave();
        });
        Self { assignments, stop }
    }

    /// Returns the newest assignment since the last call, after waiting at most `wait` for one.
    pub(super) fn assignment(&self, wait: Duration) -> Option<Assigned> {
        let first = self.assignments.recv_timeout(wait).ok()?;
        self.assignments.try_iter().last().or(Some(first))
    }
}

impl Drop for ShareHeartbeats {
    fn drop(&mut self) {
        // The thread closes the channel once the member has left.
        if self.stop.send(()).is_ok() {
            while self.assignments.recv_timeout(LEAVE_TIMEOUT).is_ok() {}
        }
    }
}

struct ShareMembership {
    cluster: Cluster,
    group: String,
    member: String,
    topics: Vec<String>,
    epoch: i32,
}

impl ShareMembership {
    /// Sends heartbeats until a message arrives on `stop`. A fenced member joins again.
    fn stay(&mut self, assign: &Sender<Assigned>, stop: &Receiver<()>) -> Result<(), ClientError> {
        use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
        let (mut patience, mut pause) = (self.cluster.patience(), Duration::ZERO);
        let mut assignment = BTreeSet::new();
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let (interval, new) = match self.beat() {
                Ok(beaten) => beaten,
                Err(error)
                    if self.epoch != JOINING_EPOCH
                        && matches!(
                            error.code(),
                            Some(FencedMemberEpoch | GroupIdNotFound | UnknownMemberId)
                        ) =>
                {
                    self.epoch = JOINING_EPOCH;
                    (Duration::ZERO, Some(BTreeSet::new()))
                }
                Err(error) => {
                    patience.after(error)?;
                    pause = Duration::ZERO;
                    continue;
                }
            };
            patience.progressed();
            if let Some(new) = new.filter(|new| *new != assignment) {
                assignment = new;
                drop(assign.send(Ok(assignment.clone())));
            }
            pause =
                if assignment.is_empty() { interval.min(UNASSIGNED_INTERVAL) } else { interval };
        }
        Ok(())
    }

    /// Sends one heartbeat. Returns the interval until the next, and the assignment if it has one.
    fn beat(&mut self) -> Result<(Duration, Option<BTreeSet<SharedPartition>>), ClientError> {
        // Each heartbeat names the topics, so that each response has the assignment, and a lost
        // response loses nothing.
        let topics: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let request = ShareGroupHeartbeatRequest {
            group_id: &self.group,
            member_id: &self.member,
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: (self.epoch != LEAVING_EPOCH).then(|| Array::new(&topics)),
        };
        let (epoch, beaten) = ask(&mut self.cluster, &self.group, &request, |answer, response| {
            let what = || format!("could not join share group {}", self.group);
            answer.check_all([(response.error_code, response.error_message)], what)?;
            let assignment = response.assignment.map(|assignment| {
                let mut partitions = BTreeSet::new();
                for of in assignment.topic_partitions {
                    partitions.extend(of.partitions.iter().map(|index| (of.topic_id, index)));
                }
                partitions
            });
            let interval = Duration::from_millis(response.heartbeat_interval_ms.max(1) as u64);
            Ok((response.member_epoch, (interval, assignment)))
        })?;
        self.epoch = epoch;
        Ok(beaten)
    }

    fn leave(&mut self) {
        if self.epoch != JOINING_EPOCH {
            self.epoch = LEAVING_EPOCH;
            self.cluster.set_timeout(LEAVE_TIMEOUT);
            // Ignore errors: the session timeout removes the member anyway.
            drop(self.beat());
        }
    }
}
