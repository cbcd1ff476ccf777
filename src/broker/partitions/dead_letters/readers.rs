//! Checks that every reader of a dead letter topic may also read the source of its copies.
//!
//! The broker copies a record with its own rights, and the group's topics are not known when its
//! settings are altered. So the readers of both topics are compared before each batch of letters.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::LetterTopic;
use crate::acl::{
    ANY_USER, Acl, AclOperation, AclPattern, AclPolicy, AclResource, Acls, WILDCARD, host_bounds,
};
use crate::types::{Principal, Requester};

/// The cache is emptied when it has this many entries.
const CACHED_MAX: usize = 4096;
const LOWEST_HOSTS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];

/// Caches the comparisons until the ACLs change, since each one reads all ACLs.
#[derive(Debug, Default)]
pub(crate) struct ReaderCheck {
    acls: Arc<Acls>,
    /// By the names of the source and of the dead letter topic.
    outsiders: BTreeMap<[Arc<str>; 2], Option<Principal>>,
}

impl ReaderCheck {
    /// The reason why letters to `topic` must not have copies, if there is one.
    pub(crate) fn objection(
        &mut self,
        policy: &AclPolicy,
        acls: &Arc<Acls>,
        LetterTopic { source, name, .. }: &LetterTopic,
    ) -> Option<String> {
        if !Arc::ptr_eq(acls, &self.acls) || self.outsiders.len() >= CACHED_MAX {
            *self = Self { acls: Arc::clone(acls), outsiders: BTreeMap::new() };
        }
        let cached = self.outsiders.entry([source, name].map(Arc::clone));
        let reader = cached.or_insert_with(|| outsider(policy, acls, source, name)).as_ref()?;
        Some(format!(
            "letters have only headers despite errors.deadletterqueue.copy.record.enable, because \
             {} may read {name} but not {source}: grant READ on {source}, or revoke it on {name}",
            reader.as_str()
        ))
    }
}

/// Finds a principal that, at some host, may read `target` but not `source`. Clients differ only by
/// the ACLs that name them, so `User:*` and the [`host_bounds`] stand for all others.
fn outsider(policy: &AclPolicy, acls: &Acls, source: &str, target: &str) -> Option<Principal> {
    let mut hosts = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
    hosts.entry(ANY_USER).or_default().extend(LOWEST_HOSTS);
    for (_, acl) in acls.iter().filter(|(_, it)| covers(it, source) || covers(it, target)) {
        hosts.entry(&acl.principal).or_default().extend(host_bounds(&acl.host));
    }
    hosts.iter().find_map(|(principal, own_hosts)| {
        let principal = Principal::parse(principal)?;
        let is_outsider = own_hosts.union(&hosts[ANY_USER]).any(|&host| {
            let who = Requester { principal: principal.clone(), host };
            let reads = |name| {
                acls.decide(policy, &who, AclOperation::Read, (AclResource::Topic, name))
                    .is_allowed()
            };
            reads(target) && !reads(source)
        });
        is_outsider.then_some(principal)
    })
}

fn covers(acl: &Acl, topic: &str) -> bool {
    acl.resource == AclResource::Topic
        && match acl.pattern {
            AclPattern::Literal => acl.name == topic || acl.name == WILDCARD,
            AclPattern::Prefixed => topic.starts_with(&acl.name),
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::AclEffect;
    use crate::types::Uuid;

    /// Parses `EFFECT USER TOPIC [HOST]`. A topic that ends with a dot is a prefix.
    fn acl(rule: &str) -> Acl {
        let words: Vec<&str> = rule.split(' ').collect();
        Acl {
            resource: AclResource::Topic,
            pattern: if words[2].ends_with('.') {
                AclPattern::Prefixed
            } else {
                AclPattern::Literal
            },
            name: words[2].to_owned(),
            principal: format!("User:{}", words[1]),
            host: (*words.get(3).unwrap_or(&WILDCARD)).to_owned(),
            operation: AclOperation::Read,
            effect: AclEffect::from_name(words[0]).unwrap(),
        }
    }

    #[test]
    fn a_reader_of_only_the_letters_is_found() {
        for (rules, allows_without_acl, expected) in [
            ("ALLOW a jobs", false, None),
            ("ALLOW a jobs", true, Some("*")),
            ("ALLOW a dlq.x", true, None),
            ("ALLOW root dlq.x", false, None),
            ("ALLOW a jobs, ALLOW a dlq.x, ALLOW b dlq.y", false, None),
            ("ALLOW a jobs, ALLOW b dlq.", false, Some("b")),
            ("ALLOW b dlq., DENY b dlq.x", false, None),
            ("ALLOW * jobs, ALLOW b dlq.x", false, None),
            ("ALLOW * *, DENY b jobs", false, Some("b")),
            ("ALLOW a jobs 10.0.0.1, ALLOW a dlq.x", false, Some("a")),
            ("ALLOW a jobs, ALLOW a dlq.x 10.0.0.1", false, None),
            ("ALLOW a *, DENY * jobs 10.0.0.1", false, Some("a")),
            ("ALLOW b dlq.x 10.0.0.0/8", false, Some("b")),
            ("ALLOW b *, DENY b jobs 10.0.0.0/8", false, Some("b")),
            ("ALLOW b dlq.x 10.0.0.0/8, ALLOW b jobs 10.0.0.0/9", false, Some("b")),
            ("ALLOW b dlq.x 10.0.0.0/9, ALLOW b jobs 10.0.0.0/8", false, None),
            ("ALLOW b dlq.x, ALLOW b jobs 0.0.0.0/0", false, Some("b")),
        ] {
            let mut acls = Acls::default();
            for (id, rule) in (1..).zip(rules.split(", ")) {
                acls.insert(Uuid::from_halves(0, id), acl(rule));
            }
            let super_users = AclPolicy::parse_super_users("User:root");
            let found =
                outsider(&AclPolicy { super_users, allows_without_acl }, &acls, "jobs", "dlq.x");
            assert_eq!(found, expected.map(Principal::user), "{rules}");
        }
    }
}
