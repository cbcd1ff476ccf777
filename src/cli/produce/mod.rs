//! `millstream produce`.

use std::io::BufRead;
use std::path::PathBuf;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};

use self::encoding::{EncodingArgs, SchemaEncoder};
use self::input::{Input, Piece, ReadAs};
use self::transaction::{ProduceTransactionArgs, abort};
use super::escapes::Separator;
use super::names::TopicArg;
use super::signals::Signals;
use super::{Bootstrap, CliError, timestamp, units};
use crate::client::{Acks, OutgoingRecord, Producer, ProducerOptions, Sent};
use crate::record::{Codec, Compression, Header};
use crate::registry::client::RecordPart;

mod encoding;
mod input;
mod returns;
mod transaction;

/// Upper limit on a buffered input record, far above any size that a broker accepts.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// Write records to a topic, from standard input or a file
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  echo hello | millstream produce greetings
  millstream produce visits --file visits.csv --key-separator ,
  echo Ann | millstream produce users --key 17
  millstream produce orders --file orders.txt --transactional-id import
  millstream produce orders --file orders.jsonl --encode
  apt-cache dumpavail | millstream produce packages --separator '\\n\\n' --key-prefix 'Package: '")]
pub(super) struct ProduceArgs {
    #[command(flatten)]
    topic: TopicArg,
    /// Read this file instead of standard input
    #[arg(long, short)]
    file: Option<PathBuf>,
    /// What ends a record. Here and below, \n, \t, \r, \0, \\ and \xHH stand for bytes
    #[arg(long, value_name = "TEXT", default_value = "\\n")]
    separator: Separator,
    /// How to read the input. Without this option bytes stay as they are, but UTF-16 is refused,
    /// Windows line ends are reported, and \r ends the lines of a text that has no \n
    #[arg(long, value_enum)]
    read_as: Option<ReadAs>,
    /// The key of every record
    #[arg(long, short, value_name = "TEXT", conflicts_with_all = ["key_separator", "key_prefix"])]
    key: Option<String>,
    /// What separates the key of a record from its value
    #[arg(long, value_name = "TEXT", conflicts_with = "key_prefix")]
    key_separator: Option<Separator>,
    /// Take the key from the first line of the record that starts with this text: it is the rest of
    /// that line. The value is the whole record
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<Separator>,
    /// A header for every record; may be given several times
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = crate::cli::units::key_and_value)]
    headers: Vec<(String, String)>,
    /// Compression of batches: none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC", default_value = "none", value_parser = codec,
        add = ArgValueCandidates::new(codecs))]
    compression: Codec,
    /// Replicas that must have a record before it is acknowledged: 0 for none, 1 for the leader, `all`
    /// for all in-sync replicas. Only `all` never writes a record twice
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// Write only to this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// Bytes of a batch before compression
    #[arg(long, value_name = "N", default_value_t = 512 << 10)]
    batch_bytes: usize,
    #[command(flatten)]
    transaction: ProduceTransactionArgs,
    #[command(flatten)]
    encoding: EncodingArgs,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

impl ProduceArgs {
    /// Values to encode are JSON, so the input is read as text by default.
    fn read_as(&self) -> Option<ReadAs> {
        self.read_as.or(self.encoding.covers(RecordPart::Value).then_some(ReadAs::Text))
    }

    /// Returns the record separator. `--read-as text` converts `\r\n` to `\n` in the input, so the
    /// same conversion is applied to the separator.
    fn separator(&self) -> Vec<u8> {
        let Separator(separator) = &self.separator;
        if self.read_as() != Some(ReadAs::Text) {
            return separator.clone();
        }
        let is_return = |at: usize| separator[at..].starts_with(b"\r\n");
        (0..separator.len()).filter(|at| !is_return(*at)).map(|at| separator[at]).collect()
    }
}

/// When a record counts as written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum AcksArg {
    #[value(name = "0")]
    None,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

impl From<AcksArg> for Acks {
    fn from(acks: AcksArg) -> Self {
        match acks {
            AcksArg::None => Self::None,
            AcksArg::Leader => Self::Leader,
            AcksArg::All => Self::All,
        }
    }
}

/// Returns the codec names for shell completion.
pub(super) fn codecs() -> Vec<CompletionCandidate> {
    ["none", "gzip", "snappy", "lz4", "zstd"].map(CompletionCandidate::new).into()
}

