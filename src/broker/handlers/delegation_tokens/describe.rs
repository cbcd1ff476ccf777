//! DescribeDelegationToken.

use std::collections::BTreeSet;

use super::{may_use_tokens, parts};
use crate::acl::{AclOperation, AclResource};
use crate::controller::{DelegationToken, token_hmac};
use crate::protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::types::{CollectTree as _, Requester};

pub(crate) fn describe(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeDelegationTokenRequest, "a DescribeDelegationToken");
    if !may_use_tokens(&frame.requester.principal) {
        return refuse(ctx, ErrorCode::DelegationTokenRequestNotAllowed);
    }
    let Some(secret) = &ctx.view.settings.security.tokens.secret else {
        return refuse(ctx, ErrorCode::DelegationTokenAuthDisabled);
    };
    let wanted: Option<BTreeSet<String>> = request.owners.map(|all| {
        all.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect_tree()
    });
    let is_wanted = |token: &DelegationToken| {
        wanted.as_ref().is_none_or(|wanted| token.principals().any(|it| wanted.contains(it)))
    };
    let mut found = Vec::from_iter(DelegationToken::all(ctx.image).filter(is_wanted));
    found.retain(|token| is_visible(ctx, frame.requester, token));
    let details =
        Vec::from_iter(found.iter().map(|it| (token_hmac(secret, &it.id), renewers_of(it))));
    let tokens = Vec::from_iter(found.iter().zip(&details).map(|(token, (hmac, renewers))| {
        let (owner, requester) = (parts(&token.owner), parts(&token.requester));
        DescribedDelegationToken {
            principal_type: owner.0,
            principal_name: owner.1,
            token_requester_principal_type: requester.0,
            token_requester_principal_name: requester.1,
            issue_timestamp: token.issued.get(),
            expiry_timestamp: token.expires.get(),
            max_timestamp: token.expires_max.get(),
            token_id: &token.id,
            hmac: &hmac.0,
            renewers: Array::new(renewers),
        }
    }));
    let tokens = Array::new(&tokens);
    ctx.respond(&DescribeDelegationTokenResponse { tokens, ..Default::default() })
}

fn refuse(ctx: &mut Context<'_>, code: ErrorCode) -> Handled {
    let error_code = code.code();
    ctx.respond(&DescribeDelegationTokenResponse { error_code, ..Default::default() })
}

fn is_visible(ctx: &mut Context<'_>, who: &Requester, token: &DelegationToken) -> bool {
    token.principals().any(|it| it == who.principal.as_str())
        || ctx.sees(who, AclOperation::Describe, AclResource::DelegationToken, &token.id)
        || ctx.sees(who, AclOperation::DescribeTokens, AclResource::User, &token.owner)
}

fn renewers_of(token: &DelegationToken) -> Vec<DescribedDelegationTokenRenewer<'_>> {
    let renewers = token.renewers.iter().map(|renewer| parts(renewer));
    Vec::from_iter(renewers.map(|(principal_type, principal_name)| {
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    }))
}
