//! Reads and searches of uploaded segments. Only offsets before the local log are read from the
//! bucket.

use super::questions::TierQuestion;
use super::{Recipient, TieringHost};
use crate::log::{BatchRuns, Read, ReadEnd, ReadLimits, TimestampSearch, TimestampTarget};
use crate::partitions::{Answer, Ask, AskError, FoundRecord, TierAsk};
use crate::store::{LogQuery, ReadDone};
use crate::tier::{
    BucketDone, BucketResult, Manifest, ManifestDone, PageCache, PageLookup, ReaderOutput,
    RemoteRead, RemoteSegment, SegmentSeek,
};
use crate::trace::Event;
use crate::types::{Offset, Timestamp};

/// The size limit of one partition's read, which bounds the chunks that a fetch keeps in the cache.
const READ_BYTES_MAX: u64 = 4 << 20;

/// Where a question continues.
#[expect(clippy::large_enum_variant, reason = "it is returned once, and never stored")]
enum ReadSource {
    Bucket(RemoteSegment, LogQuery),
    LocalLog,
    Deleted,
}

impl TieringHost<'_> {
    /// Continues a read or search whose partition has a manifest.
    pub(super) fn read(&mut self, key: u64, slot: u32) {
        let question = self.tiering.questions.get_mut(&key).expect("it is open");
        let is_read = |ask: &&TierAsk| !matches!(ask, TierAsk::Find(_));
        let start = question.ask.as_ref().filter(is_read).map(|it| (question.id, first_offset(it)));
        if !self.tiering.read_queue.admit(key, start, self.settings.reads_max) {
            return;
        }
        let machine = &self.tiering.leaders[&question.id].machine;
        let (manifest, local_start) =
            (machine.manifest().expect("it is known"), question.local_start);
        let (id, pages) = (question.id, &self.tiering.pages);
        let remote = |seek| {
            let found = pages.find(id, manifest, seek);
            found.map(|it| it.filter(|segment| segment.name.base_offset < local_start))
        };
        let source = match question.ask.as_ref().expect("it is not being read") {
            &TierAsk::Find(target @ TimestampTarget::AtOrAfter(wanted, first)) => {
                question.searched = question.searched.max(first);
                match seek_time(wanted, &mut question.searched, remote) {
                    Err(lookup) => return self.await_pages(key, lookup),
                    Ok(Some(segment)) => {
                        question.searched = segment.end_offset;
                        ReadSource::Bucket(segment, LogQuery::Search(TimestampSearch::new(target)))
                    }
                    Ok(None) => ReadSource::LocalLog,
                }
            }
            TierAsk::Find(TimestampTarget::Largest) => ReadSource::LocalLog,
            TierAsk::Find(TimestampTarget::LargestSince(_)) => {
                match seek_largest(question, manifest, pages, remote) {
                    Err(lookup) => return self.await_pages(key, lookup),
                    Ok(Some(source)) => source,
                    Ok(None) => return self.evaluate(key),
                }
            }
            ask => match first_offset(ask) {
                offset if offset < manifest.start => ReadSource::Deleted,
                offset => match remote(SegmentSeek::after(offset)) {
                    Err(lookup) => return self.await_pages(key, lookup),
                    Ok(Some(segment)) => {
                        let ask = question.ask.take().expect("just seen");
                        ReadSource::Bucket(segment, query_of(ask, &segment, local_start))
                    }
                    Ok(None) => ReadSource::LocalLog,
                },
            },
        };
        match source {
            ReadSource::Bucket(segment, query) => {
                let is_search = matches!(query, LogQuery::Search(_));
                let next = remote(SegmentSeek::after(segment.end_offset)).ok().flatten();
                let read = RemoteRead {
                    keys: machine.keys().clone(),
                    segment,
                    next: next.filter(|_| !is_search),
                    log_start: manifest.start,
                    query,
                    bytes_per_second: self.settings.download_bytes_per_second,
                    views_bytes_max: self.settings.views_bytes_max(self.view.shards),
                };
                self.tiering.read_queue.begin(key, start);
                self.tiering.reader.start(key, Box::new(read));
                self.run_reader();
            }
            ReadSource::LocalLog => self.read_locally(key, slot),
            ReadSource::Deleted => self.answer_out_of_range(key, slot),
        }
    }

    fn answer_out_of_range(&mut self, key: u64, slot: u32) {
        let answer = self.service.at(self.now, self.view).out_of_range(slot);
        self.answer(key, Some(answer));
    }

    /// Continues in the local log: no uploaded segment has a record for the question.
    fn read_locally(&mut self, key: u64, slot: u32) {
        let question = &self.tiering.questions[&key];
        let (id, reply, offset) = (question.id, question.reply, question.local_start);
        let answer = match *question.ask.as_ref().expect("it is not being read") {
            TierAsk::Find(target) => return self.search_locally(key, slot, target),
            TierAsk::Read { bytes_max, first_whole, read_committed, .. } => {
                let read = Ask::own_read(offset, bytes_max, first_whole, read_committed);
                self.service.at(self.now, self.view).serve(id, read, reply)
            }
            _ => Some(Answer::Runs(Box::new(BatchRuns { runs: Vec::new(), reached: offset }))),
        };
        self.answer(key, answer);
    }

    pub(super) fn search_locally(&mut self, key: u64, slot: u32, target: TimestampTarget) {
        self.ask_log(Recipient::Question(key), |partitions, reply| {
            partitions.search_locally(slot, target, reply)
        });
    }

    pub(super) fn locally_found(&mut self, key: u64, slot: u32, found: Option<FoundRecord>) {
        let question = self.tiering.questions.get_mut(&key).expect("it is open");
        let (partition, local_start) = (self.service.partition(slot), question.local_start);
        if partition.log.start_offset() != local_start {
            // The search may have missed records that left the local log meanwhile.
            return self.evaluate(key);
        }
        let manifest = self.tiering.leaders[&question.id].machine.manifest();
        let wants_largest = matches!(question.ask, Some(TierAsk::Find(TimestampTarget::Largest)));
        let (manifest, pages) = (manifest.filter(|_| wants_largest), &self.tiering.pages);
        let largest = match manifest.map(|it| pages.largest_before(question.id, it, local_start)) {
            Some(Err(lookup)) => return self.await_pages(key, lookup),
            Some(Ok(largest)) => largest,
            None => None,
        };
        let local = found.map_or(Timestamp::new(0), |record| record.timestamp);
        match largest.filter(|largest| *largest >= local) {
            Some(_) => {
                question.ask = Some(TierAsk::Find(TimestampTarget::LargestSince(local)));
                self.evaluate(key);
            }
            None => self.answer(key, Some(Answer::Found(Ok(found)))),
        }
    }

    /// Carries out the reader's outputs, and lets waiting questions take the place of finished ones.
    pub(super) fn run_reader(&mut self) {
        while let Some(output) = self.tiering.reader.outputs.pop_front() {
            match output {
                ReaderOutput::Ask(number, op) => self.ask_bucket(Recipient::Reader(number), op),
                ReaderOutput::Done(key, result) => self.read_ended(key, result),
            }
        }
        while let Some(key) = self.tiering.read_queue.pop(self.settings.reads_max) {
            self.evaluate(key);
        }
    }

    fn read_ended(&mut self, key: u64, result: Result<ReadDone, String>) {
        self.tiering.read_queue.end(key);
        let Some(question) = self.tiering.questions.get(&key) else {
            if let Err(problem) = result {
                self.effects.log(Event::BucketProblem(format!("cannot read records: {problem}")));
            }
            return;
        };
        let (id, reply, searched) = (question.id, question.reply, question.searched);
        if self.served_slot(id).is_none() {
            return self.refuse(key, AskError::NotHere);
        }
        match result {
            Ok(ReadDone::Found(found))
                if found.as_ref().is_none_or(|it| it.header.base_offset >= searched) =>
            {
                self.evaluate(key);
            }
            Ok(done) => {
                self.metrics.read_bytes += done.bytes();
                let answer = self.service.at(self.now, self.view).read_ended(id, reply, Ok(done));
                self.answer(key, answer);
            }
            Err(problem) => {
                self.report(id, &format!("cannot read records: {problem}"));
                self.fail(key);
            }
        }
    }

    /// Lets a question wait for the segments that are in the pages of a manifest.
    pub(super) fn await_pages(&mut self, key: u64, lookup: PageLookup) {
        let Some(is_new) = self.tiering.pages.wait(lookup, key) else { return self.fail(key) };
        if is_new {
            let machine = &self.tiering.leaders[&lookup.id].machine;
            let op = lookup.request(machine.keys(), machine.manifest().expect("it is known"));
            self.ask_bucket(Recipient::Pages(lookup), op);
        }
    }

    pub(super) fn pages_answered(&mut self, lookup: PageLookup, result: BucketResult) {
        let machine = self.tiering.leaders.get_mut(&lookup.id).map(|it| &mut it.machine);
        // Retention may have deleted the page meanwhile. The questions then try again.
        let machine = machine.filter(|it| it.manifest().is_some_and(|it| lookup.is_current(it)));
        let (is_current, mut is_broken) = (machine.is_some(), false);
        let found = result.map_err(|error| error.to_string()).and_then(|done| {
            let BucketDone::Manifest(done) = done else { unreachable!("{done:?} is not a lookup") };
            match *done {
                ManifestDone::Found(found) => Ok(found),
                ManifestDone::Broken(problem) => {
                    is_broken = true;
                    Err(problem)
                }
                other => unreachable!("{other:?} is not a lookup"),
            }
        });
        let problem = found.as_ref().err().filter(|_| is_current).cloned();
        if let Some(problem) = &problem {
            machine.into_iter().for_each(|it| it.lookup_failed(is_broken));
            self.report(lookup.id, &format!("cannot read records: {problem}"));
            self.hurry_leader(lookup.id);
        }
        for key in self.tiering.pages.completed(lookup, found.ok()) {
            match problem.is_some() && self.tiering.questions.contains_key(&key) {
                true => self.fail(key),
                false => self.evaluate(key),
            }
        }
    }
}

