//! The backlog: client work that is postponed so that one event loop iteration does not run too
//! long. Performs no I/O and reads no clock.
//!
//! The shard cannot measure how long a request takes. It therefore does only a bounded *slice* of
//! work each time the driver reads the clock, and queues the rest here. The driver drains the queue
//! within the iteration's time budget. APIs share that time equally, so a burst of one expensive
//! API delays the other APIs by only one request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::partitions::OperationId;
use crate::protocol::ApiKey;
use crate::types::ConnectionId;

/// Bytes of requests that may be handled between two readings of the clock (one slice of work), for
/// APIs whose cost is proportional to their size. It equals one socket read.
const SLICE_BYTES: usize = super::SHARED_BUFFER_BYTES;
/// The cost charged for reading one partition, in bytes: a read takes about as long as appending
/// this many bytes.
const PARTITION_BYTES: usize = 1 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Work {
    /// The next request of a connection, which is not read from meanwhile.
    Connection(ConnectionId),
    /// A waiting request that has been woken.
    Operation(OperationId),
}

#[derive(Debug)]
struct Queue {
    works: VecDeque<Work>,
    charged: u64,
}

/// One queue of work per API. Each queue is charged for the work taken from it, and the least
/// charged queue is served next.
#[derive(Debug, Default)]
pub(super) struct FairQueues {
    /// By API key; no queue is empty.
    queues: BTreeMap<i16, Queue>,
}

impl FairQueues {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// The queue of `api`. A new queue starts at the lowest current charge, so an idle API gains no
    /// credit.
    pub(super) fn queue(&mut self, api: i16) -> &mut VecDeque<Work> {
        let charged = self.queues.values().map(|queue| queue.charged).min().unwrap_or(0);
        &mut self.queues.entry(api).or_insert(Queue { works: VecDeque::new(), charged }).works
    }

    /// Removes the next work item with `take`, and charges its queue one unit.
    pub(super) fn pop(
        &mut self,
        take: fn(&mut VecDeque<Work>) -> Option<Work>,
    ) -> Option<(i16, Work)> {
        let (&api, queue) = self.queues.iter_mut().min_by_key(|(_, queue)| queue.charged)?;
        queue.charged += 1;
        let work = take(&mut queue.works).expect("no queue is empty");
        if queue.works.is_empty() {
            self.queues.remove(&api);
        }
        Some((api, work))
    }

    fn charge(&mut self, api: i16, units: u64) {
        if let Some(queue) = self.queues.get_mut(&api) {
            queue.charged += units;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Bytes of requests that may still be handled before further work must be queued.
    bytes_left: usize,
    /// Set while one more request of unknown cost may be handled before further work must be
    /// queued.
    has_slot: bool,
    /// Set once this event loop iteration has used up its time for requests of unknown cost.
    is_late: bool,
    /// The queued work. Each queue is charged the nanoseconds that its work took.
    queues: FairQueues,
    /// The pending requests in `queues`. Prevents duplicates, since each partition of a fetch may
    /// wake the fetch.
    operations: BTreeSet<OperationId>,
    /// The API whose work was last taken from the queues in this event loop iteration.
    last_api: Option<i16>,
}

impl Backlog {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether work is queued but none was taken in this event loop iteration.
    #[inline]
    pub(super) fn is_neglected(&self) -> bool {
        !self.is_empty() && self.last_api.is_none()
    }

    pub(super) fn set_late(&mut self) {
        self.is_late = true;
    }

    /// Renews the work budget for the requests of one socket read.
    #[inline]
    pub(super) fn begin_read(&mut self) {
        (self.bytes_left, self.has_slot) = (SLICE_BYTES, !self.is_late);
    }

    /// Renews the work budget at the end of an event loop iteration. That budget lasts until the
    /// next iteration's first read.
    #[inline]
    pub(super) fn end_turn(&mut self) {
        (self.bytes_left, self.has_slot) = (SLICE_BYTES, true);
        (self.is_late, self.last_api) = (false, None);
    }

    /// Charges a request to the work budget. Returns `false` if the budget is used up, so that the
    /// request must be queued.
    #[inline]
    pub(super) fn admit_request(&mut self, api: ApiKey, bytes: usize) -> bool {
        match api {
            ApiKey::Produce | ApiKey::ApiVersions | ApiKey::Heartbeat => self.admit_bytes(bytes),
            _ => std::mem::replace(&mut self.has_slot, false),
        }
    }

    /// Like [`Self::admit_request`], for a pending request that was woken. Follower fetches pass 0
    /// for `partitions` and are always admitted.
    #[inline]
    pub(super) fn admit_woken(&mut self, api: ApiKey, partitions: usize) -> bool {
        match api {
            ApiKey::Metadata => std::mem::replace(&mut self.has_slot, false),
            _ => partitions == 0 || self.admit_bytes(partitions * PARTITION_BYTES),
        }
    }

    #[inline]
    fn admit_bytes(&mut self, bytes: usize) -> bool {
        let left = self.bytes_left;
        self.bytes_left = left.saturating_sub(bytes);
        left > 0
    }

    pub(super) fn push(&mut self, api: ApiKey, work: Work) {
        if !matches!(work, Work::Operation(id) if !self.operations.insert(id)) {
            self.queues.queue(api.key()).push_back(work);
        }
    }

    /// Queues work at the front of its API's queue, because it has already waited elsewhere.
    pub(super) fn push_front(&mut self, api: i16, work: Work) {
        self.queues.queue(api).push_front(work);
    }

    /// Takes the next work item from the queues, and renews the work budget for it.
    pub(super) fn pop(&mut self) -> Option<Work> {
        let (api, work) = self.queues.pop(VecDeque::pop_front)?;
        if let Work::Operation(id) = work {
            self.operations.remove(&id);
        }
        (self.bytes_left, self.has_slot, self.last_api) = (SLICE_BYTES, true, Some(api));
        Some(work)
    }

    /// Charges the duration of the last work item to its API.
    pub(super) fn took(&mut self, nanos: u64) {
        if let Some(api) = self.last_api {
            self.queues.charge(api, nanos);
        }
    }
}
