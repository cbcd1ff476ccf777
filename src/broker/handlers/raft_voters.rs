//! Rejects AddRaftVoter and RemoveRaftVoter (KIP-853) when they cannot be forwarded to a
//! controller: on a standalone broker, and in a cluster without an active controller. Audits
//! those that reach the quorum's leader.

use crate::calls::controller::NO_CONTROLLER;
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use crate::protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use crate::protocol::{ApiKey, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled};

const STANDALONE: &str =
    "this broker is standalone: restart it with a CONTROLLER listener to found a cluster";

fn refusal(ctx: &Context<'_>) -> (i16, Option<&'static str>) {
    match ctx.view.cluster.is_member {
        true => (ErrorCode::RequestTimedOut.code(), Some(NO_CONTROLLER)),
        false => (ErrorCode::UnsupportedVersion.code(), Some(STANDALONE)),
    }
}

/// Records the request, since its outcome is known only to the quorum.
pub(crate) fn audit(ctx: &mut Context<'_>, frame: &Frame<'_>) {
    let (body, version) = (frame.body, frame.version);
    let change = match frame.api {
        ApiKey::AddRaftVoter => {
            AddRaftVoterRequest::decode(body, version).map(|it| ("add", it.voter_id))
        }
        _ => RemoveRaftVoterRequest::decode(body, version).map(|it| ("remove", it.voter_id)),
    };
    if let Ok((verb, voter)) = change {
        ctx.audit_change(frame, || format!("asked the quorum to {verb} the voter {voter}"));
    }
}

pub(crate) fn add(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    decode!(frame, AddRaftVoterRequest, "an AddRaftVoter");
    let (error_code, error_message) = refusal(ctx);
    ctx.respond(&AddRaftVoterResponse { error_code, error_message, ..Default::default() })
}

pub(crate) fn remove(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    decode!(frame, RemoveRaftVoterRequest, "a RemoveRaftVoter");
    let (error_code, error_message) = refusal(ctx);
    ctx.respond(&RemoveRaftVoterResponse { error_code, error_message, ..Default::default() })
}
