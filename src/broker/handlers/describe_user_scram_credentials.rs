//! DescribeUserScramCredentials: the mechanisms and iterations of users (KIP-554).

use std::collections::BTreeMap;

use super::acls::authorize;
use crate::acl::AclOperation;
use crate::controller::SecurityRefusal;
use crate::metadata::Image;
use crate::protocol::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use crate::protocol::messages::metadata_records::UserScramCredentialRecord;
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::types::ColdSort as _;

const NOT_FOUND: SecurityRefusal =
    SecurityRefusal::new(ErrorCode::ResourceNotFound, "the user has no SCRAM credentials");
const TWICE: SecurityRefusal =
    SecurityRefusal::new(ErrorCode::DuplicateResource, "the request names the user twice");

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request =
        decode!(frame, DescribeUserScramCredentialsRequest, "a DescribeUserScramCredentials");
    let names = Vec::from_iter(request.users.into_iter().flatten().map(|user| user.name));
    if let Err(refusal) = authorize(ctx, frame, AclOperation::Describe) {
        // Kafka has one result for each requested user here, without the user's name.
        let results = vec![refused("", refusal); names.len()];
        return ctx.respond(&DescribeUserScramCredentialsResponse {
            error_code: refusal.code.code(),
            error_message: Some(refusal.message),
            results: Array::new(&results),
            ..Default::default()
        });
    }
    let users = credentials(ctx.image, &names);
    let results = Vec::from_iter(users.iter().map(|(user, found)| match found {
        Err(refusal) => refused(user, *refusal),
        Ok(infos) if infos.is_empty() => refused(user, NOT_FOUND),
        Ok(infos) => DescribeUserScramCredentialsResult {
            user,
            error_code: 0,
            error_message: Some(""),
            credential_infos: Array::new(infos),
        },
    }));
    ctx.respond(&DescribeUserScramCredentialsResponse {
        error_message: Some(""),
        results: Array::new(&results),
        ..Default::default()
    })
}

fn refused(user: &str, refusal: SecurityRefusal) -> DescribeUserScramCredentialsResult<'_> {
    DescribeUserScramCredentialsResult {
        user,
        error_code: refusal.code.code(),
        error_message: Some(refusal.message),
        credential_infos: Array::default(),
    }
}

/// The credentials of the named users, or of all users if `names` is empty.
fn credentials<'a>(
    image: &'a Image,
    names: &[&'a str],
) -> BTreeMap<&'a str, Result<Vec<CredentialInfo>, SecurityRefusal>> {
    let mut users = BTreeMap::new();
    for name in names {
        users.entry(*name).and_modify(|it| *it = Err(TWICE)).or_insert(Ok(Vec::new()));
    }
    for UserScramCredentialRecord { name, mechanism, iterations, .. } in image.carried.all() {
        if names.is_empty() {
            users.entry(name).or_insert(Ok(Vec::new()));
        }
        if let Some(Ok(infos)) = users.get_mut(name) {
            infos.push(CredentialInfo { mechanism, iterations });
            infos.cold_sort_by_key(|info| info.mechanism);
        }
    }
    users
}
