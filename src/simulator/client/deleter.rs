//! A client that periodically advances the log start offsets of a topic with DeleteRecords.

use core::ops::Range;

use super::periodic::Chore;
use super::scripted::{ResponseFrame, Round};
use super::{TOPICS, View};
use crate::model::Key;
use crate::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::Uuid;

const METADATA_VERSION: i16 = 12;
/// A topic that is never deleted, so that its name is unambiguous.
const TOPIC: &str = TOPICS[0];

#[derive(Clone, Copy, Debug)]
enum DeleterRequest {
    Metadata,
    Delete(Key, i64),
}

#[derive(Debug)]
pub(crate) struct Deleter {
    version: i16,
    asked: DeleterRequest,
    topic: Option<(Uuid, i32)>,
}

impl Deleter {
    pub(crate) fn new(view: &mut View<'_>) -> Self {
        let version = view.prng.below(3) as i16;
        Self { version, asked: DeleterRequest::Metadata, topic: None }
    }
}

impl Chore for Deleter {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.asked = match self.topic {
            None => {
                let topics = [MetadataRequestTopic { name: Some(TOPIC), topic_id: Uuid::ZERO }];
                let topics = Some(Array::new(&topics));
                let request = MetadataRequest { topics, ..Default::default() };
                round.send(METADATA_VERSION, &request);
                DeleterRequest::Metadata
            }
            Some((id, partitions)) => {
                let index = view.prng.below(partitions as u64) as i32;
                let partition = view.model.partitions.entry((id, index)).or_default();
                // Delete at most up to the last acknowledged record; a higher offset might be out
                // of range.
                let end = partition.acknowledged.keys().last().map_or(0, |last| last + 1);
                let all = view.prng.percent(20);
                let offset = if all { -1 } else { view.prng.below(end as u64 + 1) as i64 };
                let most = if all { i64::MAX } else { offset };
                partition.asked_to = partition.asked_to.max(most);
                let partitions = [DeleteRecordsPartition { partition_index: index, offset }];
                let partitions = Array::new(&partitions);
                let topics = [DeleteRecordsTopic { name: TOPIC, partitions }];
                let topics = Array::new(&topics);
                let request = DeleteRecordsRequest { topics, timeout_ms: 1000 };
                round.send(self.version, &request);
                DeleterRequest::Delete((id, index), offset)
            }
        };
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        match self.asked {
            DeleterRequest::Metadata => {
                let response: MetadataResponse<'_> = frame.decode()?;
                let topic = response.topics.iter().next().filter(|topic| topic.error_code == 0);
                self.topic = topic.map(|it| (it.topic_id, it.partitions.len() as i32));
                Ok(())
            }
            DeleterRequest::Delete(key, offset) => {
                let response: DeleteRecordsResponse<'_> = frame.decode()?;
                let topic = response.topics.iter().next().ok_or("no topic in a response")?;
                let result = topic.partitions.iter().next().ok_or("no partition in a response")?;
                match ErrorCode::from_code(result.error_code) {
                    Some(ErrorCode::None) if result.low_watermark < offset => {
                        Err(format!("{key:?} begins at {}, not {offset}", result.low_watermark))
                    }
                    Some(ErrorCode::None) => {
                        let partition = view.model.partitions.entry(key).or_default();
                        partition.deleted_to = partition.deleted_to.max(result.low_watermark);
                        Ok(())
                    }
                    // Allowed in a cluster: the offset was acknowledged, but the high watermark of
                    // a new or deposed leader may still be below it.
                    Some(ErrorCode::OffsetOutOfRange) if view.model.cluster.is_some() => Ok(()),
                    Some(code) if code.is_retriable() => Ok(()),
                    _ if view.model.site.turns_away(result.error_code) => Ok(()),
                    other => Err(format!("DeleteRecords of {key:?} before {offset} got {other:?}")),
                }
            }
        }
    }

    fn rest_nanos(&self) -> Range<u64> {
        3_000_000..23_000_000
    }
}
