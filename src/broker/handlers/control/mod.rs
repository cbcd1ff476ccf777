//! Handlers of the controller listener, which serves other nodes, forwarded client requests, and
//! tools started with `--bootstrap-controller`. Envelope and the quorum's APIs are handled in
//! `shard/cluster`.

mod error;
pub(super) mod nodes;
mod not_controller;
pub(super) mod partitions;

pub(super) use self::error::{code_and_message, error_code};
use super::context::{Context, Frame, Handled};
use super::operation::Kind;
use super::pending::Step;
use super::table::{self, ListenerKind, Route};
use super::{
    alter_partition_reassignments, api_versions, describe_configs, elect_leaders,
    list_partition_reassignments, unregister_broker,
};
use crate::controller::{ActiveController, ControlError};

/// The active controller, or [`ControlError::NotController`].
pub type InOffice<'a> = Result<&'a mut ActiveController, ControlError>;

/// A synchronous request handler of the controller listener. `ctx.image` is the active controller's
/// latest metadata image, or the committed image on a standby. The caller must hold the response
/// back until the controller's records are committed.
pub type ControllerHandler = fn(&mut Context<'_>, &Frame<'_>, InOffice<'_>) -> Handled;

/// Responds to a request that could not be forwarded to the active controller. The response is the
/// one that a standby controller would send.
pub fn without_controller(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    match table::service(frame.api, ListenerKind::Controller).map(|it| it.route) {
        Some(Route::Controller(handler)) => handler(ctx, frame, Err(ControlError::NotController)),
        // The broker's handlers of the quorum's APIs report that there is no leader.
        _ => table::broker_handler(frame.api)(ctx, frame),
    }
}

pub(super) fn api_versions(ctx: &mut Context<'_>, frame: &Frame<'_>, _: InOffice<'_>) -> Handled {
    api_versions::list(ctx, frame, table::served(ListenerKind::Controller))
}

pub(super) fn describe_configs(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    _: InOffice<'_>,
) -> Handled {
    describe_configs::handle_on_controller(ctx, frame)
}

pub(super) fn as_on_a_broker(ctx: &mut Context<'_>, frame: &Frame<'_>, _: InOffice<'_>) -> Handled {
    table::broker_handler(frame.api)(ctx, frame)
}

pub(super) fn unregister_broker(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    unregister_broker::serve(ctx, frame, |id| controller?.unregister_broker(id))
}

pub(super) fn elect_leaders(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let Ok(controller) = controller else { return standby(ctx, frame) };
    elect_leaders::serve(ctx, frame, |id, kind| controller.elect(id, kind))
}

pub(super) fn reassign(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let Ok(controller) = controller else { return standby(ctx, frame) };
    alter_partition_reassignments::serve(ctx, frame, |id, to, may| controller.reassign(id, to, may))
}

pub(super) fn list_reassignments(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    match controller {
        Ok(_) => list_partition_reassignments::handle(ctx, frame),
        Err(_) => standby(ctx, frame),
    }
}

/// Runs the standalone broker's handler, and executes its command on the active controller.
pub(super) fn command(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let Ok(controller) = controller else { return standby(ctx, frame) };
    let mut pending = match table::broker_handler(frame.api)(ctx, frame) {
        Handled::Pending(Kind::Other(pending)) => pending,
        other => return other,
    };
    let (_, command) = ctx.outbound.commands.pop().expect("the handler waits for its command");
    let answer = controller.command(ctx.settings, &command);
    match pending.commanded(ctx, answer, frame.correlation_id) {
        Step::Responded => Handled::Responded,
        _ => unreachable!("{pending:?} needs more than the controller"),
    }
}

fn standby(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    not_controller::respond(ctx, frame, frame.api)
        .unwrap_or(Handled::Close("a request to the controller that cannot be decoded"))
}
