//! Runs Kafka's own load generator instead of ours, as a cross-check.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;
use std::time::Instant;

use millstream::client::Cluster;
use millstream::client::admin::{NewTopic, create_topic};
use millstream::client::load::BrokerProcesses;
use millstream::prng::Prng;

use super::java;
use crate::Result;
use crate::broker::{Broker, end_with_this_process};
use crate::figures::{self, ACK_MAX, DEVICE_WRITES, ERRORS, Figures};
use crate::foreign_load::ForeignLoad;
use crate::turn::Turn;

const TOPIC: &str = "second-opinion";
/// Records in one warm-up run. Its throughput determines the size of the measured run.
const WARM_UP_RECORDS: u64 = 300_000;
const PAYLOADS: usize = 1_000;

/// The summary line of `kafka-producer-perf-test`.
#[derive(PartialEq, Debug)]
struct Summary {
    /// Excludes records whose send failed.
    records: f64,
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
                records: number("records sent")?,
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

/// Produces for approximately `turn.seconds`.
pub(crate) fn produce(
    broker: &Broker,
    load: &str,
    turn: &Turn,
    (directory, cpus): (&Path, &[usize]),
) -> Result<Figures> {
    let load = parse_load(load)?;
    let (partitions, replication_factor) = (Some(load.partitions), None);
    let topic = NewTopic { name: TOPIC, partitions, replication_factor, settings: &[] };
    create_topic(&mut Cluster::new(&broker.address)?, &topic)?;
    let payload = directory.join("payload");
    std::fs::write(&payload, payloads(load.record_size))?;
    let rate = load.rate();
    let run = |records: u64| -> Result<Summary> {
        let mut command = command(&broker.address, &load, rate, cpus)?;
        command.arg("--payload-file").arg(&payload).args(["--num-records", &records.to_string()]);
        let output = command.output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.lines().last().unwrap_or_default().parse()?)
    };
    let warm_up_records = WARM_UP_RECORDS.min(rate.map_or(u64::MAX, |rate| rate as u64 * 3));
    let begun = Instant::now();
    let mut warm_up = run(warm_up_records)?;
    while begun.elapsed().as_secs() < turn.warm_up {
        warm_up = run(warm_up_records)?;
    }
    let records = (rate.unwrap_or(warm_up.records_per_second) * turn.seconds as f64) as u64;
    let addresses: Vec<SocketAddr> = broker.addresses().flat_map(str::parse).collect();
    let processes = BrokerProcesses::find(&addresses);
    let before = processes.used().ok_or("the broker ended")?;
    let summary = run(records)?;
    let used = processes.used().ok_or("the broker ended")?.since(before);
    let bytes = (records * load.record_size as u64) as f64;
    let [p50, p99, p999, max] = summary.latencies_ms;
    let mut figures = figures::of_processes(used, bytes, broker.resident_bytes_max()?);
    let produced = summary.records_per_second * load.record_size as f64 / 1e6;
    let timed = [
        ("produced MB/s", produced),
        (DEVICE_WRITES, produced * used.device_bytes as f64 / bytes),
        ("ack p50 ms", p50),
        ("ack p99 ms", p99),
        ("ack p99.9 ms", p999),
        (ACK_MAX, max),
        (ERRORS, records as f64 - summary.records),
    ];
    figures.extend(timed.map(|(name, value)| (name.to_owned(), value)));
    Ok(figures)
}

fn command(
    address: &str,
    load: &ForeignLoad,
    rate: Option<f64>,
    cpus: &[usize],
) -> Result<Command> {
    let mut command = java("-Xmx512M", "org.apache.kafka.tools.ProducerPerformance")?;
    let throughput = rate.map_or("-1".to_owned(), |rate| rate.to_string());
    command.args(["--bootstrap-server", address, "--topic", TOPIC, "--throughput", &throughput]);
    command.arg("--command-property").args([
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
        let summary = Summary {
            records: 300_000.0,
            records_per_second: 51234.5,
            latencies_ms: [390.0, 850.0, 890.0, 900.0],
        };
        assert_eq!(text.parse(), Ok(summary));
        assert!("org.apache.kafka.common.errors.TimeoutException".parse::<Summary>().is_err());
    }
}
