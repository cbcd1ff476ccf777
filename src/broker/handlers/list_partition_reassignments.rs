//! ListPartitionReassignments: lists the partitions that are moving between brokers (KIP-455).

use std::collections::BTreeMap;

use crate::calls::arrays::{lists_of, nest};
use crate::metadata::PartitionState;
use crate::protocol::Array;
use crate::protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use crate::request::context::{Context, Frame, Handled};
use crate::types::TopicPartition;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ListPartitionReassignmentsRequest, "a ListPartitionReassignments");
    let image = ctx.image;
    let mut moving = BTreeMap::<&str, BTreeMap<i32, [Vec<i32>; 3]>>::new();
    let mut add = |name, (id, state): (TopicPartition, &PartitionState)| {
        if state.is_reassigning() {
            let lists = [&state.replicas, &state.adding_replicas, &state.removing_replicas];
            let lists = lists.map(|nodes| nodes.iter().map(|node| node.get()).collect());
            moving.entry(name).or_default().insert(id.partition.get(), lists);
        }
    };
    if let Some(topics) = request.topics {
        for topic in topics {
            let indexes = topic.partition_indexes.iter();
            let found = indexes.filter_map(|index| image.partition_named(topic.name, index));
            found.for_each(|partition| add(topic.name, partition));
        }
    } else {
        for topic in image.topics() {
            topic.states().for_each(|partition| add(&*topic.name, partition));
        }
    }
    let rows = lists_of(moving.values(), |it| it.iter().map(ongoing));
    let topics = nest(moving.keys(), &rows, |name, partitions| OngoingTopicReassignment {
        name,
        partitions,
    });
    let topics = Array::new(&topics);
    ctx.respond(&ListPartitionReassignmentsResponse { topics, ..Default::default() })
}

fn ongoing<'a>((index, lists): (&i32, &'a [Vec<i32>; 3])) -> OngoingPartitionReassignment<'a> {
    let [replicas, adding_replicas, removing_replicas] = lists.each_ref().map(Array::from);
    OngoingPartitionReassignment {
        partition_index: *index,
        replicas,
        adding_replicas,
        removing_replicas,
    }
}
