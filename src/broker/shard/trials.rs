//! Holds back a request that changes this node's TLS or SASL until the driver has tried the change.
//! Only the driver can read the key stores and JAAS files.
//!
//! The request stays in its connection's inbox, and is handled again when the verdict is there.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::connections::{Connection, Connections};
use super::{Effect, Effects};
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::calls::controller::forwarded_client;
use crate::config::{Operation, altered_list, broker_setting};
use crate::gate::Asked;
use crate::handlers::refusals;
use crate::metadata::{Image, resource_type};
use crate::node::ClusterNode;
use crate::partitions::ShardView;
use crate::protocol::messages::alter_configs::AlterConfigsRequest;
use crate::protocol::messages::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use crate::protocol::messages::envelope::EnvelopeRequest;
use crate::protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use crate::protocol::{ApiKey, ErrorCode, Message as _};
use crate::request::{Context, Frame, Handled};
use crate::types::{CollectTree as _, ConnectionId, Requester};

type Settings = BTreeMap<String, String>;

/// A change for the driver to try. The verdict returns as [`Input::Tried`](super::Input::Tried).
pub enum SecurityTrial {
    /// The cluster-wide alterations, and those of this node before and after the request.
    Settings { for_all: Arc<Settings>, before: Arc<Settings>, after: Settings },
    /// The SCRAM credentials to delete: the code of the mechanism, and the user.
    Deletions(Vec<(i8, String)>),
}

/// Omits the settings, which include passwords.
impl core::fmt::Debug for SecurityTrial {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("SecurityTrial")
    }
}

/// The trial of a connection's next request.
#[derive(Debug, Default)]
pub(super) enum TrialState {
    #[default]
    Untried,
    Passed,
    Failed(Box<str>),
    /// The request is on its way to the controller listener, which writes the refusal.
    Refusing(Box<str>),
}

impl TrialState {
    /// On the controller listener: refuses the current request if its trial has failed.
    pub(super) fn refuse(&self, ctx: &mut Context<'_>, frame: &Frame<'_>) -> Option<Handled> {
        let Self::Refusing(problem) = self else { return None };
        applies_to(frame.api)
            .then(|| refusals::refuse(ctx, frame, (ErrorCode::InvalidRequest, problem)))
    }
}

/// Records the driver's verdict. The caller resumes the connection.
pub(super) fn conclude(
    connections: &mut Connections,
    connection: ConnectionId,
    problem: Option<Box<str>>,
) {
    let Some(open) = connections.get_mut(connection) else { return };
    open.paused.login = false;
    open.trial = problem.map_or(TrialState::Passed, TrialState::Failed);
}

pub(super) enum TrialStep {
    Proceed,
    Wait,
    /// The shard must refuse the request for this reason.
    Refused(Box<str>),
}

/// Whether the requests of an API pass [`TrialHost::review`].
#[inline]
pub(super) fn applies_to(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterUserScramCredentials
            | ApiKey::Envelope
    )
}

/// The shard state that the review of one request of `connection` works on.
pub(super) struct TrialHost<'a> {
    pub(super) connection: ConnectionId,
    pub(super) view: &'a ShardView,
    pub(super) effects: &'a mut Effects,
    pub(super) node: Option<&'a ClusterNode>,
}

