//! StreamsGroupTopologyDescriptionUpdate (KIP-1331). Kafka stores descriptions only through a Java
//! plugin. The responses are those of a Kafka without one, whose heartbeats never ask for this
//! request.

use crate::acl::{AclOperation, AclResource};
use crate::protocol::messages::streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest as UpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse as UpdateResponse,
};
use crate::protocol::{ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled};

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = UpdateRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a topology description that cannot be decoded");
    };
    let denial =
        ctx.denial(frame.requester, AclOperation::Read, AclResource::Group, request.group_id);
    ctx.respond(&UpdateResponse {
        error_code: denial.unwrap_or(ErrorCode::UnsupportedVersion).code(),
        error_message: denial.is_none().then_some("The broker stores no topology descriptions."),
        ..Default::default()
    })
}
