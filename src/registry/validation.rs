//! Gives the shards the schema ids against which they validate records.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use crate::record::SubjectIndex;
use crate::runtime::{Observer, RegistryLink, WaitingBatch};

/// How long a batch with an unknown id waits for the registry before it gets a retriable error.
const PATIENCE: Duration = Duration::from_secs(1);
/// The wait during an outage. A batch holds memory, and delays the responses of its connection.
const BRIEF_PATIENCE: Duration = Duration::from_millis(20);
/// An outage is assumed to last this long after a full wait has failed.
const OUTAGE: Duration = Duration::from_secs(10);

/// Calls back with `true` once all registrations that were acknowledged before the call are
/// published, or with `false` if that has failed. It never blocks.
pub(crate) type CatchUp = Arc<dyn Fn(Box<dyn FnOnce(bool) + Send>) + Send + Sync>;

/// A subject with the id and the GUID of each of its schemas.
type PublishedSubject = (Arc<str>, Vec<(i32, [u8; 16])>);

pub(crate) struct IdPublisher {
    link: Arc<RegistryLink>,
    index: SubjectIndex,
}

impl IdPublisher {
    pub(crate) fn new(observer: Observer, catch_up: CatchUp) -> Self {
        let link = Arc::clone(observer.registry_link());
        let batches = link.waiting_batches();
        let thread = std::thread::Builder::new().name("schema-ids".to_owned());
        let serve = move || release_batches(observer.registry_link(), &batches, &catch_up);
        if let Err(error) = thread.spawn(serve) {
            tracing::error!(
                "cannot start a thread, so unknown schema ids get retriable errors: {error}"
            );
        }
        Self { link, index: SubjectIndex::default() }
    }

    /// Replaces the schemas of `subjects`. With `replaces_all`, other subjects are forgotten.
    pub(crate) fn publish(&mut self, replaces_all: bool, subjects: Vec<PublishedSubject>) {
        if replaces_all {
            self.index = SubjectIndex::default();
        } else if subjects.is_empty() {
            return;
        }
        for (subject, schemas) in subjects {
            // No topic is validated against another subject.
            if subject.ends_with("-key") || subject.ends_with("-value") {
                self.index.set(subject, &schemas);
            }
        }
        self.link.publish_subjects(self.index.clone());
    }
}

/// Catches up once for all batches that have arrived meanwhile.
fn release_batches(link: &RegistryLink, batches: &Receiver<WaitingBatch>, catch_up: &CatchUp) {
    let mut outage: Option<Instant> = None;
    let has_recovered = Arc::new(AtomicBool::new(false));
    while let Ok(first) = batches.recv() {
        let waiting: Vec<_> = [first].into_iter().chain(batches.try_iter()).collect();
        let (done, result) = channel();
        let is_over = has_recovered.swap(false, Ordering::Relaxed);
        outage.take_if(|since| is_over || since.elapsed() > OUTAGE);
        let has_recovered = Arc::clone(&has_recovered);
        catch_up(Box::new(move |is_current| {
            // The receiver is gone after a timeout, but a late success still ends the outage.
            has_recovered.store(is_current, Ordering::Relaxed);
            _ = done.send(is_current);
        }));
        let patience = if outage.is_some() { BRIEF_PATIENCE } else { PATIENCE };
        let is_current = result.recv_timeout(patience) == Ok(true);
        outage = (!is_current).then(|| outage.unwrap_or_else(Instant::now));
        waiting.into_iter().for_each(|batch| link.release(batch, is_current));
    }
}
