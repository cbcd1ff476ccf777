//! Reads unmodified workload and driver files of the OpenMessaging Benchmark.
//!
//! Its forks add fields, so an unknown field is named and not refused. A wrong value is refused.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum as _;

use super::BenchArgs;
use super::options::{LoadOptions, millis, payload_file, seconds};
use super::yaml::{Parsed, YamlNode, unknown};
use crate::cli::produce::{AcksArg, codec};
use crate::cli::{Bootstrap, CliError, text};
use crate::config::{Properties, nearest};
use crate::load::{Keys, Payload, PerSecond, Sizes, bytes};

/// Number of distinct keys that the OpenMessaging Benchmark's producers use.
const KEYS: u32 = 10_000;
const GIB: f64 = (1 << 30) as f64;

/// Reads the fields of a file, and remembers which were read.
struct Fields<'a> {
    root: &'a YamlNode,
    known: Vec<&'static str>,
    remarks: Vec<String>,
}

impl Fields<'_> {
    fn read<T, E: core::fmt::Display>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Parsed<Option<T>> {
        self.known.push(name);
        self.root.get(name).filter(|it| !it.items().is_empty()).map(|it| it.read(parse)).transpose()
    }

    fn number(&mut self, name: &'static str) -> Parsed<f64> {
        let parse = |text: &str| {
            text.parse().ok().filter(|it| (0.0..1e15).contains(it)).ok_or("write a number")
        };
        Ok(self.read(name, parse)?.unwrap_or(0.0))
    }

    /// Reads text in Java's properties format. An error does not show it, since it may hold a password.
    fn properties(&mut self, name: &'static str) -> Parsed<Vec<(String, String)>> {
        let text = self.read(name, str::parse::<String>)?.unwrap_or_default();
        let parsed = Properties::parse(name, &text).map_err(|error| error.to_string())?;
        Ok(parsed.counting().map(|it| (it.name.clone(), it.value.trim().to_owned())).collect())
    }
}

/// Merges the load options. The command line overrides the driver and workload files.
pub(super) fn with_files(
    args: &BenchArgs,
    bootstrap: &mut Bootstrap,
    remarks: &mut Vec<String>,
) -> Result<LoadOptions, CliError> {
    let mut load = args.load.clone();
    if let Some(path) = &args.driver {
        load = load.or(read(path, remarks, |of| driver(of, &mut |it| bootstrap.fall_back_to(it)))?);
    }
    if let Some(path) = &args.workload {
        load = load.or(read(path, remarks, |of| workload(of, path))?);
    }
    Ok(load)
}

fn read(
    path: &Path,
    remarks: &mut Vec<String>,
    convert: impl FnOnce(&mut Fields<'_>) -> Parsed<LoadOptions>,
) -> Result<LoadOptions, CliError> {
    let in_file = |text: String| format!("{}: {text}", path.display());
    let options = YamlNode::parse(&with_defaults(&text::read_file(path)?)).and_then(|root| {
        let mut fields = Fields { root: &root, known: vec!["name"], remarks: Vec::new() };
        let options = convert(&mut fields)?;
        for other in root.entries()?.iter().filter(|it| !fields.known.contains(&&*it.name)) {
            let near = nearest(&other.name, fields.known.iter().copied());
            let hint = near.map_or(String::new(), |it| format!("; did you mean {it}?"));
            fields.remarks.push(other.invalid(format!("not applied{hint}")));
        }
        remarks.extend(fields.remarks.into_iter().map(in_file));
        Ok(options)
    });
    options.map_err(in_file).map_err(CliError::Message)
}

fn workload(of: &mut Fields<'_>, path: &Path) -> Parsed<LoadOptions> {
    let topics = of.read("topics", str::parse::<usize>)?;
    let per_topic =
        |text: &str| text.parse::<usize>().map(|it| it.saturating_mul(topics.unwrap_or(1)));
    let (rate, start) = (of.number("producerRate")?, of.number("producerStartRate")?);
    let steps = (rate - start) / of.number("producerIncrementRate")?;
    let ramp = Duration::try_from_secs_f64(steps * of.number("producerIncrementSeconds")?);
    let ramp = ramp.ok().filter(|_| rate > 0.0);
    let minutes = |text: &str| seconds(&format!("{text}m")).map_err(|_| "write minutes");
    Ok(LoadOptions {
        topics,
        partitions: of.read("partitionsPerTopic", str::parse)?,
        keys: of.read("keyDistributor", |name| match name {
            "NO_KEY" => Ok(Keys::None),
            "KEY_ROUND_ROBIN" => Ok(Keys::RoundRobin(KEYS)),
            "RANDOM_NANO" => Ok(Keys::Random(KEYS)),
            _ => Err(unknown("value", name, &["NO_KEY", "KEY_ROUND_ROBIN", "RANDOM_NANO"])),
        })?,
        record_size: of.read("messageSize", bytes)?.map(Sizes::Fixed),
        payload: payload(of, path)?,
        groups: of.read("subscriptionsPerTopic", str::parse)?,
        producers: of.read("producersPerTopic", per_topic)?,
        consumers: of.read("consumerPerSubscription", per_topic)?,
        // The OpenMessaging Benchmark's "GB" is 2^30 bytes.
        backlog: Some((of.number("consumerBacklogSizeGB")? * GIB) as usize)
            .filter(|bytes| *bytes > 0),
        // A rate of 0 makes the OpenMessaging Benchmark search for the highest rate.
        rate: (rate > 0.0).then_some(PerSecond::Records(rate)),
        ramp,
        ramp_from: ramp.map(|_| PerSecond::Records(start)),
        warm_up: of.read("warmupDurationMinutes", minutes)?,
        duration: of.read("testDurationMinutes", minutes)?,
        ..Default::default()
    })
}

fn truth(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" => Ok(false),
        _ => Err("write true or false".to_owned()),
    }
}

