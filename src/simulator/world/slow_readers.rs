//! Consumers that send one fetch for the newest records of all partitions, and then freeze for good
//! or take their response a few bytes at a time. Each is replaced once it has all, or is
//! disconnected. They are no clients of the model: the other consumers judge what fetches return.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use super::{Event, World};
use crate::broker::{LISTENER, content};
use crate::check::unhindered;
use crate::client::TOPICS;
use crate::connection::Piece;
use crate::plan::Feature;
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use crate::protocol::{Array, Writer, write_request};
use crate::report::Violation;
use crate::shard::{Input, Shard};
use crate::types::{ConnectionId, TopicPartition};

const STEP_NANOS: u64 = 4_000_000;
const READERS_MAX: usize = 24;
const FROZEN_PERCENT: u64 = 30;
const CRAWLED_BYTES_MAX: u64 = 1500;
const LAG_OFFSETS_MAX: u64 = 200;

#[derive(Debug)]
struct SlowReader {
    is_frozen: bool,
    /// The ranges in files that the response had when it was last looked at.
    file_ranges: Option<usize>,
}

/// The slow readers of one life of the broker.
#[derive(Debug, Default)]
pub(super) struct SlowReaders {
    readers: BTreeMap<u64, SlowReader>,
    /// When readers last kept little of each shard's tails.
    unhindered_at: BTreeMap<usize, u64>,
}

impl World {
    pub(super) fn expect_slow_readers(&mut self) {
        if self.config.plan.has(Feature::SlowReaders) {
            self.slow_readers = SlowReaders::default();
            self.after(STEP_NANOS, Event::SlowReaders { life: self.life });
        }
    }

    /// In this state no fault comes and no run ends, so that the property has the time to judge it.
    pub(super) fn readers_hoard(&self) -> bool {
        let mut shards = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten());
        self.config.plan.has(Feature::SlowReaders)
            && self.is_serving()
            && shards.any(|shard| unhindered::is_hoarded(shard.store()))
    }

    pub(super) fn step_slow_readers(&mut self) -> Result<(), Violation> {
        if self.broker.is_none() {
            return Ok(());
        }
        self.after(STEP_NANOS, Event::SlowReaders { life: self.life });
        if !self.is_serving() {
            return Ok(());
        }
        for (connection, reader) in std::mem::take(&mut self.slow_readers.readers) {
            self.crawl(connection, reader).map_err(Violation::of("unhindered"))?;
        }
        if self.slow_readers.readers.len() < READERS_MAX && !self.winding_down {
            self.add_slow_reader();
        }
        let shards = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten());
        for (index, shard) in shards.enumerate() {
            let since = self.slow_readers.unhindered_at.entry(index).or_insert(self.now);
            if !unhindered::is_hoarded(shard.store()) {
                *since = self.now;
            }
            unhindered::check_hoarding(index, self.now - *since)
                .map_err(Violation::of("unhindered"))?;
        }
        Ok(())
    }

    /// Checks a reader's response, and lets the reader take some of it.
    fn crawl(&mut self, connection: u64, mut reader: SlowReader) -> Result<(), String> {
        let (broker, id) = (self.broker.as_mut().expect("serving"), ConnectionId::new(connection));
        let home = broker.homes.get(&connection).copied();
        let shard = home.and_then(|home| broker.shards[usize::from(home)].as_ref());
        let Some((home, outbox)) = home.zip(shard.and_then(|shard| shard.outbox(id))) else {
            broker.unread.remove(&connection);
            return Ok(());
        };
        let rest = broker.unread.get_mut(&connection).expect("it is a slow reader");
        unhindered::check_rest(connection, rest, &content(outbox, &self.disks))?;
        if !rest.is_empty() {
            let ranges = outbox.pieces().filter(|it| matches!(it, Piece::File { .. })).count();
            let before = reader.file_ranges.replace(ranges);
            self.report.recalled_responses += u64::from(before.is_some_and(|it| it < ranges));
        }
        let bytes = rest.len().min(1 + self.prng.below(CRAWLED_BYTES_MAX) as usize);
        if bytes == rest.len() && bytes > 0 {
            broker.unread.remove(&connection);
            self.disconnect(connection);
            return Ok(());
        }
        if bytes > 0 && !reader.is_frozen {
            rest.drain(..bytes);
            self.give(home, Input::Sent { connection: id, bytes: bytes as u64 });
        }
        self.slow_readers.readers.insert(connection, reader);
        Ok(())
    }

    fn add_slow_reader(&mut self) {
        let (request, connection) = (self.fetch_of_newest(), self.next_connection);
        self.next_connection += 1;
        let (shard, id) =
            (self.prng.below(self.shards.into()) as u16, ConnectionId::new(connection));
        let broker = self.broker.as_mut().expect("serving");
        broker.homes.insert(connection, shard);
        broker.unread.insert(connection, Vec::new());
        let peer = SocketAddr::new([127, 0, 0, 1].into(), 0);
        self.give(shard, Input::Opened { connection: id, peer, listener: LISTENER.into() });
        let running = self.broker.as_mut().and_then(|broker| broker.shard(shard));
        let Some(space) = running.and_then(|it| it.space(id)?.get_mut(..request.len())) else {
            return self.disconnect(connection);
        };
        space.copy_from_slice(&request);
        self.give(shard, Input::Received { connection: id, bytes: request.len() });
        let reader = SlowReader { is_frozen: self.prng.percent(FROZEN_PERCENT), file_ranges: None };
        self.slow_readers.readers.insert(connection, reader);
    }

    fn fetch_of_newest(&mut self) -> Vec<u8> {
        let shards: Vec<&Shard> =
            self.broker.iter().flat_map(|broker| broker.shards.iter().flatten()).collect();
        let lag = 1 + self.prng.below(LAG_OFFSETS_MAX) as i64;
        let wanted = |id: TopicPartition| {
            let mut stores = shards.iter().map(|shard| shard.store());
            let partition = stores.find_map(|store| Some(store.partition(store.slot(id)?)))?;
            let end = partition.high_watermark().offset.get();
            Some(FetchPartition {
                partition: id.partition.get(),
                fetch_offset: (end - lag).max(partition.log_start().get()),
                partition_max_bytes: 32 << 10,
                ..Default::default()
            })
        };
        let partitions = TOPICS.map(|name| {
            let topic = shards.first().and_then(|shard| shard.image().topic_named(name));
            let states = topic.into_iter().flat_map(|topic| topic.states());
            states.filter_map(|(id, _)| wanted(id)).collect::<Vec<_>>()
        });
        let topics = TOPICS.iter().zip(&partitions).map(|(topic, partitions)| FetchTopic {
            topic,
            partitions: Array::new(partitions),
            ..Default::default()
        });
        let topics: Vec<_> = topics.collect();
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: 128 << 10,
            session_epoch: -1,
            topics: Array::new(&topics),
            ..Default::default()
        };
        let mut writer = Writer::new();
        write_request(&mut writer, 1, Some("slow"), 12, &request).expect("a small request");
        writer.bytes().to_vec()
    }
}
