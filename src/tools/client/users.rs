//! Lists and changes the SCRAM credentials of users (KIP-554).

use std::collections::BTreeMap;

use super::admin::{change, outcome};
use super::{ClientError, Cluster};
use crate::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use crate::protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, UserName,
};
use crate::protocol::{Array, ErrorCode};
use crate::security::sasl::salt_password;
use crate::types::CollectTree as _;

/// The iterations of a user's credentials, by Kafka's code for the mechanism.
pub type UserCredentials = BTreeMap<i8, i32>;

/// Returns the credentials of all users, or of the one with this name if it exists.
///
/// # Errors
///
/// Fails if the request is denied or no broker responds.
pub fn list(
    cluster: &mut Cluster,
    name: Option<&str>,
) -> Result<BTreeMap<String, UserCredentials>, ClientError> {
    let names = name.map(|name| [UserName { name }]);
    let users = names.as_ref().map(|names| Array::new(names));
    let answer = cluster.ask_any(&DescribeUserScramCredentialsRequest { users })?;
    let response: DescribeUserScramCredentialsResponse<'_> = answer.decode()?;
    let what = || "could not list the users".to_owned();
    outcome(cluster, &answer, what(), response.error_code, response.error_message)?;
    let mut users = BTreeMap::new();
    let absent = ErrorCode::ResourceNotFound.code();
    for user in response.results.iter().filter(|user| user.error_code != absent) {
        outcome(cluster, &answer, what(), user.error_code, user.error_message)?;
        let credentials = user.credential_infos.iter().map(|it| (it.mechanism, it.iterations));
        users.insert(user.user.to_owned(), credentials.collect_tree());
    }
    Ok(users)
}

/// Creates or replaces credentials. The password is hashed here and never sent.
///
/// # Errors
///
/// Fails if the controller rejects a credential. Those before it have been set.
pub fn set_password(
    cluster: &mut Cluster,
    name: &str,
    password: &str,
    credentials: &UserCredentials,
) -> Result<(), ClientError> {
    // A request may name a user only once.
    for (&mechanism, &iterations) in credentials {
        let unknown = || ClientError::Invalid(format!("unknown SCRAM mechanism {mechanism}"));
        let salted = salt_password(mechanism, password, iterations.unsigned_abs());
        let (salt, salted_password) = &salted.ok_or_else(unknown)?;
        let upsertions =
            [ScramCredentialUpsertion { name, mechanism, iterations, salt, salted_password }];
        let upsertions = Array::new(&upsertions);
        let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
        alter(
            cluster,
            &request,
            &format!("could not set the password of user {}", name.escape_debug()),
        )?;
    }
    cluster.await_everywhere(|broker| {
        let known = list(broker, Some(name))?.remove(name).unwrap_or_default();
        Ok(credentials.iter().all(|(mechanism, it)| known.get(mechanism) == Some(it)))
    });
    Ok(())
}

/// Deletes a user's credentials for these mechanisms.
///
/// # Errors
///
/// Fails if one does not exist or the request is denied.
pub fn delete(cluster: &mut Cluster, name: &str, mechanisms: &[i8]) -> Result<(), ClientError> {
    for &mechanism in mechanisms {
        let deletions = [ScramCredentialDeletion { name, mechanism }];
        let deletions = Array::new(&deletions);
        let request = AlterUserScramCredentialsRequest { deletions, ..Default::default() };
        alter(cluster, &request, &format!("could not delete user {}", name.escape_debug()))?;
    }
    cluster.await_everywhere(|broker| {
        let known = list(broker, Some(name))?.remove(name).unwrap_or_default();
        Ok(!mechanisms.iter().any(|mechanism| known.contains_key(mechanism)))
    });
    Ok(())
}

fn alter(
    cluster: &mut Cluster,
    request: &AlterUserScramCredentialsRequest<'_>,
    what: &str,
) -> Result<(), ClientError> {
    change(cluster, request, |answer, response| {
        answer.sole(response.results, |it| (it.error_code, it.error_message), what).map(drop)
    })
}
