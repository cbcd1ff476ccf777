//! Writes the shards' audit events as JSON lines, on a thread of its own. A core never waits for
//! it: events that do not fit into the queue are dropped and counted.

mod extract;
mod files;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millstream_security::SecurityError;
use serde_json::{Value, json};

use self::files::{AuditFiles, EventLine};
use super::TARGET;
use crate::audit::{AccessOutcome, AuditBatch, AuditBuffer, AuditEvent, AuditRoom};
use crate::clock;
use crate::config::SecuritySettings;
use crate::log::Limiter;
use crate::types::{Requester, Timestamp};

/// How often the thread looks for drops, and how long a shutdown waits for the thread.
const PATIENCE: Duration = Duration::from_secs(1);

/// Cumulative counts of events, for the metrics.
#[derive(Debug, Default)]
pub(crate) struct AuditCounts {
    pub(crate) logins: AtomicU64,
    pub(crate) failed_logins: AtomicU64,
    pub(crate) denials: AtomicU64,
    /// Denials that `authorizer.mode=log` has let pass.
    pub(crate) unenforced: AtomicU64,
    pub(crate) dropped: AtomicU64,
}

/// The work that waits for the thread. The lock is never held during I/O.
#[derive(Debug, Default)]
struct AuditQueue {
    batches: Vec<(Timestamp, AuditBatch)>,
    room: AuditRoom,
    /// The events of the HTTP ports.
    recorded: AuditBuffer,
    /// Gets a message once `batches` are written.
    confirm: Option<SyncSender<()>>,
}

impl AuditQueue {
    /// Queues the events that fit. Returns the number of occurrences that are lost, here or before.
    fn push(&mut self, time: Timestamp, mut batch: AuditBatch) -> u64 {
        let all = occurrences(&batch) + batch.dropped;
        batch.events.retain(|(who, event, _)| self.room.admit(who, event));
        batch.events.shrink_to_fit();
        let kept = occurrences(&batch);
        if kept > 0 {
            self.batches.push((time, batch));
        }
        all - kept
    }
}

fn lock(queue: &Mutex<AuditQueue>) -> MutexGuard<'_, AuditQueue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(crate) struct AuditLog {
    /// Wakes the thread. `None` if no setting can cause an event.
    wake: Option<SyncSender<()>>,
    queue: Arc<Mutex<AuditQueue>>,
    pub(crate) counts: Arc<AuditCounts>,
}

impl AuditLog {
    pub(super) fn start(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let (counts, audit) = (Arc::<AuditCounts>::default(), &settings.audit);
        let queue = Arc::default();
        if !settings.is_used {
            return Ok(Self { wake: None, queue, counts });
        }
        let open = |path: &str| {
            AuditFiles::open(path, audit.bytes_max)
                .map_err(|error| SecurityError(format!("audit.log.file={path}: {error}")))
        };
        let file = audit.file.as_deref().map(open).transpose()?;
        let writer = AuditWriter {
            file,
            counts: Arc::clone(&counts),
            queue: Arc::clone(&queue),
            reported_drops: 0,
            limiter: Limiter::new(),
        };
        let (wake, woken) = sync_channel(1);
        let started =
            std::thread::Builder::new().name("audit".to_owned()).spawn(move || writer.run(&woken));
        started.map_err(|error| SecurityError(format!("cannot start a thread: {error}")))?;
        Ok(Self { wake: Some(wake), queue, counts })
    }

    pub(crate) fn write(&self, time: Timestamp, batch: AuditBatch) {
        let Some(wake) = &self.wake else { return };
        let dropped = lock(&self.queue).push(time, batch);
        self.counts.dropped.fetch_add(dropped, Ordering::Relaxed);
        // If the channel is full, the thread wakes anyway.
        let _ = wake.try_send(());
    }

    /// Counts an event that no shard has seen. The thread collects it within a second.
    pub(crate) fn record(&self, who: &Requester, event: AuditEvent) {
        if self.wake.is_some() {
            lock(&self.queue).recorded.record(clock::instant(), who, event);
        }
    }

    /// Waits briefly until the queued events are written.
    pub(crate) fn finish(&self) {
        let Some(wake) = &self.wake else { return };
        let (confirm, confirmed) = sync_channel(1);
        lock(&self.queue).confirm = Some(confirm);
        let _ = wake.try_send(());
        let _ = confirmed.recv_timeout(PATIENCE);
    }
}

fn occurrences(batch: &AuditBatch) -> u64 {
    batch.events.iter().map(|(_, _, count)| count).sum()
}

