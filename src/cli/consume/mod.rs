//! `millstream consume`.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write as _};

use clap::Args;

use self::decoding::{DecodedPart, DecodingArgs, SchemaDecoder};
use self::filter::RecordFilterArgs;
use self::template::Template;
use super::escapes::{Separator, unescape};
use super::failure::unless_incomplete;
use super::from::From;
use super::isolation::IsolationArg;
use super::json::Json;
use super::names::{TopicsArg, complete_group, nearest_group};
use super::signals::Signals;
use super::topics::check_partitions;
use super::{Bootstrap, CliError};
use crate::client::{
    ClientError, Cluster, Fetcher, Flow, IndexedPartition, Member, OffsetAt, Patience, Progress,
    Span, TopicInfo, grouped, groups, offsets, offsets_of_topics, share_groups,
};
use crate::load::AcknowledgeType;
use crate::record::Record;
use crate::types::Offset;

mod decoding;
mod filter;
mod share;
mod template;

/// Maximum time that a broker holds a fetch while it waits for new records.
const WAIT: Duration = Duration::from_millis(500);
const OUTPUT_BYTES: usize = 256 << 10;

/// Print the records of topics
///
/// Stops at the end of what is there now, unless --follow is given. If records are deleted or truncated
/// before it has read them, it prints the rest and exits with code 1.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream consume packages --max 3
  millstream consume visits --from -10
  millstream consume orders --isolation read_committed
  millstream consume visits --from 2026-01-31T12:00:00Z --format json
  millstream consume visits --follow --from end --format '%T %p/%o %k: %v\\n'
  millstream consume 'visits-*' clicks --follow --format '%n: %v\\n'
  millstream consume orders --decode --where customer.city=Oslo
  millstream consume visits --group counters --follow
  millstream consume jobs --share-group workers --from beginning --follow
  millstream consume jobs --share-group workers --max 1 --reject")]
pub(super) struct ConsumeArgs {
    #[command(flatten)]
    topics: TopicsArg,
    /// Read only this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// Read as a member of this group: share partitions with its other members, start where the group
    /// stopped, and commit progress; --from applies only where nothing is committed yet
    #[arg(long, short, value_name = "GROUP", conflicts_with = "partition",
        add = clap_complete::engine::ArgValueCompleter::new(complete_group))]
    group: Option<String>,
    /// Read as a member of this share group: take records that no other member holds, and accept them
    /// once they are printed; --from applies only where the group has no start offset yet, and without
    /// it the group's share.auto.offset.reset does
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partition", "isolation"],
        add = clap_complete::engine::ArgValueCompleter::new(complete_group))]
    share_group: Option<String>,
    /// Release the printed records instead of accepting them: they are delivered again, up to the
    /// group's share.delivery.count.limit
    #[arg(long, requires = "share_group", conflicts_with = "group")]
    release: bool,
    /// Reject the printed records instead of accepting them: they go to the group's dead letter topic,
    /// if it has one
    #[arg(long, requires = "share_group", conflicts_with_all = ["group", "release"])]
    reject: bool,
    /// Where to start: `beginning`, `end`, an offset, -N for the last N records of each partition, a
    /// time such as 2026-01-31T12:00:00Z, or @ and milliseconds since 1970 [default: beginning]
    #[arg(
        long,
        short = 'o',
        alias = "offset",
        value_name = "PLACE",
        add = crate::cli::from::completions(),
        allow_hyphen_values = true
    )]
    from: Option<From>,
    /// The same as --from beginning, which is the default
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    #[command(flatten)]
    isolation: IsolationArg,
    /// Keep waiting for new records
    #[arg(long, short = 'F')]
    follow: bool,
    /// Stop after N records
    #[arg(long, short = 'n', alias = "max-messages", value_name = "N")]
    max: Option<u64>,
    /// `value`, `key-value` (separated by a tab), `json`, `raw` (values with nothing between them), or
    /// a template of %k key, %v value, %n topic, %p partition, %o offset, %t milliseconds, %T time,
    /// %h headers, %d delivery count, %% and escapes such as \n
    #[arg(long, value_name = "FORMAT", default_value = "value")]
    format: Format,
    /// What to print after each record [default: \n, or nothing for `raw` and templates]
    #[arg(long, value_name = "TEXT")]
    separator: Option<Separator>,
    #[command(flatten)]
    decoding: DecodingArgs,
    #[command(flatten)]
    filter: RecordFilterArgs,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

