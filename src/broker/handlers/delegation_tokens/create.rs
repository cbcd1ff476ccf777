//! CreateDelegationToken.

use super::{NO_TIMESTAMP, ask_controller, audit, changed_token, may_use_tokens, parts};
use crate::acl::{AclOperation, AclResource};
use crate::controller::{Answer, NewToken, TokenChange, token_hmac};
use crate::protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::{Requester, Uuid};

/// A request that waits for the controller's result.
#[derive(Debug)]
struct CreateToken {
    requester: Requester,
    /// The type and the name of the owner.
    owner: (String, String),
}

pub(crate) fn create(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, CreateDelegationTokenRequest, "a CreateDelegationToken");
    let (who, requester) = (frame.requester, frame.requester.principal.as_str());
    let (kind, name) = match request.owner_principal_name.filter(|name| !name.is_empty()) {
        Some(name) => (request.owner_principal_type.unwrap_or_default(), name),
        None => parts(requester),
    };
    let owner = format!("{kind}:{name}");
    let pending = CreateToken { requester: who.clone(), owner: (kind.to_owned(), name.to_owned()) };
    let refusal = if !may_use_tokens(&who.principal) {
        ErrorCode::DelegationTokenRequestNotAllowed
    } else if owner != requester
        && !ctx.may(who, AclOperation::CreateTokens, AclResource::User, &owner)
    {
        ErrorCode::DelegationTokenAuthorizationFailed
    } else if request.renewers.iter().any(|renewer| renewer.principal_type != "User") {
        ErrorCode::InvalidPrincipalType
    } else {
        let renewers = request.renewers.iter().map(|it| format!("User:{}", it.principal_name));
        let token = NewToken {
            id: unpredictable_id(ctx),
            owner,
            requester: requester.to_owned(),
            renewers: renewers.collect(),
            lifetime_ms: request.max_lifetime_ms,
        };
        ask_controller(ctx, TokenChange::Create(token));
        return Handled::wait_for(pending);
    };
    ctx.respond(&pending.response(refusal, NO_TIMESTAMP))
}

fn unpredictable_id(ctx: &mut Context<'_>) -> Uuid {
    Uuid::from_random(|| {
        u64::from_le_bytes(*ctx.state.secrets.next_bytes().first_chunk().expect("it has 32 bytes"))
    })
}

impl CreateToken {
    /// A response without a token.
    fn response(&self, code: ErrorCode, timestamp: i64) -> CreateDelegationTokenResponse<'_> {
        CreateDelegationTokenResponse {
            error_code: code.code(),
            principal_type: &self.owner.0,
            principal_name: &self.owner.1,
            token_requester_principal_type: self.requester.principal.kind(),
            token_requester_principal_name: self.requester.principal.name(),
            issue_timestamp_ms: timestamp,
            expiry_timestamp_ms: timestamp,
            max_timestamp_ms: timestamp,
            ..Default::default()
        }
    }
}

impl Pending for CreateToken {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let token = match changed_token(answer) {
            Ok(token) => token,
            Err(code) => {
                ctx.write(&self.response(code, 0));
                return Step::Responded;
            }
        };
        audit(ctx, &self.requester, ApiKey::CreateDelegationToken, &token);
        let secret = ctx.view.settings.security.tokens.secret.as_ref();
        let hmac = token_hmac(secret.expect("this node has decided with it"), &token.id);
        ctx.write(&CreateDelegationTokenResponse {
            expiry_timestamp_ms: token.expires.get(),
            max_timestamp_ms: token.expires_max.get(),
            token_id: &token.id,
            hmac: &hmac.0,
            ..self.response(ErrorCode::None, token.issued.get())
        });
        Step::Responded
    }
}
