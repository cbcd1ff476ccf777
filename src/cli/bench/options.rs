//! Load options, from the command line or from a workload file.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::{ArgValueCandidates, ArgValueCompleter};

use crate::cli::names::complete_topic;
use crate::cli::produce::{AcksArg, codec, codecs};
use crate::cli::{CliError, units};
use crate::client::{Acks, Cluster, SHARE_RECORDS};
use crate::load::transaction_protocol::ProducerProtocol;
use crate::load::{
    FetchShape, GeneratorPart, KEY_BYTES, Keys, Pace, PartitionChoice, Payload, PerSecond, Rate,
    RecordShape, Sizes, Spacing, TransactionShape, Workload, bytes,
};
use crate::record::{Codec, Compression};

const PARTITIONS: i32 = 16;
pub(super) const PRODUCERS: usize = 16;
pub(super) const CONSUMERS: usize = 4;
pub(super) const SECONDS_MAX: f64 = 1e7;
const WARM_UP: Duration = Duration::from_secs(1);

/// Everything may be left out: what Kafka's own clients do by default is the default here too.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Load")]
pub(super) struct LoadOptions {
    /// Records per second, such as 20k, or bytes per second, such as 100MB [default: first as fast as
    /// possible, then half of that]
    #[arg(long, value_name = "RATE")]
    pub(super) rate: Option<PerSecond>,
    /// Run only as fast as possible, without the second part at half of that rate
    #[arg(long, conflicts_with = "rate")]
    pub(super) flat_out: bool,
    /// Arrival of records: evenly spaced, or random like the records of many users
    #[arg(long, value_name = "even|poisson", value_parser = spacing)]
    pub(super) arrivals: Option<Spacing>,
    /// Increase the rate during this many seconds, starting at --ramp-from
    #[arg(long, value_name = "SECONDS", value_parser = seconds, requires = "rate")]
    pub(super) ramp: Option<Duration>,
    /// The rate at the start of the ramp [default: 0]
    #[arg(long, value_name = "RATE", requires = "ramp")]
    pub(super) ramp_from: Option<PerSecond>,
    /// Seconds to measure [default: 5 as fast as possible, 8 at a rate]
    #[arg(long, short, value_name = "SECONDS", value_parser = seconds)]
    pub(super) duration: Option<Duration>,
    /// Seconds to run before measuring [default: 1]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(super) warm_up: Option<Duration>,

