//! UnregisterController: removes a stopped controller from the cluster.

use crate::controller::ControlError;
use crate::protocol::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::control_error::code_and_message;
use crate::types::NodeId;

/// Handles the request on a standalone broker, where no controller is registered.
pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    serve(ctx, frame, |_| Err(ControlError::UnknownController))
}

pub(super) fn serve(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    unregister: impl FnOnce(NodeId) -> Result<(), ControlError>,
) -> Handled {
    let request = decode!(frame, UnregisterControllerRequest, "an UnregisterController");
    let (error_code, message) = code_and_message(&unregister(NodeId::new(request.controller_id)));
    if error_code == 0 {
        ctx.audit_change(frame, || format!("unregistered controller {}", request.controller_id));
    }
    let error_message = message.as_deref();
    ctx.respond(&UnregisterControllerResponse { error_code, error_message, ..Default::default() })
}