struct AuditWriter {
    file: Option<AuditFiles>,
    queue: Arc<Mutex<AuditQueue>>,
    counts: Arc<AuditCounts>,
    /// The part of `counts.dropped` that the file already tells of.
    reported_drops: u64,
    limiter: Limiter<String>,
}

impl AuditWriter {
    fn run(mut self, woken: &Receiver<()>) {
        while woken.recv_timeout(PATIENCE) != Err(RecvTimeoutError::Disconnected) {
            let AuditQueue { batches, confirm, mut recorded, .. } =
                std::mem::take(&mut *lock(&self.queue));
            for (time, batch) in batches {
                self.write(time, &batch);
            }
            let recorded = recorded.take();
            self.counts.dropped.fetch_add(recorded.dropped, Ordering::Relaxed);
            // Even an empty batch reports the drops that no other batch has followed.
            self.write(clock::now().timestamp, &recorded);
            if let Some(confirm) = confirm {
                let _ = confirm.send(());
            }
        }
    }

    fn write(&mut self, time: Timestamp, batch: &AuditBatch) {
        let dropped = self.counts.dropped.load(Ordering::Relaxed);
        for (who, event, count) in &batch.events {
            self.count(who, event, *count);
        }
        let Some(file) = &self.file else { return };
        let time = time.to_rfc3339();
        let line = |event, mut fields: Value, count: u64| {
            (fields["time"], fields["count"]) = (json!(time), json!(count));
            EventLine { event, text: format!("{fields}\n") }
        };
        let events = batch
            .events
            .iter()
            .map(|(who, event, count)| line(Some(event), fields(who, event), *count));
        let drops = (dropped > self.reported_drops)
            .then(|| line(None, json!({"event": "dropped"}), dropped - self.reported_drops));
        let lines: Vec<_> = events.chain(drops).collect();
        if lines.is_empty() {
            return;
        }
        let problem = match file.append(&lines) {
            Ok(()) => {
                self.reported_drops = dropped;
                file.append_extracts(&lines).err()
            }
            Err(error) => {
                self.counts.dropped.fetch_add(occurrences(batch), Ordering::Relaxed);
                Some(format!("{error}: events are dropped"))
            }
        };
        if let Some(problem) = problem
            && self.limiter.admit(clock::instant(), String::new()).is_some()
        {
            tracing::warn!(target: TARGET, "audit.log.file={}: {problem}", file.path);
        }
    }

    /// Updates the metrics. Without an audit file, a denial goes to the broker's log.
    fn count(&mut self, who: &Requester, event: &AuditEvent, count: u64) {
        let counter = match event {
            AuditEvent::Login { failure: None, .. } => &self.counts.logins,
            AuditEvent::Login { .. } => &self.counts.failed_logins,
            AuditEvent::Access { outcome: AccessOutcome::Denied, .. } => &self.counts.denials,
            AuditEvent::Access { outcome: AccessOutcome::WouldDeny, .. } => &self.counts.unenforced,
            AuditEvent::Access { .. } | AuditEvent::Change { .. } => return,
        };
        counter.fetch_add(count, Ordering::Relaxed);
        if let AuditEvent::Access { outcome, operation, resource, name } = event
            && self.file.is_none()
            && let Some(left_out) =
                self.limiter.admit(clock::instant(), format!("{who:?}{event:?}"))
        {
            let verb = if *outcome == AccessOutcome::Denied { "denied" } else { "would be denied" };
            tracing::warn!(
                target: TARGET,
                principal = who.principal.as_str(),
                host = %who.host,
                operation = operation.name(),
                resource_type = resource.name(),
                resource_name = name,
                left_out = left_out.total(),
                "{verb} by the ACLs: see `millstream acls explain`"
            );
        }
    }
}

fn fields(who: &Requester, event: &AuditEvent) -> Value {
    let mut fields = match event {
        AuditEvent::Login { listener, mechanism, failure } => json!({
            "event": "login",
            "outcome": if failure.is_some() { "failed" } else { "succeeded" },
            "listener": listener,
            "mechanism": mechanism,
            "cause": failure,
        }),
        AuditEvent::Access { outcome, operation, resource, name } => json!({
            "event": "access",
            "outcome": match outcome {
                AccessOutcome::Allowed => "allowed",
                AccessOutcome::Denied => "denied",
                AccessOutcome::WouldDeny => "would_deny",
            },
            "operation": operation.name(),
            "resource_type": resource.name(),
            "resource_name": name,
        }),
        AuditEvent::Change { api, description } => {
            json!({"event": "change", "api": api, "description": description})
        }
    };
    (fields["principal"], fields["host"]) = (json!(who.principal.as_str()), json!(who.host));
    fields
}
