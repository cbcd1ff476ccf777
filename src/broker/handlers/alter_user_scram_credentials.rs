//! AlterUserScramCredentials: stores and deletes the SCRAM credentials of users (KIP-554).

use std::collections::BTreeSet;

use super::acls::authorize;
use super::refusals::refuse;
use crate::acl::AclOperation;
use crate::controller::{
    Answer, Command, CredentialChange, CredentialOutcome, NewCredential, SecretBytes,
    SecurityAnswer, SecurityCommand, SecurityRefusal,
};
use crate::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};
use crate::protocol::{ApiKey, Array};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::{CollectTree as _, Requester};

/// A request that waits for the controller's result.
#[derive(Debug)]
struct AlterCredentials {
    requester: Requester,
    users: BTreeSet<String>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AlterUserScramCredentialsRequest, "an AlterUserScramCredentials");
    let deletions = request.deletions.iter().map(|it| CredentialChange {
        user: it.name.to_owned(),
        mechanism: it.mechanism,
        credential: None,
    });
    let upsertions = request.upsertions.iter().map(|it| CredentialChange {
        user: it.name.to_owned(),
        mechanism: it.mechanism,
        credential: Some(NewCredential {
            iterations: it.iterations,
            salt: SecretBytes(it.salt.to_vec()),
            salted_password: SecretBytes(it.salted_password.to_vec()),
        }),
    });
    let changes = Vec::from_iter(deletions.chain(upsertions));
    if let Err(refusal) = authorize(ctx, frame, AclOperation::Alter) {
        return refuse(ctx, frame, (refusal.code, refusal.message));
    }
    let users = changes.iter().map(|change| change.user.clone()).collect_tree();
    ctx.command(Command::Security(SecurityCommand::AlterCredentials(changes)));
    Handled::wait_for(AlterCredentials { requester: frame.requester.clone(), users })
}

fn respond<'a>(
    ctx: &mut Context<'_>,
    results: impl Iterator<Item = (&'a String, Option<SecurityRefusal>)>,
) -> Step {
    let results = Vec::from_iter(results.map(|(user, refusal)| AlterUserScramCredentialsResult {
        user,
        error_code: refusal.map_or(0, |it| it.code.code()),
        error_message: refusal.map(|it| it.message),
    }));
    let results = Array::new(&results);
    ctx.write(&AlterUserScramCredentialsResponse { results, ..Default::default() });
    Step::Responded
}

impl Pending for AlterCredentials {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = match answer {
            Answer::Security(Ok(SecurityAnswer::CredentialsAltered(results))) => results,
            Answer::Security(Err(refusal)) => {
                return respond(ctx, self.users.iter().map(|user| (user, Some(refusal))));
            }
            other => unreachable!("an alteration of credentials was answered by {other:?}"),
        };
        for (user, result) in &results {
            let Ok(CredentialOutcome { mechanism, is_deleted }) = *result else { continue };
            let action = if is_deleted { "deleted" } else { "set" };
            ctx.audit_change_by(&self.requester, ApiKey::AlterUserScramCredentials.name(), || {
                format!("{action} the {mechanism} credential of {user}")
            });
        }
        respond(ctx, results.iter().map(|(user, it)| (user, it.err())))
    }
}
