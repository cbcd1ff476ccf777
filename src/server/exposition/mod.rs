//! Renders the metrics in the Prometheus text format (version 0.0.4).

mod cleanup;
mod cluster;
mod dead_letters;
mod groups;
mod kafka;
mod objectives;
mod process;
mod security;
mod share_delivery;
mod share_states;
mod tiering;
mod topics;
mod transactions;

use core::fmt::{Display, Write as _};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::client_metrics::{Families, Family};
use super::figures::{BrokerPulse, ObjectiveFigures};
use super::lag::Lag;
use super::observer::{CoreReport, Timestamps};
use crate::metrics::{Histogram, Metrics, Times};
use crate::protocol::{ApiKey, ErrorCode};
use crate::types::{ClientFault, Timestamp};

pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Limit on the topics or groups that get their own metric samples. The rest are summed into one
/// sample.
const LINES_MAX: usize = 1000;
const NANOS_PER_SECOND: f64 = 1e9;

/// Renders all `millstream_` and process metrics.
pub(super) fn text(
    reports: &[Arc<CoreReport>],
    lags: &[Lag<'_>],
    timestamps: &Timestamps,
    now: Timestamp,
) -> String {
    let mut page = Page::default();
    let mut sum = Metrics::default();
    reports.iter().for_each(|report| sum.add(&report.shard.metrics));
    page.clients(reports, &sum);
    page.requests(&sum);
    page.storage(reports);
    page.cores(reports);
    page.placement(reports);
    page.topics(reports);
    page.cluster(reports);
    page.cleanup(reports);
    page.groups(reports);
    page.transactions(reports, &sum);
    page.share_delivery(reports, &sum);
    page.share_states(reports, &sum);
    page.dead_letters(&sum);
    page.tiering(&sum.tier, reports);
    page.lags(lags, timestamps, now);
    reports.first().iter().for_each(|report| page.security(&report.security));
    page.process();
    page.build();
    page.0
}

/// Renders the topic and group metrics under the names that Kafka dashboards expect.
pub(super) fn kafka_names(reports: &[Arc<CoreReport>], lags: &[Lag<'_>]) -> String {
    let mut page = Page::default();
    page.kafka(reports, lags);
    page.0
}

pub(super) fn objectives(pulse: &BrokerPulse, figures: &ObjectiveFigures) -> String {
    let mut page = Page::default();
    page.objectives(pulse, figures);
    page.0
}

/// Renders the metrics pushed by clients.
pub(super) fn client_metrics(families: &Families) -> String {
    let mut page = Page::default();
    for (name, Family { is_counter, values }) in families {
        let kind = if *is_counter { "counter" } else { "gauge" };
        page.head(name, kind, "Of clients (KIP-714).");
        values.iter().for_each(|(labels, value)| page.sample(name, labels, value));
    }
    page.0
}

#[derive(Default)]
struct Page(String);

impl Page {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        write!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n").expect("to a string");
    }

    /// Writes a sample. `labels` includes its braces, or is empty.
    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        writeln!(self.0, "{name}{labels} {value}").expect("to a string");
    }

    fn single(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.head(name, kind, help);
        self.sample(name, "", value);
    }

    /// Writes a timestamp gauge in seconds, without a sample if `moment` is `None`.
    fn moment(&mut self, name: &str, help: &str, moment: Option<Timestamp>) {
        self.head(name, "gauge", help);
        moment.iter().for_each(|moment| self.sample(name, "", moment.get() as f64 / 1e3));
    }

    /// Writes a metric with one sample for each core.
    fn per_core<T: Display>(
        &mut self,
        (name, kind, help): (&str, &str, &str),
        reports: &[Arc<CoreReport>],
        value: impl Fn(&CoreReport) -> T,
    ) {
        self.head(name, kind, help);
        for report in reports {
            let labels = format!("{{core=\"{}\"}}", report.shard.shard);
            self.sample(name, &labels, value(report));
        }
    }

    /// Writes the samples of a histogram. `labels` has no braces.
    fn histogram(&mut self, name: &str, labels: &str, histogram: &Histogram) {
        let comma = if labels.is_empty() { "" } else { "," };
        let bucket = format!("{name}_bucket");
        for (bound, count) in histogram.cumulated() {
            let bound = bound as f64 / NANOS_PER_SECOND;
            self.sample(&bucket, &format!("{{{labels}{comma}le=\"{bound}\"}}"), count);
        }
        let count = histogram.count();
        self.sample(&bucket, &format!("{{{labels}{comma}le=\"+Inf\"}}"), count);
        let braced = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let seconds = histogram.sum_nanos() as f64 / NANOS_PER_SECOND;
        self.sample(&format!("{name}_sum"), &braced, seconds);
        self.sample(&format!("{name}_count"), &braced, count);
    }

    fn clients(&mut self, reports: &[Arc<CoreReport>], sum: &Metrics) {
        self.per_core(
            ("millstream_connections", "gauge", "Open connections."),
            reports,
            |report| report.shard.connections,
        );
        let opened = sum.connections_opened;
        self.single("millstream_connections_opened_total", "counter", "Connections.", opened);
        let (name, refused) = ("millstream_connections_refused_total", sum.connections_refused);
        self.single(name, "counter", "Connections closed for max.connections.per.ip.", refused);
        let name = "millstream_clients_disconnected_total";
        self.head(name, "counter", "Clients disconnected because of what they sent, by reason.");
        for (fault, count) in ClientFault::ALL.iter().zip(sum.disconnected) {
            self.sample(name, &format!("{{reason=\"{}\"}}", fault.name()), count);
        }
        self.per_core(
            ("millstream_connections_waiting", "gauge", "Connections that wait to be served."),
            reports,
            |report| report.shard.unadmitted,
        );
        let bytes = sum.received_bytes;
        self.single("millstream_received_bytes_total", "counter", "Bytes from clients.", bytes);
        let name = "millstream_sent_bytes_total";
        self.head(name, "counter", "Bytes to clients, by where they came from.");
        let file: u64 = reports.iter().map(|report| report.sent.file_bytes).sum();
        self.sample(name, "{from=\"memory\"}", sum.sent_bytes.saturating_sub(file));
        self.sample(name, "{from=\"file\"}", file);
        let bytes = reports.iter().map(|report| report.sent.zero_copy_bytes).sum::<u64>();
        let name = "millstream_zero_copy_sent_bytes_total";
        self.single(name, "counter", "Bytes from memory that were sent with SEND_ZC.", bytes);
        let count = reports.iter().map(|report| report.sent.zero_copy_fallbacks).sum::<u64>();
        let name = "millstream_zero_copy_fallbacks_total";
        self.single(name, "counter", "Connections that went back to sends that copy.", count);
        let count = reports.iter().map(|report| report.sent.paced_sends).sum::<u64>();
        let name = "millstream_paced_reads_total";
        self.single(name, "counter", "Times that a fetch from disk yielded to commits.", count);
        let failures = reports.iter().map(|report| report.read_failures).sum::<u64>();
        let name = "millstream_read_failures_total";
        self.single(name, "counter", "Times that a part of a log could not be read.", failures);
        let name = "millstream_throttled_total";
        self.single(name, "counter", "Answers that told to wait for a quota.", sum.throttled);
    }

    fn requests(&mut self, sum: &Metrics) {
        let label = |key| {
            let name = ApiKey::from_key(key).map_or_else(|| key.to_string(), |api| api.to_string());
            format!("api=\"{name}\"")
        };
        let name = "millstream_requests_total";
        self.head(name, "counter", "Requests that were answered.");
        for (key, api) in sum.apis() {
            self.sample(name, &format!("{{{}}}", label(key)), api.requests);
        }
        let name = "millstream_request_seconds";
        self.head(name, "histogram", "From a request's last byte until its answer was ready.");
        sum.apis().for_each(|(key, api)| self.histogram(name, &label(key), &api.total));
        let name = "millstream_request_stage_seconds";
        let help = "Where requests waited: for room in the store, for batches to be prepared, to be \
                    appended, for the commit, for what the client wanted to wait for, for the rest of \
                    the answer; and from there until the client had taken it.";
        self.head(name, "histogram", help);
        for (key, api) in sum.apis() {
            let stages = Times::STAGES.into_iter().zip(&api.stages).chain([("send", &api.send)]);
            for (stage, histogram) in stages.filter(|(_, histogram)| histogram.count() > 0) {
                self.histogram(name, &format!("{},stage=\"{stage}\"", label(key)), histogram);
            }
        }
        let name = "millstream_errors_total";
        self.head(name, "counter", "Error codes in answers.");
        for (code, count) in sum.errors() {
            let known = ErrorCode::from_code(code);
            let code = known.map_or_else(|| code.to_string(), |code| code.to_string());
            self.sample(name, &format!("{{code=\"{code}\"}}"), count);
        }
    }

    fn storage(&mut self, reports: &[Arc<CoreReport>]) {
        let (mut commits, mut checkpoints) = (Histogram::default(), Histogram::default());
        for report in reports {
            commits.add(&report.shard.wal_commit_time);
            checkpoints.add(&report.shard.checkpoint_time);
        }
        let name = "millstream_wal_commit_seconds";
        self.head(name, "histogram", "Commits of the write-ahead logs, from write to durable.");
        self.histogram(name, "", &commits);
        let name = "millstream_checkpoint_seconds";
        self.head(name, "histogram", "Checkpoints, from begin to durable.");
        self.histogram(name, "", &checkpoints);
        self.per_core(
            ("millstream_wal_commits_total", "counter", "Commits of the write-ahead log."),
            reports,
            |report| report.shard.wal_commits,
        );
        self.per_core(
            ("millstream_wal_written_bytes_total", "counter", "Bytes that commits wrote."),
            reports,
            |report| report.shard.wal_written_bytes,
        );
        let name = "millstream_wal_bytes";
        self.head(name, "gauge", "Write-ahead logs: to be replayed, free, and of all files.");
        for report in reports {
            let shard = &report.shard;
            let kinds = [
                ("live", shard.wal_live_bytes),
                ("free", shard.wal_free_bytes),
                ("files", shard.wal_file_bytes),
            ];
            for (kind, bytes) in kinds {
                let labels = format!("{{core=\"{}\",kind=\"{kind}\"}}", shard.shard);
                self.sample(name, &labels, bytes);
            }
        }
        self.devices(reports);
    }

    /// Writes the device metrics. Every core measures every device; the lowest free space is
    /// reported.
    fn devices(&mut self, reports: &[Arc<CoreReport>]) {
        let mut devices = BTreeMap::<&str, (Option<u64>, bool, bool)>::new();
        for device in reports.iter().flat_map(|report| &report.shard.devices) {
            let (free, full, offline) = devices.entry(&device.log_directory).or_default();
            *free = [*free, device.free_bytes].into_iter().flatten().min();
            *full |= device.is_full;
            *offline |= device.is_offline;
        }
        let label = |path: &str| {
            format!("{{log_directory=\"{}\"}}", path.replace('\\', "\\\\").replace('"', "\\\""))
        };
        let name = "millstream_device_free_bytes";
        self.head(name, "gauge", "Space on the device of a log directory.");
        for (path, (free, ..)) in &devices {
            free.iter().for_each(|free| self.sample(name, &label(path), free));
        }
        let name = "millstream_device_full";
        self.head(name, "gauge", "Whether produce is refused for lack of space there.");
        for (path, (_, full, _)) in &devices {
            self.sample(name, &label(path), u8::from(*full));
        }
        let name = "millstream_log_directory_offline";
        self.head(name, "gauge", "Whether a log directory is missing or has failed.");
        for (path, (_, _, offline)) in &devices {
            self.sample(name, &label(path), u8::from(*offline));
        }
    }

    fn placement(&mut self, reports: &[Arc<CoreReport>]) {
        self.per_core(
            ("millstream_core_partitions", "gauge", "Partitions that a core owns."),
            reports,
            |report| report.shard.partitions.len(),
        );
        self.per_core(
            (
                "millstream_partition_transfers_total",
                "counter",
                "Partitions taken from other cores.",
            ),
            reports,
            |report| report.shard.metrics.partition_transfers,
        );
        self.per_core(
            (
                "millstream_connection_transfers_total",
                "counter",
                "Connections taken from other cores.",
            ),
            reports,
            |report| report.shard.metrics.connection_transfers,
        );
        self.per_core(
            (
                "millstream_core_messages_total",
                "counter",
                "Messages that a core has sent to other cores.",
            ),
            reports,
            |report| report.messages,
        );
        self.per_core(
            ("millstream_core_wakeups_total", "counter", "How often a core has woken another one."),
            reports,
            |report| report.wakeups,
        );
    }

    fn cores(&mut self, reports: &[Arc<CoreReport>]) {
        let name = "millstream_turn_seconds";
        self.head(name, "histogram", "Turns of the cores' loops, without the time asleep.");
        for report in reports {
            let labels = format!("core=\"{}\"", report.shard.shard);
            self.histogram(name, &labels, &report.turns);
        }
        let name = "millstream_waiting";
        self.head(name, "gauge", "What waits: for an answer, for a commit, for room.");
        for report in reports {
            let shard = &report.shard;
            let kinds = [
                ("requests", shard.waiting_requests),
                ("appends", shard.waiting_appends),
                ("room", shard.waiting_for_room),
            ];
            for (kind, count) in kinds {
                let labels = format!("{{core=\"{}\",kind=\"{kind}\"}}", shard.shard);
                self.sample(name, &labels, count);
            }
        }
        let name = "millstream_memory_bytes";
        self.head(name, "gauge", "Memory: requests and responses, lent to others, recent data.");
        for report in reports {
            let memory = &report.shard.memory;
            let kinds =
                [("requests", memory.requests), ("lent", memory.lent), ("tails", memory.tails)];
            for (kind, bytes) in kinds {
                let labels = format!("{{core=\"{}\",kind=\"{kind}\"}}", report.shard.shard);
                self.sample(name, &labels, bytes);
            }
        }
        let tails_max = reports.iter().map(|report| report.shard.memory.tails_max).sum::<usize>();
        let help = "The bound of the memory for recent data.";
        self.single("millstream_memory_tails_bytes_max", "gauge", help, tails_max);
    }

    fn build(&mut self) {
        let name = "millstream_build_info";
        self.head(name, "gauge", "The version that runs.");
        let labels = format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
        self.sample(name, &labels, 1);
    }
}

