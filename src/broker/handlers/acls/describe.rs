//! DescribeAcls.

use super::{AclCodes, UNKNOWN, admit};
use crate::acl::{Acl, AclOperation};
use crate::protocol::ArrayWriter;
use crate::protocol::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};
use crate::request::context::{Context, Frame, Handled};

pub(crate) fn describe(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeAclsRequest, "a DescribeAcls");
    let codes = AclCodes {
        resource: request.resource_type_filter,
        pattern: request.pattern_type_filter,
        operation: request.operation,
        effect: request.permission_type,
    };
    if ctx.has_authorizer() && codes.has(UNKNOWN) {
        return Handled::Close("a DescribeAcls request with the code UNKNOWN");
    }
    if let Err(refusal) = admit(ctx, frame, AclOperation::Describe) {
        let (error_code, error_message) = (refusal.code.code(), Some(refusal.message));
        let response = DescribeAclsResponse { error_code, error_message, ..Default::default() };
        return ctx.respond(&response);
    }
    // A filter with an unknown code matches nothing.
    let filter =
        codes.filter([request.resource_name_filter, request.principal_filter, request.host_filter]);
    let all = ctx.image.carried.acls().iter().map(|(_, acl)| acl);
    let found = Vec::from_iter(all.filter(|acl| filter.as_ref().is_some_and(|it| it.matches(acl))));
    let is_same = |one: &&Acl, other: &&Acl| {
        (one.resource, one.pattern, &one.name) == (other.resource, other.pattern, &other.name)
    };
    let mut resources = ArrayWriter::of::<DescribeAclsResponse<'_>>(ctx.version);
    for acls in found.chunk_by(is_same) {
        let mut entries = resources.inner();
        entries.extend(acls.iter().map(|acl| AclDescription {
            principal: &acl.principal,
            host: &acl.host,
            operation: acl.operation.code(),
            permission_type: acl.effect.code(),
        }));
        resources.push_around(entries, |entries| DescribeAclsResource {
            resource_type: acls[0].resource.code(),
            resource_name: &acls[0].name,
            pattern_type: acls[0].pattern.code(),
            acls: entries,
        });
    }
    ctx.write_around(resources, |resources| DescribeAclsResponse {
        resources,
        error_message: Some(""),
        ..Default::default()
    });
    Handled::Responded
}
