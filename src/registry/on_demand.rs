//! Validates schema ids on a broker without a registry port, which may lead a validated topic like
//! any other. It follows `_schemas` only from the first batch that needs it, so that other brokers
//! spend no memory and no requests on schemas.

use std::io;
use std::thread::{Builder, sleep};
use std::time::{Duration, Instant};

use crate::follower::LogFollower;
use crate::runtime::Observer;

/// How long the first batches wait for the schemas before they get a retriable error.
const PATIENCE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// Returns at once. Call it instead of [`Registry::start`](crate::Registry::start).
///
/// # Errors
///
/// Fails if a thread cannot be started.
pub fn follow_on_demand(observer: Observer) -> io::Result<()> {
    let batches = observer.registry_link().waiting_batches();
    let wait = move || {
        let Ok(first) = batches.recv() else { return };
        // The follower subscribes to the later batches, which ends `batches`.
        match LogFollower::start(&observer, || ()) {
            Ok(follower) => {
                let begun = Instant::now();
                while !follower.state().is_loaded && begun.elapsed() < PATIENCE {
                    sleep(POLL);
                }
            }
            Err(error) => tracing::error!(
                "cannot start a thread, so unknown schema ids get retriable errors: {error}"
            ),
        }
        for batch in [first].into_iter().chain(batches) {
            observer.registry_link().release(batch, false);
        }
    };
    Builder::new().name("schemas-await".to_owned()).spawn(wait).map(drop)
}
