//! The registry's worker processes, and a cache of their results.

use core::time::Duration;
use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::blocking;
use crate::api::{ParserResult, ParserResults, ParserTask, RestCode, RestError};
use crate::follower::lock;
use crate::worker::SchemaWorker;

/// Two, so that one slow schema does not delay all others.
const WORKERS: usize = 2;
const IDLE_MAX: Duration = Duration::from_secs(10);
const CACHE_BYTES_MAX: usize = 16 << 20;
/// The memory of an entry apart from its texts.
const ENTRY_BYTES: usize = 512;

pub(super) struct ParserPool {
    turns: Semaphore,
    idle: Mutex<Vec<(Instant, SchemaWorker)>>,
    /// With its size in bytes.
    cache: Mutex<(ParserResults, usize)>,
}

impl ParserPool {
    pub(super) fn new() -> Self {
        Self { turns: Semaphore::new(WORKERS), idle: Mutex::default(), cache: Mutex::default() }
    }

    pub(super) fn end_idle_workers(&self) {
        let ended = Vec::from_iter(lock(&self.idle).extract_if(.., |it| it.0.elapsed() > IDLE_MAX));
        // Waits for the processes, so the lock must be free by now.
        drop(ended);
    }

    /// Starts no work after `until`.
    pub(super) async fn result(
        &self,
        task: &ParserTask,
        until: Instant,
    ) -> Result<Arc<ParserResult>, RestError> {
        let cached = || lock(&self.cache).0.get(task).cloned();
        if let Some(result) = cached() {
            return Ok(result);
        }
        let turn =
            timeout_at(until, self.turns.acquire()).await.ok().filter(|_| Instant::now() < until);
        let _turn = turn.ok_or_else(|| {
            RestCode::Timeout.because("The schemas were not parsed in time: try again")
        })?;
        if let Some(result) = cached() {
            return Ok(result);
        }
        let (mut worker, own) =
            (lock(&self.idle).pop().map(|it| it.1).unwrap_or_default(), task.clone());
        let (result, worker) = blocking(move || (worker.perform(&own.copied()), worker)).await;
        lock(&self.idle).push((Instant::now(), worker));
        let result = Arc::new(result.map_err(|it| RestCode::StoreFailed.because(it))?);
        if let (Ok(texts), Some(bytes)) = (&*result, task.bytes_if_repeated()) {
            let mut cache = lock(&self.cache);
            if cache.1 > CACHE_BYTES_MAX {
                *cache = Default::default();
            }
            cache.1 += texts.iter().fold(bytes + ENTRY_BYTES, |sum, it| sum + it.len());
            cache.0.insert(task.clone(), Arc::clone(&result));
        }
        Ok(result)
    }
}
