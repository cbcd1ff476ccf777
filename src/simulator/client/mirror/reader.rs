//! Reads a target with `read_committed`: from random offsets during the run, and everything at the
//! end.

use super::{MILLISECOND, any_of, partitions};
use crate::check::isolated;
use crate::client::View;
use crate::client::consumer::intact_records;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::client::transactional::succeeded;
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use crate::protocol::{Array, ErrorCode};
use crate::record::Batches;
use crate::types::{Offset, TopicPartition};

const VERSION: i16 = 15;
const READ_COMMITTED: i8 = 1;

#[derive(Debug, Default)]
pub(super) struct CopyReader {
    /// The partitions to read and their positions. The last one is read now.
    left: Vec<(TopicPartition, i64)>,
    is_in_last_pass: bool,
}

impl Script for CopyReader {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        let all = partitions(view, |_, _| true);
        self.left.retain(|(id, _)| self.is_in_last_pass && all.iter().any(|it| it.1 == *id));
        if !view.model.site.is_settled {
            round.rest_nanos = view.prng.below(10 * MILLISECOND);
            self.left.extend(any_of(all, view).map(|(_, id)| {
                let end = view.model.site.history(id).high_watermark.get();
                (id, end - view.prng.below(60) as i64)
            }));
        } else if !std::mem::replace(&mut self.is_in_last_pass, true) {
            self.left.extend(all.into_iter().map(|(_, id)| (id, 0)));
        }
        let Some((id, position)) = self.left.last_mut() else {
            round.rest_nanos = 10 * MILLISECOND;
            return;
        };
        *position = view.model.site.history(*id).start.get().max(*position);
        let wanted = [FetchPartition {
            partition: id.partition.get(),
            fetch_offset: *position,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics =
            [FetchTopic { topic: "", topic_id: id.topic, partitions: Array::new(&wanted) }];
        let topics = Array::new(&topics);
        round.send(
            VERSION,
            &FetchRequest { isolation_level: READ_COMMITTED, topics, ..Default::default() },
        );
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let response: FetchResponse<'_> = frame.decode()?;
        let data = response.responses.iter().flat_map(|topic| topic.partitions).next();
        let (data, (id, position)) =
            data.zip(self.left.last_mut()).ok_or("no partition in a response")?;
        let is_deleted = data.error_code == ErrorCode::OffsetOutOfRange.code()
            && view.model.cleanup.moves_starts();
        if is_deleted || !succeeded("Fetch", data.error_code)? {
            return Ok(());
        }
        let batches = intact_records(view.model, &data);
        match isolated::check_copy(view.model.site.history(*id).log(), &data, batches) {
            Ok(hidden) => view.model.site.counts.hidden_batches += hidden,
            Err(what) => view.model.broken("isolated", format!("{id:?} from {position}: {what}")),
        }
        *position =
            Batches::new(batches).last().map_or(*position, |it| it.header().next_offset().get());
        // A gap may reach up to an open transaction, so that no stable batch is left.
        let next = view.model.site.history(*id).log().since(Offset::new(*position)).first();
        let unread = next.map_or(*position, |it| it.header.base_offset.get().max(*position));
        if unread >= data.last_stable_offset {
            self.left.pop();
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_in_last_pass && self.left.is_empty()
    }
}