    /// Size of a value: 1KiB, 100..2k, normal:1k:200, exponential:1k, or a mix such as
    /// 100=80%,10k=20% [default: 1KiB]
    #[arg(long, short = 's', value_name = "SIZES", help_heading = "Records")]
    pub(super) record_size: Option<Sizes>,
    /// Keys: none, round-robin:COUNT, random:COUNT, or zipf:COUNT[:POWER] for skewed keys
    /// [default: none]
    #[arg(long, value_name = "KEYS", help_heading = "Records")]
    pub(super) keys: Option<Keys>,
    /// Size of a key, at least 8 [default: 8]
    #[arg(long, value_name = "BYTES", value_parser = bytes, requires = "keys", help_heading = "Records")]
    pub(super) key_size: Option<usize>,
    /// A header of each record; may be given several times
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = units::key_and_value, help_heading = "Records")]
    pub(super) headers: Vec<(String, String)>,
    /// Content of values: random, zero, the share of random bytes such as 0.3, or file:PATH
    /// [default: random]
    #[arg(long, value_name = "PAYLOAD", value_parser = payload, help_heading = "Records")]
    pub(super) payload: Option<Payload>,

    /// Number of producers [default: 16]
    #[arg(long, value_name = "N", help_heading = "Producers")]
    pub(super) producers: Option<usize>,
    /// Compression of batches: none, gzip, snappy, lz4 or zstd [default: none]
    #[arg(long, value_name = "CODEC", value_parser = codec, help_heading = "Producers",
        add = ArgValueCandidates::new(codecs))]
    pub(super) compression: Option<Codec>,
    /// Replicas that must have a record before it is acknowledged: 0 for none, 1 for the leader, `all`
    /// for all in-sync replicas [default: all]
    #[arg(long, value_enum, help_heading = "Producers")]
    pub(super) acks: Option<AcksArg>,
    /// Disable idempotence: a batch that is sent again may be stored twice
    #[arg(long, help_heading = "Producers")]
    pub(super) no_idempotence: bool,
    /// Maximum size of a batch [default: 16KiB]
    #[arg(long, value_name = "BYTES", value_parser = bytes, help_heading = "Producers")]
    pub(super) batch_bytes: Option<usize>,
    /// Let this many records, on average, be due together and go to one partition
    #[arg(long, value_name = "N", value_parser = weight, requires = "rate", conflicts_with = "flat_out",
        help_heading = "Producers")]
    pub(super) batch_records: Option<f64>,
    /// Milliseconds a record waits for others to fill its batch; part of the latency [default: 5]
    #[arg(long, value_name = "MS", value_parser = millis, help_heading = "Producers")]
    pub(super) linger: Option<Duration>,
    /// Maximum number of requests in flight for each producer [default: 5]
    #[arg(long, value_name = "N", help_heading = "Producers")]
    pub(super) in_flight: Option<usize>,
    /// Write transactions of N records each, and consume with read_committed
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000),
        help_heading = "Producers")]
    pub(super) transaction_records: Option<u32>,
    /// The transaction protocol: 1 as librdkafka speaks it, or 2 (KIP-890) as the Java client does
    /// [default: the newest that the cluster has enabled]
    #[arg(long, value_name = "1|2", value_parser = protocol, requires = "transaction_records",
        help_heading = "Producers")]
    pub(super) transaction_version: Option<ProducerProtocol>,

    /// Number of consumer groups; 0 for no consumers [default: 1]
    #[arg(long, value_name = "N", help_heading = "Consumers")]
    pub(super) groups: Option<usize>,
    /// Consumers in each group [default: 4]
    #[arg(long, value_name = "N", help_heading = "Consumers")]
    pub(super) consumers: Option<usize>,
    /// Use share groups with N consumers each, which accept every record; several may read one partition
    #[arg(long, value_name = "N", conflicts_with_all = ["consumers", "fetch_bytes"],
        help_heading = "Consumers")]
    pub(super) share_consumers: Option<usize>,
    /// Records that a share consumer asks for in one fetch [default: 500]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..),
        requires = "share_consumers", help_heading = "Consumers")]
    pub(super) share_records: Option<i32>,
    /// Start with the oldest records instead of new ones; without producers, read them repeatedly
    #[arg(long, help_heading = "Consumers")]
    pub(super) from_beginning: bool,
    /// Start consumers when this much data is waiting, such as 2GB, and let them catch up
    #[arg(long, value_name = "BYTES", value_parser = bytes, conflicts_with = "from_beginning",
        help_heading = "Consumers")]
    pub(super) backlog: Option<usize>,
    /// Maximum bytes of a partition in one fetch [default: 1MiB]
    #[arg(long, value_name = "BYTES", value_parser = bytes, help_heading = "Consumers")]
    pub(super) fetch_bytes: Option<usize>,

    /// Use these topics, comma-separated, and keep them [default: new ones, deleted at the end]
    #[arg(long = "topic", short = 't', value_name = "NAME", value_delimiter = ',',
        help_heading = "Topics", add = ArgValueCompleter::new(complete_topic))]
    pub(super) named: Vec<String>,
    /// Number of new topics [default: 1]
    #[arg(long, value_name = "N", conflicts_with = "named", help_heading = "Topics")]
    pub(super) topics: Option<usize>,
    /// Partitions of each new topic [default: 16]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..),
        help_heading = "Topics")]
    pub(super) partitions: Option<i32>,
    /// The relative rate of each partition, such as 5,1,1 [default: all alike]
    #[arg(long, value_name = "WEIGHTS", value_parser = weight, value_delimiter = ',', requires = "rate",
        conflicts_with = "flat_out", help_heading = "Topics")]
    pub(super) partition_weights: Vec<f64>,
    /// Replicas of each new partition [default: one for each broker up to three, or
    /// default.replication.factor if that is set]
    #[arg(long, value_name = "N", help_heading = "Topics")]
    pub(super) replication_factor: Option<i16>,
    /// A setting of new topics, such as ack.durability=memory; may be given several times
    #[arg(long = "set", visible_alias = "config", value_name = "KEY=VALUE",
        value_parser = units::setting, help_heading = "Topics")]
    pub(super) settings: Vec<(String, String)>,

    /// The factor of all rates.
    #[arg(skip)]
    pub(super) scale: Option<f64>,
    /// This generator's partitions of named topics.
    #[arg(skip)]
    pub(super) part: GeneratorPart,
}

pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let units = [
        ("ms", 1e-3),
        ("s", 1.0),
        ("m", 60.0),
        ("min", 60.0),
        ("h", 3_600.0),
        ("d", 86_400.0),
        ("", 1.0),
    ];
    let seconds = units.iter().find_map(|(unit, factor)| {
        Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * factor)
    });
    let seconds =
        seconds.filter(|it| *it <= SECONDS_MAX).and_then(|it| Duration::try_from_secs_f64(it).ok());
    seconds
        .ok_or_else(|| "write seconds, such as 10 or 0.5, or 5m, 2h or 3d; at most 115d".to_owned())
}

