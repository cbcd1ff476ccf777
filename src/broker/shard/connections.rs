//! The connections of a shard, and why one is not read from.

use core::cmp::Reverse;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::sync::Arc;

use slab::Slab;
use smallvec::SmallVec;

use super::unsent::Unsent;
use crate::balance::Affinity;
use crate::connection::{Inbox, Outbox, Permits, Pipeline};
use crate::handlers::{Access, LARGE_RESPONSE_BYTES, Party, PendingWrites, Session};
use crate::partitions::OperationId;
use crate::planted::{Bug, planted};
use crate::types::{ConnectionId, Instant, Map};

/// Requests of one connection that may wait for their answers at the same time.
const PIPELINE_MAX: usize = 128;
/// A connection is not read from while its waiting requests take more than this: a request of a few
/// bytes can be about ten thousand partitions of a session.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// A connection with more than this to send, now or when its turn comes, is not read from.
const OUTBOX_BYTES_MAX: u64 = 256 << 10;
/// A client that takes nothing for this long although something is to be sent is cut off: what it
/// holds back is memory and deleted files.
const STALL_MAX: Duration = Duration::from_secs(120);
/// A client that sends no more is waited for this long, when nothing moves that would let the rest of
/// what it sent be read: whether it still listens cannot be known.
const LEFT_MAX: Duration = Duration::from_secs(30);
/// How often idle and stalled connections are looked for.
const SWEEP: Duration = Duration::from_secs(5);
/// The same while requests wait for the memory of responses.
const SWEEP_SOON: Duration = Duration::from_millis(200);
/// Unsent responses may take one part in this many of the connections' memory.
const UNSENT_SHARE: usize = 2;

/// Reasons not to handle a connection's requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Paused {
    /// A request found no room in the store.
    pub(super) room: bool,
    /// There is no permit for the memory of its next request.
    pub(super) permit: bool,
    /// Its client has used more than its quota.
    pub(super) quota: bool,
    /// The first shard has not decided about it.
    pub(super) admission: bool,
    /// Its next request waits for writes of earlier ones.
    pub(super) order: bool,
    /// Its next request waits in the backlog, or for the memory of its response.
    pub(super) backlog: bool,
    /// It goes to another shard when all responses are sent.
    pub(super) transfer: bool,
}

/// A connection.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) session: Session,
    pub(super) inbox: Inbox,
    pub(super) outbox: Outbox,
    pub(super) pipeline: Pipeline,
    /// It is not read from above this; lowered until its next send while memory is tight.
    pub(super) unsent_bytes_max: u64,
    /// The memory of its responses, as it was last counted.
    counted_bytes: usize,
    /// It has a part of a shared response to send.
    pub(super) holds_shared: bool,
    pub(super) waiting: SmallVec<[OperationId; 2]>,
    /// Memory of those that wait.
    pub(super) waiting_bytes: usize,
    pub(super) pending_writes: PendingWrites,
    /// What the request does that waits for them.
    next: Access,
    pub(super) paused: Paused,
    /// When its next request first found no room in the store.
    pub(super) without_room_since: Option<Instant>,
    /// The driver was told nothing more to read.
    pub(super) asleep: bool,
    /// It is closed as soon as the outbox is sent; what else it sent is not looked at.
    pub(super) closing: bool,
    /// The client sends no more.
    pub(super) ended: bool,
    /// The outbox is among those to be sent.
    pub(super) flushing: bool,
    /// Until when its client waits for its quota's sake.
    pub(super) muted_until: Option<Instant>,
    /// It is closed after that.
    pub(super) refused: bool,
    /// The first shard knows of it.
    pub(super) is_counted: bool,
    /// It has said so. Before that, news of the close from another shard could overtake the first message.
    pub(super) is_confirmed: bool,
    pub(super) affinity: Affinity,
    /// When bytes last went either way.
    last_active: Instant,
}

impl Connection {
    /// Whether requests may be handled, and more bytes read.
    pub(super) fn is_open(&self) -> bool {
        self.paused == Paused::default()
            && !self.closing
            && self.pipeline.len() < PIPELINE_MAX
            && self.waiting_bytes <= WAITING_BYTES_MAX
            && self.unsent_bytes() <= self.unsent_bytes_max
    }

    #[inline]
    pub(super) fn unsent_bytes(&self) -> u64 {
        self.pipeline.bytes() + self.outbox.bytes()
    }

    #[inline]
    fn response_memory_bytes(&self) -> usize {
        self.outbox.capacity_bytes() + self.pipeline.own_bytes()
    }

