//! RenewDelegationToken and ExpireDelegationToken.

use super::{ask_controller, audit, changed_token, may_use_tokens};
use crate::controller::{Answer, SecretBytes, TokenChange};
use crate::handlers::refusals::refuse;
use crate::protocol::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use crate::protocol::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::Requester;

/// A request of either API that waits for the controller's result.
#[derive(Debug)]
struct ChangeLifetime {
    api: ApiKey,
    requester: Requester,
}

pub(crate) fn renew(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, RenewDelegationTokenRequest, "a RenewDelegationToken");
    let principal = frame.requester.principal.to_string();
    let (hmac, period_ms) = (SecretBytes(request.hmac.to_vec()), request.renew_period_ms);
    begin(ctx, frame, TokenChange::Renew { principal, hmac, period_ms })
}

pub(crate) fn expire(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ExpireDelegationTokenRequest, "an ExpireDelegationToken");
    let principal = frame.requester.principal.to_string();
    let (hmac, period_ms) = (SecretBytes(request.hmac.to_vec()), request.expiry_time_period_ms);
    begin(ctx, frame, TokenChange::Expire { principal, hmac, period_ms })
}

fn begin(ctx: &mut Context<'_>, frame: &Frame<'_>, change: TokenChange) -> Handled {
    if !may_use_tokens(&frame.requester.principal) {
        return refuse(ctx, frame, (ErrorCode::DelegationTokenRequestNotAllowed, ""));
    }
    ask_controller(ctx, change);
    Handled::wait_for(ChangeLifetime { api: frame.api, requester: frame.requester.clone() })
}

impl Pending for ChangeLifetime {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let (code, expiry_timestamp_ms) = match changed_token(answer) {
            Ok(token) => {
                audit(ctx, &self.requester, self.api, &token);
                (ErrorCode::None, token.expires.get())
            }
            Err(code) => (code, 0),
        };
        let (error_code, throttle_time_ms) = (code.code(), 0);
        if self.api == ApiKey::RenewDelegationToken {
            let response =
                RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, throttle_time_ms };
            ctx.write(&response);
        } else {
            let response =
                ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, throttle_time_ms };
            ctx.write(&response);
        }
        Step::Responded
    }
}
