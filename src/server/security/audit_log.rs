//! Writes the shards' audit events as JSON lines, on a thread of its own. A core never waits for
//! it: events that do not fit into the queue are dropped and counted.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use millstream_security::SecurityError;
use serde_json::{Value, json};

use super::TARGET;
use crate::audit::{AccessOutcome, AuditBatch, AuditEvent};
use crate::clock;
use crate::config::SecuritySettings;
use crate::log::{LeftOut, Limiter};
use crate::types::{Requester, Timestamp};

/// Capacity of the queue, in batches.
const QUEUE_LEN: usize = 128;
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

enum AuditOrder {
    Write(Timestamp, AuditBatch),
    /// Reply once all earlier batches are written.
    Confirm(SyncSender<()>),
}

#[derive(Debug)]
pub(crate) struct AuditLog {
    /// `None` if no setting can cause an event.
    orders: Option<SyncSender<AuditOrder>>,
    pub(crate) counts: Arc<AuditCounts>,
}

impl AuditLog {
    pub(super) fn start(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let (counts, audit) = (Arc::<AuditCounts>::default(), &settings.audit);
        if !settings.is_used {
            return Ok(Self { orders: None, counts });
        }
        let file =
            audit.file.clone().map(|path| AuditFile { path, bytes_max: audit.bytes_max / 2 });
        if let Some(file) = &file {
            let path = &file.path;
            file.open()
                .map_err(|error| SecurityError(format!("audit.log.file={path}: {error}")))?;
        }
        let writer = AuditWriter {
            file,
            counts: Arc::clone(&counts),
            reported_drops: 0,
            limiter: Limiter::new(),
        };
        let (orders, received) = sync_channel(QUEUE_LEN);
        let started = std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer.run(&received));
        started.map_err(|error| SecurityError(format!("cannot start a thread: {error}")))?;
        Ok(Self { orders: Some(orders), counts })
    }

    pub(crate) fn write(&self, time: Timestamp, batch: AuditBatch) {
        let sent = self.orders.as_ref().map(|it| it.try_send(AuditOrder::Write(time, batch)));
        if let Some(Err(TrySendError::Full(AuditOrder::Write(_, batch)))) = sent {
            self.counts.dropped.fetch_add(occurrences(&batch) + batch.dropped, Ordering::Relaxed);
        }
    }

    /// Waits briefly until the queued events are written.
    pub(crate) fn finish(&self) {
        let (confirm, confirmed) = sync_channel(1);
        if self.orders.as_ref().is_some_and(|it| it.try_send(AuditOrder::Confirm(confirm)).is_ok())
        {
            let _ = confirmed.recv_timeout(PATIENCE);
        }
    }
}

fn occurrences(batch: &AuditBatch) -> u64 {
    batch.events.iter().map(|(_, _, count)| count).sum()
}

struct AuditFile {
    path: String,
    /// At this size the file replaces its predecessor, `PATH.1`.
    bytes_max: u64,
}

impl AuditFile {
    fn open(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)
    }

    /// Appends lines. The file is opened each time, so that logrotate may move it.
    fn append(&self, lines: &[String]) -> io::Result<()> {
        let mut file = io::BufWriter::new(self.open()?);
        let found = file.get_ref().metadata()?;
        let mut bytes = found.len();
        for line in lines {
            if found.is_file() && bytes + line.len() as u64 > self.bytes_max {
                file.flush()?;
                std::fs::rename(&self.path, format!("{}.1", self.path))?;
                (file, bytes) = (io::BufWriter::new(self.open()?), 0);
            }
            file.write_all(line.as_bytes())?;
            bytes += line.len() as u64;
        }
        file.flush()
    }
}

struct AuditWriter {
    file: Option<AuditFile>,
    counts: Arc<AuditCounts>,
    /// The part of `counts.dropped` that the file already tells of.
    reported_drops: u64,
    limiter: Limiter<String>,
}

impl AuditWriter {
    fn run(mut self, orders: &Receiver<AuditOrder>) {
        loop {
            match orders.recv_timeout(PATIENCE) {
                Ok(AuditOrder::Write(time, batch)) => self.write(time, &batch),
                Ok(AuditOrder::Confirm(confirm)) => drop(confirm.send(())),
                Err(RecvTimeoutError::Timeout) => {
                    self.write(clock::now().timestamp, &AuditBatch::default())
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn write(&mut self, time: Timestamp, batch: &AuditBatch) {
        let dropped =
            self.counts.dropped.fetch_add(batch.dropped, Ordering::Relaxed) + batch.dropped;
        for (who, event, count) in &batch.events {
            self.count(who, event, *count);
        }
        let Some(file) = &self.file else { return };
        let events = batch.events.iter().map(|(who, event, count)| (fields(who, event), *count));
        let drops = (dropped > self.reported_drops)
            .then(|| (json!({"event": "dropped"}), dropped - self.reported_drops));
        let time = time.to_rfc3339();
        let line = |(mut fields, count): (Value, u64)| {
            (fields["time"], fields["count"]) = (json!(time), json!(count));
            format!("{fields}\n")
        };
        let lines: Vec<String> = events.chain(drops).map(line).collect();
        if lines.is_empty() {
            return;
        }
        match file.append(&lines) {
            Ok(()) => self.reported_drops = dropped,
            Err(error) => {
                self.counts.dropped.fetch_add(occurrences(batch), Ordering::Relaxed);
                if self.limiter.admit(clock::instant(), String::new()).is_some() {
                    tracing::warn!(target: TARGET, "audit.log.file={}: {error}: events are dropped", file.path);
                }
            }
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
            && let Some(LeftOut { same, others }) =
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
                left_out = (same + others > 0).then_some(same + others),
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
