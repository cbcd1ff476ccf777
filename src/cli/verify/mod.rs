//! `millstream verify`.

mod journal;
mod pace;
mod readers;
mod sharing;
mod transactions;
mod writers;

use core::time::Duration;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use clap::Args;
use clap_complete::engine::ArgValueCandidates;

use self::journal::Journal;
use self::pace::{GAP_MIN, ProduceGaps, WritePace};
use self::readers::{FOLLOWER, Reader};
use self::writers::{Progress, Shape};
use super::cluster::verdict_json;
use super::failure::conclude;
use super::json::Json;
use super::output::{print, print_json};
use super::produce::{codec, codecs};
use super::signals::Signals;
use super::{CliError, ReportArgs, units};
use crate::client::admin::{NewTopic, create_topic, delete_topic, exists_despite};
use crate::client::transactions::fence;
use crate::client::{ClientError, Cluster, Patience, TopicInfo};
use crate::load::bytes;
use crate::protocol::ErrorCode;
use crate::record::{Codec, Compression};
use crate::verdict::Verdict;
use crate::verification::Finding;

/// Maximum number of findings per reader in the text output. The JSON output lists more.
const SHOWN_MAX: usize = 20;

/// Check that a cluster loses, duplicates, changes and reorders no records
///
/// Writes numbered records, reads them while they are written and once more afterwards, and reports each
/// record that is lost, duplicated, changed or out of order. A consumer group reads them too while its
/// members join and leave. You may kill and restart brokers during the run: it also reports how long
/// producers had to wait. Ctrl-C ends the writing early.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream verify
  millstream verify --transactions
  millstream verify --share-consumers 4
  millstream verify --duration 600 --journal written.json     then cut the power
  millstream verify --again written.json                      once the broker is back

The exit code is 3 if a record is wrong. The topic is kept in that case, and always with --journal.
It is 1 if the run could not be judged: no record was acknowledged, or a writer or a reader gave up.")]
pub(super) struct VerifyArgs {
    /// Use this topic and keep it [default: a new one, deleted at the end]
    #[arg(long, short = 't', value_name = "NAME")]
    topic: Option<String>,
    /// Partitions of the new topic
    #[arg(long, short, value_name = "N", default_value_t = 6,
        value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Replicas of the new topic [default: 3, or as many as there are brokers]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Records per second of all producers together [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// A setting of the new topic, such as segment.bytes=1048576; may be given several times
    #[arg(long = "set", visible_alias = "config", value_name = "KEY=VALUE", value_parser = units::setting)]
    settings: Vec<(String, String)>,
    /// Write for this many seconds
    #[arg(long, short, value_name = "SECONDS", default_value_t = 10)]
    duration: u64,
    /// Number of producers; each writes to one partition
    #[arg(long, value_name = "N", default_value_t = 6,
        value_parser = clap::value_parser!(u32).range(1..=10_000))]
    producers: u32,
    /// Write transactions over two partitions, abort a quarter of them, and read with read_committed.
    /// Also reports aborted records that are read, and transactions that are committed in part or never end
    #[arg(long, conflicts_with = "again")]
    transactions: bool,
    /// Maximum size of a value
    #[arg(long, short = 's', value_name = "BYTES", default_value = "1KiB", value_parser = bytes)]
    record_size: usize,
    /// Size of a batch
    #[arg(long, value_name = "BYTES", default_value = "16KiB", value_parser = bytes)]
    batch_bytes: usize,
    /// Compression of batches: none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec,
        add = ArgValueCandidates::new(codecs))]
    compression: Codec,
    /// Members of the consumer group; the first one stays, the others join and leave
    #[arg(long, value_name = "N", default_value_t = 2)]
    members: usize,
    /// Also read with a share group of N consumers, and report records that come again after their
    /// acceptance was confirmed
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "again")]
    share_consumers: usize,
    /// Save to this file, every second, what is acknowledged
    #[arg(long, value_name = "FILE", conflicts_with = "again")]
    journal: Option<PathBuf>,
    /// Write nothing, and check the records of the run that saved this file with --journal
    #[arg(long, value_name = "FILE")]
    again: Option<PathBuf>,
    #[command(flatten)]
    report: ReportArgs,
}

/// The result of one reader.
struct ReaderResult {
    /// Label of the reader in the output, such as "afterwards".
    reading: &'static str,
    records: u64,
    findings: Vec<Finding>,
    findings_count: usize,
}

