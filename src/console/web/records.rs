//! Reads and filters records, within limits of bytes and time.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::{Value, json};

use super::document::exact;
use super::failure::ApiError;
use super::registry_link::{DecodedJson, PartDecoding, SearchDecoder};
use super::viewer::Viewer;
use crate::client::{
    Cluster, FetchLimits, Fetcher, Flow, OffsetAt, Progress, Span, TopicInfo, offsets,
};
use crate::insight::place::Place;
use crate::record::Record;
use crate::registry::client::RecordPart;
use crate::types::{Offset, Timestamp};

const PAGE_RECORDS: usize = 50;
/// Limit on the records of all partitions among which the newest are looked for.
const NEWEST_RECORDS_MAX: usize = 5_000;
const SEARCHES_MAX: usize = 4;
const ATTEMPTS_MAX: u32 = 3;
/// One request reads at most this much. The viewer can continue from its cursor.
const SEARCH_BYTES_MAX: usize = 32 << 20;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
/// A record costs this many bytes of the search beside its contents.
const RECORD_BYTES_MIN: usize = 256;
const SHOWN_BYTES_MAX: usize = 32 << 10;
const SHOWN_HEADER_BYTES_MAX: usize = 512;
const SHOWN_HEADERS_MAX: usize = 32;
const FILTER_BYTES_MAX: usize = 1000;
const LIMITS: FetchLimits = FetchLimits {
    response_bytes: 4 << 20,
    partition_bytes: 128 << 10,
    decompressed_bytes: 64 << 20,
    skips_large_batches: true,
};

/// Each search in progress holds a clone.
pub(super) type SearchPlaces = Arc<()>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordSearch {
    pub(super) topic: String,
    partition: Option<i32>,
    /// A [`Place`]; empty for the newest records.
    from: String,
    /// The next offset of each partition, from an earlier response. It wins over `from`.
    cursor: BTreeMap<i32, String>,
    /// Set if the cursor is that of the newest records.
    follows: bool,
    /// Leave out the records of open and aborted transactions.
    reads_committed: bool,
    /// Show and filter the stored bytes, even if they name a schema.
    is_raw: bool,
    key: String,
    /// `NAME`, or `NAME=TEXT`.
    header: String,
    text: String,
}

/// All parts that are set must occur in a record, in any case.
struct RecordFilter {
    key: Option<Regex>,
    header: Option<(String, Option<Regex>)>,
    text: Option<Regex>,
}

struct FoundRecord {
    offset: Offset,
    millis: i64,
    /// The record as JSON text, which is far smaller than a `Value`.
    shown: String,
}

/// The progress of one request.
#[derive(Default)]
struct Findings {
    keeps_last: bool,
    by_partition: BTreeMap<i32, VecDeque<FoundRecord>>,
    /// The first match that did not fit, in each partition that has a full page.
    stops: BTreeMap<i32, Offset>,
    read_records: u64,
    read_bytes: usize,
    matches: u64,
    /// The number of undecodable records that the filter hides, and the problem of the first.
    undecoded: (u64, Option<String>),
}

fn pattern(text: &str) -> Result<Option<Regex>, ApiError> {
    let too_long = || ApiError::invalid(format!("a filter may have {FILTER_BYTES_MAX} bytes"));
    let build = || {
        RegexBuilder::new(&regex::escape(text))
            .case_insensitive(true)
            .build()
            .map_err(|_| too_long())
    };
    if text.len() > FILTER_BYTES_MAX {
        Err(too_long())
    } else {
        (!text.is_empty()).then(build).transpose()
    }
}

impl RecordFilter {
    fn of(search: &RecordSearch) -> Result<Self, ApiError> {
        let (name, value) = search.header.split_once('=').unwrap_or((&search.header, ""));
        let header = (!search.header.is_empty()).then_some((name.to_owned(), pattern(value)?));
        Ok(Self { key: pattern(&search.key)?, header, text: pattern(&search.text)? })
    }

    fn is_set(&self) -> bool {
        self.key.is_some() || self.header.is_some() || self.text.is_some()
    }

    fn admits(&self, record: &Record<'_>) -> bool {
        let has = |pattern: &Option<Regex>, bytes: Option<&[u8]>| {
            pattern.as_ref().is_none_or(|it| bytes.is_some_and(|bytes| it.is_match(bytes)))
        };
        let has_header = |(name, value): &(String, _)| {
            record
                .headers
                .iter()
                .any(|it| it.key.eq_ignore_ascii_case(name.as_bytes()) && has(value, it.value))
        };
        has(&self.key, record.key)
            && has(&self.text, record.value)
            && self.header.as_ref().is_none_or(has_header)
    }
}

