//! Probes a store for a node that has not started yet.

use core::time::Duration;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::thread;

use crate::cloud::CloudStore;
use crate::config::BucketLocation;
use crate::pacer::SendRate;
use crate::probe::ProbedStore;
use crate::tier::BucketError;

const WAIT_MAX: Duration = Duration::from_secs(30);

/// Makes the probe of a starting broker in `folder`.
///
/// # Errors
///
/// The store is unfit, or could not be judged: the broker's own probe might then find it unfit.
pub fn try_store(location: &BucketLocation, folder: String, node: i32) -> Result<(), String> {
    let BucketLocation::Cloud(settings) = location else { return Ok(()) };
    let store = Arc::new(CloudStore::new(settings, SendRate::unlimited())?);
    let (store, (done, result)) = (ProbedStore::new(store, &node.to_string()), channel());
    let probe = move || _ = done.send(store.probe(&folder));
    thread::Builder::new().spawn(probe).map_err(|error| error.to_string())?;
    match result.recv_timeout(WAIT_MAX) {
        Ok(probed) => probed.map(drop).map_err(|error| BucketError::from(error).to_string()),
        Err(_) => Err(format!("the store has not answered within {WAIT_MAX:?}")),
    }
}