/// Parses a codec name.
pub(super) fn codec(name: &str) -> Result<Codec, String> {
    Codec::from_name(name).ok_or_else(|| "one of none, gzip, snappy, lz4, zstd".to_owned())
}

/// Produces all records of the input.
pub(super) fn run(args: &ProduceArgs) -> Result<(), CliError> {
    let start = Instant::now();
    let has_keys = args.key.is_some() || args.key_separator.is_some() || args.key_prefix.is_some();
    if args.encoding.covers(RecordPart::Key) && !has_keys {
        bail!("there are no keys to encode: add --key or --key-separator");
    }
    let mut input = Input::open(args.file.as_deref(), args.read_as(), &args.separator.0)?;
    if args.file.is_some() {
        // Check the file first, so that unreadable input does not create the topic.
        input.begin()?;
    }
    let mut cluster = args.bootstrap.patient_cluster()?;
    let encoder = args.encoding.encoder(args.topic.name(), &args.bootstrap, &mut cluster)?;
    let options = ProducerOptions {
        acks: args.acks.into(),
        compression: Compression::new(args.compression),
        timeout: cluster.timeout(),
        batch_bytes: args.batch_bytes,
        partition: args.partition,
        seed: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_nanos() as u64),
    };
    let (topic, transaction) = (args.topic.name(), args.transaction.options());
    let mut producer = match &transaction {
        Some(transaction) => Producer::transactional(cluster, topic, options, transaction)?,
        None => Producer::new(cluster, topic, options)?,
    };
    let sent = match (produce(args, encoder.as_ref(), &mut input, &mut producer), transaction) {
        (Ok(sent), _) => sent,
        (Err(error), Some(transaction)) => return Err(abort(producer, &transaction.id, &error)),
        (Err(error), None) => return Err(failed(&error, producer.sent())),
    };
    eprintln!(
        "produced {}, {} in {:.3} s",
        units::count(sent.records, "record"),
        units::count(sent.bytes, "byte"),
        start.elapsed().as_secs_f64()
    );
    Ok(())
}

/// Adds the number of acknowledged records to the error, so that the user can resend the rest.
fn failed(error: &CliError, sent: Sent) -> CliError {
    let Sent { records, bytes } = sent;
    let (records, bytes) = (units::count(records, "record"), units::count(bytes, "byte"));
    failure!("{error} (acknowledged before that: {records}, {bytes})")
}

fn produce(
    args: &ProduceArgs,
    encoder: Option<&SchemaEncoder>,
    input: &mut Input,
    producer: &mut Producer,
) -> Result<Sent, CliError> {
    let headers: Vec<Header<'_>> = args
        .headers
        .iter()
        .map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) })
        .collect();
    let separator = args.separator();
    let mut splitter = Splitter::new(&separator);
    let (mut number, mut appended) = (0, 0);
    let skips_blank_lines = args.encoding.covers(RecordPart::Value);
    let mut append = |record: &[u8], producer: &mut Producer| {
        number += 1;
        if skips_blank_lines && record.trim_ascii().is_empty() {
            return Ok(());
        }
        let (key, value) = match key_of(args, record) {
            Ok(parts) => parts,
            // Files often end in empty lines, which have neither a key nor a value.
            Err(_) if record.trim_ascii().is_empty() => return Ok(()),
            Err(what) => {
                bail!("record {number} of the input has no {what}");
            }
        };
        let timestamp = timestamp::now();
        let encoded = encoder.map(|it| it.encode(key, value));
        let (key, value) = match &encoded {
            None => (key, Some(value)),
            Some(Ok([key, value])) => (key.as_deref(), value.as_deref()),
            Some(Err(problem)) => {
                // With all earlier records written, the user can resume at this one.
                if args.transaction.options().is_none() {
                    producer.finish()?;
                }
                bail!("record {number} of the input: {problem}");
            }
        };
        producer.append(&OutgoingRecord { key, value, headers: &headers, timestamp })?;
        appended += 1;
        if args.transaction.commits_after(appended) {
            producer.end_transaction(true)?;
        }
        Ok::<(), CliError>(())
    };
    input.begin()?;
    let signals = args.transaction.options().map(|_| Signals::register()).transpose()?;
    loop {
        let piece = input.next()?;
        // Ctrl-C also kills the process that feeds stdin. That EOF must not commit the transaction.
        if signals.as_ref().is_some_and(Signals::asked_to_end) {
            bail!("interrupted");
        }
        match piece {
            Piece::Bytes(bytes) => splitter.push(&bytes),
            Piece::Pause => producer.flush()?,
            Piece::End => break,
        }
        while let Some(record) = splitter.next() {
            append(record, producer)?;
        }
        if splitter.rest().len() > RECORD_BYTES_MAX {
            bail!("a record is larger than 1 GiB: is --separator right?");
        }
    }
    if !splitter.rest().is_empty() {
        append(splitter.rest(), producer)?;
    }
    Ok(producer.finish()?)
}

