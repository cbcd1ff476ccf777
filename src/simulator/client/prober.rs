//! Probes the brokers of a cluster for state that must survive a failover: latest offsets and new
//! producer ids.

use super::producer::{INIT_VERSION, LATEST, LIST_VERSION};
use super::scripted::{ResponseFrame, Round, Script};
use super::transactional::succeeded;
use super::{TOPICS, View};
use crate::check::{latest, producer_ids};
use crate::model::Key;
use crate::protocol::Array;
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

#[derive(Debug, Default)]
pub(crate) struct Prober {
    /// The partitions in the pending ListOffsets requests, with their known end offsets. Empty if
    /// the pending request is InitProducerId.
    listed: Vec<(Key, i64)>,
}

impl Script for Prober {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 1 + view.prng.below(8_000_000);
        self.listed.clear();
        let name = TOPICS[view.prng.below(2) as usize];
        let topic = view.model.image().and_then(|image| image.topic_named(name).cloned());
        let Some(topic) = topic.filter(|_| view.prng.percent(80)) else {
            return round.send(INIT_VERSION, &InitProducerIdRequest::default());
        };
        for partition_index in 0..topic.partitions.len() as i32 {
            let key = (topic.id, partition_index);
            self.listed.push((key, latest::known_end(view.model, key)));
            let wanted =
                [ListOffsetsPartition { partition_index, timestamp: LATEST, ..Default::default() }];
            let topics = [ListOffsetsTopic { name, partitions: Array::new(&wanted) }];
            let topics = Array::new(&topics);
            round.send(
                LIST_VERSION,
                &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() },
            );
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let Some((key, known_end)) = self.listed.get(frame.place) else {
            let response: InitProducerIdResponse = frame.decode()?;
            if succeeded("InitProducerId", response.error_code)? {
                producer_ids::observe(view.model, response.producer_id);
            }
            return Ok(());
        };
        let response: ListOffsetsResponse<'_> = frame.decode()?;
        for listed in response.topics.iter().flat_map(|topic| topic.partitions) {
            if succeeded("ListOffsets", listed.error_code)? {
                view.model.judge("latest", latest::check(*key, *known_end, listed.offset));
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }
}
