//! Decides whether a broker waits, retries or exits when the controller rejects its registration.

use core::time::Duration;

use super::LifecycleNotice;
use crate::metadata::{Broker, Image, add_listeners_advice};
use crate::protocol::ErrorCode;

/// Grace period added to the session timeout before a node stops waiting for the controller.
pub(super) const MARGIN: Duration = Duration::from_secs(5);

pub(super) const DENIAL_REMEDY: &str = "add this node's principal to super.users on the \
    controllers, or allow it CLUSTER_ACTION and DESCRIBE on the cluster";

pub(super) struct RegistrationRefusal<'a> {
    pub(super) code: ErrorCode,
    pub(super) broker: &'a Broker,
    pub(super) cluster: &'a Image,
    /// The time since the first refusal by this controller.
    pub(super) lasted: Duration,
    pub(super) session_timeout: Duration,
}

impl RegistrationRefusal<'_> {
    /// Decides whether to wait, retry or exit. After a crash, the previous process's session must
    /// expire first, so the node waits. If it is still refused after that, another running node has
    /// the same id. This node then exits, or it would take over that id when the other node
    /// restarts.
    pub(super) fn notice(&self) -> LifecycleNotice {
        let id = self.broker.id;
        if self.may_be_restart() {
            return LifecycleNotice::Progress(format!(
                "broker {id} waits up to {:?} (broker.session.timeout.ms) for the session of its \
                 previous run to expire: that is usual after a power cut, and under Kafka's \
                 controller",
                self.session_timeout
            ));
        }
        let cause = self.lasting_cause();
        let ends = cause.is_some() || self.lasted > 2 * self.session_timeout + MARGIN;
        let text = format!(
            "the controller refused to register broker {id} ({}): {}",
            self.code.name(),
            cause.as_deref().unwrap_or(self.likely_cause())
        );
        if ends { LifecycleNotice::Fatal(text) } else { LifecycleNotice::Problem(text) }
    }

    /// Whether this may be a restart: the registered process had the same disk or addresses, and
    /// its session may not have expired yet.
    fn may_be_restart(&self) -> bool {
        let own = self.broker;
        let is_same = |it: &Broker| it.endpoints == own.endpoints || it.shares_directory(own);
        self.code == ErrorCode::DuplicateBrokerRegistration
            && self.lasted <= self.session_timeout + MARGIN
            && self.cluster.brokers.get(&own.id).is_some_and(is_same)
    }

    /// Describes the cause if waiting cannot fix it.
    fn lasting_cause(&self) -> Option<String> {
        let (cluster, own) = (self.cluster, self.broker);
        match self.code {
            ErrorCode::InconsistentClusterId => {
                Some("log.dirs belongs to another cluster; start with an empty directory".into())
            }
            ErrorCode::UnsupportedVersion => cluster.unsupported_feature(own),
            ErrorCode::InvalidRegistration if !cluster.brokers.contains_key(&own.id) => {
                let is_copy = cluster.brokers.values().any(|it| it.shares_directory(own));
                let lacking = cluster.lacking_listeners(own);
                (!is_copy && !lacking.is_empty()).then(|| add_listeners_advice(&lacking))
            }
            _ => None,
        }
    }

    fn likely_cause(&self) -> &'static str {
        match self.code {
            ErrorCode::DuplicateBrokerRegistration => {
                "another process has a session with this node.id; give each node its own"
            }
            ErrorCode::UnsupportedVersion => {
                "the cluster has a feature level that this release lacks; see `kafka-features describe`"
            }
            ErrorCode::InvalidRegistration => {
                "a log directory may be a copy of another node's; start with an empty directory"
            }
            ErrorCode::ClusterAuthorizationFailed => DENIAL_REMEDY,
            _ => "the log of the active controller has the reason",
        }
    }
}