/// Returns the content for record values that the workload asks for. A payload file is looked up
/// relative to the working directory, then relative to the parent of the workload file's directory.
fn payload(of: &mut Fields<'_>, workload: &Path) -> Parsed<Option<Payload>> {
    let file = of.read("payloadFile", str::parse::<PathBuf>)?;
    if of.read("useRandomizedPayloads", truth)? == Some(true) {
        return Ok(Some(Payload::Random(of.number("randomBytesRatio")?)));
    }
    let Some(file) = file else { return Ok(None) };
    let beside = workload.parent().and_then(Path::parent).unwrap_or(Path::new("")).join(&file);
    let found = [&file, &beside].into_iter().find_map(|path| payload_file(path).ok());
    if found.is_none() {
        of.remarks
            .push(format!("the payload file {} does not exist: values are random", file.display()));
    }
    Ok(found)
}

/// `connect_to` gets the file's addresses, and returns whether they are used.
fn driver(of: &mut Fields<'_>, connect_to: &mut dyn FnMut(&str) -> bool) -> Parsed<LoadOptions> {
    let mut options = LoadOptions {
        replication_factor: of.read("replicationFactor", str::parse)?,
        settings: of.properties("topicConfig")?,
        ..Default::default()
    };
    for section in ["commonConfig", "producerConfig", "consumerConfig"] {
        let mut left_out = Vec::new();
        for (name, value) in of.properties(section)? {
            let applied = match name.as_str() {
                "bootstrap.servers" => Ok(connect_to(&value)),
                "max.partition.fetch.bytes" if section == "producerConfig" => Ok(false),
                "max.partition.fetch.bytes" => {
                    bytes(&value).map(|it| options.fetch_bytes = Some(it)).map(|()| true)
                }
                _ if section == "consumerConfig" => Ok(false),
                _ => apply_to_producers(&mut options, &name, &value),
            };
            if !applied.map_err(|error| format!("{section}: {name}={value}: {error}"))? {
                left_out.push(name.escape_debug().to_string());
            }
        }
        if !left_out.is_empty() {
            of.remarks.push(format!("{section}: not applied: {}", left_out.join(", ")));
        }
    }
    Ok(options)
}

/// Returns false if the generator has no such property.
fn apply_to_producers(options: &mut LoadOptions, name: &str, value: &str) -> Result<bool, String> {
    match name {
        "acks" => {
            options.acks = Some(AcksArg::from_str(value, true).map_err(|_| "write 0, 1 or all")?)
        }
        "linger.ms" => options.linger = Some(millis(value)?),
        "batch.size" => options.batch_bytes = Some(bytes(value)?),
        "compression.type" => options.compression = Some(codec(value)?),
        "enable.idempotence" => options.no_idempotence = !truth(value)?,
        "max.in.flight.requests.per.connection" => {
            options.in_flight = Some(value.parse().map_err(|_| "write a number")?);
        }
        _ => return Ok(false),
    }
    Ok(true)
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
    use crate::record::Codec;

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
        let options = read(&path, &mut Vec::new(), |of| workload(of, &path)).unwrap();
        fs::remove_file(path).unwrap();
        let load = options.workload(options.pace()).unwrap();
        assert_eq!((options.topics, options.partitions()), (Some(2), 3));
        assert_eq!((load.producers, load.groups, load.consumers), (6, 2, 2));
        assert_eq!((load.keys, &load.records.sizes), (Keys::RoundRobin(KEYS), &Sizes::Fixed(94)));
        assert_eq!((load.duration, load.backlog_bytes), (Duration::from_secs(900), 2 << 30));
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
        let options = read(&path, &mut Vec::new(), |of| driver(of, &mut |_| true)).unwrap();
        fs::remove_file(path).unwrap();
        let load = options.workload(options.pace()).unwrap();
        assert_eq!(options.settings, [("min.insync.replicas".to_owned(), "1".to_owned())]);
        assert_eq!((load.acks, load.idempotent), (-1, true));
        assert_eq!((load.linger.as_millis(), load.records.batch_bytes), (1, 1 << 20));
        assert_eq!(load.records.compression.codec(), Codec::Lz4);
        assert_eq!(load.fetch.partition_bytes_max, 10 << 20);
    }
}
