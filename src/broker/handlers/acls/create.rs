//! CreateAcls.

use super::{ANY, AclCodes, MATCH, UNKNOWN, UNKNOWN_CODE, admit, audit_text};
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::controller::{
    Answer, Command, SecurityAnswer, SecurityCommand, SecurityRefusal, check_new_acl,
};
use crate::handlers::refusals::refuse;
use crate::metadata::Image;
use crate::protocol::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::Requester;

/// Kafka fails the whole request with this code.
const NOT_CONCRETE: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::UnknownServerError,
    "an ACL of the request has ANY or MATCH, which only filters may have: nothing was created",
);

/// A request that waits for the controller's result.
#[derive(Debug)]
struct CreateAcls {
    requester: Requester,
    creations: Vec<Result<Acl, SecurityRefusal>>,
}

fn codes_of(creation: &AclCreation<'_>) -> AclCodes {
    AclCodes {
        resource: creation.resource_type,
        pattern: creation.resource_pattern_type,
        operation: creation.operation,
        effect: creation.permission_type,
    }
}

fn acl_of(image: &Image, creation: &AclCreation<'_>) -> Result<Acl, SecurityRefusal> {
    let acl = Acl {
        resource: AclResource::from_code(creation.resource_type).ok_or(UNKNOWN_CODE)?,
        pattern: AclPattern::from_code(creation.resource_pattern_type).ok_or(UNKNOWN_CODE)?,
        name: creation.resource_name.to_owned(),
        principal: creation.principal.to_owned(),
        host: creation.host.to_owned(),
        operation: AclOperation::from_code(creation.operation).ok_or(UNKNOWN_CODE)?,
        effect: AclEffect::from_code(creation.permission_type).ok_or(UNKNOWN_CODE)?,
    };
    check_new_acl(image, &acl).map(|()| acl)
}

pub(crate) fn create(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let CreateAclsRequest { creations } = decode!(frame, CreateAclsRequest, "a CreateAcls");
    let codes = || creations.iter().map(|creation| codes_of(&creation));
    if ctx.has_authorizer() && codes().any(|it| it.has(UNKNOWN)) {
        return Handled::Close("a CreateAcls request with the code UNKNOWN");
    }
    let has_filter = codes().any(|it| it.has(ANY) || it.pattern == MATCH);
    let refusal = admit(ctx, frame, AclOperation::Alter).err();
    if let Some(refusal) = refusal.or(has_filter.then_some(NOT_CONCRETE)) {
        return refuse(ctx, frame, (refusal.code, refusal.message));
    }
    let creations = Vec::from_iter(creations.iter().map(|creation| acl_of(ctx.image, &creation)));
    let valid = creations.iter().flatten().cloned().collect();
    ctx.command(Command::Security(SecurityCommand::CreateAcls(valid)));
    let requester = frame.requester.clone();
    Handled::wait_for(CreateAcls { requester, creations })
}

fn result_of(refusal: Option<SecurityRefusal>) -> AclCreationResult<'static> {
    AclCreationResult {
        error_code: refusal.map_or(0, |it| it.code.code()),
        error_message: Some(refusal.map_or("", |it| it.message)),
    }
}

impl Pending for CreateAcls {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let (are_new, refusal) = match answer {
            Answer::Security(Ok(SecurityAnswer::AclsCreated(are_new))) => (are_new, None),
            Answer::Security(Err(refusal)) => (Vec::new(), Some(refusal)),
            other => unreachable!("a creation of ACLs was answered by {other:?}"),
        };
        for (acl, _) in self.creations.iter().flatten().zip(are_new).filter(|(_, is_new)| *is_new) {
            let api = ApiKey::CreateAcls.name();
            ctx.audit_change_by(&self.requester, api, || audit_text("created", acl));
        }
        let results = self.creations.iter().map(|it| it.as_ref().err().copied().or(refusal));
        let results = Vec::from_iter(results.map(result_of));
        ctx.write(&CreateAclsResponse { results: Array::new(&results), ..Default::default() });
        Step::Responded
    }
}
