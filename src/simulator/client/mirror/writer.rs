//! A site's own producer. At the origin it fills the late topic. At a target it tries all topics
//! from the start, and prefers producer ids that occur in the copy: the target may hand out any.

use std::collections::{BTreeMap, BTreeSet};

use super::{LATE, MILLISECOND, any_of, partitions};
use crate::client::View;
use crate::client::producer::append_record;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::client::transactional::succeeded;
use crate::config::{MirrorState, TopicMirror};
use crate::model::Identity;
use crate::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use crate::protocol::{Array, ErrorCode, Records};
use crate::record::{BatchBuilder, BatchOptions, Producer};
use crate::types::{ProducerEpoch, ProducerId, TopicPartition};

/// The first version that names topics by their ids.
const VERSION: i16 = 13;

#[derive(Debug, Default)]
struct PartitionWrites {
    used_ids: BTreeSet<ProducerId>,
    /// The producer of the next batch, unless a new one takes over.
    next: Option<Producer>,
    records: u64,
    /// The batch that is sent until it is acknowledged, with its first record.
    pending: Option<(Identity, Vec<u8>)>,
}

impl PartitionWrites {
    fn choose_producer(&mut self, view: &mut View<'_>, id: TopicPartition) -> Producer {
        if let Some(next) = self.next.filter(|_| view.prng.percent(60)) {
            return next;
        }
        let is_unused = |id: &ProducerId| !self.used_ids.contains(id);
        let copied = view.model.site.history(id).log().producer_ids().rfind(is_unused);
        view.model.site.counts.reused_ids += u64::from(copied.is_some() && self.next.is_some());
        let id = copied.or((0..).map(ProducerId::new).find(is_unused)).expect("ids are left");
        self.used_ids.insert(id);
        Producer { id, epoch: ProducerEpoch::new(0), base_sequence: 0 }
    }

    fn build(&mut self, view: &mut View<'_>, producer: Producer) {
        let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
        let (first, count) = (
            Identity { client: view.model.site.client, number: self.records },
            1 + view.prng.below(4),
        );
        self.records += count;
        for number in first.number..self.records {
            append_record(view, &mut builder, Identity { number, ..first }, 900);
        }
        self.next =
            Some(Producer { base_sequence: producer.base_sequence + count as i32, ..producer });
        builder.finish(&mut self.pending.insert((first, Vec::new())).1).expect("a small batch");
    }
}

#[derive(Debug, Default)]
pub(super) struct SiteWriter {
    is_at_origin: bool,
    writes: BTreeMap<TopicPartition, PartitionWrites>,
    asked: Option<TopicPartition>,
}

impl SiteWriter {
    pub(super) fn of_origin() -> Self {
        Self { is_at_origin: true, ..Self::default() }
    }
}

impl Script for SiteWriter {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 1 + view.prng.below(4 * MILLISECOND);
        let tries_all = !view.winding_down && view.prng.percent(30);
        let wanted = partitions(view, |topic, id| {
            match TopicMirror::read(&topic.settings).map(|it| it.state) {
                _ if self.is_at_origin => &*topic.name == LATE && !view.winding_down,
                None => false,
                Some(MirrorState::Switching | MirrorState::Switched) => {
                    !view.winding_down || !view.model.site.written.contains(&id)
                }
                Some(_) => tries_all,
            }
        });
        self.asked = any_of(wanted, view).map(|(_, id)| id);
        let Some(id) = self.asked else { return };
        let writes = self.writes.entry(id).or_default();
        if self.is_at_origin {
            writes.build(view, Producer::NONE);
        } else if writes.pending.is_none() {
            let producer = writes.choose_producer(view, id);
            writes.build(view, producer);
        }
        let records = writes.pending.as_ref().map(|(_, bytes)| Records::Bytes(bytes));
        let data = [PartitionProduceData { index: id.partition.get(), records }];
        let topics =
            [TopicProduceData { name: "", topic_id: id.topic, partition_data: Array::new(&data) }];
        let topic_data = Array::new(&topics);
        round.send(
            VERSION,
            &ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() },
        );
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let response: ProduceResponse<'_> = frame.decode()?;
        let result = response.responses.iter().flat_map(|it| it.partition_responses).next();
        let (result, id) = result.zip(self.asked).ok_or("no partition in a response")?;
        let site = &mut view.model.site;
        let is_refused = result.error_code == ErrorCode::PolicyViolation.code();
        let verdict = match succeeded("Produce", result.error_code) {
            other if self.is_at_origin && !(is_refused && site.is_closing) => {
                return other.map(drop);
            }
            _ if is_refused => {
                site.counts.refused_writes += 1;
                Ok(())
            }
            Ok(true) => {
                let (first, _) =
                    self.writes.entry(id).or_default().pending.take().expect("it was sent");
                site.acknowledged(id, (result.base_offset, first), view.model.cleanup)
            }
            other => other.map(drop),
        };
        view.model.judge("new_producers", verdict.map_err(|what| format!("{id:?}: {what}")));
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.asked.is_none()
    }

    fn may_write(&self) -> bool {
        false
    }
}
