//! Reads unmodified workload and driver files of the OpenMessaging Benchmark.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::options::{LoadOptions, payload_file};
use crate::cli::produce::AcksArg;
use crate::cli::{CliError, text};
use crate::config::Properties;
use crate::load::{Keys, Payload, PerSecond, Sizes};
use crate::record::Codec;

/// Number of distinct keys that the OpenMessaging Benchmark's producers use.
const KEYS: u32 = 10_000;
const GIB: f64 = (1 << 30) as f64;
const MINUTE: Duration = Duration::from_secs(60);

/// A workload file. Fields that only control the OpenMessaging Benchmark's own rate search are
/// ignored.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Workload {
    topics: Option<usize>,
    partitions_per_topic: Option<i32>,
    key_distributor: String,
    message_size: Option<usize>,
    use_randomized_payloads: bool,
    random_bytes_ratio: f64,
    payload_file: Option<PathBuf>,
    subscriptions_per_topic: Option<usize>,
    producers_per_topic: Option<usize>,
    consumer_per_subscription: Option<usize>,
    producer_rate: f64,
    producer_start_rate: f64,
    producer_increment_rate: f64,
    producer_increment_seconds: f64,
    #[serde(rename = "consumerBacklogSizeGB")]
    consumer_backlog_size_gb: f64,
    warmup_duration_minutes: Option<f64>,
    test_duration_minutes: Option<f64>,
}

/// The Kafka settings in an OpenMessaging Benchmark driver file. The `*_config` fields hold text in
/// Java properties format.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Driver {
    replication_factor: Option<i16>,
    topic_config: String,
    producer_config: String,
    consumer_config: String,
}

/// Converts a workload file to load options.
pub(super) fn workload(path: &Path) -> Result<LoadOptions, CliError> {
    let of: Workload = read(path)?;
    let topics = of.topics.unwrap_or(1);
    let per_topic = |count: Option<usize>| count.map(|count| count * topics);
    let (rate, start) = (of.producer_rate, of.producer_start_rate);
    let steps = (rate - start) / of.producer_increment_rate;
    let ramp = Duration::try_from_secs_f64(steps * of.producer_increment_seconds);
    let ramp = ramp.ok().filter(|_| of.producer_increment_rate > 0.0 && rate > 0.0);
    let minutes = |minutes: Option<f64>| minutes.map(|minutes| MINUTE.mul_f64(minutes.max(0.0)));
    Ok(LoadOptions {
        topics: of.topics,
        partitions: of.partitions_per_topic,
        keys: match of.key_distributor.as_str() {
            "KEY_ROUND_ROBIN" => Some(Keys::RoundRobin(KEYS)),
            "RANDOM_NANO" => Some(Keys::Random(KEYS)),
            _ => None,
        },
        record_size: of.message_size.map(Sizes::Fixed),
        payload: payload(&of, path),
        groups: of.subscriptions_per_topic,
        producers: per_topic(of.producers_per_topic),
        consumers: per_topic(of.consumer_per_subscription),
        // The OpenMessaging Benchmark's "GB" is 2^30 bytes.
        backlog: Some((of.consumer_backlog_size_gb * GIB) as usize).filter(|bytes| *bytes > 0),
        // A rate of 0 makes the OpenMessaging Benchmark search for the highest rate.
        rate: (rate > 0.0).then_some(PerSecond::Records(rate)),
        ramp,
        ramp_from: ramp.map(|_| PerSecond::Records(start)),
        warm_up: minutes(of.warmup_duration_minutes),
        duration: minutes(of.test_duration_minutes),
        ..Default::default()
    })
}

/// Returns the content for record values that the workload asks for. A payload file is looked up
/// relative to the working directory, then relative to the parent of the workload file's directory.
fn payload(of: &Workload, workload: &Path) -> Option<Payload> {
    if of.use_randomized_payloads {
        return Some(Payload::Random(of.random_bytes_ratio));
    }
    let file = of.payload_file.as_ref()?;
    let beside = workload.parent().and_then(Path::parent).unwrap_or(Path::new("")).join(file);
    let found = [file, &beside].into_iter().find_map(|path| payload_file(path).ok());
    if found.is_none() {
        eprintln!(
            "millstream: the payload file {} does not exist: values are random",
            file.display()
        );
    }
    found
}

