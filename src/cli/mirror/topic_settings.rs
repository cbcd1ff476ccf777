//! The evidence that settings and ACLs have been copied. After a switch, a stale retention would
//! delete records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::mirrored::{TOPIC_RESOURCE, is_following, names};
use super::plan::naming;
use super::readiness::CopySurvey;
use super::source::MirrorSides;
use crate::client::{Answer, ClientError, Cluster, acls, groups, host};
use crate::insight::mirrors::MirrorStatus;
use crate::mirror::catalog::{
    CopiedSettings, SourceSetting, acls_digest, may_be_mirrored_acl, mirrored_acls,
};
use crate::protocol::Array;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};

const TOPICS_MAX: usize = 500;
/// The `config_source` of a value that is set on a topic.
const TOPIC_SOURCE: i8 = 1;

#[derive(Debug)]
pub(super) struct SettingsCheck {
    command_began: Instant,
    first_difference: Option<Instant>,
    has_passed: bool,
}

impl SettingsCheck {
    pub(super) fn new(command_began: Instant) -> Self {
        Self { command_began, first_difference: None, has_passed: false }
    }

    /// A complete round of the brokers decides if the sides differ, or the user may not compare them.
    pub(super) fn obstacle(
        &mut self,
        sides: &mut MirrorSides,
        survey: &CopySurvey,
    ) -> Option<String> {
        if self.has_passed {
            return None;
        }
        let (reason, since) = match uncopied(sides, &survey.status) {
            Ok(stale) => (
                naming("settings or ACLs are not copied yet", stale),
                *self.first_difference.get_or_insert_with(host::now),
            ),
            Err(error) => (
                Some(format!("the brokers have to copy the settings once more: {}", error.cause())),
                self.command_began,
            ),
        };
        self.has_passed = reason.is_none() || survey.settings_copied >= Some(since);
        reason.filter(|_| !self.has_passed)
    }
}

/// The names of the topics and groups that lack a setting or an ACL of the source, or have an ACL
/// that it may have revoked.
fn uncopied(
    sides: &mut MirrorSides,
    status: &MirrorStatus,
) -> Result<BTreeSet<String>, ClientError> {
    let (MirrorSides { source, target }, following) = (sides, names(status, is_following));
    let (topics, mut stale) =
        (Vec::from_iter(following.iter().map(String::as_str)), BTreeSet::new());
    for some in topics.chunks(TOPICS_MAX) {
        let answers = (describe(source, some)?, describe(target, some)?);
        let (there, here) = (settings_in(&answers.0)?, settings_in(&answers.1)?);
        let is_copied = |topic: &str| {
            let (wanted, here) = (CopiedSettings::of(there.get(topic)?)?, here.get(topic)?);
            Some(wanted.values.iter().all(|(name, value)| {
                here.iter().any(|it| it.name == name && it.value == Some(value))
            }))
        };
        stale.extend(
            some.iter().filter(|it| is_copied(it) != Some(true)).map(|it| (*it).to_owned()),
        );
    }
    if status.settings.copies_acls && !topics.is_empty() {
        let (there, here, listed) =
            (acls::list(source)?, acls::list(target)?, groups::list(source)?);
        let groups = Vec::from_iter(listed.iter().map(|it| it.id.as_str()));
        // No client can tell a local ACL from a revoked copy. The brokers have deleted the latter.
        let may_be_revoked = status.followed_acls != Some(acls_digest(&there));
        let wanted = mirrored_acls(&Vec::from_iter(there), &status.settings, &topics, &groups);
        let wanted = BTreeSet::from_iter(wanted);
        let further = here.difference(&wanted).filter(|_| may_be_revoked);
        let further = further.filter(|it| may_be_mirrored_acl(it, &status.settings, &following));
        stale.extend(wanted.difference(&here).chain(further).map(|it| it.name.clone()));
    }
    Ok(stale)
}

fn describe(cluster: &mut Cluster, topics: &[&str]) -> Result<Answer, ClientError> {
    let resources = Vec::from_iter(topics.iter().map(|resource_name| DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name,
        configuration_keys: None,
    }));
    cluster.ask_any(&DescribeConfigsRequest {
        resources: Array::new(&resources),
        ..Default::default()
    })
}

fn settings_in(answer: &Answer) -> Result<BTreeMap<&str, Vec<SourceSetting<'_>>>, ClientError> {
    let mut all = BTreeMap::new();
    for result in answer.decode::<DescribeConfigsResponse<'_>>()?.results {
        answer.check(result.error_code, || format!("settings of {}", result.resource_name))?;
        let settings = result.configs.iter().map(|it| SourceSetting {
            name: it.name,
            value: it.value,
            is_own: it.config_source == TOPIC_SOURCE,
        });
        all.insert(result.resource_name, settings.collect());
    }
    Ok(all)
}
