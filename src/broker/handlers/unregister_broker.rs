//! UnregisterBroker: removes a stopped broker from the cluster.

use crate::controller::ControlError;
use crate::protocol::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::control_error::code_and_message;
use crate::types::NodeId;

/// Handles the request on a standalone broker, where it always fails. Unlike in Kafka, the broker
/// does not unregister itself.
pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let own = ctx.view.identity.node;
    let running = ControlError::InvalidRequest("the broker is running: stop it first");
    serve(ctx, frame, |id| Err(if id == own { running } else { ControlError::UnknownBroker }))
}

pub(super) fn serve(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    unregister: impl FnOnce(NodeId) -> Result<(), ControlError>,
) -> Handled {
    let request = decode!(frame, UnregisterBrokerRequest, "an UnregisterBroker");
    let (error_code, message) = code_and_message(&unregister(NodeId::new(request.broker_id)));
    if error_code == 0 {
        ctx.audit_change(frame, || format!("unregistered broker {}", request.broker_id));
    }
    let error_message = message.as_deref();
    ctx.respond(&UnregisterBrokerResponse { error_code, error_message, ..Default::default() })
}
