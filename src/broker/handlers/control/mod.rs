//! Handlers of the controller listener, which serves other nodes, forwarded client requests, and
//! tools started with `--bootstrap-controller`. Envelope and the quorum's APIs have routes of their
//! own.

pub(crate) mod nodes;
pub(crate) mod partitions;

use super::{
    alter_partition_reassignments, elect_leaders, list_partition_reassignments, refusals,
    unregister_broker, unregister_controller,
};
use crate::acl::AclOperation;
use crate::controller::{ActiveController, ControlError, NOT_CONTROLLER};
use crate::protocol::ErrorCode;
use crate::request::context::{BoxedHandler, Context, Frame, Handled, Step};

/// The active controller, or [`ControlError::NotController`].
pub(crate) type InOffice<'a> = Result<&'a mut ActiveController, ControlError>;

/// A synchronous request handler of the controller listener. `ctx.image` is the active controller's
/// latest metadata image, or the committed image on a standby. The caller must hold the response
/// back until the controller's records are committed.
pub type ControllerHandler = fn(&mut Context<'_>, &Frame<'_>, InOffice<'_>) -> Handled;

pub(crate) fn unregister_broker(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    unregister_broker::serve(ctx, frame, |id| controller?.unregister_broker(id))
}

pub(crate) fn unregister_controller(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    unregister_controller::serve(ctx, frame, |id| controller?.unregister_controller(id))
}

pub(crate) fn elect_leaders(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    match controller {
        Ok(controller) => elect_leaders::serve(ctx, frame, |id, kind| controller.elect(id, kind)),
        // A broker that finds no controller has not authorized the request, whose answer lists topics.
        Err(_) if !ctx.holds_on_cluster(frame.requester, AclOperation::Alter) => {
            standby(ctx, frame)
        }
        Err(_) => elect_leaders::serve(ctx, frame, |_, _| Err(ControlError::NotController)),
    }
}

pub(crate) fn reassign(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let Ok(controller) = controller else { return standby(ctx, frame) };
    alter_partition_reassignments::serve(ctx, frame, |id, to, may| controller.reassign(id, to, may))
}

pub(crate) fn list_reassignments(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    match controller {
        Ok(_) => list_partition_reassignments::handle(ctx, frame),
        Err(_) => standby(ctx, frame),
    }
}

/// Serves an admin request on the controller listener by reusing `standalone`, the handler of a
/// standalone broker. That handler queues a command. This function runs the command on the active
/// controller and passes the result back to the handler, which writes the response.
pub(crate) fn command(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
    standalone: BoxedHandler,
) -> Handled {
    if controller.is_err() && !can_deny(ctx, frame) {
        return standby(ctx, frame);
    }
    let mut pending = match standalone(ctx, frame) {
        Handled::Pending(pending) => pending,
        other => return other,
    };
    let (_, command) =
        ctx.service.outbound().commands.pop().expect("the handler waits for its command");
    let Ok(controller) = controller else { return standby(ctx, frame) };
    let answer = controller.command(&ctx.view.settings, &command);
    match pending.commanded(ctx, answer) {
        Step::Responded => Handled::Responded,
        _ => unreachable!("{pending:?} needs more than the controller"),
    }
}

/// Whether a node that is not the active controller checks permissions first, as Kafka's standby
/// controllers do. A broker that cannot forward the request does not: its `super.users` may differ.
fn can_deny(ctx: &Context<'_>, frame: &Frame<'_>) -> bool {
    let mut names = ctx.view.settings.cluster.iter().flat_map(|it| &it.controller_listener_names);
    ctx.has_authorizer()
        && !ctx.state.authorizer.is_loading
        && names.any(|it| **it == **frame.listener)
}

/// Responds with NOT_CONTROLLER. The client then looks for the active controller.
fn standby(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    refusals::refuse(ctx, frame, (ErrorCode::NotController, NOT_CONTROLLER))
}
