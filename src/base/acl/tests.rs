use proptest::prelude::*;

use super::AclEffect::{Allow, Deny};
use super::AclOperation::{All, Describe, Read, Write};
use super::AclPattern::{Literal, Prefixed};
use super::AclResource::Topic;
use super::*;
use crate::types::Principal;

fn alice() -> Requester {
    Requester { principal: Principal::user("alice"), host: [10, 0, 0, 1].into() }
}

fn acl(effect: AclEffect, operation: AclOperation, pattern: AclPattern, name: &str) -> Acl {
    let (name, principal, host) = (name.into(), "User:alice".into(), WILDCARD.into());
    Acl { resource: Topic, pattern, name, principal, host, operation, effect }
}

fn id(index: usize) -> Uuid {
    Uuid::from_bytes((index as u128).to_be_bytes())
}

fn set(all: &[Acl]) -> Acls {
    let mut acls = Acls::default();
    all.iter().enumerate().for_each(|(index, acl)| acls.insert(id(index), acl.clone()));
    acls
}

fn allows(all: &[Acl], operation: AclOperation, name: &str) -> bool {
    set(all).decide(&AclPolicy::default(), &alice(), operation, (Topic, name)).is_allowed()
}

#[test]
fn operations_have_the_bits_that_kafka_reports() {
    assert_eq!(AclResource::Cluster.operation_bits(), 0b1_1111_1010_0000);
    assert_eq!(Topic.operation_bits(), 0b1101_1111_1000);
    assert_eq!(AclResource::Group.operation_bits(), 0b1101_0100_1000);
}

#[test]
fn only_a_grant_implies_describe() {
    let reads = acl(Allow, Read, Literal, "a");
    assert!(allows(&[reads.clone(), acl(Deny, Write, Literal, "a")], Describe, "a"));
    assert!(!allows(&[reads.clone(), acl(Deny, Describe, Prefixed, "a")], Describe, "a"));
    assert!(!allows(&[reads], Write, "a"));
}

#[test]
fn a_host_matches_in_any_notation() {
    let at = |host: &str| [Acl { host: host.into(), ..acl(Allow, Read, Literal, "a") }];
    let who = Requester { host: "::1".parse().unwrap(), ..alice() };
    let policy = AclPolicy::default();
    assert!(set(&at("0:0:0:0:0:0:0:1")).decide(&policy, &who, Read, (Topic, "a")).is_allowed());
    assert!(!allows(&at("10.0.0.2"), Read, "a"));
}

/// The verdicts are those of Kafka 4.4.0's `CidrUtils`.
#[test]
fn a_range_allows_and_denies_exactly_its_addresses() {
    for (range, client, is_inside) in [
        ("10.0.0.0/24", "10.0.0.0", true),
        ("10.0.0.0/24", "10.0.0.255", true),
        ("10.0.0.0/24", "10.0.1.0", false),
        ("10.0.0.77/24", "10.0.0.1", true),
        ("10.0.0.1/32", "10.0.0.1", true),
        ("010.000.0.0/08", "10.9.0.1", true),
        ("0010.0.0.0/8", "10.0.0.1", false),
        ("10.0.0.0/+8", "10.0.0.1", false),
        ("10.0.0.1/33", "10.0.0.1", false),
        ("0.0.0.0/0", "10.0.0.1", true),
        ("0.0.0.0/0", "::1", false),
        ("::/0", "10.0.0.1", false),
        ("::ffff:10.0.0.0/104", "10.0.0.1", false),
        ("2001:DB8::/32", "2001:db8:1::1", true),
        ("2001:db8::/32", "2001:db9::", false),
        ("[2001:00db8::]/+032", "2001:db8::1", true),
        ("fe80::%1/10", "fe80::1", true),
    ] {
        let who = Requester { host: client.parse().unwrap(), ..alice() };
        let verdicts = |all: &[Acl]| {
            let (acls, policy) = (set(all), AclPolicy::default());
            let decision = acls.decide(&policy, &who, Write, (Topic, "a"));
            [decision.is_allowed(), acls.allows_any(&policy, &who, Write, Topic)]
        };
        let ranged = |effect| Acl { host: range.into(), ..acl(effect, Write, Literal, "a") };
        assert_eq!(verdicts(&[ranged(Allow)]), [is_inside; 2], "{client} in {range}");
        let denied = [acl(Allow, Write, Literal, "a"), ranged(Deny)];
        assert_eq!(verdicts(&denied), [!is_inside; 2], "{client} in {range}");
    }
}

