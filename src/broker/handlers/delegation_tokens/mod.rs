//! CreateDelegationToken, DescribeDelegationToken, RenewDelegationToken and ExpireDelegationToken
//! (KIP-48, KIP-373).

mod create;
mod describe;
mod lifetime;

pub(crate) use self::create::create;
pub(crate) use self::describe::describe;
pub(crate) use self::lifetime::{expire, renew};
use crate::controller::{
    Answer, Command, DelegationToken, SecurityAnswer, SecurityCommand, TokenChange,
};
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::Context;
use crate::types::{Principal, Requester};

/// The timestamps of a response to a request that was refused before the controller saw it.
const NO_TIMESTAMP: i64 = -1;

/// Tokens are for clients that have logged in with a credential of their own. Every client of a
/// PLAINTEXT listener is anonymous, and so is an SSL client without a certificate.
fn may_use_tokens(principal: &Principal) -> bool {
    !principal.is_anonymous() && !principal.is_from_token()
}

/// Whether a broker must answer a request itself instead of forwarding it. A Kafka controller
/// relies on the broker to refuse the token requests of anonymous clients.
pub(crate) fn is_refused_by_broker(api: ApiKey, requester: &Requester) -> bool {
    use ApiKey::{CreateDelegationToken, ExpireDelegationToken, RenewDelegationToken};
    matches!(api, CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken)
        && !may_use_tokens(&requester.principal)
}

/// Splits a principal into its type and name.
fn parts(principal: &str) -> (&str, &str) {
    principal.split_once(':').unwrap_or(("", principal))
}

fn ask_controller(ctx: &mut Context<'_>, change: TokenChange) {
    let now = ctx.now.timestamp;
    ctx.command(Command::Security(SecurityCommand::ChangeToken { now, change }));
}

fn changed_token(answer: Answer) -> Result<Box<DelegationToken>, ErrorCode> {
    match answer {
        Answer::Security(Ok(SecurityAnswer::TokenChanged(token))) => Ok(token),
        Answer::Security(Err(refusal)) => Err(refusal.code),
        other => unreachable!("a change of a token was answered by {other:?}"),
    }
}

fn audit(ctx: &mut Context<'_>, requester: &Requester, api: ApiKey, token: &DelegationToken) {
    let DelegationToken { id, owner, expires, .. } = token;
    ctx.audit_change_by(requester, api.name(), || {
        format!("token {id} expires at {} and is owned by {owner}", expires.get())
    });
}
