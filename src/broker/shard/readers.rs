//! Takes the memory of tails back from responses that are not sent yet. The pool of chunks decides
//! what and when (`log/held.rs`); this file carries its reads and its recalls between the shards.
//!
//! A chunk stays in the pool that evicted it. Its partition may have moved to another shard since,
//! and the responses that refer to it may be on any shard.

use std::sync::Arc;

use super::Message;
use super::connections::{Connection, Connections};
use super::effect::Effects;
use crate::connection::Inserted;
use crate::gate::Operations;
use crate::io::MemoryRange;
use crate::log::{Part, Parts, Recall, RecallRead, Recalled};
use crate::partitions::{Answer, Ask, PartitionService, ShardView};
use crate::store::{Destination, Reply};
use crate::types::{ConnectionId, Now};

/// Starts the reads that the pool asks for, and sends its recall to all shards.
#[cold]
pub(super) fn review(
    now: Now,
    view: &ShardView,
    service: &mut PartitionService,
    effects: &mut Effects,
) {
    for RecallRead { key, partition, range } in service.store_mut().begin_recall(now.instant) {
        let (ask, reply) =
            (Ask::ReadRange(Box::new(range)), Reply::new(view.shard, Destination::Recall, key));
        if let Some(answer) = service.at(now, view).ask(partition, ask, reply) {
            answered(service, key, answer);
        }
    }
    let recall = Arc::new(service.store_mut().take_recall(now.instant));
    if !recall.is_empty() {
        effects.send_to_all(|| Message::Recall(Arc::clone(&recall)));
    }
}

#[cold]
pub(super) fn answered(service: &mut PartitionService, key: u64, answer: Answer) {
    let Answer::Read(read) = answer else { unreachable!("a read was answered by {answer:?}") };
    service.store_mut().recall_read(key, read.ok().map(|read| read.parts));
}

/// Applies a recall to all responses of this shard, also to those that are still being gathered.
/// Returns the connections that refer to a chunk that is given up, which have to be closed.
#[cold]
pub(super) fn apply(
    recall: &Recall,
    connections: &mut Connections,
    operations: &mut Operations,
) -> Vec<ConnectionId> {
    let mut ended = Vec::new();
    for (id, connection) in connections.iter_mut() {
        if !release(recall, connection, operations) {
            ended.push(id);
        }
    }
    ended
}

/// Returns whether the connection can go on.
fn release(recall: &Recall, connection: &mut Connection, operations: &mut Operations) -> bool {
    let mut can_go_on = true;
    let mut replacement = |range: &MemoryRange| match recall.of(range)? {
        Recalled::Replaced(parts) => Some(parts),
        Recalled::GivenUp => {
            can_go_on = false;
            None
        }
    };
    let mut inserted =
        |range: &MemoryRange| Some(replacement(range)?.into_iter().map(Inserted::from));
    connection.outbox.replace_memory(&mut inserted);
    connection.pipeline.replace_memory(&mut inserted);
    for id in &connection.waiting {
        let Some(operation) = operations.get_mut(*id) else { continue };
        operation.kind.visit_records(&mut |parts: &mut Parts| {
            for part in core::mem::take(parts) {
                let Part::Memory(range) = &part else {
                    parts.push(part);
                    continue;
                };
                match replacement(range) {
                    Some(replaced) => parts.extend(replaced),
                    None => parts.push(part),
                }
            }
        });
    }
    can_go_on
}