impl ReaderResult {
    /// Drops the findings that a broker's silence explains as well as a loss does.
    fn keep_certain(&mut self) {
        let reads_in_order = self.reading == FOLLOWER;
        self.findings.retain(|finding| match finding {
            Finding::Lost { before, .. } => reads_in_order && before.is_some(),
            other => !matches!(other, Finding::Torn { .. }),
        });
        self.findings_count = self.findings.len();
    }
}

/// The evidence of a run, as far as the run has come.
#[derive(Default)]
struct RunEvidence {
    journal: Journal,
    waits: ProduceGaps,
    verdicts: Vec<ReaderResult>,
    doubts: Vec<String>,
}

/// Writes records, reads them back and reports any discrepancies.
pub(super) fn run(args: &VerifyArgs) -> Result<(), CliError> {
    let mut cluster = args.report.bootstrap.patient_cluster()?;
    cluster.set_read_committed(args.transactions);
    let mut evidence = RunEvidence::default();
    if let Err(error) = gather(args, &mut cluster, &mut evidence) {
        evidence.doubts.insert(0, error.to_string());
        evidence.verdicts.iter_mut().for_each(ReaderResult::keep_certain);
        evidence.verdicts.retain(|it| it.findings_count > 0);
    }
    evidence.doubts.dedup();
    let has_failed = evidence.verdicts.iter().any(|it| it.findings_count > 0);
    let is_temporary = args.again.is_none() && args.topic.is_none() && args.journal.is_none();
    let deletes = is_temporary && !has_failed && evidence.doubts.is_empty();
    if evidence.journal.acknowledged() == 0 && evidence.doubts.is_empty() {
        evidence.doubts.push("no record was acknowledged".to_owned());
    }
    let printed = tell(args, &evidence, Verdict::of(has_failed, &evidence.doubts));
    if deletes {
        let gone = ErrorCode::UnknownTopicOrPartition;
        remove(cluster.timeout(), gone, || delete_topic(&mut cluster, &evidence.journal.topic))?;
    }
    conclude(has_failed, &evidence.doubts, printed)
}

fn gather(
    args: &VerifyArgs,
    cluster: &mut Cluster,
    evidence: &mut RunEvidence,
) -> Result<(), CliError> {
    match &args.again {
        Some(path) => evidence.journal = Journal::read(path)?,
        None => write(args, cluster, evidence)?,
    }
    let (journal, timeout) = (&evidence.journal, cluster.timeout());
    // The journal of a run that ended before it had a topic.
    if journal.producers.is_empty() {
        return Ok(());
    }
    let topic = cluster.await_topic(&journal.topic, false, Patience::new(timeout))?;
    // Abort any transactions that an interrupted run left open: they would hide later records.
    for producer in journal.transactional() {
        cluster.set_read_committed(true);
        fence(cluster, &transactions::options(journal.run, producer))?;
    }
    let reader = Reader { cluster: cluster.apart(), topic, run: journal.run, timeout };
    evidence.verdicts.push(reader.read_to_the_end(&journal.producers)?);
    Ok(())
}

/// Writes for `--duration` while concurrent readers check the records.
fn write(
    args: &VerifyArgs,
    cluster: &mut Cluster,
    evidence: &mut RunEvidence,
) -> Result<(), CliError> {
    let timeout = cluster.timeout();
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let run = since.as_nanos() as u64;
    if let Some(path) = &args.journal {
        // Never replace an existing file. It may be a journal that still needs checking, or a
        // device such as /dev/null, which root could replace by accident.
        if path.exists() {
            let path = path.display();
            bail!("{path} exists already: check its records with --again, or name another file");
        }
        // Write an empty journal now, to fail early if the file is not writable.
        Journal { topic: String::new(), run, producers: BTreeMap::new() }.write(path)?;
    }
    let topic = prepare(args, cluster, run)?;
    eprintln!("writing to topic {}", topic.name);
    let progress = Arc::new(Progress::new(&topic, run, args.producers, args.transactions)?);
    let reader = || Reader { cluster: cluster.apart(), topic: topic.clone(), run, timeout };
    let queue = reader().queue(args.share_consumers, &progress)?;
    let follower = reader().follow(Arc::clone(&progress))?;
    let members = reader().share(args.members, &progress)?;
    let shape = Shape {
        value_bytes: args.record_size,
        batch_bytes: args.batch_bytes,
        compression: Compression::new(args.compression),
        timeout,
    };
    let until = Instant::now() + Duration::from_secs(args.duration);
    let pace = WritePace {
        until,
        first_record_until: until
            .checked_add(timeout)
            .filter(|_| args.duration > 0)
            .unwrap_or(until),
        signals: Signals::register()?,
        per_record: args.rate.map(|rate| Duration::from_secs(args.producers.into()) / rate),
        gaps: Mutex::default(),
    };
    let written = progress.write(cluster, shape, &pace, args.journal.as_deref());
    // Join the readers before returning a write error. They stop on their own either way.
    for reader in [Some(follower), members, queue].into_iter().flatten() {
        match reader() {
            Ok(result) => evidence.verdicts.push(result),
            Err(error) => evidence.doubts.push(error.to_string()),
        }
    }
    evidence.journal = progress.journal();
    evidence.waits = pace.gaps.into_inner().unwrap_or_else(PoisonError::into_inner);
    written.map(drop)
}

