//! Runs Kafka's own load generator instead of ours, as a cross-check.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::str::FromStr;
use std::time::{Duration, Instant};

use millstream::client::admin::{NewTopic, create_topic};
use millstream::client::load::BrokerProcesses;
use millstream::client::{Cluster, OffsetAt, Patience, offsets};
use millstream::load::report::BrokerUse;
use millstream::prng::Prng;

use super::java;
use crate::Result;
use crate::broker::{Broker, end_with_this_process};
use crate::disk::{self, DeviceWrites};
use crate::figures::{self, ACK_MAX, DEVICE_WRITES, ERRORS, Figures, PRODUCED};
use crate::foreign_load::ForeignLoad;
use crate::site::Site;
use crate::turn::Turn;
use crate::workload::Workload;

/// The topic for a workload that has none.
const TOPIC: &str = "second-opinion";
/// Records of a trial run, whose throughput determines the size of a run without a known rate.
const TRIAL_RECORDS: u64 = 300_000;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(120);
const PAYLOADS: usize = 1_000;

/// The summary line of `kafka-producer-perf-test`.
#[derive(PartialEq, Debug)]
struct Summary {
    records_per_second: f64,
    /// p50, p99, p99.9 and the maximum
    latencies_ms: [f64; 4],
}

impl FromStr for Summary {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        let number = |unit: &str| {
            let before = text.rsplit_once(unit)?.0;
            before.rsplit([' ', ',']).find(|word| !word.is_empty())?.parse::<f64>().ok()
        };
        let found = || {
            Some(Self {
                records_per_second: number("records/sec")?,
                latencies_ms: [
                    number("ms 50th")?,
                    number("ms 99th")?,
                    number("ms 99.9th")?,
                    number("ms max")?,
                ],
            })
        };
        found().ok_or_else(|| format!("kafka-producer-perf-test ended with\n{text}"))
    }
}

/// # Errors
///
/// Fails if Kafka's generator does not support the load.
pub(crate) fn parse_load(load: &str) -> Result<ForeignLoad> {
    let load = ForeignLoad::parse(load)?;
    if load.groups > 0 {
        return Err("Kafka's generator has no consumers".into());
    }
    Ok(load)
}

/// Cumulative counts at one moment of a run.
#[derive(Clone, Copy)]
struct Progress {
    at: Instant,
    /// The sum of the topic's high watermarks.
    records: u64,
    used: BrokerUse,
    written: Option<DeviceWrites>,
}

/// Produces for approximately `turn.seconds`. One process warms up and is measured, since the producer
/// has to compile itself too. Its own throughput counts the wait for the warm-up's last records, so
/// rates come from the topic's offsets.
pub(crate) fn produce(
    broker: &Broker,
    workload: &Workload,
    turn: &Turn,
    (site, cpus): (&Site, &[usize]),
) -> Result<Figures> {
    let load = parse_load(&workload.load)?;
    let topic = workload.topics.iter().flat_map(|it| it.names()).next().unwrap_or(TOPIC.to_owned());
    if workload.topics.is_empty() {
        let (partitions, replication_factor) = (Some(load.partitions), None);
        let topic = NewTopic { name: TOPIC, partitions, replication_factor, settings: &[] };
        create_topic(&mut Cluster::new(&broker.address)?, &topic)?;
    }
    let (payload, output) = (site.directory.join("payload"), site.directory.join("producer"));
    fs::write(&payload, payloads(load.record_size))?;
    let run = |warm_up: u64, records: u64| -> Result<(Summary, Vec<Progress>)> {
        let mut command = command(&broker.address, &load, &topic, cpus)?;
        command.arg("--payload-file").arg(&payload).arg(format!("--warmup-records={warm_up}"));
        command.arg(format!("--num-records={}", warm_up + records));
        let log = File::create(&output)?;
        let mut child = command.stderr(log.try_clone()?).stdout(log).spawn()?;
        let samples = follow(&mut child, broker, site, &topic);
        child.kill().and_then(|()| child.wait())?;
        Ok((fs::read_to_string(&output)?.lines().last().unwrap_or_default().parse()?, samples?))
    };
    let disk_rate = workload.disk.and_then(|it| it.bytes_per_second);
    let (rate, earlier) =
        match load.rate().or(disk_rate.map(|it| it as f64 / load.record_size as f64)) {
            Some(rate) => (rate, 0),
            None => (run(0, TRIAL_RECORDS)?.0.records_per_second, TRIAL_RECORDS),
        };
    let [warm_up, records] = [turn.warm_up, turn.seconds].map(|it| (rate * it as f64) as u64);
    let (summary, samples) = run(warm_up, records)?;
    let end = earlier + warm_up + records;
    let mut measured = samples.iter().filter(|it| it.records > end - records && it.records < end);
    let (first, last) = measured.next().zip(measured.next_back()).ok_or("the turn is too short")?;
    let (used, seconds) = (last.used.since(first.used), (last.at - first.at).as_secs_f64());
    let bytes = (last.records - first.records) as f64 * load.record_size as f64;
    let [p50, p99, p999, max] = summary.latencies_ms;
    let mut figures = figures::of_processes(used, bytes, broker.resident_bytes_max()?);
    let timed = [
        (PRODUCED, bytes / 1e6 / seconds),
        (DEVICE_WRITES, used.device_bytes as f64 / 1e6 / seconds),
        ("ack p50 ms", p50),
        ("ack p99 ms", p99),
        ("ack p99.9 ms", p999),
        (ACK_MAX, max),
        (ERRORS, samples.last().map_or(end, |it| it.records.abs_diff(end)) as f64),
    ];
    figures.extend(timed.map(|(name, value)| (name.to_owned(), value)));
    figures.extend(better_half(&fs::read_to_string(&output)?, seconds as usize));
    if let Some((before, after)) = first.written.zip(last.written) {
        figures.extend(disk::figures(after.since(before), bytes, seconds));
    }
    Ok(figures)
}

