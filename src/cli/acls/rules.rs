//! A cluster's ACLs together with the settings that decide beside them.

use crate::acl::{AclPolicy, Acls};
use crate::cli::CliError;
use crate::client::configs::{self, Resource, Setting};
use crate::client::{ClientError, Cluster, acls};
use crate::protocol::ErrorCode;
use crate::types::Uuid;

pub(super) const SUPER_USERS: &str = "super.users";
pub(super) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

#[derive(Debug, Default)]
pub(super) struct ClusterRules {
    pub(super) has_authorizer: bool,
    pub(super) acls: Acls,
    /// A setting that the broker does not tell has Kafka's default here.
    pub(super) policy: AclPolicy,
    /// The settings that the broker does not tell.
    pub(super) unknown: Vec<&'static str>,
    /// True with `authorizer.mode=log`.
    pub(super) only_logs: bool,
}

impl ClusterRules {
    pub(super) fn read(cluster: &mut Cluster) -> Result<Self, CliError> {
        let mut rules = Self::default();
        let listed = acls::list(cluster);
        if listed.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::SecurityDisabled)) {
            return Ok(rules);
        }
        rules.has_authorizer = true;
        for (id, acl) in (0u128..).zip(listed?) {
            rules.acls.insert(Uuid::from_bytes(id.to_be_bytes()), acl);
        }
        let settings = match broker_settings(cluster) {
            Err(error) if error.is_denial() => None,
            settings => Some(settings?),
        };
        // Kafka lists these settings only if they are set, and then hides their values.
        let value = |name: &str| match settings.as_ref()?.iter().find(|it| it.name == name) {
            Some(setting) => setting.value.clone(),
            None => Some(String::new()),
        };
        rules.unknown = [SUPER_USERS, ALLOW_EVERYONE].into();
        rules.unknown.retain(|name| value(name).is_none());
        let is = |name, word| value(name).is_some_and(|it| it.trim().eq_ignore_ascii_case(word));
        rules.only_logs = is("authorizer.mode", "log");
        rules.policy = AclPolicy {
            super_users: AclPolicy::parse_super_users(&value(SUPER_USERS).unwrap_or_default()),
            allows_without_acl: is(ALLOW_EVERYONE, "true"),
        };
        Ok(rules)
    }
}

fn broker_settings(cluster: &mut Cluster) -> Result<Vec<Setting>, ClientError> {
    cluster.through_failover(|cluster| {
        let node = cluster.brokers()?.keys().next().copied().unwrap_or(-1);
        configs::describe(cluster, &Resource::Broker(node))
    })
}