/// Converts arbitrary text into a valid metric or label name.
pub(super) fn name_of(text: &str) -> String {
    let letter = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let name: String = text.chars().map(letter).collect();
    if name.starts_with(|first: char| !first.is_ascii_alphabetic()) {
        format!("_{name}")
    } else {
        name
    }
}

/// Escapes a label value. Group and client names can contain any character.
pub(super) fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Sums values by key. To limit the size of the `/metrics` page, all keys after the first
/// `LINES_MAX` are summed under the empty key.
fn bounded<K: Ord + Clone + Default, V: Default>(
    items: impl Iterator<Item = (K, V)>,
    add: impl Fn(&mut V, &V),
) -> BTreeMap<K, V> {
    let mut sums: BTreeMap<K, V> = BTreeMap::new();
    for (key, value) in items {
        add(sums.entry(key).or_default(), &value);
    }
    if let Some(first) = sums.keys().nth(LINES_MAX).cloned() {
        let others = sums.split_off(&first);
        let rest = sums.entry(K::default()).or_default();
        others.values().for_each(|other| add(rest, other));
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_so_many_lines_however_many_there_are() {
        let items = (0..3 * LINES_MAX).map(|number| (format!("{number:05}"), 1));
        let sums = bounded(items, |sum, more| *sum += more);
        assert_eq!((sums.len(), sums[""]), (LINES_MAX + 1, 2 * LINES_MAX));
        assert_eq!(escaped("a\"b\\c\nd"), "a\\\"b\\\\c\\nd");
    }
}