#[test]
fn a_denied_prefix_hides_the_grants_below_it() {
    let any = |all: &[Acl]| set(all).allows_any(&AclPolicy::default(), &alice(), Write, Topic);
    let grant = acl(Allow, Write, Literal, "ab");
    assert!(any(&[grant.clone(), acl(Deny, Write, Prefixed, "abc")]));
    assert!(!any(&[grant.clone(), acl(Deny, All, Prefixed, "a")]));
    assert!(!any(&[grant, acl(Deny, Write, Literal, WILDCARD)]));
    assert!(any(&[acl(Allow, All, Prefixed, "a"), acl(Deny, Write, Literal, "a")]));
}

fn any_acl() -> impl Strategy<Value = Acl> {
    use proptest::sample::select;
    let who =
        (select(&["User:alice", "User:al", ANY_USER][..]), select(&["*", "10.0.0.1", "::1"][..]));
    let rule = (select(AclEffect::ALL), select(&[All, Read, Write, Describe][..]));
    (rule, select(AclPattern::ALL), "[aéê]{1,3}|\\*", who).prop_map(
        |((effect, operation), pattern, name, (principal, host))| Acl {
            principal: principal.into(),
            host: host.into(),
            ..acl(effect, operation, pattern, &name)
        },
    )
}

proptest! {
    #[test]
    fn the_index_decides_like_a_scan(
        all in proptest::collection::vec(any_acl(), 0..12),
        removed in 0..4_usize,
        name in "[aéê]{0,4}",
        allows_without_acl: bool,
    ) {
        let mut acls = set(&all);
        all.iter().enumerate().take(removed).for_each(|(index, acl)| acls.remove(id(index), acl));
        let matching: Vec<&Acl> = all.iter().skip(removed).filter(|acl| match acl.pattern {
            Literal => acl.name == name || acl.name == "*",
            Prefixed => name.starts_with(&acl.name),
        }).collect();
        let has = |effect, operations: &[AclOperation]| matching.iter().any(|acl| {
            acl.effect == effect && acl.principal != "User:al" && acl.host != "::1"
                && operations.contains(&acl.operation)
        });
        let expected = !has(Deny, &[All, Describe])
            && (has(Allow, &[All, Read, Write, Describe]) || matching.is_empty() && allows_without_acl);
        let policy = AclPolicy { allows_without_acl, ..AclPolicy::default() };
        prop_assert_eq!(acls.decide(&policy, &alice(), Describe, (Topic, &name)).is_allowed(), expected);
    }
}

#[test]
fn a_host_is_restricted_if_another_one_may_do_more() {
    let who = Requester { principal: Principal::user("ann"), host: [10, 0, 0, 1].into() };
    let is_restricted = |rules: &[(AclEffect, &str, &str)], asked| {
        let mut acls = Acls::default();
        for (id, &(effect, name, host)) in (1..).zip(rules) {
            let prefix = name.strip_suffix('+');
            let pattern = prefix.map_or(Literal, |_| Prefixed);
            let (name, host) = (prefix.unwrap_or(name).to_owned(), host.to_owned());
            let (resource, principal) = (Topic, ANY_USER.to_owned());
            let acl = Acl { resource, pattern, name, principal, host, operation: Read, effect };
            acls.insert(Uuid::from_halves(1, id), acl);
        }
        acls.restricts_host(&AclPolicy::default(), &who, &[asked])
    };
    assert!(!is_restricted(&[(Allow, "a", "*"), (Deny, "b", "*"), (Deny, "a", "10.0.0.2")], Read));
    assert!(is_restricted(&[(Allow, "a", "*"), (Deny, "a", "10.0.0.0/8")], Read));
    assert!(!is_restricted(&[(Allow, "a", "*"), (Deny, "a", "10.0.0.0/8")], Describe));
    assert!(is_restricted(&[(Allow, "a", "10.0.0.2")], Describe));
    assert!(!is_restricted(&[(Allow, "ab+", "10.0.0.2"), (Allow, "a+", "10.0.0.1")], Read));
    assert!(is_restricted(&[(Allow, "a+", "10.0.0.2"), (Allow, "a", "10.0.0.1")], Read));
    assert!(is_restricted(&[(Allow, "*", "10.0.0.2"), (Allow, "a+", "10.0.0.1")], Read));
}