/// Converts a driver file to load options.
pub(super) fn driver(path: &Path) -> Result<LoadOptions, CliError> {
    let of: Driver = read(path)?;
    let properties = |text: &str| -> Result<Vec<(String, String)>, CliError> {
        let parsed = Properties::parse(&path.display().to_string(), text);
        let parsed = parsed.map_err(|error| CliError::Message(error.to_string()))?;
        Ok(parsed.counting().map(|it| (it.name.clone(), it.value.clone())).collect())
    };
    let mut options = LoadOptions {
        replication_factor: of.replication_factor,
        settings: properties(&of.topic_config)?,
        ..Default::default()
    };
    for (name, value) in properties(&of.producer_config)? {
        match name.as_str() {
            "acks" => options.acks = AcksArg::from_str(&value, true).ok(),
            "linger.ms" => options.linger = value.parse().ok().map(Duration::from_millis),
            "batch.size" => options.batch_bytes = value.parse().ok(),
            "compression.type" => options.compression = Codec::from_name(&value),
            "enable.idempotence" => options.no_idempotence = value == "false",
            "max.in.flight.requests.per.connection" => options.in_flight = value.parse().ok(),
            _ => {}
        }
    }
    for (name, value) in properties(&of.consumer_config)? {
        if name == "max.partition.fetch.bytes" {
            options.fetch_bytes = value.parse().ok();
        }
    }
    Ok(options)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, CliError> {
    // Text copied from a web page may contain non-breaking spaces, which are not YAML whitespace.
    let text = text::read_file(path)?.replace('\u{a0}', " ");
    serde_saphyr::from_str(&with_defaults(&text))
        .map_err(|error| failure!("{}: {error}", path.display()))
}

/// Expands `${NAME:-default}` from the environment. Some workload files contain such placeholders
/// for wrapper scripts to fill in.
fn with_defaults(text: &str) -> String {
    let mut pieces = text.split("${");
    let mut whole = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (variable, rest) = piece.split_once('}').unwrap_or((piece, ""));
        let (name, default) = variable.split_once(":-").unwrap_or((variable, ""));
        whole += &std::env::var(name).unwrap_or_else(|_| default.to_owned());
        whole += rest;
    }
    whole
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::load::{Pace, Rate, Spacing};

    fn file(name: &str, text: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("{}-{name}", std::process::id()));
        fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn a_workload_becomes_the_same_load() {
        let path = file(
            "workload.yaml",
            "# a comment\nname: three producers\n\ntopics: 2\npartitionsPerTopic: 3\n\
             messageSize: 94\npayloadFile: \"payload/gone.data\"\nkeyDistributor: \
             \"KEY_ROUND_ROBIN\"\nsubscriptionsPerTopic: 2\nconsumerPerSubscription: 1\n\
             producersPerTopic: 3\nproducerRate: 5000\nproducerStartRate: 1000\n\
             producerIncrementRate: 500\nproducerIncrementSeconds: 2\nconsumerBacklogSizeGB: 2\n\
             acceptableBacklog: 7\ntestDurationMinutes: ${noSuchVariable:-15}\n",
        );
        let options = workload(&path).unwrap();
        fs::remove_file(path).unwrap();
        let load = options.workload(options.pace()).unwrap();
        assert_eq!((options.topics, options.partitions()), (Some(2), 3));
        assert_eq!((load.producers, load.groups, load.consumers), (6, 2, 2));
        assert_eq!((load.keys, &load.records.sizes), (Keys::RoundRobin(KEYS), &Sizes::Fixed(94)));
        assert_eq!((load.duration, load.backlog_bytes), (15 * MINUTE, 2 << 30));
        let (ramp, spacing) = (Duration::from_secs(16), Spacing::Even);
        assert_eq!(load.pace, Pace::Rate(Rate { from: 1_000.0, to: 5_000.0, ramp, spacing }));
    }

    #[test]
    fn a_driver_gives_the_settings_of_topics_and_clients() {
        let path = file(
            "driver.yaml",
            "name: Kafka\ndriverClass: io.example.Driver\nreplicationFactor: 1\nreset: true\n\
             topicConfig: |\n  min.insync.replicas=1\ncommonConfig: |\n  \
             bootstrap.servers=localhost:9092\nproducerConfig: |\n  acks=all\n  linger.ms=1\n  \
             batch.size=1048576\n  compression.type=lz4\nconsumerConfig: |\n  \
             max.partition.fetch.bytes=10485760\n",
        );
        let options = driver(&path).unwrap();
        fs::remove_file(path).unwrap();
        let load = options.workload(options.pace()).unwrap();
        assert_eq!(options.settings, [("min.insync.replicas".to_owned(), "1".to_owned())]);
        assert_eq!((load.acks, load.idempotent), (-1, true));
        assert_eq!((load.linger.as_millis(), load.records.batch_bytes), (1, 1 << 20));
        assert_eq!(load.records.compression.codec(), Codec::Lz4);
        assert_eq!(load.fetch.partition_bytes_max, 10 << 20);
    }
}