impl ConsumeArgs {
    fn acknowledge_type(&self) -> AcknowledgeType {
        match (self.release, self.reject) {
            (true, _) => AcknowledgeType::Release,
            (_, true) => AcknowledgeType::Reject,
            _ => AcknowledgeType::Accept,
        }
    }
}

/// The partition that a record was read from.
#[derive(Clone, Copy, Debug)]
struct Origin<'a> {
    topic: &'a str,
    partition: i32,
    /// The record's delivery count in a share group.
    deliveries: Option<i16>,
}

impl<'a> Origin<'a> {
    fn of(span: &Span, topics: &'a [String]) -> Self {
        Self { topic: &topics[span.topic], partition: span.partition, deliveries: None }
    }
}

/// Callback that prints a record.
type Take<'a> = &'a mut dyn FnMut(Origin<'_>, &Record<'_>) -> Flow;

#[derive(Clone, PartialEq, Eq, Debug)]
enum Format {
    Value,
    KeyValue,
    Json,
    Raw,
    Template(Template),
}

impl core::str::FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text {
            "value" => Self::Value,
            "key-value" => Self::KeyValue,
            "json" => Self::Json,
            "raw" => Self::Raw,
            _ if text.contains('%') => Self::Template(Template::parse(&unescape(text)?)?),
            _ => return Err("one of value, key-value, json, raw, or a template with %v".into()),
        })
    }
}

impl Format {
    fn write(
        &self,
        origin: Origin<'_>,
        record: &Record<'_>,
        decoded: &[DecodedPart; 2],
        out: &mut Vec<u8>,
    ) {
        let value = record.value.unwrap_or_default();
        match self {
            Self::Value | Self::Raw => out.extend_from_slice(value),
            Self::KeyValue => {
                out.extend_from_slice(record.key.unwrap_or_default());
                out.push(b'\t');
                out.extend_from_slice(value);
            }
            Self::Json => json(origin, record, decoded).write(out),
            Self::Template(template) => template.write(origin, record, out),
        }
    }

    /// Returns the default separator printed after each record.
    fn separator(&self) -> &'static [u8] {
        match self {
            Self::Raw | Self::Template(_) => b"",
            _ => b"\n",
        }
    }
}

fn json(
    Origin { topic, partition, deliveries }: Origin<'_>,
    record: &Record<'_>,
    [key, value]: &[DecodedPart; 2],
) -> Json {
    let headers = record.headers.iter().map(|header| {
        Json::Object(vec![Json::bytes("key", Some(header.key)), Json::bytes("value", header.value)])
    });
    let mut fields = vec![
        ("topic".to_owned(), Json::text(topic)),
        ("partition".to_owned(), partition.into()),
        ("offset".to_owned(), record.offset.get().into()),
        ("timestamp".to_owned(), record.timestamp.get().into()),
    ];
    key.add_fields("key", record.key, &mut fields);
    value.add_fields("value", record.value, &mut fields);
    fields.push(("headers".to_owned(), Json::list(headers)));
    fields.extend(deliveries.map(|count| ("delivery_count".to_owned(), count.into())));
    Json::Object(fields)
}

/// Prints records up to the current end, or indefinitely with `--follow`.
pub(super) fn run(args: &ConsumeArgs) -> Result<(), CliError> {
    let mut cluster = args.isolation.apply(args.bootstrap.patient_cluster()?);
    let mut decoder = args.decoding.decoder(&args.bootstrap, &mut cluster)?;
    consume(args, cluster, decoder.as_mut())?;
    decoder.map_or(Ok(()), SchemaDecoder::finish)
}