pub(super) fn millis(text: &str) -> Result<Duration, String> {
    seconds(&format!("{text}ms"))
        .or_else(|_| seconds(text))
        .map_err(|_| "write milliseconds".to_owned())
}

fn weight(text: &str) -> Result<f64, String> {
    let weight = text.trim().parse().ok().filter(|it| (0.0..=1e12).contains(it));
    weight.ok_or_else(|| "write a number that is not negative".to_owned())
}

fn spacing(text: &str) -> Result<Spacing, String> {
    match text {
        "even" => Ok(Spacing::Even),
        "poisson" => Ok(Spacing::Poisson),
        _ => Err("even or poisson".to_owned()),
    }
}

fn protocol(text: &str) -> Result<ProducerProtocol, String> {
    match text {
        "1" => Ok(ProducerProtocol::V1),
        "2" => Ok(ProducerProtocol::V2),
        _ => Err("1 or 2".to_owned()),
    }
}

fn payload(text: &str) -> Result<Payload, String> {
    if let Some(path) = text.strip_prefix("file:") {
        return payload_file(&PathBuf::from(path));
    }
    match text {
        "random" => Ok(Payload::Random(1.0)),
        "zero" => Ok(Payload::Random(0.0)),
        _ => {
            let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
            share.map(Payload::Random).ok_or("random, zero, 0.0 to 1.0, or file:PATH".to_owned())
        }
    }
}

