//! Access control lists, and the decisions of Kafka's `StandardAuthorizer`.

mod host;
mod permission;
#[cfg(test)]
mod tests;

use core::ops::Bound;
use std::collections::BTreeSet;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

pub use self::host::{host_bounds, host_range};
pub use self::permission::{AclEffect, AclOperation, AclPattern, AclResource, Permission};
use crate::planted::{Bug, planted};
use crate::types::{Requester, Uuid};

/// The name of the only resource of type `Cluster`.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The literal resource name that matches all resources, and the host that matches all hosts.
pub const WILDCARD: &str = "*";
pub const ANY_USER: &str = "User:*";

/// One rule: a principal at a host is allowed or denied an operation on some resources.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Acl {
    pub resource: AclResource,
    pub pattern: AclPattern,
    pub name: String,
    pub principal: String,
    pub host: String,
    pub operation: AclOperation,
    pub effect: AclEffect,
}

impl Acl {
    /// Whether the host is written as a range, which may be an invalid one.
    pub fn has_host_range(&self) -> bool {
        self.host.contains('/')
    }

    fn covers(&self, asked: AclOperation) -> bool {
        match self.effect {
            AclEffect::Allow => self.operation.implies(asked),
            AclEffect::Deny => self.names(asked),
        }
    }

    fn names(&self, asked: AclOperation) -> bool {
        self.operation == asked || self.operation == AclOperation::All
    }
}

/// The settings that decide beside the ACLs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AclPolicy {
    /// `super.users`, each as `type:name`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

impl AclPolicy {
    /// Parses the value of `super.users`. Its separator is `;`, since names may contain commas.
    pub fn parse_super_users(text: &str) -> BTreeSet<String> {
        // As in Java, a space outside ASCII is part of the name.
        text.split(';')
            .map(str::trim_ascii)
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect()
    }

    #[inline]
    pub fn is_super_user(&self, requester: &Requester) -> bool {
        self.super_users.contains(requester.principal.as_str())
    }
}

/// A decision, with its reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclDecision<'a> {
    SuperUser,
    Rule(&'a Acl),
    /// No ACL of any principal names the resource, so `allow.everyone.if.no.acl.found` decides.
    NoAcl {
        is_allowed: bool,
    },
    /// The resource has ACLs, but none of them applies to the request.
    NoMatchingRule,
}

impl AclDecision<'_> {
    pub fn is_allowed(self) -> bool {
        match self {
            Self::SuperUser => true,
            Self::Rule(acl) => acl.effect == AclEffect::Allow,
            Self::NoAcl { is_allowed } => is_allowed,
            Self::NoMatchingRule => false,
        }
    }
}

/// The ACLs of one resource name, by principal and id. Never empty.
type Rules = RedBlackTreeMapSync<(Arc<str>, Uuid), Acl>;
type RulesByName = RedBlackTreeMapSync<String, Rules>;

/// A set of ACLs. Copies share their nodes, so a change costs a logarithm of the set's size.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acls {
    /// Indexed by [`table_of`].
    tables: [RulesByName; AclResource::ALL.len() * AclPattern::ALL.len()],
}

fn table_of(resource: AclResource, pattern: AclPattern) -> usize {
    let resource = resource as usize - AclResource::Topic as usize;
    resource * AclPattern::ALL.len() + usize::from(pattern == AclPattern::Prefixed)
}

fn rules_of<'a>(
    rules: &'a Rules,
    principal: &str,
) -> impl Iterator<Item = (Uuid, &'a Acl)> + use<'a> {
    let principal = Arc::<str>::from(principal);
    let from = rules.range((Arc::clone(&principal), Uuid::ZERO)..);
    from.take_while(move |((it, _), _)| *it == principal).map(|((_, id), acl)| (*id, acl))
}

/// The rules that name the requester's principal and host.
fn rules_for<'a>(rules: &'a Rules, who: &Requester) -> impl Iterator<Item = &'a Acl> + use<'a> {
    let named = rules_of(rules, who.principal.as_str()).chain(rules_of(rules, ANY_USER));
    let host = who.host;
    named.map(|(_, acl)| acl).filter(move |acl| host::includes(&acl.host, host))
}

/// The entries whose names are prefixes of `name`, longest first. Each step skips all names that
/// cannot be one, so the cost does not grow with the length of `name` or with unrelated entries.
fn prefixes_of<'a, 'n>(
    table: &'a RulesByName,
    name: &'n str,
) -> impl Iterator<Item = &'a Rules> + use<'a, 'n> {
    let mut end = Bound::Included(name);
    core::iter::from_fn(move || {
        loop {
            let (found, rules) = table.range::<str, _>((Bound::Unbounded, end)).next_back()?;
            if name.starts_with(found.as_str()) {
                end = Bound::Excluded(&name[..found.len()]);
                return Some(rules);
            }
            let shared = found.chars().zip(name.chars()).take_while(|(one, other)| one == other);
            end = Bound::Included(&name[..shared.map(|(it, _)| it.len_utf8()).sum()]);
        }
    })
}

impl Acls {
    pub fn insert(&mut self, id: Uuid, acl: Acl) {
        let table = &mut self.tables[table_of(acl.resource, acl.pattern)];
        let (name, mut rules) =
            (acl.name.clone(), table.get(&acl.name).cloned().unwrap_or_default());
        rules.insert_mut((acl.principal.as_str().into(), id), acl);
        table.insert_mut(name, rules);
    }

