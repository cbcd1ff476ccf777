//! AlterUserScramCredentials and DescribeUserScramCredentials.

use millstream::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millstream::protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, UserName,
};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::Client;

use super::{ANONYMOUS_IS_SUPER, AUTHORIZER, TestNode, alone_and_forwarded};

pub(super) fn credential(
    name: &str,
    mechanism: i8,
    iterations: i32,
) -> ScramCredentialUpsertion<'_> {
    let salted_password = b"the salted password";
    ScramCredentialUpsertion { name, mechanism, iterations, salt: b"salt", salted_password }
}

fn code_name(code: i16) -> &'static str {
    ErrorCode::from_code(code).unwrap().name()
}

/// Each user with the name of its error code.
pub(super) fn alter(
    client: &mut Client,
    deletions: &[(&str, i8)],
    upsertions: &[ScramCredentialUpsertion<'_>],
) -> Vec<String> {
    let deletions =
        deletions.iter().map(|&(name, mechanism)| ScramCredentialDeletion { name, mechanism });
    let deletions = Vec::from_iter(deletions);
    let (deletions, upsertions) = (Array::new(&deletions), Array::new(upsertions));
    client.ask(0, &AlterUserScramCredentialsRequest { deletions, upsertions }, |response| {
        response
            .results
            .iter()
            .map(|it| format!("{} {}", it.user, code_name(it.error_code)))
            .collect()
    })
}

/// Each user with its mechanisms and iterations, or with the name of its error code.
pub(super) fn describe(client: &mut Client, users: &[&str]) -> Vec<String> {
    let users = Vec::from_iter(users.iter().map(|name| UserName { name }));
    let request = DescribeUserScramCredentialsRequest { users: Some(Array::new(&users)) };
    client.ask(0, &request, |response| {
        Vec::from_iter(response.results.iter().map(|it| {
            let infos = it.credential_infos.iter().map(|it| (it.mechanism, it.iterations));
            match it.error_code {
                0 => format!("{} {:?}", it.user, Vec::from_iter(infos)),
                code => format!("{} {}", it.user, code_name(code)),
            }
        }))
    })
}

#[test]
fn credentials_are_validated_stored_and_deleted() {
    alone_and_forwarded(&[], |node| {
        let upsertions = [
            credential("a", 1, 4096),
            credential("b", 2, 16_384),
            credential("c", 1, 4095),
            credential("d", 1, 16_385),
            credential("", 1, 4096),
            credential("e", 3, 4096),
            credential("f", 1, 4096),
            credential("f", 2, 4096),
            credential("g", 1, 1),
            credential("g", 1, 4096),
        ];
        let expected = [
            " UNACCEPTABLE_CREDENTIAL",
            "a NONE",
            "b NONE",
            "c UNACCEPTABLE_CREDENTIAL",
            "d UNACCEPTABLE_CREDENTIAL",
            "e UNSUPPORTED_SASL_MECHANISM",
            "f DUPLICATE_RESOURCE",
            "g UNACCEPTABLE_CREDENTIAL",
        ];
        assert_eq!(alter(&mut node.anonymous(), &[], &upsertions), expected);
        assert_eq!(alter(&mut node.anonymous(), &[], &[credential("a", 2, 8192)]), ["a NONE"]);
        node.restart(&[]);
        let client = &mut node.anonymous();
        assert_eq!(describe(client, &[]), ["a [(1, 4096), (2, 8192)]", "b [(2, 16384)]"]);
        let found = describe(client, &["b", "b", "c"]);
        assert_eq!(found, ["b DUPLICATE_RESOURCE", "c RESOURCE_NOT_FOUND"]);
        let results = alter(client, &[("a", 1), ("b", 1)], &[credential("a", 2, 4096)]);
        assert_eq!(results, ["a DUPLICATE_RESOURCE", "b RESOURCE_NOT_FOUND"]);
        assert_eq!(alter(client, &[("a", 1), ("b", 2)], &[]), ["a NONE", "b NONE"]);
        assert_eq!(describe(client, &[]), ["a [(2, 8192)]"]);
    });
}

#[test]
fn credentials_need_permissions_and_their_changes_are_audited() {
    let mut node = TestNode::new(1, None);
    let audit = format!("audit.log.file={}", node.folder.path().join("audit.log").display());
    node.restart(&[AUTHORIZER, ANONYMOUS_IS_SUPER, &audit]);
    let eve = &mut node.login("eve");
    assert_eq!(alter(eve, &[], &[credential("b", 1, 4096)]), ["b CLUSTER_AUTHORIZATION_FAILED"]);
    assert_eq!(describe(eve, &["b"]), [" CLUSTER_AUTHORIZATION_FAILED"]);
    assert_eq!(alter(&mut node.anonymous(), &[], &[credential("a", 1, 4096)]), ["a NONE"]);
    node.stop();
    let audit = node.folder.read("audit.log");
    assert!(audit.contains("set the SCRAM-SHA-256 credential of a"), "{audit}");
    assert!(!audit.contains("credential of b"), "{audit}");
}