impl TrialHost<'_> {
    /// Orders the trial of an admitted request, or applies its verdict.
    #[cold]
    pub(super) fn review(self, open: &mut Connection, asked: &Asked<'_>, body: &[u8]) -> TrialStep {
        let (connection, is_for_controller) =
            (self.connection, open.session.is_on_controller_listener());
        match core::mem::take(&mut open.trial) {
            TrialState::Passed => TrialStep::Proceed,
            TrialState::Failed(problem) if is_for_controller => {
                open.trial = TrialState::Refusing(problem);
                TrialStep::Proceed
            }
            TrialState::Failed(problem) => TrialStep::Refused(problem),
            TrialState::Untried | TrialState::Refusing(_) => {
                let trial = self.needed(&open.session.requester, is_for_controller, asked, body);
                let Some(trial) = trial else { return TrialStep::Proceed };
                (open.paused.login, open.asleep) = (true, true);
                self.effects.push(Effect::Try { connection, trial: Box::new(trial) });
                TrialStep::Wait
            }
        }
    }

    /// A client without the permission gets no trial, since the verdict tells of the node's files.
    fn needed(
        &self,
        sender: &Requester,
        is_for_controller: bool,
        asked: &Asked<'_>,
        body: &[u8],
    ) -> Option<SecurityTrial> {
        let settings = &self.view.settings;
        if settings.security.listeners.is_empty() && !settings.admin_has_tls() {
            return None;
        }
        let image = match is_for_controller {
            true => self.node?.authorizing_image(asked.api)?,
            false => &self.view.image,
        };
        let authorizer = settings.security.authorizer.as_ref().filter(|it| it.enforces);
        let may = |who: &Requester, operation| {
            let (acls, cluster) = (image.carried.acls(), (AclResource::Cluster, CLUSTER_NAME));
            authorizer
                .is_none_or(|it| acls.decide(&it.policy, who, operation, cluster).is_allowed())
        };
        let (who, (asked, body)) = match asked.api {
            ApiKey::Envelope if is_for_controller && may(sender, AclOperation::ClusterAction) => {
                let envelope = EnvelopeRequest::decode(body, asked.version).ok()?;
                (forwarded_client(&envelope).ok()?, Asked::split(envelope.request_data).ok()?)
            }
            _ => (sender.clone(), (*asked, body)),
        };
        match asked.api {
            ApiKey::AlterUserScramCredentials if may(&who, AclOperation::Alter) => {
                self.deletions(asked.version, body)
            }
            ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs
                if may(&who, AclOperation::AlterConfigs) =>
            {
                self.alteration(image, &asked, body)
            }
            _ => None,
        }
    }

    fn deletions(&self, version: i16, body: &[u8]) -> Option<SecurityTrial> {
        let security = &self.view.settings.security;
        let mut outgoing = security.to_brokers.iter().chain([&security.to_controllers]);
        outgoing.find(|to| to.mechanism.as_ref().is_some_and(|it| it.starts_with("SCRAM")))?;
        let deletions = AlterUserScramCredentialsRequest::decode(body, version).ok()?.deletions;
        let all = Vec::from_iter(deletions.iter().map(|it| (it.mechanism, it.name.to_owned())));
        (!all.is_empty()).then_some(SecurityTrial::Deletions(all))
    }

    fn alteration(&self, image: &Image, asked: &Asked<'_>, body: &[u8]) -> Option<SecurityTrial> {
        let node = self.view.identity.node.to_string();
        let stored =
            |name| image.settings(resource_type::BROKER, name).cloned().unwrap_or_default();
        let before = stored(node.as_str());
        let after = settings_after(&before, &node, asked, body)?;
        let is_of_login = |name: &str| {
            name.starts_with("listener") || name.contains("ssl.") || name.contains("sasl.")
        };
        let mut names = before.keys().chain(after.keys());
        let is_needed = names.any(|it| is_of_login(it) && before.get(it) != after.get(it));
        is_needed.then(|| SecurityTrial::Settings { for_all: stored(""), before, after })
    }
}

/// The alterations that `node` has after a request. `None` if the request does not name the node,
/// or has a fault for which the controller refuses it.
fn settings_after(
    before: &Settings,
    node: &str,
    asked: &Asked<'_>,
    body: &[u8],
) -> Option<Settings> {
    let is_own = |kind: i8, name: &str| kind == resource_type::BROKER && name == node;
    if asked.api == ApiKey::AlterConfigs {
        let resources = AlterConfigsRequest::decode(body, asked.version).ok()?.resources;
        let own = resources.iter().find(|it| is_own(it.resource_type, it.resource_name))?;
        let all =
            own.configs.iter().filter_map(|it| Some((it.name.to_owned(), it.value?.to_owned())));
        return Some(all.collect_tree());
    }
    let resources = IncrementalAlterConfigsRequest::decode(body, asked.version).ok()?.resources;
    let own = resources.iter().find(|it| is_own(it.resource_type, it.resource_name))?;
    let mut after = before.clone();
    for change in own.configs {
        let (name, current) = (change.name, before.get(change.name).map(String::as_str));
        match Operation::from_code(change.config_operation)? {
            Operation::Delete => after.remove(name),
            Operation::Set => after.insert(name.to_owned(), change.value?.to_owned()),
            operation => {
                let list = altered_list(broker_setting(name), current, operation, change.value?)?;
                after.insert(name.to_owned(), list)
            }
        };
    }
    Some(after)
}
