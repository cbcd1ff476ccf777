//! Checks that the clients which have set up a group's dead letters still have their permissions.

use super::{LetterRoute, LetterTopic};
use crate::acl::{AclOperation, AclPolicy, AclResource, CLUSTER_NAME};
use crate::controller::setting_authors::{LETTER_COPIES, LETTER_TOPIC, author};
use crate::metadata::{Image, resource_type};
use crate::types::Requester;

/// A setting without a stored author passes, as in Kafka.
pub(crate) struct AuthorCheck<'a> {
    pub(crate) policy: &'a AclPolicy,
    pub(crate) image: &'a Image,
    pub(crate) group: &'a str,
}

impl AuthorCheck<'_> {
    /// Returns `route`, unless the client that has named its topic may not use that topic.
    pub(crate) fn restrict(&self, route: LetterRoute) -> LetterRoute {
        let (topic, needed): (&str, &[_]) = match &route {
            LetterRoute::To(topic) => (&topic.name, &[AclOperation::Write]),
            LetterRoute::Create(new) => (&new.name, &[AclOperation::Write, AclOperation::Create]),
            _ => return route,
        };
        match needed.iter().find_map(|it| self.denial(LETTER_TOPIC, *it, topic)) {
            Some(problem) => LetterRoute::Forbidden { topic: topic.into(), problem },
            None => route,
        }
    }

    /// The reason why letters to `topic` must not have copies, if there is one.
    pub(crate) fn objection(&self, topic: &LetterTopic) -> Option<String> {
        let denial = self.denial(LETTER_COPIES, AclOperation::Write, &topic.name)?;
        Some(format!("letters have only headers, because {denial}"))
    }

    fn denial(&self, setting: &str, operation: AclOperation, topic: &str) -> Option<String> {
        let who = author(self.image.settings(resource_type::GROUP, self.group)?, setting)?;
        let acls = self.image.carried.acls();
        let may = |resource| acls.decide(self.policy, &who, operation, resource).is_allowed();
        if may((AclResource::Topic, topic))
            || operation == AclOperation::Create && may((AclResource::Cluster, CLUSTER_NAME))
        {
            return None;
        }
        let Requester { principal, host } = who;
        Some(format!(
            "{principal} at {host} has set {setting}, and lacks {} on {topic}: grant it, or set or \
             delete that setting as another user",
            operation.name()
        ))
    }
}