    /// Whether [`Connections::recount`] is due. A buffer that is used again needs no counting.
    #[inline]
    pub(super) fn is_miscounted(&self) -> bool {
        self.holds_shared || self.counted_bytes != self.response_memory_bytes()
    }

    /// Notes that bytes have been sent.
    #[inline]
    pub(super) fn sent(&mut self, bytes: u64, now: Instant) {
        self.outbox.sent(bytes);
        (self.last_active, self.unsent_bytes_max) = (now, OUTBOX_BYTES_MAX);
    }

    /// Whether a request has to wait until earlier ones have written what it reads.
    pub(super) fn must_wait(&mut self, access: Access) -> bool {
        self.paused.order =
            self.pending_writes.hold_back(access) && !planted(Bug::ReadBeforeWrites);
        self.next = access;
        self.paused.order
    }

    /// A request that writes is done, or an append that no request waits for.
    pub(super) fn written(&mut self, access: Access) {
        self.pending_writes.end(access);
        self.paused.order &= self.pending_writes.hold_back(self.next);
    }

    /// Notes that bytes went either way.
    pub(super) fn touch(&mut self, now: Instant) {
        self.last_active = now;
    }
}

/// All connections of a shard.
#[derive(Debug)]
pub(super) struct Connections {
    connections: Slab<(ConnectionId, Connection)>,
    slots: Map<ConnectionId, usize>,
    /// The slot that was used last. A request looks its connection up about twenty times.
    last_slot: usize,
    pub(super) permits: Permits,
    /// Its bytes count in `permits` too.
    pub(super) unsent: Unsent,
    /// Connections that wait for room in the store, in order.
    pub(super) without_room: Vec<ConnectionId>,
    /// Those about which the first shard has not decided.
    pub(super) unadmitted: usize,
    next_sweep: Instant,
    idle_max: Option<Duration>,
    /// What all clients call themselves before they have said anything.
    nobody: Arc<str>,
}

impl Connections {
    pub(super) fn new(request_bytes_max: usize, idle_max: Option<Duration>) -> Self {
        Self {
            connections: Slab::new(),
            slots: Map::default(),
            last_slot: 0,
            permits: Permits::new(request_bytes_max),
            unsent: Unsent::new(request_bytes_max / UNSENT_SHARE),
            without_room: Vec::new(),
            unadmitted: 0,
            next_sweep: Instant::new(0),
            idle_max,
            nobody: Arc::from(""),
        }
    }

    pub(super) fn new_session(
        &self,
        peer: SocketAddr,
        listener: Arc<str>,
        party: Party,
    ) -> Session {
        Session::new(peer, listener, party, Arc::clone(&self.nobody))
    }

    pub(super) fn open(
        &mut self,
        id: ConnectionId,
        session: Session,
        affinity: Affinity,
        now: Instant,
    ) {
        let connection = Connection {
            session,
            inbox: Inbox::default(),
            outbox: Outbox::default(),
            pipeline: Pipeline::default(),
            unsent_bytes_max: OUTBOX_BYTES_MAX,
            counted_bytes: 0,
            holds_shared: false,
            waiting: SmallVec::new(),
            waiting_bytes: 0,
            pending_writes: PendingWrites::default(),
            next: Access::Neither,
            paused: Paused::default(),
            without_room_since: None,
            asleep: false,
            closing: false,
            ended: false,
            flushing: false,
            muted_until: None,
            refused: false,
            is_counted: false,
            is_confirmed: false,
            affinity,
            last_active: now,
        };
        let slot = self.connections.insert((id, connection));
        assert!(self.slots.insert(id, slot).is_none(), "ids are never used again");
    }

    /// Notes that a client sends no more.
    pub(super) fn ended(&mut self, id: ConnectionId, now: Instant) {
        if let Some(connection) = self.get_mut(id) {
            connection.ended = true;
            connection.touch(now);
        }
    }

    #[inline]
    fn slot(&self, id: ConnectionId) -> Option<usize> {
        match self.connections.get(self.last_slot) {
            Some((last, _)) if *last == id => Some(self.last_slot),
            _ => self.look_up(id),
        }
    }

    #[inline(never)]
    fn look_up(&self, id: ConnectionId) -> Option<usize> {
        self.slots.get(&id).copied()
    }

    pub(super) fn get(&self, id: ConnectionId) -> Option<&Connection> {
        Some(&self.connections[self.slot(id)?].1)
    }

    pub(super) fn of_client(&self, id: ConnectionId) -> Option<&Connection> {
        self.get(id).filter(|open| open.session.party == Party::Client)
    }

