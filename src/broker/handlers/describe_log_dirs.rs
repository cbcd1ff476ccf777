//! DescribeLogDirs: the sizes of partitions on disk, and the space of the device.
//!
//! The response always lists every directory. Unknown partitions are omitted, and a null topic list
//! means all topics. A directory that rejects appends because it is full reports 0 usable bytes.

use std::collections::{BTreeMap, BTreeSet};

use crate::metadata::DirectoryState;
use crate::partitions::{Answer, Ask, PartitionSize};
use crate::protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use crate::protocol::{ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::partition_call::{ByTopic, PartitionApi, PartitionCall};
use crate::types::{CollectTree as _, Uuid};

/// A request that waits for the sizes of partitions on other shards.
#[derive(Debug)]
struct DescribeLogDirs;

#[derive(Debug)]
struct ReplicaItem {
    partition: i32,
    log_directory: Uuid,
    /// The target directory of a move in progress.
    next_log_directory: Option<Uuid>,
    /// `None` until the shard that owns the partition answers, or if the partition is gone.
    size: Option<PartitionSize>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeLogDirsRequest, "a DescribeLogDirs");
    let mut wanted = BTreeMap::<&str, BTreeSet<i32>>::new();
    let image = std::sync::Arc::clone(ctx.image);
    match request.topics {
        None => wanted.extend(image.topics().map(|topic| {
            let count = topic.partitions.len() as i32;
            (&*topic.name, (0..count).collect_tree())
        })),
        Some(topics) => {
            for topic in topics {
                wanted.entry(topic.topic).or_default().extend(topic.partitions.iter());
            }
        }
    }
    let mut call = PartitionCall::new(DescribeLogDirs);
    for (topic, partitions) in wanted {
        call.begin_topic(topic);
        for partition in partitions {
            let Some(id) = ctx.view.topics.partition(topic, partition) else { continue };
            let known = ctx.view.topics.by_id(id.topic).expect("it has this partition");
            let state = &known.topic.partitions[partition as usize];
            let (log_directory, next_log_directory) =
                (state.log_directory, state.next_log_directory);
            let answer = ctx.ask(id, Ask::Size, call.next_index());
            let item = ReplicaItem { partition, log_directory, next_log_directory, size: None };
            call.add_asked(ctx, item, answer);
        }
    }
    call.finish(ctx)
}

/// Encodes the partitions in a directory, grouped by topic.
fn push_topics(topics: &mut ArrayWriter, items: &ByTopic<ReplicaItem>, directory: Uuid) {
    for (name, items) in items.topics() {
        let mut partitions = topics.inner();
        partitions.extend(items.iter().filter_map(|item| item.in_directory(directory)));
        if !partitions.is_empty() {
            topics.push_around(partitions, |partitions| DescribeLogDirsTopic { name, partitions });
        }
    }
}

impl PartitionApi for DescribeLogDirs {
    type Item = ReplicaItem;

    fn store(&mut self, item: &mut ReplicaItem, answer: Answer) -> bool {
        item.size = answer_of!(answer, Answer::Size).ok();
        true
    }

    fn respond(&self, ctx: &mut Context<'_>, items: &ByTopic<ReplicaItem>) {
        let broker = ctx.image.brokers.get(&ctx.view.identity.node);
        let directories = broker.map_or(&[][..], |broker| &broker.log_directories);
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let store = ctx.service.store();
        let mut results = ArrayWriter::of::<DescribeLogDirsResponse<'_>>(ctx.version);
        for directory in directories.iter().filter(|it| !is_retired(ctx, it)) {
            if !directory.is_online {
                let error_code = ErrorCode::KafkaStorageError.code();
                let log_dir = directory.path.as_str();
                results.push(&DescribeLogDirsResult { error_code, log_dir, ..Default::default() });
                continue;
            }
            let found = store.directories().find(|it| it.directory.id == directory.id);
            let space = found.and_then(|found| found.space);
            let is_full = ctx.service.leading().space.is_full(directory.id)
                || store.refusing_directories(ctx.now.instant).any(|id| id == directory.id);
            let mut topics = results.inner();
            push_topics(&mut topics, items, directory.id);
            results.push_around(topics, |topics| DescribeLogDirsResult {
                log_dir: &directory.path,
                topics,
                total_bytes: space.map_or(-1, |space| bytes(space.total_bytes)),
                usable_bytes: space.map_or(-1, |it| if is_full { 0 } else { bytes(it.free_bytes) }),
                is_cordoned: ctx.view.settings.is_cordoned(&directory.path),
                ..Default::default()
            });
        }
        ctx.write_around(results, |results| DescribeLogDirsResponse {
            results,
            ..Default::default()
        });
    }
}

/// Whether an offline directory can be omitted: it has left `log.dirs` and holds no replicas.
fn is_retired(ctx: &Context<'_>, directory: &DirectoryState) -> bool {
    let path = directory.path.trim_end_matches('/');
    let mut states = ctx.image.topics().flat_map(|topic| &topic.partitions);
    !directory.is_online
        && ctx.view.settings.log_directories.iter().all(|it| it.trim_end_matches('/') != path)
        && states.all(|state| state.log_directory != directory.id)
}

impl ReplicaItem {
    /// Describes the partition's replica or future replica in a directory, if it has one there.
    fn in_directory(&self, log_directory: Uuid) -> Option<DescribeLogDirsPartition> {
        let is_future_key = self.next_log_directory == Some(log_directory);
        let PartitionSize { bytes, copied_bytes, copy_lag } = self.size?;
        let (bytes, offset_lag) = if is_future_key { (copied_bytes, copy_lag) } else { (bytes, 0) };
        let partition_size = i64::try_from(bytes).unwrap_or(i64::MAX);
        (is_future_key || self.log_directory == log_directory).then_some(DescribeLogDirsPartition {
            partition_index: self.partition,
            partition_size,
            offset_lag,
            is_future_key,
        })
    }
}
