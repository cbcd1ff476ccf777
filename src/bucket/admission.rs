//! Runs the probe of a starting broker once for all cores, within a time limit.

use core::time::Duration;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};

use crate::pool::TaskPool;

/// A start waits no longer for a store that does not answer.
const WAIT_MAX: Duration = Duration::from_secs(3);

type Wake = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct AdmissionState {
    verdict: Option<Result<(), String>>,
    waiting: Vec<Wake>,
}

#[derive(Default)]
pub(crate) struct Admission(Arc<Mutex<AdmissionState>>);

impl Admission {
    /// Returns the verdict, or else calls `wake` once there is one. Only the first `probe` runs.
    pub(crate) fn verdict(
        &self,
        pool: &TaskPool,
        probe: impl FnOnce() -> Result<(), String> + Send + 'static,
        wake: Wake,
    ) -> Option<Result<(), String>> {
        let mut state = self.0.lock().expect("no thread panics with it");
        if state.verdict.is_some() {
            return state.verdict.clone();
        }
        if state.waiting.is_empty() {
            let (shared, (done, result)) = (Arc::clone(&self.0), channel());
            pool.run(move || {
                let verdict = result.recv_timeout(WAIT_MAX).unwrap_or(Ok(()));
                let mut state = shared.lock().expect("no thread panics with it");
                state.verdict = Some(verdict);
                state.waiting.drain(..).for_each(|wake| wake());
            });
            pool.run(move || _ = done.send(probe()));
        }
        state.waiting.push(wake);
        None
    }
}