/// Samples the progress until the producer has exited, and once more.
fn follow(
    producer: &mut Child,
    broker: &Broker,
    site: &Site,
    topic: &str,
) -> Result<Vec<Progress>> {
    let addresses: Vec<SocketAddr> = broker.addresses().flat_map(str::parse).collect();
    let processes = BrokerProcesses::find(&addresses);
    let mut cluster = Cluster::new(&broker.address)?;
    let mut topic = cluster.await_topic(topic, false, Patience::new(PATIENCE))?;
    let partitions: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
    let (mut samples, mut has_exited) = (Vec::new(), false);
    while !has_exited {
        has_exited = producer.try_wait()?.is_some();
        std::thread::sleep(SAMPLE_INTERVAL);
        let ends =
            offsets(&mut cluster, &mut topic, &partitions, OffsetAt::End, Patience::new(PATIENCE))?;
        samples.push(Progress {
            at: Instant::now(),
            records: ends.values().map(|end| end.get() as u64).sum(),
            written: disk::written(&site.disks),
            used: processes.used().ok_or("the broker ended")?,
        });
    }
    Ok(samples)
}

/// The producer prints only the longest latency of each second, which bounds the quantiles of a half.
fn better_half(output: &str, seconds: usize) -> Figures {
    let longest =
        |line: &str| line.strip_suffix(" ms max latency.")?.rsplit(' ').next()?.parse().ok();
    let longest: Vec<f64> = output.lines().rev().filter_map(longest).take(seconds).collect();
    let halves: [&[f64]; 2] = longest.split_at(longest.len() / 2).into();
    figures::better_half(&halves.map(|half| {
        let ms = half.iter().copied().reduce(f64::max);
        ["ack p99 ms", "ack p99.9 ms"]
            .iter()
            .filter_map(|name| Some(((*name).to_owned(), ms?)))
            .collect()
    }))
}

fn command(address: &str, load: &ForeignLoad, topic: &str, cpus: &[usize]) -> Result<Command> {
    let mut command = java("-Xmx512M", "org.apache.kafka.tools.ProducerPerformance")?;
    let throughput = load.rate().map_or("-1".to_owned(), |rate| rate.to_string());
    command.args(["--bootstrap-server", address, "--topic", topic, "--throughput", &throughput]);
    command.args(["--reporting-interval=1000", "--command-property"]).args([
        format!("batch.size={}", load.batch_bytes),
        format!("linger.ms={}", load.linger),
        format!("acks={}", load.acks),
    ]);
    end_with_this_process(&mut command, cpus);
    Ok(command)
}

/// Lines of random letters.
fn payloads(record_bytes: usize) -> Vec<u8> {
    let mut prng = Prng::new(1);
    let mut text = Vec::with_capacity(PAYLOADS * (record_bytes + 1));
    for _ in 0..PAYLOADS {
        text.extend((0..record_bytes).map(|_| b'a' + (prng.next_u64() % 26) as u8));
        text.push(b'\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_is_read() {
        let text = "300000 records sent, 51234.5 records/sec (50.03 MB/sec), 400.12 ms avg latency, \
            900.00 ms max latency, 390 ms 50th, 800 ms 95th, 850 ms 99th, 890 ms 99.9th.";
        let summary =
            Summary { records_per_second: 51234.5, latencies_ms: [390.0, 850.0, 890.0, 900.0] };
        assert_eq!(text.parse(), Ok(summary));
        assert!("org.apache.kafka.common.errors.TimeoutException".parse::<Summary>().is_err());
    }
}
