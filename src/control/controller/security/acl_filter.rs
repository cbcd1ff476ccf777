//! The filters by which DescribeAcls and DeleteAcls select ACLs.

use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource, WILDCARD};

/// Selects by one coded field of an ACL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclSelector<T> {
    Any,
    Only(T),
}

impl<T: PartialEq> AclSelector<T> {
    fn accepts(&self, value: T) -> bool {
        matches!(self, Self::Any) || *self == Self::Only(value)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclPatternFilter {
    /// ACLs whose resource name equals the filter's.
    Named(AclSelector<AclPattern>),
    /// All ACLs that apply to the resource that the filter names, including wildcards and prefixes.
    Match,
}

/// A text field that is `None` selects every value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclFilter {
    pub resource: AclSelector<AclResource>,
    pub pattern: AclPatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: AclSelector<AclOperation>,
    pub effect: AclSelector<AclEffect>,
}

impl AclFilter {
    pub fn matches(&self, acl: &Acl) -> bool {
        self.resource.accepts(acl.resource)
            && self.operation.accepts(acl.operation)
            && self.effect.accepts(acl.effect)
            && self.principal.as_ref().is_none_or(|it| *it == acl.principal)
            && self.host.as_ref().is_none_or(|it| *it == acl.host)
            && self.matches_pattern(acl)
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        match (self.pattern, self.name.as_deref()) {
            (AclPatternFilter::Named(pattern), name) => {
                pattern.accepts(acl.pattern) && name.is_none_or(|it| it == acl.name)
            }
            (AclPatternFilter::Match, None) => true,
            (AclPatternFilter::Match, Some(name)) => match acl.pattern {
                AclPattern::Literal => acl.name == name || acl.name == WILDCARD,
                AclPattern::Prefixed => name.starts_with(&acl.name),
            },
        }
    }

    /// The resource name that every matching ACL has, if there is one.
    pub(super) fn exact_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.pattern != AclPatternFilter::Match)
    }
}
