//! Checks whether a node can enforce the ACLs of its cluster.

use crate::acl::{AclEffect, AclResource};
use crate::config::{AuthorizerSettings, SecuritySettings};
use crate::metadata::{Image, MetadataRecord, resource_type};
use crate::protocol::messages::metadata_records::AccessControlEntryRecord;

/// Stored while a standalone broker enforces ACLs. A member's registration says that instead.
pub(super) const ENFORCED: &str = "millstream.enforces.acls";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EnforcementGap {
    /// The node serves everyone, as Kafka does. It has to, because a rolling restart adds or
    /// removes the authorizer on one node at a time.
    NoAuthorizer,
    /// Some ACLs have codes of a later Kafka, but without them this node only denies more.
    UnknownGrants,
    /// Without the ACLs that have unknown codes, this node might allow what they deny.
    UnknownRestrictions,
}

impl EnforcementGap {
    pub fn of(image: &Image, authorizer: Option<&AuthorizerSettings>) -> Option<Self> {
        let Some(authorizer) = authorizer else {
            return image.has_acls().then_some(Self::NoAuthorizer);
        };
        let restricts = |acl: AccessControlEntryRecord<'_>| {
            // Any ACL of a resource turns `allow.everyone.if.no.acl.found` off for that resource.
            AclResource::from_code(acl.resource_type).is_some()
                && (acl.permission_type != AclEffect::Allow.code()
                    || authorizer.policy.allows_without_acl)
        };
        let mut unknown = image.carried.unknown_acls().peekable();
        unknown.peek()?;
        let is_unsafe = authorizer.enforces && unknown.any(restricts);
        Some(if is_unsafe { Self::UnknownRestrictions } else { Self::UnknownGrants })
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::NoAuthorizer => {
                "the cluster has ACLs, but this node has no authorizer.class.name: EVERY CLIENT MAY \
                 DO EVERYTHING here. Unless you are turning ACLs off, restart it with \
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            }
            Self::UnknownGrants => {
                "the cluster has ACLs with codes that this release does not know; they have no \
                 effect on this node and are not listed by it: upgrade this node"
            }
            Self::UnknownRestrictions => {
                "the cluster has ACLs with codes that this release does not know, and they may deny \
                 requests that this node would serve: upgrade this node, or delete those ACLs \
                 through the node that created them"
            }
        }
    }
}

/// Why a standalone broker must not start: its last run enforced ACLs, and this one would not.
pub fn dropped_authorizer(image: &Image, security: &SecuritySettings) -> Option<&'static str> {
    let is_dropped = security.authorizer.is_none() && image.bucket_setting(ENFORCED).is_some();
    (is_dropped && image.has_acls() && !security.allows_downgrade).then_some(
        "this broker has ACLs and enforced them in its last run, but now has no authorizer, so every \
         client could do everything. Set authorizer.class.name=\
         org.apache.kafka.metadata.authorizer.StandardAuthorizer. To turn ACLs off on purpose, start \
         it once with security.downgrade.enable=true",
    )
}

/// The record by which a starting standalone broker notes whether it enforces ACLs.
pub fn note_authorizer(image: &Image, security: &SecuritySettings) -> Option<MetadataRecord> {
    let value = security.authorizer.as_ref().filter(|it| it.enforces).map(|_| "true");
    let is_due = image.bucket_setting(ENFORCED) != value;
    (is_due && dropped_authorizer(image, security).is_none())
        .then(|| MetadataRecord::setting(resource_type::BUCKET, "", ENFORCED, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::AclPolicy;
    use crate::metadata::{CarriedRecord, Loader};
    use crate::protocol::messages::metadata_records::RemoveAccessControlEntryRecord;
    use crate::types::{Offset, Uuid};

    #[test]
    fn an_acl_with_an_unknown_code_is_reported_until_it_is_removed() {
        use EnforcementGap::{UnknownGrants, UnknownRestrictions};
        let id = Uuid::from_halves(1, 1);
        for ((resource_type, pattern_type, permission_type), allows_without_acl, expected) in [
            ((2, 3, 2), false, None),
            ((2, 9, 2), false, Some(UnknownRestrictions)),
            ((2, 3, 9), false, Some(UnknownRestrictions)),
            ((2, 9, 3), true, Some(UnknownRestrictions)),
            ((2, 9, 3), false, Some(UnknownGrants)),
            ((99, 3, 2), true, Some(UnknownGrants)),
        ] {
            let policy = AclPolicy { allows_without_acl, ..AclPolicy::default() };
            let (authorizer, mut loader) =
                (AuthorizerSettings { policy, enforces: true }, Loader::new(Uuid::ZERO));
            let mut gap_after = |end, record: CarriedRecord| {
                loader.apply(Offset::new(end), 1, &[record.bytes().to_vec()]).unwrap();
                EnforcementGap::of(loader.image(), Some(&authorizer))
            };
            let acl = AccessControlEntryRecord {
                id,
                resource_type,
                pattern_type,
                permission_type,
                operation: 2,
                ..Default::default()
            };
            assert_eq!(gap_after(1, CarriedRecord::new(0, &acl).unwrap()), expected, "{acl:?}");
            let removal = RemoveAccessControlEntryRecord { id };
            assert_eq!(gap_after(2, CarriedRecord::new(0, &removal).unwrap()), None);
        }
    }
}
