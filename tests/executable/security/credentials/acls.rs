//! CreateAcls, DescribeAcls and DeleteAcls.

use millstream::protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use millstream::protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use millstream::protocol::messages::describe_acls::DescribeAclsRequest;
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::Client;
use millstream_testing::command::finish;
use millstream_testing::command::millstream;
use millstream_testing::ports::free_address;

use super::{ANONYMOUS_IS_SUPER, AUTHORIZER, TestNode, alone_and_forwarded};

const OPEN: &[&str] = &[AUTHORIZER, ANONYMOUS_IS_SUPER];
const INVALID: i16 = ErrorCode::InvalidRequest.code();
const PREFIXED: i8 = 4;
const MATCH: i8 = 2;

/// Allows `User:a` to read a topic.
pub(super) fn grant(resource_name: &str) -> AclCreation<'_> {
    AclCreation {
        resource_type: 2,
        resource_name,
        resource_pattern_type: 3,
        principal: "User:a",
        host: "*",
        operation: 3,
        permission_type: 3,
    }
}

const ALL: DeleteAclsFilter<'_> = DeleteAclsFilter {
    resource_type_filter: 1,
    resource_name_filter: None,
    pattern_type_filter: 1,
    principal_filter: None,
    host_filter: None,
    operation: 1,
    permission_type: 1,
};

fn named(name: &str, pattern_type_filter: i8) -> DeleteAclsFilter<'_> {
    DeleteAclsFilter { resource_name_filter: Some(name), pattern_type_filter, ..ALL }
}

pub(super) fn create(client: &mut Client, creations: &[AclCreation<'_>]) -> Vec<i16> {
    let request = CreateAclsRequest { creations: Array::new(creations) };
    client.ask(3, &request, |response| response.results.iter().map(|it| it.error_code).collect())
}

/// A resource pattern as text: a prefix ends in `+`.
fn pattern(name: &str, pattern_type: i8) -> String {
    format!("{name}{}", if pattern_type == PREFIXED { "+" } else { "" })
}

/// The pattern of each matching ACL in sorted order, or the error code.
fn describe(client: &mut Client, filter: &DeleteAclsFilter<'_>) -> Result<Vec<String>, i16> {
    let request = DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    };
    client.ask(3, &request, |response| {
        let resources = response.resources.iter();
        let mut found = Vec::from_iter(
            resources
                .flat_map(|it| vec![pattern(it.resource_name, it.pattern_type); it.acls.len()]),
        );
        found.sort();
        if response.error_code == 0 { Ok(found) } else { Err(response.error_code) }
    })
}