/// Reads a file whose content is used to fill record values.
pub(super) fn payload_file(path: &PathBuf) -> Result<Payload, String> {
    match std::fs::read(path) {
        Ok(bytes) if bytes.is_empty() => Err(format!("{} is empty", path.display())),
        Ok(bytes) => Ok(Payload::Bytes(bytes.into())),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

impl LoadOptions {
    /// Fills the options that are unset in `self` from `other`.
    pub(super) fn or(mut self, other: Self) -> Self {
        // The last setting with a given name wins, so those of `other` go first.
        self.settings.splice(0..0, other.settings);
        Self {
            rate: self.rate.or(other.rate).filter(|_| !self.flat_out),
            arrivals: self.arrivals.or(other.arrivals),
            ramp: self.ramp.or(other.ramp),
            ramp_from: self.ramp_from.or(other.ramp_from),
            duration: self.duration.or(other.duration),
            warm_up: self.warm_up.or(other.warm_up),
            record_size: self.record_size.or(other.record_size),
            keys: self.keys.or(other.keys),
            payload: self.payload.or(other.payload),
            producers: self.producers.or(other.producers),
            compression: self.compression.or(other.compression),
            acks: self.acks.or(other.acks),
            batch_bytes: self.batch_bytes.or(other.batch_bytes),
            linger: self.linger.or(other.linger),
            in_flight: self.in_flight.or(other.in_flight),
            transaction_records: self.transaction_records.or(other.transaction_records),
            transaction_version: self.transaction_version.or(other.transaction_version),
            groups: self.groups.or(other.groups),
            consumers: self.consumers.or(other.consumers),
            backlog: self.backlog.or(other.backlog),
            fetch_bytes: self.fetch_bytes.or(other.fetch_bytes),
            named: if self.named.is_empty() { other.named } else { self.named },
            topics: self.topics.or(other.topics),
            partitions: self.partitions.or(other.partitions),
            replication_factor: self.replication_factor.or(other.replication_factor),
            no_idempotence: self.no_idempotence || other.no_idempotence,
            from_beginning: self.from_beginning || other.from_beginning,
            ..self
        }
    }

    /// Selects the cluster's newest transaction protocol, unless the user chose one.
    ///
    /// # Errors
    ///
    /// Fails if no broker responds or the cluster has not enabled the chosen protocol.
    pub(super) fn choose_protocol(&mut self, cluster: &mut Cluster) -> Result<(), CliError> {
        if self.transaction_records.is_none() {
            return Ok(());
        }
        cluster.brokers()?;
        let newest = cluster.transaction_protocol();
        if *self.transaction_version.get_or_insert(newest) > newest {
            bail!("the cluster's transaction.version is below 2: use --transaction-version 1");
        }
        Ok(())
    }

    pub(super) fn partitions(&self) -> i32 {
        let weighted = Some(self.partition_weights.len() as i32).filter(|count| *count > 0);
        self.partitions.or(weighted).unwrap_or(PARTITIONS)
    }

    pub(super) fn topic_count(&self) -> usize {
        if self.named.is_empty() { self.topics.unwrap_or(1).max(1) } else { self.named.len() }
    }

    pub(super) fn consumes(&self) -> bool {
        ![self.groups, self.share_consumers.or(self.consumers)].contains(&Some(0))
    }

    pub(super) fn scale(&self) -> f64 {
        self.scale.unwrap_or(1.0)
    }

    pub(super) fn records(&self) -> RecordShape {
        let usual = RecordShape::default();
        RecordShape {
            sizes: self.record_size.clone().unwrap_or(usual.sizes),
            payload: self.payload.clone().unwrap_or(usual.payload),
            keyed: self.keyed(),
            key_bytes: self.key_size.unwrap_or(usual.key_bytes),
            headers: self.headers.clone(),
            batch_bytes: self.batch_bytes.unwrap_or(usual.batch_bytes),
            compression: Compression::new(self.compression.unwrap_or(Codec::None)),
        }
    }

    fn check_ranges(&self) -> Result<(), CliError> {
        let (weights, partitions) = (&self.partition_weights, self.partitions());
        if !weights.is_empty() && weights.len() != partitions as usize {
            bail!("--partition-weights has {} numbers for {partitions} partitions", weights.len());
        }
        if self.scale() > 0.0 && !weights.is_empty() && weights.iter().all(|it| *it == 0.0) {
            bail!("--partition-weights are all 0");
        }
        if self.key_size.is_some_and(|it| !(KEY_BYTES..=1 << 20).contains(&it)) {
            bail!("--key-size must be from {KEY_BYTES} to 1MiB");
        }
        if self.batch_records.is_some_and(|it| !(1.0..=1e6).contains(&it)) {
            bail!("--batch-records must be from 1 to 1000000");
        }
        Ok(())
    }

    /// Returns the pace given by `--rate` and the ramp options.
    pub(super) fn pace(&self) -> Pace {
        let Some(rate) = self.rate else { return Pace::Unlimited };
        let record_bytes = self.records().record_bytes();
        let to = rate.records(record_bytes);
        let ramp = self.ramp.unwrap_or_default();
        let from = self.ramp_from.map_or(0.0, |rate| rate.records(record_bytes));
        Pace::Rate(
            Rate {
                from: if ramp.is_zero() { to } else { from },
                to,
                ramp,
                spacing: self.spacing(),
            }
            .scaled(self.scale()),
        )
    }

    pub(super) fn spacing(&self) -> Spacing {
        self.arrivals.unwrap_or(Spacing::Even)
    }

    fn keyed(&self) -> bool {
        self.keys.is_some_and(|keys| keys != Keys::None)
    }

    /// Builds the workload for `pace`, with defaults for unset options.
    ///
    /// # Errors
    ///
    /// Fails if options contradict each other.
    pub(super) fn workload(&self, pace: Pace) -> Result<Workload, CliError> {
        self.check_ranges()?;
        let acks = self.acks.map_or(Acks::All, Acks::from);
        let producers = self.producers.unwrap_or(PRODUCERS);
        let groups = self.groups.unwrap_or(1);
        let consumers = self.share_consumers.or(self.consumers).unwrap_or(CONSUMERS);
        if producers == 0 && groups * consumers == 0 {
            bail!("there is nothing to do: --producers and --groups or --consumers are 0");
        }
        // Kafka allows idempotence only with acks=all.
        let idempotent = acks == Acks::All && !self.no_idempotence;
        if self.transaction_records.is_some() && !idempotent {
            bail!("transactions need --acks all and idempotence");
        }
        let fetch_bytes = self.fetch_bytes.map(|bytes| bytes as i32);
        let fetch = FetchShape::default();
        let seconds = if pace == Pace::Unlimited { 5 } else { 8 };
        Ok(Workload {
            pace,
            records: self.records(),
            partitions: PartitionChoice {
                weights: self.partition_weights.clone(),
                part: self.part,
            },
            batch_records: self.batch_records,
            phases: Vec::new(),
            keys: self.keys.unwrap_or(Keys::None),
            producers,
            acks: acks.wire(),
            idempotent,
            transactions: self.transaction_records.map(|records| TransactionShape {
                records: records as usize,
                protocol: self.transaction_version.unwrap_or(ProducerProtocol::V1),
            }),
            linger: self.linger.unwrap_or(Duration::from_millis(5)),
            in_flight_max: self.in_flight.unwrap_or(5),
            delivery_timeout: Duration::from_secs(120),
            groups: if consumers == 0 { 0 } else { groups },
            consumers,
            fetch: FetchShape {
                partition_bytes_max: fetch_bytes.unwrap_or(fetch.partition_bytes_max),
                ..fetch
            },
            share_records: self
                .share_consumers
                .filter(|it| *it > 0)
                .map(|_| self.share_records.unwrap_or(SHARE_RECORDS)),
            from_beginning: self.from_beginning,
            backlog_bytes: self.backlog.unwrap_or(0) as u64,
            warm_up: self.warm_up.unwrap_or(WARM_UP),
            duration: self.duration.unwrap_or(Duration::from_secs(seconds)),
        })
    }
}
