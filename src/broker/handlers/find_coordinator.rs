//! FindCoordinator: finds the broker that coordinates a group, a transactional id or a share
//! partition. The first request of each kind creates its internal topic.

use std::sync::Arc;

use super::names::{distinct, refuse_too_many};
use super::refusals::Reason;
use crate::acl::{AclOperation, AclResource};
use crate::controller::Answer;
use crate::coordinator::share::ShareKey;
use crate::metadata::{Image, PartitionState};
use crate::protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::{ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::coordinator_topics::CoordinatorKind;
use crate::types::NodeId;

/// The first version that asks for many keys.
const BATCHED_FROM: i16 = 4;
/// The first version that knows share coordinators.
const SHARE_FROM: i16 = 6;
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
const NO_SHARE_KEY: &str = "the key of a share partition is GROUP:TOPIC_ID:PARTITION";
const NOT_ADVERTISED: &str = "advertised.listeners does not name this listener";
const NO_LEADER: &str = "the partition of the coordinator has no leader";
const OFFLINE: &str = "the log directory of the coordinator is missing or has failed";
const DENIED: &str = "the client is not authorized to look up this coordinator";

/// A key, with an error if the key is invalid or the client may not look it up.
type AuthorizedKey = (String, Option<Reason<'static>>);

/// A request that waits for the creation of the internal topic.
#[derive(Debug)]
struct FindCoordinator {
    kind: CoordinatorKind,
    /// The listener whose addresses go into the response.
    listener: Arc<str>,
    keys: Vec<AuthorizedKey>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, FindCoordinatorRequest, "a FindCoordinator");
    if let Some(refusal) = refuse_too_many(ctx, request.coordinator_keys.len()) {
        return refusal;
    }
    let keys: Vec<&str> = match frame.version {
        ..BATCHED_FROM => vec![request.key],
        _ => distinct(request.coordinator_keys).collect(),
    };
    let kind = match request.key_type {
        GROUP => Ok(CoordinatorKind::Groups),
        TRANSACTION => Ok(CoordinatorKind::Transactions),
        SHARE if frame.version >= SHARE_FROM => Ok(CoordinatorKind::ShareStates),
        _ => Err((ErrorCode::InvalidRequest, "there is no such kind of coordinator".to_owned())),
    };
    let keys =
        keys.into_iter().map(|key| (key.to_owned(), denial(ctx, frame, request.key_type, key)));
    let keys: Vec<AuthorizedKey> = keys.collect();
    if let Ok(kind) = kind
        && keys.iter().any(|(_, denial)| denial.is_none())
        && ctx.view.topics.by_name(kind.topic_name()).is_none()
    {
        ctx.create_coordinator_topic(kind);
        let listener = Arc::clone(frame.listener);
        let find = FindCoordinator { kind, listener, keys };
        return Handled::wait_for(find);
    }
    respond(ctx, frame.listener, &keys, &kind);
    Handled::Responded
}

fn denial(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    key_type: i8,
    key: &str,
) -> Option<Reason<'static>> {
    let resource = match key_type {
        GROUP => AclResource::Group,
        TRANSACTION => AclResource::TransactionalId,
        SHARE if frame.version >= SHARE_FROM => {
            if !ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction) {
                return Some((ErrorCode::ClusterAuthorizationFailed, DENIED));
            }
            let is_invalid = ShareKey::parse(key).is_none();
            return is_invalid.then_some((ErrorCode::InvalidRequest, NO_SHARE_KEY));
        }
        _ => return None,
    };
    ctx.denial(frame.requester, AclOperation::Describe, resource, key).map(|error| (error, DENIED))
}

impl Pending for FindCoordinator {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let created =
            self.kind.created(answer, &mut ctx.service.outbound().events).map(|()| self.kind);
        let created = created.map_err(|problem| (ErrorCode::CoordinatorNotAvailable, problem));
        respond(ctx, &self.listener, &self.keys, &created);
        Step::Responded
    }
}

/// Writes the response. If `result` is an error, every allowed key gets that error.
fn respond(
    ctx: &mut Context<'_>,
    listener: &str,
    keys: &[AuthorizedKey],
    result: &Result<CoordinatorKind, (ErrorCode, String)>,
) {
    let (image, topics, own) = (ctx.image, &ctx.view.topics, ctx.view.identity.node);
    let successors = &ctx.view.successors;
    let none = |error: ErrorCode, message| Coordinator {
        node_id: -1,
        port: -1,
        error_code: error.code(),
        error_message: Some(message),
        ..Default::default()
    };
    let coordinator_of = |(key, denial): &AuthorizedKey| match (denial, result) {
        (Some((error, message)), _) => none(*error, message),
        (None, Ok(kind)) => {
            // The hash is that of the key's canonical form, such as partition 1 for "01".
            let share = (*kind == CoordinatorKind::ShareStates).then(|| ShareKey::parse(key));
            let canonical = share.flatten().map(|it| it.to_string());
            let id = kind.partition_of(topics, canonical.as_ref().unwrap_or(key));
            let state = id.and_then(|id| Some(successors.shown(id, image.partition(id)?)));
            leader_of(image, state.as_deref(), own, listener)
                .unwrap_or_else(|why| none(ErrorCode::CoordinatorNotAvailable, why))
        }
        (None, Err((error, message))) => none(*error, message),
    };
    if ctx.version < BATCHED_FROM {
        let coordinator = coordinator_of(&keys[0]);
        let Coordinator { node_id, host, port, error_code, error_message, .. } = coordinator;
        return ctx.write(&FindCoordinatorResponse {
            error_code,
            error_message,
            node_id,
            host,
            port,
            ..Default::default()
        });
    }
    let mut coordinators = ArrayWriter::of::<FindCoordinatorResponse<'_>>(ctx.version);
    coordinators.extend(keys.iter().map(|key| Coordinator { key: &key.0, ..coordinator_of(key) }));
    ctx.write_around(coordinators, |coordinators| FindCoordinatorResponse {
        coordinators,
        ..Default::default()
    });
}

fn leader_of<'a>(
    image: &'a Image,
    state: Option<&PartitionState>,
    own: NodeId,
    listener: &str,
) -> Result<Coordinator<'a>, &'static str> {
    let state = state.filter(|state| state.leader.get() >= 0).ok_or(NO_LEADER)?;
    if state.leader == own && image.is_offline(state) {
        return Err(OFFLINE);
    }
    let endpoint = image.endpoint(state.leader, listener).ok_or(NOT_ADVERTISED)?;
    let (node_id, port) = (state.leader.get(), i32::from(endpoint.port));
    Ok(Coordinator { node_id, host: &endpoint.host, port, ..Default::default() })
}
