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
use crate::protocol::{Array, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::types::{CollectTree as _, Uuid};

/// A request that waits for the sizes of partitions on other shards.
#[derive(Debug)]
struct DescribeLogDirs {
    version: i16,
    /// Topic names, each with the index of the topic's first partition in `items`.
    topics: Vec<(String, usize)>,
    items: Vec<ReplicaItem>,
    waiting: usize,
}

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
    let Ok(request) = DescribeLogDirsRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a DescribeLogDirs request that cannot be decoded");
    };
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
    let mut operation = DescribeLogDirs {
        version: frame.version,
        topics: Vec::new(),
        items: Vec::new(),
        waiting: 0,
    };
    for (topic, partitions) in wanted {
        operation.topics.push((topic.to_owned(), operation.items.len()));
        for partition in partitions {
            let Some(id) = ctx.view.topics.partition(topic, partition) else { continue };
            let known = ctx.view.topics.by_id(id.topic).expect("it has this partition");
            let state = &known.topic.partitions[partition as usize];
            let (log_directory, next_log_directory) =
                (state.log_directory, state.next_log_directory);
            let answer = ctx.ask(id, Ask::Size, operation.items.len());
            operation.waiting += usize::from(answer.is_none());
            let size = answer.and_then(size);
            operation.items.push(ReplicaItem {
                partition,
                log_directory,
                next_log_directory,
                size,
            });
        }
    }
    if operation.waiting > 0 {
        return Handled::wait_for(operation);
    }
    operation.respond(ctx, frame.correlation_id);
    Handled::Responded
}

fn size(answer: Answer) -> Option<PartitionSize> {
    match answer {
        Answer::Size(size) => size.ok(),
        other => unreachable!("a size was answered by {other:?}"),
    }
}

impl DescribeLogDirs {
    fn respond(&self, ctx: &mut Context<'_>, correlation_id: i32) {
        let broker = ctx.image.brokers.get(&ctx.view.identity.node);
        let directories = broker.map_or(&[][..], |broker| &broker.log_directories);
        let directories: Vec<_> = directories.iter().filter(|it| !is_retired(ctx, it)).collect();
        let partitions: Vec<_> = directories.iter().map(|it| self.partitions_in(it.id)).collect();
        let topics: Vec<Vec<DescribeLogDirsTopic<'_>>> = partitions
            .iter()
            .map(|topics| {
                let topics = topics.iter().map(|(name, partitions)| DescribeLogDirsTopic {
                    name,
                    partitions: Array::new(partitions),
                });
                topics.collect()
            })
            .collect();
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let results = directories.iter().zip(&topics).map(|(directory, topics)| {
            if !directory.is_online {
                let error_code = ErrorCode::KafkaStorageError.code();
                let log_dir = directory.path.as_str();
                return DescribeLogDirsResult { error_code, log_dir, ..Default::default() };
            }
            let found =
                ctx.service.store().directories().find(|it| it.directory.id == directory.id);
            let space = found.and_then(|found| found.space);
            let is_full = ctx.service.leading().space.is_full(directory.id)
                || ctx
                    .service
                    .store()
                    .refusing_directories(ctx.now.instant)
                    .any(|id| id == directory.id);
            DescribeLogDirsResult {
                log_dir: &directory.path,
                topics: Array::new(topics),
                total_bytes: space.map_or(-1, |space| bytes(space.total_bytes)),
                usable_bytes: space.map_or(-1, |it| if is_full { 0 } else { bytes(it.free_bytes) }),
                is_cordoned: ctx.view.settings.is_cordoned(&directory.path),
                ..Default::default()
            }
        });
        let results: Vec<_> = results.collect();
        let results = Array::new(&results);
        let response = DescribeLogDirsResponse { results, ..Default::default() };
        ctx.state.responder.respond(correlation_id, self.version, &response, []);
    }

    /// Returns the partitions in a directory, grouped by topic.
    fn partitions_in(&self, log_directory: Uuid) -> Vec<(&str, Vec<DescribeLogDirsPartition>)> {
        let ends = self.topics.iter().skip(1).map(|(_, start)| *start).chain([self.items.len()]);
        let topics = self.topics.iter().zip(ends).map(|((name, start), end)| {
            let items = self.items[*start..end].iter();
            let inside = items.filter_map(|item| item.in_directory(log_directory));
            (name.as_str(), inside.collect::<Vec<_>>())
        });
        topics.filter(|(_, partitions)| !partitions.is_empty()).collect()
    }
}

impl Pending for DescribeLogDirs {
    fn answered(
        &mut self,
        ctx: &mut Context<'_>,
        item: u32,
        answer: Answer,
        correlation_id: i32,
    ) -> Step {
        self.items[item as usize].size = size(answer);
        self.waiting -= 1;
        if self.waiting > 0 {
            return Step::Waiting;
        }
        self.respond(ctx, correlation_id);
        Step::Responded
    }

    fn memory_bytes(&self) -> Option<usize> {
        Some(size_of_val(&*self.items) + size_of_val(&*self.topics))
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
