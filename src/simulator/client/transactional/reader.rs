//! A client that first triggers the creation of the topics and coordinators. It then reads
//! partitions with `read_committed` and fetches the offsets of groups. When all transactions have
//! ended, the client reads everything once more.

use std::collections::BTreeMap;

use super::cursor::CommittedCursor;
use super::requests::{fetch_offset, offset_fetched};
use super::{INPUT, MILLISECOND, OUTPUT, succeeded};
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::protocol::Array;
use crate::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::types::Uuid;

const METADATA_VERSION: i16 = 12;
const FIND_VERSION: i16 = 3;
/// Number of FindCoordinator key types: group and transaction.
const KEY_TYPES: i8 = 2;

#[derive(Clone, Copy, Debug, Default)]
enum ReaderRequest {
    #[default]
    Coordinator,
    Topics,
    /// A fetch by the cursor with this index.
    Records(usize),
    Offset {
        group: &'static str,
        require_stable: bool,
    },
}

#[derive(Debug, Default)]
pub(crate) struct CommittedReader {
    pending: ReaderRequest,
    coordinators_found: i8,
    cursors: Vec<CommittedCursor>,
    /// The remaining reads of the final pass; `None` until that pass starts.
    last_pass: Option<Vec<ReaderRequest>>,
}

impl CommittedReader {
    fn next(&mut self, view: &mut View<'_>) -> Option<ReaderRequest> {
        if self.coordinators_found < KEY_TYPES {
            return Some(ReaderRequest::Coordinator);
        }
        if self.cursors.is_empty() {
            return Some(ReaderRequest::Topics);
        }
        let mut groups = view.model.transactions.ids.keys().copied();
        if view.model.transactions.have_ended {
            let left = self.last_pass.get_or_insert_with(|| {
                self.cursors.iter_mut().for_each(|cursor| cursor.seek(0));
                let offsets =
                    groups.map(|group| ReaderRequest::Offset { group, require_stable: true });
                (0..self.cursors.len()).map(ReaderRequest::Records).chain(offsets).collect()
            });
            return left.last().copied();
        }
        if view.winding_down {
            return None;
        }
        if view.prng.percent(20) {
            let group = groups.nth(view.prng.below(groups.len() as u64) as usize)?;
            return Some(ReaderRequest::Offset { group, require_stable: view.prng.percent(50) });
        }
        let index = view.prng.below(self.cursors.len() as u64) as usize;
        let cursor = &mut self.cursors[index];
        if view.prng.percent(25) {
            let back_max = if view.prng.percent(10) { cursor.position } else { 20 };
            let back = view.prng.below(back_max as u64 + 1) as i64;
            cursor.seek((cursor.position - back).max(0));
        }
        Some(ReaderRequest::Records(index))
    }

    fn topics_found(&mut self, view: &mut View<'_>, response: &MetadataResponse<'_>) {
        let mut topics = BTreeMap::new();
        for name in [INPUT, OUTPUT] {
            let found = response.topics.iter().find(|topic| topic.name == Some(name));
            let Some(topic) = found.filter(|topic| topic.error_code == 0) else { return };
            topics.insert(name, (topic.topic_id, topic.partitions.len() as i32));
        }
        for (name, (id, count)) in &topics {
            self.cursors
                .extend((0..*count).map(|index| CommittedCursor::new(name, (*id, index), 0)));
        }
        view.model.transactions.topics = topics;
    }
}

impl Script for CommittedReader {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        let Some(next) = self.next(view) else {
            round.rest_nanos = 10 * MILLISECOND;
            return;
        };
        (self.pending, round.rest_nanos) = (next, view.prng.below(MILLISECOND));
        match next {
            ReaderRequest::Coordinator => {
                let key_type = self.coordinators_found;
                let request = FindCoordinatorRequest { key: "any", key_type, ..Default::default() };
                round.send(FIND_VERSION, &request);
            }
            ReaderRequest::Topics => {
                let topic = |name| MetadataRequestTopic { name: Some(name), topic_id: Uuid::ZERO };
                let topics = [INPUT, OUTPUT].map(topic);
                let request = MetadataRequest {
                    topics: Some(Array::new(&topics)),
                    allow_auto_topic_creation: true,
                    ..Default::default()
                };
                round.send(METADATA_VERSION, &request);
            }
            ReaderRequest::Records(index) => self.cursors[index].ask(view, round),
            ReaderRequest::Offset { group, require_stable } => {
                fetch_offset(round, group, require_stable)
            }
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let is_read = match self.pending {
            ReaderRequest::Coordinator => {
                let error = frame.decode::<FindCoordinatorResponse<'_>>()?.error_code;
                self.coordinators_found += i8::from(succeeded("FindCoordinator", error)?);
                false
            }
            ReaderRequest::Topics => {
                self.topics_found(view, &frame.decode()?);
                false
            }
            ReaderRequest::Records(index) => {
                self.cursors[index].answered(view, frame)?;
                self.cursors[index].is_at_end
            }
            ReaderRequest::Offset { group, require_stable } => {
                offset_fetched(view, frame, group, require_stable)?.is_some()
            }
        };
        if is_read && let Some(left) = &mut self.last_pass {
            left.pop();
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.last_pass.as_ref().is_some_and(Vec::is_empty)
    }

    fn may_write(&self) -> bool {
        false
    }
}
