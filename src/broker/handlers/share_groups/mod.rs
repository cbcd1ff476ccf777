//! The APIs for the members and the offsets of share groups (KIP-932).

pub(crate) mod alter_offsets;
pub(crate) mod delete_offsets;
pub(crate) mod describe;
pub(crate) mod describe_offsets;
pub(crate) mod heartbeat;

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{GroupError, Refused};
use crate::metadata::SHARE_VERSION;
use crate::protocol::ErrorCode;
use crate::request::context::{Context, Frame};
use crate::request::error::group_error_code;

/// Checks that share groups are enabled, and that the client has `operation` on `group`.
fn admit(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    operation: AclOperation,
    group: &str,
) -> Result<(), Refused> {
    if !ctx.has_feature(SHARE_VERSION) {
        let message = "Share groups are disabled: the feature share.version has level 0.";
        return Err(Refused { error: GroupError::UnsupportedVersion, message: message.to_owned() });
    }
    match ctx.may(frame.requester, operation, AclResource::Group, group) {
        true => Ok(()),
        false => Err(GroupError::GroupAuthorizationFailed.into()),
    }
}

/// Like [`admit`], for a request that changes the group's offsets.
fn admit_change(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    operation: AclOperation,
    group: &str,
) -> Result<(), Refused> {
    admit(ctx, frame, operation, group)?;
    if group.is_empty() { Err(GroupError::InvalidGroupId.into()) } else { Ok(()) }
}

/// The fields `error_code` and `error_message` for a refusal.
fn refusal_fields(refused: &Refused) -> (i16, Option<&str>) {
    let code = group_error_code(refused.error);
    match refused.message.as_str() {
        "" => code_fields(code),
        message => (code.code(), Some(message)),
    }
}

/// The fields `error_code` and `error_message` for a code that has no message of its own.
fn code_fields(code: ErrorCode) -> (i16, Option<&'static str>) {
    let message = match code {
        ErrorCode::None => return (0, None),
        // Kafka's tools print these two, and scripts look for them.
        ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        code => code.meaning(),
    };
    (code.code(), Some(message))
}