fn consume(
    args: &ConsumeArgs,
    mut cluster: Cluster,
    decoder: Option<&mut SchemaDecoder>,
) -> Result<(), CliError> {
    let timeout = cluster.timeout();
    let mut topics = args.topics.required()?.resolve(&mut cluster, |cluster, name| {
        Ok(cluster.await_topic(name, false, cluster.patience())?)
    })?;
    let spans = spans_of(args, &mut cluster, &mut topics)?;
    if args.max == Some(0) {
        return Ok(());
    }
    if let Some(group) = &args.share_group {
        return share::run(args, decoder, group, cluster, (topics, &spans));
    }
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let Some(group) = &args.group else {
        let mut fetcher = Fetcher::new(cluster, topics, spans, timeout);
        fetcher.follow_truncations();
        let printed = print_all(args, decoder, |take| {
            let progress =
                fetcher.poll(WAIT, |span, record| take(Origin::of(span, &names), record));
            (progress, fetcher.take_warnings())
        });
        return unless_skipped(fetcher.has_skipped(), printed);
    };
    let is_new = name_new_group(&mut cluster, group);
    // If this lookup fails, joining reports the cause.
    if !is_new && share_groups::exists(&mut cluster, group).unwrap_or(false) {
        bail!("{group} is a share group: use --share-group");
    }
    let signals = Signals::register()?;
    let mut member = Member::new(group, cluster, topics, spans, timeout);
    member.follow_truncations();
    let printed = print_all(args, decoder, |take| {
        if signals.asked_to_end() {
            return (Ok(Progress::Done), Vec::new());
        }
        signals.may_end_at_once(!member.has_joined());
        let progress = member.poll(WAIT, |span, record| take(Origin::of(span, &names), record));
        signals.may_end_at_once(false);
        (progress, member.take_warnings())
    });
    let has_skipped = member.has_skipped();
    unless_skipped(has_skipped, printed.and_then(|()| Ok(member.leave()?)))
}

fn unless_skipped(has_skipped: bool, printed: Result<(), CliError>) -> Result<(), CliError> {
    unless_incomplete(has_skipped.then_some("records were deleted or truncated unread"), printed)
}

/// Warns if the group does not exist yet, since its name may be a typo. Returns true if it is
/// new.
pub(super) fn name_new_group(cluster: &mut Cluster, group: &str) -> bool {
    let exists = groups::list(cluster).is_ok_and(|all| all.iter().any(|it| it.id == group));
    if let Some(nearest) = nearest_group(cluster, group).filter(|_| !exists) {
        eprintln!("millstream: group {group} is new; did you mean {nearest}?");
    } else if !exists {
        eprintln!("millstream: group {group} is new");
    }
    !exists
}

