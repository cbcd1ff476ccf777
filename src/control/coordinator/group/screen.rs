//! Hides topics from the regular expressions of members that may not describe them.

use crate::acl::{AclOperation, AclPolicy, AclResource};
use crate::metadata::Image;
use crate::types::Requester;

/// A client to which ACLs apply. It is not a super user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicScreen {
    pub requester: Requester,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl TopicScreen {
    pub(super) fn shows(&self, image: &Image, topic: &str) -> bool {
        let policy =
            AclPolicy { allows_without_acl: self.allows_without_acl, ..AclPolicy::default() };
        let (acls, topic) = (image.carried.acls(), (AclResource::Topic, topic));
        acls.decide(&policy, &self.requester, AclOperation::Describe, topic).is_allowed()
    }
}