    pub(super) fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.last_slot = self.slot(id)?;
        Some(&mut self.connections[self.last_slot].1)
    }

    pub(super) fn remove(&mut self, id: ConnectionId) -> Option<Connection> {
        let (_, connection) = self.connections.remove(self.slots.remove(&id)?);
        self.permits.gone(id, connection.inbox.capacity_bytes());
        self.count_responses(connection.counted_bytes, 0);
        self.unadmitted -= usize::from(connection.paused.admission);
        Some(connection)
    }

    fn count_responses(&mut self, before: usize, after: usize) {
        self.permits.changed(before, after);
        self.unsent.changed(before, after);
    }

    /// Takes the size of all shared responses.
    pub(super) fn count_shared(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.unsent.shared_bytes, bytes);
        self.count_responses(before, bytes);
    }

    /// Counts the responses of a connection anew, and frees an empty buffer if memory is scarce.
    pub(super) fn recount(&mut self, id: ConnectionId) {
        let has_plenty = self.unsent.has_plenty();
        let Some(open) = self.get_mut(id) else { return };
        if !has_plenty && open.outbox.is_empty() {
            open.outbox.rest();
        }
        open.holds_shared &= open.unsent_bytes() > 0;
        let after = open.response_memory_bytes();
        let before = std::mem::replace(&mut open.counted_bytes, after);
        self.count_responses(before, after);
    }

    /// Clients that have read nothing for too long while requests wait for the memory of their
    /// responses, the largest holder first.
    pub(super) fn hoarding(&self, now: Instant) -> Vec<ConnectionId> {
        let Some(stall_max) = self.unsent.stall_max() else { return Vec::new() };
        let holders = self.connections.iter().filter_map(|(_, (id, open))| {
            // A response that waits behind a pending request has not been offered to the client.
            let is_stalled = open.session.party == Party::Client
                && !open.outbox.is_empty()
                && !open.flushing
                && now.since(open.last_active) > stall_max;
            // Records stay in tails and files, so closing a slow consumer would free nothing.
            let shared_bytes = if open.holds_shared { open.unsent_bytes() } else { 0 };
            let held = open.counted_bytes as u64 + shared_bytes;
            (is_stalled && held > LARGE_RESPONSE_BYTES as u64).then_some((Reverse(held), *id))
        });
        let mut holders: Vec<_> = holders.collect();
        holders.sort_unstable();
        holders.into_iter().map(|(_, id)| id).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.connections.len()
    }

    /// Those that the first shard does not know of, which it is told now, by id.
    pub(super) fn take_uncounted(&mut self) -> Vec<(ConnectionId, IpAddr)> {
        let uncounted =
            self.connections.iter_mut().map(|(_, entry)| entry).filter(|(_, open)| {
                !open.is_counted && open.session.party != Party::ControllerClient
            });
        let mut uncounted: Vec<_> = uncounted
            .map(|(id, open)| {
                open.is_counted = true;
                (*id, open.session.peer.ip())
            })
            .collect();
        uncounted.sort_unstable();
        uncounted
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.connections.is_empty()).then_some(self.next_sweep)
    }

    #[inline]
    pub(super) fn is_sweep_due(&self, now: Instant) -> bool {
        self.next_sweep <= now
    }

    pub(super) fn sweep_soon(&mut self, now: Instant) {
        self.next_sweep = self.next_sweep.min(now.after(SWEEP_SOON));
    }

    /// Finds connections to be closed, and gives memory back that resting ones do not need.
    pub(super) fn sweep(&mut self, now: Instant) -> Vec<ConnectionId> {
        self.next_sweep = now.after(if self.unsent.has_waiting() { SWEEP_SOON } else { SWEEP });
        let mut gone = self.permits.overdue(now);
        for (_, (id, connection)) in &mut self.connections {
            let silent = now.since(connection.last_active);
            let stalled = !connection.outbox.is_empty() && silent > STALL_MAX;
            let idle = connection.pipeline.is_empty()
                && !connection.paused.backlog
                && self.idle_max.is_some_and(|max| silent > max);
            let left = connection.ended && silent > LEFT_MAX;
            if stalled || idle || left {
                gone.push(*id);
            } else if silent > SWEEP {
                let before = connection.inbox.capacity_bytes();
                connection.inbox.rest();
                connection.outbox.rest();
                self.permits.changed(before, connection.inbox.capacity_bytes());
                let after = connection.response_memory_bytes();
                let before = std::mem::replace(&mut connection.counted_bytes, after);
                self.permits.changed(before, after);
                self.unsent.changed(before, after);
            }
        }
        // By id, not by the order of the map.
        gone.sort_unstable();
        gone.dedup();
        gone
    }
}