/// The error code and the number of matches of each filter.
fn delete(client: &mut Client, filters: &[DeleteAclsFilter<'_>]) -> Vec<(i16, usize)> {
    client.ask(3, &DeleteAclsRequest { filters: Array::new(filters) }, |response| {
        response.filter_results.iter().map(|it| (it.error_code, it.matching_acls.len())).collect()
    })
}

#[test]
fn acls_are_created_filtered_deleted_and_kept() {
    alone_and_forwarded(OPEN, |node| {
        let prefix = |name| AclCreation { resource_pattern_type: PREFIXED, ..grant(name) };
        let creations = [
            grant("foo"),
            grant("foo"),
            grant("*"),
            prefix("fo"),
            AclCreation { permission_type: 2, ..prefix("foo") },
            AclCreation { resource_type: 3, ..grant("foo") },
            AclCreation { principal: "User:*", host: "10.0.0.1", operation: 2, ..grant("foo") },
        ];
        assert_eq!(create(&mut node.anonymous(), &creations), [0; 7]);
        assert_eq!(create(&mut node.anonymous(), &creations[..1]), [0]);
        node.restart(OPEN);
        let client = &mut node.anonymous();
        for (filter, expected) in [
            (ALL, "* fo+ foo foo foo foo+"),
            (named("foo", 1), "foo foo foo foo+"),
            (named("foo", MATCH), "* fo+ foo foo foo foo+"),
            (named("foobar", MATCH), "* fo+ foo+"),
            (named("*", 3), "*"),
            (named("", 1), ""),
            (DeleteAclsFilter { resource_type_filter: 3, ..ALL }, "foo"),
            (DeleteAclsFilter { principal_filter: Some("User:*"), ..ALL }, "foo"),
            (DeleteAclsFilter { host_filter: Some("10.0.0.1"), ..ALL }, "foo"),
            (DeleteAclsFilter { operation: 2, ..ALL }, "foo"),
            (DeleteAclsFilter { permission_type: 2, ..ALL }, "foo+"),
            (DeleteAclsFilter { operation: 99, ..ALL }, ""),
        ] {
            assert_eq!(describe(client, &filter).unwrap().join(" "), expected, "{filter:?}");
        }
        let filters = [named("x", 99), named("x", 1), named("foo", PREFIXED), named("fool", MATCH)];
        assert_eq!(delete(client, &filters), [(INVALID, 0), (0, 0), (0, 1), (0, 3)]);
        assert_eq!(describe(client, &ALL).unwrap(), ["foo"; 3]);
    });
}

#[test]
fn invalid_acls_are_refused() {
    let node = TestNode::standalone(OPEN);
    let client = &mut node.anonymous();
    let creations = [
        AclCreation { resource_type: 4, ..grant("not-the-cluster") },
        grant(""),
        AclCreation { principal: "a", ..grant("t") },
        AclCreation { operation: 99, ..grant("t") },
        grant("valid"),
    ];
    assert_eq!(create(client, &creations), [INVALID, INVALID, INVALID, INVALID, 0]);
    let with_any = [grant("t"), AclCreation { operation: 1, ..grant("t") }];
    assert_eq!(create(client, &with_any), [ErrorCode::UnknownServerError.code(); 2]);
    assert_eq!(describe(client, &ALL).unwrap(), ["valid"]);
    let unknown = [AclCreation { operation: 0, ..grant("t") }];
    assert!(client.call(3, &CreateAclsRequest { creations: Array::new(&unknown) }).is_err());
}

#[test]
fn one_request_changes_at_most_ten_thousand_acls() {
    let node = TestNode::standalone(OPEN);
    let client = &mut node.anonymous();
    let names = Vec::from_iter((0..=10_000).map(|index| format!("t{index}")));
    let creations = Vec::from_iter(names.iter().map(|name| grant(name)));
    assert!(create(client, &creations) == [ErrorCode::PolicyViolation.code(); 10_001]);
    assert!(create(client, &creations[1..]) == [0; 10_000]);
    assert!(create(client, &creations) == [0; 10_001], "existing ACLs do not count");
    assert_eq!(delete(client, &[named("t0", 3), ALL]), [(INVALID, 0); 2]);
    let one_by_one = Vec::from_iter(names[1..].iter().map(|name| named(name, 3)));
    assert!(delete(client, &one_by_one) == [(0, 1); 10_000]);
    assert_eq!(describe(client, &ALL).unwrap(), ["t0"]);
}

#[test]
fn acls_need_permissions_on_the_cluster() {
    const DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
    alone_and_forwarded(OPEN, |node| {
        let eve = &mut node.login("eve");
        let allow = |operation| AclCreation {
            resource_type: 4,
            principal: "User:eve",
            operation,
            ..grant("kafka-cluster")
        };
        assert_eq!(describe(eve, &ALL), Err(DENIED));
        assert_eq!(create(&mut node.anonymous(), &[allow(8)]), [0]);
        assert_eq!(describe(eve, &ALL).unwrap(), ["kafka-cluster"]);
        assert_eq!(create(eve, &[allow(7)]), [DENIED]);
        assert_eq!(delete(eve, &[ALL]), [(DENIED, 0)]);
        assert_eq!(create(&mut node.anonymous(), &[allow(7)]), [0]);
        assert_eq!(delete(eve, &[ALL]), [(0, 2)]);
        assert_eq!(describe(eve, &ALL), Err(DENIED));
    });
}

#[test]
fn a_node_without_an_authorizer_serves_and_warns_of_acls() {
    alone_and_forwarded(OPEN, |node| {
        assert_eq!(create(&mut node.anonymous(), &[grant("t")]), [0]);
        node.restart(&["security.downgrade.enable=true"]);
        assert_eq!(describe(&mut node.anonymous(), &ALL), Err(ErrorCode::SecurityDisabled.code()));
        let log = node.stop();
        assert!(log.contains("has ACLs, but this node has no authorizer.class.name"), "{log}");
    });
}

#[test]
fn a_lone_node_drops_its_authorizer_only_on_request() {
    for controller in [None, Some(free_address())] {
        let mut node = TestNode::new(1, controller);
        node.restart(OPEN);
        assert_eq!(create(&mut node.anonymous(), &[grant("t")]), [0]);
        node.stop();
        for _ in 0..2 {
            let output = finish(node.command(&[]), b"");
            let log = String::from_utf8(output.stderr).unwrap();
            assert!(!output.status.success() && log.contains("its last run"), "{log}");
        }
        node.restart(&["security.downgrade.enable=true"]);
        node.restart(&[]);
    }
}

#[test]
fn a_standalone_broker_founds_no_cluster_without_its_authorizer() {
    let mut node = TestNode::standalone(OPEN);
    assert_eq!(create(&mut node.anonymous(), &[grant("t")]), [0]);
    node.stop();
    let mut command = node.command(&[]);
    command.args(["--cluster", "--controller-listen", &free_address().to_string()]);
    let log = String::from_utf8(finish(command, b"").stderr).unwrap();
    assert!(log.contains("its last run"), "{log}");
}

#[test]
fn a_broker_joins_with_more_acls_than_fit_in_one_journal_entry() {
    let address = free_address();
    let [mut controller, mut broker] = [1, 2].map(|id| TestNode::new(id, Some(address)));
    controller.restart(OPEN);
    let names = Vec::from_iter((0..1000).map(|index| format!("{index:010000}")));
    for names in names.chunks(250) {
        let creations = Vec::from_iter(names.iter().map(|name| grant(name)));
        assert_eq!(create(&mut controller.anonymous(), &creations), [0; 250]);
    }
    for _ in ["join", "restart"] {
        broker.restart(OPEN);
        assert!(describe(&mut broker.anonymous(), &ALL).unwrap() == names);
    }
}

#[test]
fn a_range_of_hosts_needs_level_32_and_a_valid_notation() {
    alone_and_forwarded(OPEN, |node| {
        let creations =
            ["10.0.0.0/8", "10.0.0.0/33", "", "*"].map(|host| AclCreation { host, ..grant("t") });
        let early = ErrorCode::UnsupportedVersion.code();
        assert_eq!(create(&mut node.anonymous(), &creations), [early, early, INVALID, 0]);
        let mut raise = millstream(&["cluster", "set-feature", "metadata.version=32", "--yes"]);
        assert!(
            raise.args(["--bootstrap", &node.plain.to_string()]).output().unwrap().status.success()
        );
        assert_eq!(create(&mut node.anonymous(), &creations), [0, INVALID, INVALID, 0]);
    });
}
