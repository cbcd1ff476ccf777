//! Rejects AddRaftVoter and RemoveRaftVoter (KIP-853) when they cannot be forwarded to a
//! controller: on a standalone broker, and in a cluster without an active controller.

use crate::calls::controller::NO_CONTROLLER;
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use crate::protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use crate::protocol::{ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled};

const STANDALONE: &str =
    "this broker is standalone: restart it with a CONTROLLER listener to found a cluster";

fn refusal(ctx: &Context<'_>) -> (i16, Option<&'static str>) {
    match ctx.cluster.is_member {
        true => (ErrorCode::RequestTimedOut.code(), Some(NO_CONTROLLER)),
        false => (ErrorCode::UnsupportedVersion.code(), Some(STANDALONE)),
    }
}

pub(crate) fn add(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    if AddRaftVoterRequest::decode(frame.body, frame.version).is_err() {
        return Handled::Close("an AddRaftVoter request that cannot be decoded");
    }
    let (error_code, error_message) = refusal(ctx);
    ctx.respond(frame, &AddRaftVoterResponse { error_code, error_message, ..Default::default() })
}

pub(crate) fn remove(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    if RemoveRaftVoterRequest::decode(frame.body, frame.version).is_err() {
        return Handled::Close("a RemoveRaftVoter request that cannot be decoded");
    }
    let (error_code, error_message) = refusal(ctx);
    ctx.respond(frame, &RemoveRaftVoterResponse { error_code, error_message, ..Default::default() })
}
