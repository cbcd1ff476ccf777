//! `millstream inspect`: examines a data directory without modifying it.

mod compaction;
mod contents;
mod directories;
mod plan;
mod segments;
mod share_states;
mod transactions;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use clap::Args;

use self::contents::Contents;
use self::plan::Plan;
use self::segments::{DECOMPRESSED_BYTES_MAX, RecordListing, Scan};
use self::transactions::{TransactionScan, snapshots};
use super::CliError;
use super::json::Json;
use super::output::{print, print_json};
use crate::consensus::METADATA_TOPIC;
use crate::io::FileName;
use crate::log::{FileKind, LEADER_EPOCHS_FILE, parse_file_name};
use crate::metadata::{SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use crate::record::Batch;
use crate::types::{ColdSort as _, Offset, PartitionIndex, TopicPartition, Uuid};

/// Show what a stopped broker has stored, and what its next start would do
///
/// Reads segments, indexes, write-ahead logs and metadata of a data directory, and checks them. Nothing is
/// changed.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream inspect /var/lib/millstream
  millstream inspect /var/lib/millstream --topic visits --partition 3 --records
  millstream inspect /var/lib/millstream --json")]
pub(super) struct InspectArgs {
    /// The data directory; with several log directories, the one with the write-ahead logs
    directory: PathBuf,
    /// Only this topic
    #[arg(long, short = 't', value_name = "NAME")]
    topic: Option<String>,
    /// Only this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// List the records and markers in the segments, and the entries of transaction indexes and
    /// producer snapshots
    #[arg(long)]
    records: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl InspectArgs {
    fn wants(&self, name: &str) -> bool {
        let Some((topic, partition)) = split_name(name) else { return false };
        self.topic.as_ref().is_none_or(|wanted| wanted == topic)
            && self.partition.is_none_or(|wanted| wanted == partition)
    }
}

/// Splits a partition directory's name into topic and partition index.
fn split_name(name: &str) -> Option<(&str, i32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let plain = !topic.is_empty() && partition.bytes().all(|byte| byte.is_ascii_digit());
    if plain { Some((topic, partition.parse().ok()?)) } else { None }
}

/// Prints a report on the data directory.
pub(super) fn run(args: &InspectArgs) -> Result<(), CliError> {
    let root = args
        .directory
        .to_str()
        .ok_or_else(|| failure!("{}: the path is not UTF-8", args.directory.display()))?;
    let contents = Contents::read(&FileName::new(root))?;
    for warning in &contents.warnings {
        eprintln!("millstream: {warning}");
    }
    let mut partitions = Vec::new();
    for (name, found) in partitions_of(&contents) {
        if args.wants(&name) {
            partitions.push(partition(args, &contents, &name, &found)?);
        }
    }
    if partitions.is_empty() && (args.topic.is_some() || args.partition.is_some()) {
        bail!("{root} has no such topic or partition");
    }
    let report = Json::object([
        ("directory", Json::text(root)),
        ("identity", contents.identity()),
        ("log_directories", contents.directories.json()),
        ("warnings", Json::list(contents.warnings.iter().map(Json::text))),
        ("metadata", contents.metadata()),
        ("write_ahead_logs", contents.write_ahead_logs()),
        ("partitions", Json::List(partitions)),
    ]);
    if args.json { print_json(&report) } else { print(report.outline()) }
}

/// A partition found on disk or in the metadata.
#[derive(Default)]
struct Found {
    id: Option<TopicPartition>,
    /// The partition's log directory, or `None` if that directory is missing.
    parent: Option<FileName>,
}

/// Collects the partitions that have a directory, and the local replicas listed in the metadata.
fn partitions_of(contents: &Contents) -> BTreeMap<String, Found> {
    let mut partitions: BTreeMap<String, Found> = BTreeMap::new();
    for directory in contents.directories.found() {
        for name in directory.names.iter().filter(|name| split_name(name).is_some()) {
            let parent = Some(directory.path.clone());
            partitions.insert(name.clone(), Found { id: None, parent });
        }
    }
    for topic in contents.image.iter().flat_map(|image| image.topics()) {
        for (index, state) in (0..).zip(&topic.partitions) {
            // This node has no replica of the partition.
            if state.log_directory == Uuid::ZERO {
                continue;
            }
            let id = TopicPartition { topic: topic.id, partition: PartitionIndex::new(index) };
            let parent = contents.directories.get(state.log_directory);
            let parent = parent.map(|directory| directory.path.clone());
            partitions.insert(format!("{}-{index}", topic.name), Found { id: Some(id), parent });
        }
    }
    partitions
}

fn partition(
    args: &InspectArgs,
    contents: &Contents,
    name: &str,
    Found { id, parent }: &Found,
) -> Result<Json, CliError> {
    let Some(parent) = parent else {
        let fields = [("partition", Json::text(name)), ("log_directory", Json::Null)];
        return Ok(Json::object(fields));
    };
    let directory = PathBuf::from(&**parent).join(name);
    let files = file_lengths(&directory)?;
    let source = id.and_then(|id| contents.sources.partitions.get(&id));
    let plan = Plan::of(source, &files, id.and_then(|id| contents.findings.get(&id)));
    let mut transactions = TransactionScan::new(&directory, &files);
    let (decoder, mut decoded) = (state_decoder(name).filter(|_| args.records), Vec::new());
    let mut visit = |batch: &Batch<'_>| {
        transactions.take(batch);
        decoded.extend(decoder.iter().flat_map(|(_, decode)| decode_states(batch, *decode)));
    };
    let listing = match split_name(name) {
        _ if !args.records => RecordListing::Off,
        Some((METADATA_TOPIC, _)) => RecordListing::Metadata,
        _ => RecordListing::Whole,
    };
    let mut scans = Vec::new();
    for ((base, _), len) in files.iter().filter(|((_, kind), _)| *kind == FileKind::Log) {
        let believed = plan.believed(*base).unwrap_or(*len).min(*len);
        scans.push(Scan::of(&directory, *base, *len, believed, listing, &mut visit)?);
    }
    let records = scans.iter_mut().flat_map(Scan::take_records).collect();
    let topic = id.zip(contents.image.as_ref()).and_then(|(id, image)| image.topic(id.topic));
    let policy = topic.and_then(|topic| topic.settings.get("cleanup.policy"));
    let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
    let record = source.and_then(|source| source.record.as_ref());
    let unsealed = scans.iter().find(|scan| plan.believed(scan.base).is_some()).or(scans.last());
    let unsealed = unsealed.map_or(Offset::ZERO, |scan| scan.base);
    let mut fields = vec![
        ("partition".to_owned(), Json::text(name)),
        ("topic_id".to_owned(), id.map_or(Json::Null, |id| Json::text(id.topic))),
        ("log_directory".to_owned(), Json::text(parent)),
        ("segments".to_owned(), Json::list(scans.iter().map(Scan::json))),
        ("leader_epochs".to_owned(), leader_epochs(&directory)),
        ("compaction".to_owned(), compaction::json(record, is_compacted, &scans)),
        ("transactions".to_owned(), transactions.json(unsealed)),
        ("recovery".to_owned(), plan.json()),
    ];
    if args.records {
        fields.push(("transaction_index".to_owned(), transactions.index_entries()));
        fields.push(("producer_snapshots".to_owned(), snapshots(&directory, &files)));
        fields.extend(decoder.map(|(field, _)| (field.to_owned(), Json::List(decoded))));
        fields.push(("records".to_owned(), Json::List(records)));
    }
    Ok(Json::Object(fields))
}

type DecodeState = fn(&[u8], Option<&[u8]>) -> Option<Vec<(String, Json)>>;

/// Returns one row for each record of a coordinator's batch.
fn decode_states(batch: &Batch<'_>, decode: DecodeState) -> Vec<Json> {
    let mut scratch = Vec::new();
    let records = batch.records(DECOMPRESSED_BYTES_MAX, &mut scratch).into_iter().flatten();
    let fault = || Json::fields([("fault", Json::text("damaged, or of an unknown type"))]);
    let rows = records.map_while(Result::ok).map(|record| {
        let mut row = Json::fields([("offset", record.offset.get().into())]);
        row.extend(decode(record.key.unwrap_or_default(), record.value).unwrap_or_else(fault));
        Json::Object(row)
    });
    rows.collect()
}

/// For a partition that holds a coordinator's state, returns the name of the field for its decoded
/// records, and the decoder.
fn state_decoder(name: &str) -> Option<(&'static str, DecodeState)> {
    match split_name(name)?.0 {
        TRANSACTIONS_TOPIC => Some(("transaction_states", transactions::state)),
        SHARE_STATE_TOPIC => Some(("share_states", share_states::state)),
        _ => None,
    }
}

/// The lengths of a partition's files, keyed by segment base offset and file kind.
type FileLengths = Vec<((Offset, FileKind), u64)>;

fn file_lengths(directory: &std::path::Path) -> Result<FileLengths, CliError> {
    let failed = |error: io::Error| CliError::io(directory.display(), &error);
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(failed)?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        if let Some(key) = name.to_str().and_then(parse_file_name) {
            files.push((key, entry.metadata().map_err(failed)?.len()));
        }
    }
    files.cold_sort_by_key(|((base, _), _)| *base);
    Ok(files)
}

/// Parses Kafka's leader epoch file: a version line, a count line, then one line per epoch with its
/// start offset.
fn leader_epochs(directory: &std::path::Path) -> Json {
    let Ok(text) = fs::read_to_string(directory.join(LEADER_EPOCHS_FILE)) else {
        return Json::Null;
    };
    Json::list(text.lines().skip(2).map(|line| {
        let (epoch, start) = line.split_once(' ').unwrap_or(("damaged", line));
        Json::object([("epoch", Json::text(epoch)), ("start_offset", Json::text(start))])
    }))
}
