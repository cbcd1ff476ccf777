//! Selects the ACLs of mirrored topics and groups. A wildcard or a prefix would also open or close
//! this cluster's own resources, so it becomes a literal ACL for each mirrored name.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::acl::{Acl, AclEffect, AclPattern, AclResource, WILDCARD};
use crate::config::MirrorSettings;
use crate::types::CollectTree as _;

/// The source's ACLs of topics and groups.
#[derive(Debug, Default)]
pub(super) struct SourceAcls {
    literal: BTreeMap<String, Vec<Acl>>,
    /// A wildcard has the empty prefix.
    prefixed: BTreeMap<String, Vec<Acl>>,
    prefix_lengths: BTreeSet<usize>,
    /// Set if the source has listed its ACLs. Only that proves a revocation.
    pub(super) is_listed: bool,
    /// See [`acls_digest`].
    pub(super) digest: u64,
}

impl SourceAcls {
    pub(super) fn insert(&mut self, acl: Acl) {
        self.digest = self.digest.wrapping_add(acls_digest([&acl]));
        let prefix = match acl.pattern {
            AclPattern::Prefixed => acl.name.clone(),
            AclPattern::Literal if acl.name == WILDCARD => String::new(),
            AclPattern::Literal => {
                return self.literal.entry(acl.name.clone()).or_default().push(acl);
            }
        };
        self.prefix_lengths.insert(prefix.len());
        self.prefixed.entry(prefix).or_default().push(acl);
    }

    pub(super) fn has_group_patterns(&self) -> bool {
        self.prefixed.values().flatten().any(|it| it.resource == AclResource::Group)
    }

    /// The groups that an ACL names. They need not exist yet.
    pub(super) fn named_groups(&self) -> impl Iterator<Item = &str> {
        let of_groups =
            self.literal.values().flatten().filter(|it| it.resource == AclResource::Group);
        of_groups.map(|it| it.name.as_str())
    }

    /// The literal ACLs that give one resource the same rights as at the source.
    pub(super) fn of(&self, resource: AclResource, name: &str) -> BTreeSet<Acl> {
        // No literal ACL can mean only the group of such a name.
        if name.is_empty() || name == WILDCARD {
            return BTreeSet::new();
        }
        let literal =
            |acl: &Acl| Acl { pattern: AclPattern::Literal, name: name.to_owned(), ..acl.clone() };
        self.matching(resource, name).map(literal).collect_tree()
    }

    /// Whether [`Self::of`] has this literal ACL.
    pub(super) fn gives(&self, acl: &Acl) -> bool {
        self.matching(acl.resource, &acl.name).any(|it| {
            (it.effect, it.operation) == (acl.effect, acl.operation)
                && (&it.principal, &it.host) == (&acl.principal, &acl.host)
        })
    }

    fn matching(&self, resource: AclResource, name: &str) -> impl Iterator<Item = &Acl> {
        let lengths = self.prefix_lengths.range(..=name.len());
        let prefixed = lengths.filter_map(move |it| self.prefixed.get(name.get(..*it)?));
        prefixed.chain(self.literal.get(name)).flatten().filter(move |it| it.resource == resource)
    }
}

/// Identifies a source's ACLs of topics and groups, in any order. Two releases may disagree, which
/// only makes a switch wait for a round.
pub fn acls_digest<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> u64 {
    let copied = acls
        .into_iter()
        .filter(|it| matches!(it.resource, AclResource::Topic | AclResource::Group));
    copied.fold(0, |sum, acl| {
        let mut hasher = DefaultHasher::new();
        let codes =
            [acl.resource.code(), acl.pattern.code(), acl.operation.code(), acl.effect.code()];
        (codes, &acl.name, &acl.principal, &acl.host).hash(&mut hasher);
        sum.wrapping_add(hasher.finish())
    })
}

/// The ACLs that a mirror creates, denials first. `topics` are the mirrored ones, and `groups` are
/// all that the source lists.
pub fn mirrored_acls(
    source: &[Acl],
    mirror: &MirrorSettings,
    topics: &[&str],
    groups: &[&str],
) -> Vec<Acl> {
    let mut acls = SourceAcls::default();
    source.iter().for_each(|it| acls.insert(it.clone()));
    let groups: BTreeSet<&str> = groups.iter().copied().chain(acls.named_groups()).collect_tree();
    let groups = groups.into_iter().filter(|it| mirror.takes_group(it));
    let of_groups = groups.flat_map(|it| acls.of(AclResource::Group, it));
    let all = topics.iter().flat_map(|it| acls.of(AclResource::Topic, it)).chain(of_groups);
    let (mut ordered, grants): (Vec<_>, Vec<_>) = all.partition(|it| it.effect == AclEffect::Deny);
    ordered.extend(grants);
    ordered
}

/// Whether an ACL of the target has the form of those that a mirror of `topics` creates.
pub fn may_be_mirrored_acl(acl: &Acl, mirror: &MirrorSettings, topics: &BTreeSet<String>) -> bool {
    match acl.resource {
        _ if acl.pattern != AclPattern::Literal => false,
        AclResource::Topic => topics.contains(&acl.name),
        AclResource::Group => acl.name != WILDCARD && mirror.takes_group(&acl.name),
        _ => false,
    }
}
