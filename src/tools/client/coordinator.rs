//! Finds the coordinator of a group or of a transactional id.

use super::cluster::join;
use super::{ClientError, Cluster};
use crate::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::{Array, ErrorCode};

/// The key whose coordinator is looked up.
#[derive(Clone, Copy, Debug)]
pub(super) enum Coordinated<'a> {
    Group(&'a str),
    TransactionalId(&'a str),
}

/// Returns the coordinator's node id and address.
pub(super) fn find_coordinator(
    cluster: &mut Cluster,
    of: Coordinated<'_>,
) -> Result<(i32, String), ClientError> {
    let (key, key_type, noun) = match of {
        Coordinated::Group(id) => (id, 0, "group"),
        Coordinated::TransactionalId(id) => (id, 1, "transactional id"),
    };
    let keys = [key];
    let request = FindCoordinatorRequest { key, key_type, coordinator_keys: Array::new(&keys) };
    let answer = cluster.ask_any(&request)?;
    let whole: FindCoordinatorResponse<'_> = answer.decode()?;
    let (code, message, node, host, port) = match whole.coordinators.iter().next() {
        Some(it) => (it.error_code, it.error_message, it.node_id, it.host, it.port),
        None => (whole.error_code, whole.error_message, whole.node_id, whole.host, whole.port),
    };
    let what = format!("could not find the coordinator of {noun} {key}");
    if code != 0 {
        return Err(answer.refused(what, code, message));
    }
    // Require a coordinator that is listed in the metadata. If it later hangs, we can detect that
    // only by seeing other brokers drop it from the list.
    if !cluster.known_brokers().contains_key(&node) && !cluster.brokers()?.contains_key(&node) {
        return Err(ClientError::refused(what, ErrorCode::CoordinatorNotAvailable.code(), None));
    }
    Ok((node, join(host, port)))
}