/// The first segment after `searched` that may have a record from `wanted` on. Advances `searched`
/// over the segments that cannot.
fn seek_time(
    wanted: Timestamp,
    searched: &mut Offset,
    remote: impl Fn(SegmentSeek) -> Result<Option<RemoteSegment>, PageLookup>,
) -> Result<Option<RemoteSegment>, PageLookup> {
    loop {
        match remote(SegmentSeek { since: Some(wanted), with_untimed: true, offset: *searched })? {
            Some(segment) if !segment.may_reach(wanted) => *searched = segment.end_offset,
            found => return Ok(found),
        }
    }
}

/// Turns a search for the largest timestamp into a search by time. The first segment's largest
/// timestamp may belong to a deleted record: the result is then a search of that segment.
fn seek_largest(
    question: &mut TierQuestion,
    manifest: &Manifest,
    pages: &PageCache,
    remote: impl Fn(SegmentSeek) -> Result<Option<RemoteSegment>, PageLookup>,
) -> Result<Option<ReadSource>, PageLookup> {
    let Some(TierAsk::Find(TimestampTarget::LargestSince(largest))) = &mut question.ask else {
        unreachable!("the caller has matched it")
    };
    let (start, local_start) = (manifest.start, question.local_start);
    let trimmed = remote(SegmentSeek::after(start))?.filter(|it| it.name.base_offset < start);
    let offset = trimmed.map_or(start, |it| it.end_offset);
    // The overall maximum, or else the newest segments, usually spare the walk through the pages.
    let since = pages.largest_before(question.id, manifest, local_start)?;
    let top = remote(SegmentSeek::since(since, offset))?;
    let newest = manifest.segments_after(offset).iter().chain(&top);
    let known = newest.filter(|it| it.name.base_offset < local_start);
    *largest = known.map(|it| it.largest_timestamp).fold(*largest, Ord::max);
    while let Some(later) = largest.get().checked_add(1).map(Timestamp::new)
        && let Some(segment) = remote(SegmentSeek::since(Some(later), offset))?
    {
        *largest = segment.largest_timestamp;
    }
    let largest = *largest;
    question.ask = Some(TierAsk::Find(TimestampTarget::since(largest)));
    question.searched = offset;
    let search = LogQuery::Search(TimestampSearch::new(TimestampTarget::LargestSince(largest)));
    let trimmed = trimmed.filter(|it| it.largest_timestamp >= largest);
    Ok(trimmed.map(|segment| ReadSource::Bucket(segment, search)))
}

fn first_offset(ask: &TierAsk) -> Offset {
    match ask {
        TierAsk::Read { offset, .. } => *offset,
        TierAsk::Runs(search) => search.offset(),
        other => unreachable!("{other:?} is not a read"),
    }
}

fn query_of(ask: TierAsk, segment: &RemoteSegment, local_start: Offset) -> LogQuery {
    let end = segment.end_offset.min(local_start);
    match ask {
        TierAsk::Read { offset, bytes_max, first_whole, read_committed } => {
            let limits = ReadLimits {
                offset: offset.max(segment.name.base_offset),
                end: ReadEnd { offset: end, place: None },
                bytes_max: bytes_max.min(READ_BYTES_MAX),
                first_whole,
            };
            LogQuery::Read(if read_committed {
                Read::with_aborted(limits)
            } else {
                Read::new(limits)
            })
        }
        TierAsk::Runs(mut search) => {
            search.limit(end, READ_BYTES_MAX);
            LogQuery::Runs(search)
        }
        other => unreachable!("{other:?} is not a read"),
    }
}