    pub fn remove(&mut self, id: Uuid, acl: &Acl) {
        let table = &mut self.tables[table_of(acl.resource, acl.pattern)];
        let Some(rules) = table.get_mut(&acl.name) else { return };
        rules.remove_mut(&(acl.principal.as_str().into(), id));
        if rules.is_empty() {
            table.remove_mut(&acl.name);
        }
    }

    /// The id of an ACL with the same fields.
    pub fn id_of(&self, acl: &Acl) -> Option<Uuid> {
        let rules = self.table(acl.resource, acl.pattern).get(&acl.name)?;
        rules_of(rules, &acl.principal).find(|(_, it)| *it == acl).map(|(id, _)| id)
    }

    /// All ACLs with their ids. Those of one resource pattern are adjacent.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Acl)> {
        let rules = self.tables.iter().flat_map(|table| table.values()).flatten();
        rules.map(|((_, id), acl)| (*id, acl))
    }

    fn table(&self, resource: AclResource, pattern: AclPattern) -> &RulesByName {
        &self.tables[table_of(resource, pattern)]
    }

    /// Decides whether `who` may perform `operation` on the resource `name`. Any denial wins.
    pub fn decide(
        &self,
        policy: &AclPolicy,
        who: &Requester,
        operation: AclOperation,
        (resource, name): (AclResource, &str),
    ) -> AclDecision<'_> {
        if policy.is_super_user(who) {
            return AclDecision::SuperUser;
        }
        let literal = self.table(resource, AclPattern::Literal);
        let matching = [name, WILDCARD].into_iter().filter_map(|name| literal.get(name));
        let mut decision = AclDecision::NoAcl { is_allowed: policy.allows_without_acl };
        for rules in matching.chain(prefixes_of(self.table(resource, AclPattern::Prefixed), name)) {
            if matches!(decision, AclDecision::NoAcl { .. }) {
                decision = AclDecision::NoMatchingRule;
            }
            for acl in rules_for(rules, who).filter(|acl| acl.covers(operation)) {
                if acl.effect == AclEffect::Deny && planted(Bug::DenialLoses) {
                    continue;
                }
                if acl.effect == AclEffect::Deny {
                    return AclDecision::Rule(acl);
                }
                if decision == AclDecision::NoMatchingRule {
                    decision = AclDecision::Rule(acl);
                }
            }
        }
        decision
    }

    /// Whether any ACL is for some hosts only.
    pub fn names_hosts(&self) -> bool {
        self.iter().any(|(_, acl)| acl.host != WILDCARD)
    }

    /// Whether the principal of `who` may be denied one of `operations` at its host, on a resource
    /// on which another host is allowed it. If not, a decision for any other host is safe for `who`.
    pub fn restricts_host(
        &self,
        policy: &AclPolicy,
        who: &Requester,
        operations: &[AclOperation],
    ) -> bool {
        let is_own = |acl: &&Acl| [who.principal.as_str(), ANY_USER].contains(&&*acl.principal);
        let restricts = |acl: &Acl| {
            let applying = acl.resource.operations().iter().filter(|it| operations.contains(it));
            let mut covered = applying.filter(|it| acl.covers(**it));
            match (acl.effect, host::includes(&acl.host, who.host)) {
                (AclEffect::Deny, true) => covered.next().is_some(),
                (AclEffect::Allow, false) => {
                    // A name that no other ACL has stands for all resources of a pattern.
                    let is_pattern = acl.pattern == AclPattern::Prefixed || acl.name == WILDCARD;
                    let name = format!("{}{}", acl.name, if is_pattern { "\0" } else { "" });
                    let resource = (acl.resource, name.as_str());
                    covered.any(|it| !self.decide(policy, who, *it, resource).is_allowed())
                }
                _ => false,
            }
        };
        let for_some_hosts = self.iter().map(|(_, acl)| acl).filter(|acl| acl.host != WILDCARD);
        !policy.is_super_user(who) && for_some_hosts.filter(is_own).any(restricts)
    }

    /// Whether `who` may perform `operation` on at least one resource of a type. This is Kafka's
    /// `authorizeByResourceType`, in which no operation implies another.
    pub fn allows_any(
        &self,
        policy: &AclPolicy,
        who: &Requester,
        operation: AclOperation,
        resource: AclResource,
    ) -> bool {
        // Kafka probes this name to find super users and `allow.everyone.if.no.acl.found`.
        if self.decide(policy, who, operation, (resource, "hardcode")).is_allowed() {
            return true;
        }
        let has = |rules: &Rules, effect| {
            rules_for(rules, who).any(|acl| acl.effect == effect && acl.names(operation))
        };
        let literal = self.table(resource, AclPattern::Literal);
        let prefixed = self.table(resource, AclPattern::Prefixed);
        match literal.get(WILDCARD) {
            Some(rules) if has(rules, AclEffect::Deny) => return false,
            Some(rules) if has(rules, AclEffect::Allow) => return true,
            _ => {}
        }
        literal.iter().chain(prefixed).any(|(name, rules)| {
            has(rules, AclEffect::Allow)
                && !has(rules, AclEffect::Deny)
                && !prefixes_of(prefixed, name).any(|rules| has(rules, AclEffect::Deny))
        })
    }
}
