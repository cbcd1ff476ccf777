//! DescribeProducers: the active producers of partitions (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use super::names::{names_of_topics, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::partitions::{ActiveProducer, Answer, Ask};
use crate::protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use crate::protocol::{Array, ArrayWriter, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::ask_error_code;
use crate::request::partition_call::{ByTopic, PartitionApi, PartitionCall};

/// Maximum number of producers in one response. A limit is needed because each partition may have
/// 65,536.
const PRODUCERS_MAX: usize = 1 << 20;

type ProducersResult = Result<Vec<ActiveProducer>, (ErrorCode, &'static str)>;

/// A partition index and its result.
type ProducersItem = (i32, Option<ProducersResult>);

#[derive(Debug)]
struct DescribeProducers {
    /// Number of producers found so far, in all partitions.
    producers: usize,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeProducersRequest, "a DescribeProducers");
    if let Some(refusal) =
        refuse_too_many(ctx, names_of_topics(request.topics, |it| it.partition_indexes.len()))
    {
        return refusal;
    }
    let mut wanted = BTreeMap::<&str, BTreeSet<i32>>::new();
    for topic in request.topics {
        wanted.entry(topic.name).or_default().extend(topic.partition_indexes.iter());
    }
    let mut call = PartitionCall::new(DescribeProducers { producers: 0 });
    for (topic, partitions) in wanted {
        call.begin_topic(topic);
        let denial = ctx.denial(frame.requester, AclOperation::Read, AclResource::Topic, topic);
        for partition in partitions {
            if let Some(error) = denial {
                call.add_done((partition, Some(Err((error, "the client may not read the topic")))));
                continue;
            }
            let Some(id) = ctx.view.topics.partition(topic, partition) else {
                let unknown = (ErrorCode::UnknownTopicOrPartition, "there is no such partition");
                call.add_done((partition, Some(Err(unknown))));
                continue;
            };
            let answer = ctx.ask(id, Ask::Producers, call.next_index());
            call.add_asked(ctx, (partition, None), answer);
        }
    }
    call.finish(ctx)
}

impl DescribeProducers {
    fn take(&mut self, answer: Answer) -> ProducersResult {
        let found = answer_of!(answer, Answer::Producers);
        let found = found.map_err(|error| (ask_error_code(error), "the partition is not here"))?;
        self.producers += found.len();
        if self.producers > PRODUCERS_MAX {
            return Err((ErrorCode::InvalidRequest, "ask for fewer partitions"));
        }
        Ok(found)
    }
}

impl PartitionApi for DescribeProducers {
    type Item = ProducersItem;

    fn store(&mut self, item: &mut ProducersItem, answer: Answer) -> bool {
        item.1 = Some(self.take(answer));
        true
    }

    fn respond(&self, ctx: &mut Context<'_>, items: &ByTopic<ProducersItem>) {
        let mut topics = ArrayWriter::of::<DescribeProducersResponse<'_>>(ctx.version);
        for (name, items) in items.topics() {
            let mut partitions = topics.inner();
            for item in items {
                let mut producers = partitions.inner();
                producers.extend(item.1.iter().flatten().flatten().map(producer_state));
                partitions.push_around(producers, |producers| partition(item, producers));
            }
            topics.push_around(partitions, |partitions| TopicResponse { name, partitions });
        }
        ctx.write_around(topics, |topics| DescribeProducersResponse {
            topics,
            ..Default::default()
        });
    }
}

fn producer_state(producer: &ActiveProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.id.get(),
        producer_epoch: i32::from(producer.epoch.get()),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp.get(),
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_first_offset.map_or(-1, |first| first.get()),
    }
}

fn partition<'a>(item: &ProducersItem, list: Array<'a, ProducerState>) -> PartitionResponse<'a> {
    let (partition_index, found) = item;
    let error = found.as_ref().expect("every item was answered").as_ref().err().copied();
    PartitionResponse {
        partition_index: *partition_index,
        error_code: error.map_or(0, |(code, _)| code.code()),
        error_message: error.map(|(_, reason)| reason),
        active_producers: list,
    }
}