/// Calls `delete` until it succeeds or `timeout` passes. The error code `gone` ("not found") counts
/// as success, since an earlier attempt whose response was lost may have succeeded.
fn remove(
    timeout: Duration,
    gone: ErrorCode,
    mut delete: impl FnMut() -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    Patience::new(timeout).retry(|| match delete() {
        Err(error) if error.code() == Some(gone) => Ok(()),
        deleted => deleted,
    })
}

fn prepare(args: &VerifyArgs, cluster: &mut Cluster, run: u64) -> Result<TopicInfo, ClientError> {
    let name = args.topic.clone().unwrap_or_else(|| format!("millstream-verify-{run:x}"));
    let new = NewTopic {
        name: &name,
        partitions: Some(args.partitions),
        replication_factor: args
            .replication_factor
            .or(Some(cluster.brokers()?.len().clamp(1, 3) as i16)),
        settings: &args.settings,
    };
    match create_topic(cluster, &new) {
        Err(error) if args.topic.is_some() && exists_despite(cluster, &name, &error) => {}
        created => created?,
    }
    cluster.await_topic(&name, false, cluster.patience())
}

fn tell(args: &VerifyArgs, evidence: &RunEvidence, verdict: Verdict) -> Result<(), CliError> {
    let RunEvidence { journal, waits, verdicts, doubts } = evidence;
    let acknowledged = journal.acknowledged();
    if args.report.json {
        let verdicts = verdicts.iter().map(|verdict| {
            Json::object([
                ("reading", Json::text(verdict.reading)),
                ("records", verdict.records.into()),
                ("findings_count", (verdict.findings_count as u64).into()),
                ("findings", Json::List(verdict.findings.iter().map(Json::text).collect())),
            ])
        });
        let gaps = waits.gaps.iter().map(|(at, length)| {
            Json::object([
                ("at_millis", at.get().into()),
                ("seconds", Json::Real(length.as_secs_f64())),
            ])
        });
        return print_json(&Json::object([
            ("topic", Json::text(&journal.topic)),
            ("acknowledged", acknowledged.into()),
            ("longest_gap_seconds", Json::Real(waits.longest.as_secs_f64())),
            ("gaps", Json::list(gaps)),
            ("verdicts", Json::List(verdicts.collect())),
            ("verdict", verdict_json(verdict)),
            ("unknown", Json::list(doubts.iter().map(Json::text))),
        ]));
    }
    if acknowledged == 0 && verdict == Verdict::Unknown {
        return Ok(());
    }
    let mut text = format!("{} acknowledged\n", units::count(acknowledged, "record"));
    if args.again.is_none() {
        let [longest, least] = [waits.longest, GAP_MIN].map(units::duration);
        let count = waits.gaps.len();
        text += &format!("produce gaps: longest {longest}, {count} of {least} or more\n");
    }
    for ReaderResult { reading, records, findings, findings_count } in verdicts {
        let what = match findings_count {
            0 => "no errors".to_owned(),
            count => units::count(*count as u64, "error"),
        };
        text += &format!("{reading}: {} read, {what}\n", units::count(*records, "record"));
        findings.iter().take(SHOWN_MAX).for_each(|finding| text += &format!("  {finding}\n"));
        if *findings_count > SHOWN_MAX {
            text += &format!("  and {} more\n", findings_count - SHOWN_MAX);
        }
    }
    if verdict == Verdict::Failed {
        doubts.iter().for_each(|doubt| text += &format!("not checked: {doubt}\n"));
    }
    print(text)
}
