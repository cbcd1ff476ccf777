//! DescribeAcls, CreateAcls and DeleteAcls.

mod create;
mod delete;
mod describe;

pub(crate) use self::create::create;
pub(crate) use self::delete::delete;
pub(crate) use self::describe::describe;
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::controller::{AclFilter, AclPatternFilter, AclSelector, SecurityRefusal};
use crate::protocol::ErrorCode;
use crate::request::context::{Context, Frame};

/// Kafka closes the connection if a request has this code in any field. Without an authorizer the
/// answer is SECURITY_DISABLED, as it is in earlier releases.
const UNKNOWN: i8 = 0;
const ANY: i8 = 1;
/// The pattern type of [`AclPatternFilter::Match`].
const MATCH: i8 = 2;

const DISABLED: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::SecurityDisabled,
    "No Authorizer is configured: set authorizer.class.name on all brokers and controllers",
);
const UNKNOWN_CODE: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::InvalidRequest,
    "the resource type, pattern type, operation or permission type has an unknown code",
);

/// Checks a permission on the cluster, which the requests for ACLs and credentials need.
pub(super) fn authorize(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    operation: AclOperation,
) -> Result<(), SecurityRefusal> {
    if ctx.may_on_cluster(frame.requester, operation) {
        return Ok(());
    }
    let message = match operation {
        AclOperation::Alter => "the request needs the permission ALTER on the cluster",
        _ => "the request needs the permission DESCRIBE on the cluster",
    };
    Err(SecurityRefusal::new(ErrorCode::ClusterAuthorizationFailed, message))
}

fn admit(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    operation: AclOperation,
) -> Result<(), SecurityRefusal> {
    if ctx.has_authorizer() { authorize(ctx, frame, operation) } else { Err(DISABLED) }
}

/// The coded fields of an ACL or a filter, as a client sent them.
#[derive(Clone, Copy)]
struct AclCodes {
    resource: i8,
    pattern: i8,
    operation: i8,
    effect: i8,
}

impl AclCodes {
    fn has(self, code: i8) -> bool {
        [self.resource, self.pattern, self.operation, self.effect].contains(&code)
    }

    /// Returns `None` if a code is not known.
    fn filter(self, [name, principal, host]: [Option<&str>; 3]) -> Option<AclFilter> {
        fn selector<T>(code: i8, parse: fn(i8) -> Option<T>) -> Option<AclSelector<T>> {
            if code == ANY { Some(AclSelector::Any) } else { parse(code).map(AclSelector::Only) }
        }
        Some(AclFilter {
            resource: selector(self.resource, AclResource::from_code)?,
            pattern: match self.pattern {
                MATCH => AclPatternFilter::Match,
                code => AclPatternFilter::Named(selector(code, AclPattern::from_code)?),
            },
            name: name.map(str::to_owned),
            principal: principal.map(str::to_owned),
            host: host.map(str::to_owned),
            operation: selector(self.operation, AclOperation::from_code)?,
            effect: selector(self.effect, AclEffect::from_code)?,
        })
    }
}

/// An ACL as the audit log shows it.
fn audit_text(action: &str, acl: &Acl) -> String {
    let Acl { resource, pattern, name, principal, host, operation, effect } = acl;
    let (effect, operation) = (effect.name(), operation.name());
    let (resource, pattern) = (resource.name(), pattern.name());
    format!(
        "{action} {effect} {operation} on {resource} {pattern} {name} for {principal} at {host}"
    )
}