/// Calls `poll` repeatedly and prints the records it delivers, until `poll` reports `Done` or
/// `--max` is reached. The output is flushed after each call.
fn print_all(
    args: &ConsumeArgs,
    mut decoder: Option<&mut SchemaDecoder>,
    mut poll: impl FnMut(Take<'_>) -> (Result<Progress, ClientError>, Vec<String>),
) -> Result<(), CliError> {
    let mut out = BufWriter::with_capacity(OUTPUT_BYTES, io::stdout().lock());
    let separator = args.separator.as_ref().map_or(args.format.separator(), |it| &it.0);
    let (mut left, mut line, mut broken) = (args.max.unwrap_or(u64::MAX), Vec::new(), None);
    let mut suggests_decoding = decoder.is_none();
    loop {
        let (progress, warnings) = poll(&mut |origin, record| {
            let decoded = match decoder.as_mut().map(|it| it.decode(origin, record)).transpose() {
                Ok(decoded) => decoded.unwrap_or_default(),
                Err(error) => {
                    broken = Some(error);
                    return Flow::Enough;
                }
            };
            let [key, value] = decoded.each_ref().map(DecodedPart::bytes);
            let record =
                Record { key: key.or(record.key), value: value.or(record.value), ..*record };
            if !args.filter.admits(&record) {
                if suggests_decoding && args.filter.reads_encoded(&record) {
                    suggests_decoding = false;
                    eprintln!(
                        "millstream: the filter hides records with a schema id: add --decode"
                    );
                }
                return Flow::More;
            }
            line.clear();
            args.format.write(origin, &record, &decoded, &mut line);
            line.extend_from_slice(separator);
            left -= 1;
            broken = out.write_all(&line).err().map(|error| CliError::output(&error));
            if left == 0 || broken.is_some() { Flow::Enough } else { Flow::More }
        });
        if let Some(error) = broken.take() {
            return Err(error);
        }
        out.flush().map_err(|error| CliError::output(&error))?;
        for warning in warnings {
            eprintln!("millstream: {warning}");
        }
        if progress? == Progress::Done {
            return Ok(());
        }
    }
}

/// Resolves each partition's start offset and, without `--follow`, its end offset.
fn spans_of(
    args: &ConsumeArgs,
    cluster: &mut Cluster,
    topics: &mut [TopicInfo],
) -> Result<Vec<Span>, CliError> {
    let mut partitions = Vec::new();
    for (at, topic) in topics.iter().enumerate() {
        check_partitions(&topic.name, topic.partitions.len(), args.partition.as_slice())?;
        let all = topic.partitions.iter().map(|info| (at, info.index));
        partitions.extend(all.filter(|(_, index)| args.partition.is_none_or(|it| it == *index)));
    }
    let mut find = |at| offsets_of_topics(cluster, topics, &partitions, at, cluster.patience());
    let ends = find(OffsetAt::End)?;
    let begins = match args.from.unwrap_or(From::Beginning) {
        From::Beginning => find(OffsetAt::Start)?,
        From::End => ends.clone(),
        From::Time(timestamp) => find(OffsetAt::Time(timestamp))?,
        From::Last(count) => {
            let before = |end: &Offset| Offset::new(end.get().saturating_sub(count));
            let places = ends.iter().map(|(partition, end)| (*partition, before(end))).collect();
            let starts = starts_for(cluster, topics, &places)?;
            starts.into_iter().map(|(it, start)| (it, places[&it].max(start))).collect()
        }
        From::Offset(offset) => {
            let starts =
                starts_for(cluster, topics, &ends.keys().map(|it| (*it, offset)).collect())?;
            for of_topic in partitions.chunk_by(|one, other| one.0 == other.0) {
                if let [partition] = of_topic {
                    complain(offset, starts[partition], ends[partition]);
                }
            }
            starts.into_iter().map(|(it, start)| (it, offset.max(start).min(ends[&it]))).collect()
        }
    };
    let span = |partition: &IndexedPartition| Span {
        topic: partition.0,
        partition: partition.1,
        position: begins[partition],
        end: (!args.follow).then(|| ends[partition]),
    };
    Ok(partitions.iter().map(span).collect())
}

/// Warns if the requested offset is outside the partition's range.
fn complain(offset: Offset, start: Offset, end: Offset) {
    if offset < start || offset > end {
        eprintln!("millstream: offset {offset} does not exist: the partition has {start} to {end}");
    }
}

/// The log start offsets with which to bound these places.
fn starts_for(
    cluster: &mut Cluster,
    topics: &mut [TopicInfo],
    places: &BTreeMap<IndexedPartition, Offset>,
) -> Result<BTreeMap<IndexedPartition, Offset>, ClientError> {
    let (partitions, once) =
        (Vec::from_iter(places.keys().copied()), Patience::new(Duration::ZERO));
    if let Ok(starts) = offsets_of_topics(cluster, topics, &partitions, OffsetAt::Start, once) {
        return Ok(starts);
    }
    let mut starts = BTreeMap::new();
    for (at, places) in grouped(places.iter().map(|((at, index), place)| (*at, (*index, *place)))) {
        let own = any_starts_for(cluster, &mut topics[at], &places.into_iter().collect())?;
        starts.extend(own.into_iter().map(|(index, start)| ((at, index), start)));
    }
    Ok(starts)
}

/// While a tiered topic's bucket is away, the local start offsets do for places in the local log.
fn any_starts_for(
    cluster: &mut Cluster,
    topic: &mut TopicInfo,
    places: &BTreeMap<i32, Offset>,
) -> Result<BTreeMap<i32, Offset>, ClientError> {
    let partitions: Vec<i32> = places.keys().copied().collect();
    let mut find_once =
        |at| offsets(cluster, topic, &partitions, at, Patience::new(Duration::ZERO));
    let are_local = |starts: &BTreeMap<i32, Offset>| {
        starts.values().zip(places.values()).all(|(start, it)| start <= it)
    };
    let found = find_once(OffsetAt::Start).ok();
    let found = found.or_else(|| find_once(OffsetAt::LocalStart).ok().filter(are_local));
    let patience = cluster.patience();
    found.map_or_else(|| offsets(cluster, topic, &partitions, OffsetAt::Start, patience), Ok)
}