/// The first bytes as text if they are printable UTF-8, and otherwise in hex.
fn shown(bytes: Option<&[u8]>, length_max: usize) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let (part, is_cut) = (&bytes[..bytes.len().min(length_max)], bytes.len() > length_max);
    let text = match str::from_utf8(part) {
        // The cut may have split a character.
        Err(error) if is_cut && error.error_len().is_none() => {
            str::from_utf8(&part[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    };
    match text
        .filter(|text| !text.contains(|it: char| it.is_control() && !it.is_ascii_whitespace()))
    {
        Some(text) => json!({ "text": text, "size": bytes.len(), "is_cut": is_cut }),
        None => {
            let digits = part.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            let hex: String =
                digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect();
            json!({ "hex": hex, "size": bytes.len(), "is_cut": is_cut })
        }
    }
}

/// A key or value, with its schema or the reason why it is not decoded.
fn shown_part(bytes: Option<&[u8]>, decoding: &PartDecoding) -> Value {
    match decoding {
        None => shown(bytes, SHOWN_BYTES_MAX),
        Some(Ok(DecodedJson { label, kind, json })) => json!({
            "text": json[..json.floor_char_boundary(SHOWN_BYTES_MAX)],
            "size": json.len(),
            "is_cut": json.len() > SHOWN_BYTES_MAX,
            "schema": { "type": kind.name(), "id": label.to_string() },
        }),
        Some(Err(problem)) => {
            let mut part = shown(bytes, SHOWN_BYTES_MAX);
            part["error"] = problem.as_str().into();
            part
        }
    }
}

impl Findings {
    fn take(
        &mut self,
        filter: &RecordFilter,
        decoder: &mut Option<SearchDecoder<'_>>,
        partition: i32,
        record: &Record<'_>,
    ) -> Flow {
        if self.stops.contains_key(&partition) {
            return Flow::More;
        }
        let headers = record.headers.iter().flat_map(|it| [Some(it.key), it.value]);
        let parts = [record.key, record.value].into_iter().chain(headers);
        self.read_bytes += RECORD_BYTES_MIN + parts.flatten().map(<[u8]>::len).sum::<usize>();
        self.read_records += 1;
        let decoded = RecordPart::BOTH.map(|part| decoder.as_mut()?.decode(record, part));
        let [key, value] =
            decoded.each_ref().map(|it| Some(it.as_ref()?.as_ref().ok()?.json.as_bytes()));
        self.read_bytes += [key, value].into_iter().flatten().map(<[u8]>::len).sum::<usize>();
        let is_admitted = filter.admits(&Record {
            key: key.or(record.key),
            value: value.or(record.value),
            ..*record
        });
        if is_admitted {
            self.keep(partition, record, &decoded);
        } else if let Some(problem) = decoded.iter().flatten().find_map(|it| it.as_ref().err()) {
            self.undecoded.0 += 1;
            self.undecoded
                .1
                .get_or_insert_with(|| format!("{partition} @ {}, {problem}", record.offset));
        }
        if self.read_bytes < SEARCH_BYTES_MAX { Flow::More } else { Flow::Enough }
    }

    fn keep(&mut self, partition: i32, record: &Record<'_>, [key, value]: &[PartDecoding; 2]) {
        let found = self.by_partition.entry(partition).or_default();
        if found.len() == PAGE_RECORDS && !self.keeps_last {
            self.stops.insert(partition, record.offset);
            return;
        } else if found.len() == PAGE_RECORDS {
            found.pop_front();
        }
        let headers = record.headers.iter().take(SHOWN_HEADERS_MAX);
        let headers: Vec<_> = headers
            .map(|it| [Some(it.key), it.value].map(|it| shown(it, SHOWN_HEADER_BYTES_MAX)))
            .collect();
        let (offset, millis) = (record.offset, record.timestamp.get());
        let shown = json!({
            "partition": partition,
            "offset": exact(offset.get()),
            "timestamp": millis,
            "key": shown_part(record.key, key),
            "value": shown_part(record.value, value),
            "headers": headers,
            "header_count": record.headers.len(),
        });
        let shown = shown.to_string();
        self.read_bytes += shown.capacity();
        found.push_back(FoundRecord { offset, millis, shown });
        self.matches += 1;
    }

    /// Merges the partitions by time, each in the order of its offsets. Returns the oldest record first.
    fn page(&mut self) -> Vec<Value> {
        let mut page = VecDeque::new();
        while page.len() < PAGE_RECORDS {
            let left = self.by_partition.values_mut().filter(|found| !found.is_empty());
            let next = match self.keeps_last {
                true => {
                    left.max_by_key(|it| it.back().map(|it| it.millis)).and_then(VecDeque::pop_back)
                }
                false => left
                    .min_by_key(|it| it.front().map(|it| it.millis))
                    .and_then(VecDeque::pop_front),
            };
            let Some(FoundRecord { shown, .. }) = next else { break };
            let shown = serde_json::from_str(&shown).unwrap_or_default();
            if self.keeps_last { page.push_front(shown) } else { page.push_back(shown) }
        }
        page.into()
    }

    /// The offset at which the next request continues, after `page` was called.
    fn next(&self, span: &Span) -> Offset {
        let unshown = self
            .by_partition
            .get(&span.partition)
            .and_then(VecDeque::front)
            .filter(|_| !self.keeps_last);
        unshown
            .map(|it| it.offset)
            .or(self.stops.get(&span.partition).copied())
            .unwrap_or(span.position)
    }
}

/// Returns the span from `place` to the end of each of these partitions.
pub(super) fn resolve(
    cluster: &mut Cluster,
    topic: &mut TopicInfo,
    indexes: &[i32],
    place: Place,
) -> Result<Vec<Span>, ApiError> {
    let mut at = |at| offsets(cluster, topic, indexes, at, cluster.patience());
    let (starts, ends) = (at(OffsetAt::Start)?, at(OffsetAt::End)?);
    let by_time = match place {
        // Negative timestamps have other meanings in the protocol.
        Place::Time(time) => at(OffsetAt::Time(time.max(Timestamp::new(0))))?,
        _ => BTreeMap::new(),
    };
    let span = |(partition, end): (i32, Offset)| {
        let start = *starts.get(&partition)?;
        let position = match place {
            Place::Beginning => start,
            Place::End => end,
            Place::Offset(offset) => offset,
            Place::Last(count) => Offset::new(end.get().saturating_sub(count)),
            Place::Time(_) => *by_time.get(&partition)?,
        };
        Some(Span { topic: 0, partition, position: position.min(end).max(start), end: Some(end) })
    };
    Ok(ends.into_iter().filter_map(span).collect())
}

/// The part of a topic that one request reads.
struct SearchRange {
    spans: Vec<Span>,
    /// The number of records before each partition's end, if the newest are looked for.
    window: Option<i64>,
    /// The offsets that following has left out.
    skipped: i64,
}

impl RecordSearch {
    fn wants_newest(&self) -> bool {
        self.from.trim().is_empty()
    }

    /// Returns the spans from the cursor, or else from the place, to the end.
    fn spans(&self, cluster: &mut Cluster, topic: &mut TopicInfo) -> Result<Vec<Span>, ApiError> {
        let chosen = topic
            .partitions
            .iter()
            .filter(|it| self.partition.is_none_or(|index| index == it.index));
        let indexes: Vec<i32> = chosen.filter(|it| it.leader >= 0).map(|it| it.index).collect();
        if indexes.is_empty() {
            return Err(ApiError::not_found("there is no such partition, or it has no leader"));
        }
        let place = match self.wants_newest() {
            true => Place::Beginning,
            false => self.from.trim().parse().map_err(ApiError::invalid)?,
        };
        let mut spans = resolve(cluster, topic, &indexes, place)?;
        for span in &mut spans {
            if let Some(next) = self.cursor.get(&span.partition).and_then(|it| it.parse().ok()) {
                span.position =
                    Offset::new(i64::max(next, 0)).min(span.end.unwrap_or(span.position));
            }
        }
        Ok(spans)
    }

    /// Cuts the spans to their newest records, if those are wanted. The partitions that have any share
    /// the limit, since a topic may grow faster than anybody reads.
    fn range(&self, mut spans: Vec<Span>, window_max: i64) -> SearchRange {
        let unread = spans.iter().filter(|span| span.end > Some(span.position)).count();
        let window = ((NEWEST_RECORDS_MAX / unread.max(1)) as i64).min(window_max).max(1);
        let (window, mut skipped) = (self.wants_newest().then_some(window), 0_i64);
        for span in &mut spans {
            let Some((end, window)) = span.end.zip(window) else { continue };
            let position = span.position.max(Offset::new(end.get().saturating_sub(window)));
            if self.cursor.contains_key(&span.partition) {
                skipped = skipped.saturating_add(position.get() - span.position.get());
            }
            span.position = position;
        }
        SearchRange { spans, window, skipped }
    }
}

fn offsets_left(spans: &[Span], next: impl Fn(&Span) -> Offset) -> i64 {
    let left = spans.iter().filter_map(|it| Some(it.end?.get().saturating_sub(next(it).get())));
    left.map(|count| count.max(0)).fold(0, i64::saturating_add)
}

pub(super) fn search(
    viewer: &Viewer,
    places: &SearchPlaces,
    decoder: Option<SearchDecoder<'_>>,
    search: &RecordSearch,
) -> Result<Value, ApiError> {
    let _place = Arc::clone(places);
    if Arc::strong_count(places) > SEARCHES_MAX + 1 {
        return Err(ApiError::unavailable("the console runs too many searches: try again"));
    }
    let filter = RecordFilter::of(search)?;
    let mut decoder = decoder.filter(|_| !search.is_raw);
    viewer.ask(|cluster| {
        cluster.set_read_committed(search.reads_committed);
        let mut topic = cluster.topic(&search.topic, false)?;
        if let Some(decoder) = &mut decoder {
            decoder.set_topic(cluster, &search.topic)?;
        }
        let leaderless = topic.partitions.iter().filter(|it| it.leader < 0).count();
        let whole = search.spans(cluster, &mut topic)?;
        let (spare, timeout) = (cluster.apart(), cluster.timeout());
        let mut fetcher =
            Fetcher::new(std::mem::replace(cluster, spare), vec![topic], Vec::new(), timeout);
        let mut page = find(&mut fetcher, search, &filter, &mut decoder, &whole)?;
        let mut notes = fetcher.take_warnings();
        notes.dedup();
        notes.extend(
            (leaderless > 0)
                .then(|| format!("partitions without a leader were left out: {leaderless}")),
        );
        page["notes"] = notes.into();
        *cluster = fetcher.into_cluster();
        Ok(page)
    })
}

/// Returns one page. If the limits end the read before the newest records, it begins again nearer to them.
fn find(
    fetcher: &mut Fetcher,
    search: &RecordSearch,
    filter: &RecordFilter,
    decoder: &mut Option<SearchDecoder<'_>>,
    whole: &[Span],
) -> Result<Value, ApiError> {
    // The newest matches of a filter are looked for further back.
    let mut window_max = if filter.is_set() { i64::MAX } else { PAGE_RECORDS as i64 };
    let mut attempts = 0;
    loop {
        let SearchRange { spans, window, skipped } = search.range(whole.to_vec(), window_max);
        let wanted = offsets_left(&spans, |it| it.position);
        let mut findings = Findings { keeps_last: window.is_some(), ..Findings::default() };
        fetcher.assign(spans);
        let spans = read(fetcher, filter, decoder, &mut findings)?;
        let records = findings.page();
        let left = offsets_left(&spans, |it| findings.next(it));
        attempts += 1;
        if let Some(window) = window.filter(|it| *it > 1 && left > 0 && attempts < ATTEMPTS_MAX) {
            window_max = window.saturating_mul((wanted - left).max(0)) / wanted.max(1) / 2;
            continue;
        }
        let cursor = spans.iter().map(|it| (it.partition, exact(findings.next(it).get())));
        let unshown = if search.follows { findings.matches - records.len() as u64 } else { 0 };
        return Ok(json!({
            "skipped": skipped.unsigned_abs() + unshown,
            "records": records,
            "cursor": cursor.collect::<BTreeMap<i32, Value>>(),
            "read": findings.read_records,
            "undecoded": findings.undecoded,
            "left": left,
            "window": window,
        }));
    }
}

/// Reads until each partition has a page or has ended, or the limits are reached. Returns all spans.
fn read(
    fetcher: &mut Fetcher,
    filter: &RecordFilter,
    decoder: &mut Option<SearchDecoder<'_>>,
    findings: &mut Findings,
) -> Result<Vec<Span>, ApiError> {
    let (begun, mut full) = (Instant::now(), Vec::new());
    let partition_bytes =
        if filter.is_set() { 8 * LIMITS.partition_bytes } else { LIMITS.partition_bytes };
    fetcher.set_limits(FetchLimits { partition_bytes, ..LIMITS });
    while begun.elapsed() < SEARCH_TIME_MAX {
        let mut first_taken = None;
        let progress = fetcher.poll(Duration::ZERO, |span, record| {
            let flow = findings.take(filter, decoder, span.partition, record);
            // Decoding one response can take long. The wait for it and for the first schema does not count.
            let is_late = decoder.is_some()
                && first_taken.get_or_insert_with(Instant::now).elapsed() > SEARCH_TIME_MAX;
            if is_late { Flow::Enough } else { flow }
        })?;
        if progress == Progress::Done {
            break;
        }
        let (stopped, open): (Vec<Span>, _) =
            fetcher.spans().iter().partition(|it| findings.stops.contains_key(&it.partition));
        full.extend(stopped);
        fetcher.assign(open);
    }
    full.extend(fetcher.spans());
    Ok(full)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_as_text_only_if_they_are_text() {
        assert_eq!(shown(Some("a\né".as_bytes()), 9)["text"], "a\né");
        assert_eq!(
            shown(Some("aé".as_bytes()), 2),
            json!({ "text": "a", "size": 3, "is_cut": true })
        );
        assert_eq!(shown(Some(b"a\xc3"), 9)["hex"], "61c3");
        assert_eq!(shown(Some(b"\0\x1b"), 9)["hex"], "001b");
    }
}