/// Splits a record into its optional key and its value. The error names the part that is missing.
fn key_of<'a>(
    args: &'a ProduceArgs,
    record: &'a [u8],
) -> Result<(Option<&'a [u8]>, &'a [u8]), String> {
    if let Some(key) = &args.key {
        return Ok((Some(key.as_bytes()), record));
    }
    if let Some(Separator(separator)) = &args.key_separator {
        let at = find(record, separator).ok_or("key separator")?;
        return Ok((Some(&record[..at]), &record[at + separator.len()..]));
    }
    if let Some(Separator(prefix)) = &args.key_prefix {
        let mut lines = record.split(|byte| *byte == b'\n');
        let key = lines.find_map(|line| line.strip_prefix(&prefix[..]));
        let missing = || format!("line that starts with {:?}", String::from_utf8_lossy(prefix));
        return Ok((Some(key.ok_or_else(missing)?), record));
    }
    Ok((None, record))
}

/// Splits a byte stream into records.
#[derive(Debug)]
struct Splitter<'s> {
    separator: &'s [u8],
    bytes: Vec<u8>,
    /// Position in `bytes` of the next record.
    start: usize,
    /// Position where the search resumes. No separator starts between `start` and here.
    searched: usize,
}

impl<'s> Splitter<'s> {
    fn new(separator: &'s [u8]) -> Self {
        Self { separator, bytes: Vec::new(), start: 0, searched: 0 }
    }

    fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.start);
        self.searched -= self.start;
        self.start = 0;
        self.bytes.extend_from_slice(bytes);
    }

    fn next(&mut self) -> Option<&[u8]> {
        let Some(found) = find(&self.bytes[self.searched..], self.separator) else {
            let tail = self.separator.len() - 1;
            self.searched = self.searched.max(self.bytes.len().saturating_sub(tail));
            return None;
        };
        let record = self.start..self.searched + found;
        self.start = record.end + self.separator.len();
        self.searched = self.start;
        Some(&self.bytes[record])
    }

    /// Returns the bytes after the last separator.
    fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    let first = *wanted.first()?;
    let mut rest = bytes;
    // Unlike an iterator, `skip_until` looks at several bytes at once.
    while rest.skip_until(first).ok()? > 0 {
        let at = bytes.len() - rest.len() - 1;
        if bytes[at..].starts_with(wanted) {
            return Some(at);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(input: &[u8], separator: &[u8], step: usize) -> Vec<Vec<u8>> {
        let mut splitter = Splitter::new(separator);
        let mut records = Vec::new();
        for chunk in input.chunks(step) {
            splitter.push(chunk);
            while let Some(record) = splitter.next() {
                records.push(record.to_vec());
            }
        }
        if !splitter.rest().is_empty() {
            records.push(splitter.rest().to_vec());
        }
        records
    }

    #[test]
    fn records_do_not_depend_on_how_the_input_arrives() {
        let input = b"one\n\ntwo\nlines\n\n\n\nfour\n";
        for step in 1..=input.len() {
            let expected: [&[u8]; 4] = [b"one", b"two\nlines", b"", b"four\n"];
            assert_eq!(records(input, b"\n\n", step), expected, "{step}");
            let expected: [&[u8]; 8] = [b"one", b"", b"two", b"lines", b"", b"", b"", b"four"];
            assert_eq!(records(input, b"\n", step), expected, "{step}");
            assert_eq!(records(input, b"none", step), [&input[..]], "{step}");
        }
    }

    #[test]
    fn an_overlapping_separator_is_found() {
        assert_eq!(find(b"aaab", b"aab"), Some(1));
        assert_eq!(find(b"aaa", b"ab"), None);
        assert_eq!(find(b"", b"a"), None);
    }
}
