//! Creates share coordinators and executes their effects.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{CoordinatorHost, Wait};
use crate::coordinator::share::{ShareEffect, ShareStates};
use crate::partitions::{Answer, Ask, ShardView};
use crate::record::{BatchOptions, Codec, Compression};
use crate::types::{Now, TopicPartition};

/// The states of all share partitions may use up to 1/4 as much memory as `memory.bytes`. This
/// memory comes in addition to `memory.bytes`.
const MEMORY_SHARE: usize = 4;

/// Creates the coordinator of one partition. `partitions` is the topic's partition count.
pub(super) fn new_guest(view: &ShardView, partitions: usize) -> Box<ShareStates> {
    let (settings, image) = (&view.settings, Arc::clone(&view.image));
    let memory_bytes_max = settings.storage.memory_bytes / MEMORY_SHARE / partitions;
    Box::new(ShareStates::new(settings.share_coordinator, image, memory_bytes_max))
}

impl CoordinatorHost<'_> {
    /// Executes a share coordinator's first effect, and queues the remaining effects as a `Step`.
    pub(super) fn carry_out_for_share_states(
        &mut self,
        now: Now,
        id: TopicPartition,
        mut effects: VecDeque<ShareEffect>,
    ) {
        let Some(effect) = effects.pop_front() else { return self.coordinators.schedule(id) };
        self.carry_out(id, effects);
        match effect {
            ShareEffect::Respond { reply, response } => {
                self.respond(reply, Answer::ShareState(Box::new(response)));
            }
            ShareEffect::Append { id: append, records } => {
                self.metrics.share_state_records += records.len() as u64;
                let codec = Codec::from_id(self.view.settings.share_coordinator.codec);
                let compression = Compression::new(codec.unwrap_or_default());
                let options = BatchOptions { compression, ..BatchOptions::default() };
                if let Some(result) = self.append_batch(now, id, append, &records, options, false) {
                    self.with_guest(id, |guest| guest.appended(now, append, result));
                }
            }
            ShareEffect::Prune { before } => {
                let ask = Ask::DeleteRecords { offset: Some(before) };
                self.ask_partition(now, id, ask, Wait::Pruning(id));
            }
        }
    }
}
