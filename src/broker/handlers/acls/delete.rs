//! DeleteAcls.

use std::collections::BTreeSet;

use super::{AclCodes, UNKNOWN, UNKNOWN_CODE, admit, audit_text};
use crate::acl::{Acl, AclOperation};
use crate::controller::{Answer, Command, SecurityAnswer, SecurityCommand};
use crate::handlers::refusals::refuse;
use crate::protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
    DeleteAclsResponse,
};
use crate::protocol::{ApiKey, ArrayWriter};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::{CollectTree as _, Requester};

/// A request that waits for the controller's result.
#[derive(Debug)]
struct DeleteAcls {
    requester: Requester,
    /// For each filter, whether it went to the controller.
    are_valid: Vec<bool>,
}

fn codes_of(filter: &DeleteAclsFilter<'_>) -> AclCodes {
    AclCodes {
        resource: filter.resource_type_filter,
        pattern: filter.pattern_type_filter,
        operation: filter.operation,
        effect: filter.permission_type,
    }
}

pub(crate) fn delete(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let DeleteAclsRequest { filters } = decode!(frame, DeleteAclsRequest, "a DeleteAcls");
    if ctx.has_authorizer() && filters.iter().any(|filter| codes_of(&filter).has(UNKNOWN)) {
        return Handled::Close("a DeleteAcls request with the code UNKNOWN");
    }
    if let Err(refusal) = admit(ctx, frame, AclOperation::Alter) {
        return refuse(ctx, frame, (refusal.code, refusal.message));
    }
    let filters = Vec::from_iter(filters.iter().map(|it| {
        codes_of(&it).filter([it.resource_name_filter, it.principal_filter, it.host_filter])
    }));
    let are_valid = filters.iter().map(Option::is_some).collect();
    let valid = filters.into_iter().flatten().collect();
    ctx.command(Command::Security(SecurityCommand::DeleteAcls(valid)));
    let requester = frame.requester.clone();
    Handled::wait_for(DeleteAcls { requester, are_valid })
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl<'_> {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource.code(),
        resource_name: &acl.name,
        pattern_type: acl.pattern.code(),
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation.code(),
        permission_type: acl.effect.code(),
    }
}

impl Pending for DeleteAcls {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let (deleted, refusal) = match answer {
            Answer::Security(Ok(SecurityAnswer::AclsDeleted(deleted))) => (deleted, None),
            Answer::Security(Err(refusal)) => (Vec::new(), Some(refusal)),
            other => unreachable!("a deletion of ACLs was answered by {other:?}"),
        };
        let distinct: BTreeSet<&Acl> = deleted.iter().flatten().collect_tree();
        for acl in distinct {
            let api = ApiKey::DeleteAcls.name();
            ctx.audit_change_by(&self.requester, api, || audit_text("deleted", acl));
        }
        let mut results = ArrayWriter::of::<DeleteAclsResponse<'_>>(ctx.version);
        let mut lists = deleted.iter();
        for is_valid in &self.are_valid {
            let (refusal, mut acls) =
                (refusal.or((!is_valid).then_some(UNKNOWN_CODE)), results.inner());
            if refusal.is_none() {
                acls.extend(lists.next().expect("one list for each filter").iter().map(matching));
            }
            results.push_around(acls, |matching_acls| DeleteAclsFilterResult {
                error_code: refusal.map_or(0, |it| it.code.code()),
                error_message: refusal.map(|it| it.message),
                matching_acls,
            });
        }
        ctx.write_around(results, |filter_results| DeleteAclsResponse {
            filter_results,
            ..Default::default()
        });
        Step::Responded
    }
}
