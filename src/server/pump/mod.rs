//! The event loop of one core. The loop passes events to the core's shard and executes the shard's
//! effects, but makes no decisions itself. One iteration of the loop is called a turn.

mod files;
mod plain_logins;
mod probing;
mod questions;
mod registry;
mod securing;
mod sending;
mod syncing;

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender};
use std::time::Duration;

use millstream_bucket::Bucket;
use rustix::net::{SocketAddrAny, SocketFlags, acceptfrom_with};

pub(super) use self::plain_logins::PlainLogin;
use self::registry::RegistryExchange;
use self::securing::Published;
pub(super) use self::securing::{Handshake, LoginDone, LoginPool, LoginWork};
pub(super) use self::sending::SendLimits;
use self::sending::Sending;
use super::arrival::PollWatch;
use super::claim::ListeningSocket;
use super::clock;
use super::connect::{ConnectFailure, OpenedSocket, Securing};
use super::disks::DiskBudgets;
use super::driver::{Driver, DriverChoice, DriverKind, Drivers};
use super::figures::FigureQueue;
use super::idle_memory::{IdleMemory, release_free_memory};
use super::limit_totals::LimitTotals;
use super::log::Log;
use super::mesh::{Mail, Mesh};
use super::observer::Question;
use super::read_pacer::PublishedLoad;
use super::registry_link::RegistryLink;
use super::ring::Completion;
use super::security::Security;
use super::shared_sync::SharedSyncs;
use super::slots::Slots;
use super::socket::{Moved, Socket};
use super::wake::Waker;
use super::workers::{Done, Door, Work};
use crate::io::FileHandle;
use crate::metrics::Histogram;
use crate::request::PushedMetrics;
use crate::shard::{Effect, Exit, Input, Pulse, Shard, TransferredConnection};
use crate::trace::Event;
use crate::types::{ConnectionId, Instant, Map, Now, ShardId, Timestamp};

/// Tokens that identify the waker and the listening sockets in the completions. Connection
/// tokens start after the last listener's token.
const TOKEN_WAKER: u64 = 0;
const TOKEN_FIRST_LISTENER: u64 = 1;
/// Limit on connections accepted per listening socket in one event loop turn, so that other work is
/// not starved.
const ACCEPTS_MAX: usize = 64;
/// Delay before accepting is retried after file descriptors ran out. Closing a connection triggers
/// a retry at once. The timer is needed because a closed file frees its descriptor without
/// notifying this loop.
const ACCEPT_AGAIN: Duration = Duration::from_secs(1);
/// Minimum interval between warnings that connections are not accepted.
const COMPLAINT: Duration = Duration::from_secs(60);
/// Time budget of each phase of an event loop turn. The phases handle messages from other cores,
/// read requests, read further requests while deferring the expensive ones, and process the backlog
/// of deferred requests. Work is not interrupted, so a phase may overrun by one request.
const PHASE_MAX: Duration = Duration::from_millis(5);
/// Number of messages from other cores handled between two clock reads.
const MESSAGES_PER_LOOK: u32 = 16;
/// Minimum gain of the boot-time clock over the monotonic clock that counts as a suspension of the
/// machine. Smaller differences arise because the clocks are read at slightly different times.
const SUSPENSION_MIN: Duration = Duration::from_secs(1);
/// A turn that ends this much later than planned counts as a pause of the node.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// A congested core counts its queued messages again after this time, since some get no answer.
const CONGESTION_PAUSE: Duration = Duration::from_millis(1);

pub(super) struct Core {
    pub(super) shard: Shard,
    pub(super) listeners: Vec<ListeningSocket>,
    pub(super) slots: Arc<Slots>,
    pub(super) drivers: Arc<Drivers>,
    /// Each core's write-ahead log activity, which is used to pace disk reads.
    pub(super) loads: Arc<[PublishedLoad]>,
    pub(super) budgets: DiskBudgets,
    pub(super) totals: LimitTotals,
    pub(super) mesh: Mesh,
    pub(super) waker: Waker,
    pub(super) door: Door,
    /// Set when the process is asked to stop.
    pub(super) stop: Arc<AtomicBool>,
    /// Signalled once the shard accepts connections.
    pub(super) serving: Sender<DriverChoice>,
    /// Status queries from an `Observer`, such as the admin port's.
    pub(super) questions: Receiver<Question>,
    /// Queue to the client metrics thread. Pushes are dropped when it is full.
    pub(super) client_metrics: SyncSender<PushedMetrics>,
    pub(super) figures: FigureQueue,
    /// `None` if tiered storage is off.
    pub(super) bucket: Option<Bucket>,
    pub(super) security: Arc<Security>,
    pub(super) registry: Arc<RegistryLink>,
}

/// Identifies a disk request by the `owner` and `token` that the shard gave it.
type Name = (u32, u32);

struct Pump {
    core: Core,
    driver: Driver<Name>,
    choice: DriverChoice,
    sockets: Map<u64, Socket>,
    /// Connections that may have bytes to read, without duplicates.
    ready: VecDeque<u64>,
    next_connection: u64,
    /// Index of the listening socket to accept from next.
    next_listener: usize,
    completions: Vec<Completion<Name>>,
    effects: Vec<Effect>,
    flushes: Vec<ConnectionId>,
    listening: bool,
    /// Set while connections may be waiting to be accepted.
    accepting: bool,
    /// Set while accepting is paused because the shard has connections that still await admission
    /// under the connection limits.
    held: bool,
    /// When to retry accepting after descriptors ran out or a limit was reached.
    accept_again: Option<Instant>,
    next_complaint: Instant,
    /// Total suspension time of the machine at the last check.
    suspended: Duration,
    last_turn: Instant,
    stop_seen: bool,
    exit: Option<Exit>,
    sending: Sending,
    syncs: SharedSyncs<(Name, FileHandle)>,
    shared_syncs: u64,
    read_failures: u64,
    /// Durations of event loop turns, excluding sleep.
    turns: Histogram,
    /// Set if the last event loop turn took longer than [`PHASE_MAX`].
    was_long: bool,
    polls: PollWatch,
    idle_memory: IdleMemory,
    log: Log,
    published: Published,
    registry: RegistryExchange,
    /// Reply channels of the pending timestamp lookups, in order.
    lookups: VecDeque<Sender<(ShardId, Vec<Option<Timestamp>>)>>,
}

/// Runs a core until its shard exits. Also returns the shard's final counts.
///
/// # Errors
///
/// Fails if the driver cannot be created or stops working.
pub(super) fn run(core: Core, limits: SendLimits) -> io::Result<(Exit, Pulse)> {
    let log = Log::new(core.shard.id());
    let (driver, choice) = core.drivers.open()?;
    let limits = if choice.kind == DriverKind::FullRing { limits } else { limits.copying() };
    let next_connection = TOKEN_FIRST_LISTENER + core.listeners.len() as u64;
    let mut pump = Pump {
        core,
        driver,
        choice,
        sockets: Map::default(),
        ready: VecDeque::new(),
        next_connection,
        next_listener: 0,
        completions: Vec::new(),
        effects: Vec::new(),
        flushes: Vec::new(),
        listening: false,
        accepting: false,
        held: false,
        accept_again: None,
        next_complaint: Instant::new(0),
        suspended: clock::suspended(clock::instant()),
        last_turn: clock::instant(),
        stop_seen: false,
        exit: None,
        sending: Sending::new(limits),
        syncs: SharedSyncs::new(),
        shared_syncs: 0,
        read_failures: 0,
        turns: Histogram::default(),
        was_long: false,
        polls: PollWatch::new(clock::instant()),
        idle_memory: IdleMemory::default(),
        log,
        published: Published::default(),
        registry: RegistryExchange::default(),
        lookups: VecDeque::new(),
    };
    pump.driver.watch_readable(TOKEN_WAKER, pump.core.waker.descriptor());
    pump.core.shard.handle(clock::now(), Input::Start);
    pump.carry_out(clock::now());
    loop {
        pump.turn()?;
        if let Some(exit) = pump.exit {
            return Ok((exit, pump.core.shard.pulse(clock::now())));
        }
    }
}

impl Pump {
    fn turn(&mut self) -> io::Result<()> {
        let mut timeout = self.timeout();
        if timeout != Some(Duration::ZERO) {
            // Announce the sleep before the last check for work, so that no wakeup is lost. Earlier
            // work is found by the check, and later work wakes the core.
            self.core.waker.falls_asleep();
            if self.has_work() {
                timeout = Some(Duration::ZERO);
            }
        }
        let mut completions = std::mem::take(&mut self.completions);
        let begun = self.poll(timeout, &mut completions)?;
        self.core.waker.is_awake();
        self.look_for_suspension(begun);
        self.take_subjects();
        self.review_plain_logins(begun);
        let mut now = begun;
        for completion in completions.drain(..) {
            self.completed(now, completion);
        }
        self.completions = completions;
        if self.accepting || self.accept_again.is_some_and(|again| again <= now.instant) {
            self.accept(now);
        }
        now = self.receive_messages(now);
        while let Some(done) = self.core.door.done() {
            self.done(now, done);
        }
        now = self.read_ready(now);
        now = self.work_off(now);
        self.core.loads[usize::from(self.core.shard.id().get())]
            .publish(self.core.shard.store_figures());
        self.send_deferred(now, begun.instant);
        self.look_for_stop(now);
        self.core.budgets.exchange(
            &mut self.core.shard,
            now.instant,
            self.turns.sum_nanos(),
            &self.syncs,
        );
        self.look_for_pause(now, timeout);
        if self.core.totals.review_pools(now, &mut self.core.shard) {
            self.sending.follow_pools(&self.core.shard);
        }
        self.core.shard.handle(now, Input::TurnEnded);
        self.core.totals.exchange(now, &mut self.core.shard);
        self.core.totals.locked_bytes.exchange(self.driver.pinned_by_sends().locked_bytes as u64);
        if self.held && self.core.shard.may_accept() {
            self.held = false;
            self.accepting |= self.listening;
        }
        self.carry_out(now);
        self.core.mesh.flush();
        self.answer_questions(now);
        self.publish_security();
        self.publish_whereabouts();
        now.instant = clock::instant();
        self.polls.entered = now.instant;
        let nanos = now.instant.since(begun.instant).as_nanos() as u64;
        self.turns.record(nanos);
        self.was_long = Duration::from_nanos(nanos) > PHASE_MAX;
        self.core.shard.turn_took(now, nanos);
        if self.idle_memory.turn_took(now.instant, Duration::from_nanos(nanos)) {
            self.core.shard.rest();
            self.effects.shrink_to_fit();
            release_free_memory();
        }
        Ok(())
    }

    /// Waits for completions, in naps that reveal a stall. Returns the last clock reading.
    fn poll(
        &mut self,
        mut timeout: Option<Duration>,
        completions: &mut Vec<Completion<Name>>,
    ) -> io::Result<Now> {
        loop {
            let nap = self.polls.nap(self.core.shard.tightest_limit());
            let nap = nap.filter(|nap| timeout.is_none_or(|it| *nap < it));
            self.driver.turn(nap.or(timeout), completions)?;
            let now = clock::now();
            let took = now.instant.since(self.polls.entered);
            if let Some(stall) = self.polls.polled(nap.or(timeout), now.instant) {
                self.core.shard.overslept(now.instant, stall.as_nanos() as u64);
            }
            if self.polls.is_behind {
                // An interrupted poll reports nothing, and the next turn would date its events late.
                self.driver.turn(Some(Duration::ZERO), completions)?;
                self.collect_all(completions)?;
                return Ok(clock::now());
            }
            if !completions.is_empty() || nap.is_none_or(|it| took < it) {
                return Ok(now);
            }
            timeout = timeout.map(|it| it.saturating_sub(took));
        }
    }

    /// Drains all pending io_uring completions. Newer kernels return only about 20 per call, oldest
    /// first. With only one call per event loop turn, a disk completion queued behind 200 busy
    /// clients would wait ten turns. That is too slow when turns are long.
    fn collect_all(&mut self, completions: &mut Vec<Completion<Name>>) -> io::Result<()> {
        let (end, mut known) = (clock::instant().after(PHASE_MAX), 0);
        while completions.len() > known && clock::instant() < end {
            known = completions.len();
            self.driver.turn(Some(Duration::ZERO), completions)?;
        }
        Ok(())
    }

    /// Handles messages from other cores, for up to `PHASE_MAX`. Returns the last clock reading.
    fn receive_messages(&mut self, mut now: Now) -> Now {
        let (mut end, mut count) = (None, 0_u32);
        while let Some((from, mail)) = self.core.mesh.receive() {
            match mail {
                Mail::Message(message) => {
                    self.core.shard.handle(now, Input::Message { from, message })
                }
                Mail::Connection(socket, state) => self.adopt(now, *socket, state),
            }
            count += 1;
            if count.is_multiple_of(MESSAGES_PER_LOOK) {
                now.instant = clock::instant();
                if now.instant >= *end.get_or_insert(now.instant.after(PHASE_MAX)) {
                    break;
                }
            }
        }
        now
    }

    /// Reads from all readable connections of other nodes, and from as many clients as time allows.
    /// The remaining clients go first in the next event loop turn.
    fn read_ready(&mut self, mut now: Now) -> Now {
        let mut left = self.ready.len();
        self.core.shard.count_queued(now, self.core.mesh.queued_bytes());
        // Read in up to two passes, each with its own time budget. If the first runs out of time,
        // the shard defers expensive requests during the second, so that cheap requests still get
        // through.
        for _ in 0..2 {
            let end = now.instant.after(PHASE_MAX);
            while left > 0
                && now.instant < end
                && !self.core.shard.is_congested()
                && let Some(token) = self.ready.pop_front()
            {
                now = self.read(now, token);
                left -= 1;
            }
            if left > 0 && !self.core.shard.is_congested() {
                self.core.shard.turn_is_late();
                now.instant = clock::instant();
            }
        }
        if left > 0 {
            let (shard, mut of_nodes) = (&self.core.shard, Vec::new());
            self.ready.retain(|token| {
                let is_of_node = shard.is_of_node(ConnectionId::new(*token));
                of_nodes.extend(is_of_node.then_some(*token));
                !is_of_node
            });
            now = of_nodes.into_iter().fold(now, |now, token| self.read(now, token));
        }
        now
    }

    fn work_off(&mut self, mut now: Now) -> Now {
        if !self.core.shard.has_backlog() {
            return now;
        }
        now.instant = clock::instant();
        let end = now.instant.after(PHASE_MAX);
        while now.instant < end && self.core.shard.has_backlog() {
            self.core.shard.work_off(now);
            let begun = std::mem::replace(&mut now.instant, clock::instant());
            self.core.shard.work_took(now, now.instant.since(begun).as_nanos() as u64);
        }
        self.flush_all(now);
        now
    }

    fn has_work(&mut self) -> bool {
        let stop = self.core.stop.load(Ordering::SeqCst) && !self.stop_seen;
        self.core.mesh.has_work() || stop || self.accepting || self.core.door.has_work()
    }

    fn timeout(&mut self) -> Option<Duration> {
        let may_read = |token: &u64| {
            !self.core.shard.is_congested() || self.core.shard.is_of_node(ConnectionId::new(*token))
        };
        if self.ready.iter().any(may_read) || self.has_work() {
            return Some(Duration::ZERO);
        }
        let retry =
            self.core.shard.is_congested().then(|| clock::instant().after(CONGESTION_PAUSE));
        let deadlines =
            self.core.shard.deadline().into_iter().chain(self.accept_again).chain(retry);
        let deadline =
            deadlines.chain(self.sending.deadline()).chain(self.syncs.deadline()).min()?;
        Some(deadline.since(clock::now().instant))
    }

    fn look_for_suspension(&mut self, now: Now) {
        let suspended = clock::suspended(now.instant);
        let since = suspended.saturating_sub(self.suspended);
        if since >= SUSPENSION_MIN {
            self.suspended = suspended;
            self.core.shard.was_suspended(since);
        }
    }

    fn look_for_pause(&mut self, now: Now, timeout: Option<Duration>) {
        let elapsed = now.instant.since(std::mem::replace(&mut self.last_turn, now.instant));
        let late = elapsed.saturating_sub(timeout.unwrap_or(Duration::MAX));
        if late >= PAUSE_MIN {
            self.core.shard.was_paused(now.instant, late);
        }
    }

    fn look_for_stop(&mut self, now: Now) {
        if !self.stop_seen && self.core.stop.load(Ordering::SeqCst) {
            self.stop_seen = true;
            self.core.shard.handle(now, Input::Stop);
        }
    }

    fn completed(&mut self, now: Now, completion: Completion<Name>) {
        match completion {
            Completion::Disk((owner, token), result) => {
                self.core.shard.handle(now, Input::Disk { owner, token, result });
            }
            Completion::Readable(TOKEN_WAKER) => {}
            Completion::Readable(token) if self.is_listener(token) => {
                self.accepting = self.listening
            }
            Completion::Readable(connection) => self.make_ready(connection),
            Completion::Ended(connection) => {
                self.ended(connection, false);
                self.core.shard.handle(now, Input::Ended(ConnectionId::new(connection)));
            }
            Completion::Gone(connection) => self.ended(connection, true),
            Completion::Writable(connection) => self.unblock(now, connection),
            Completion::Send(connection, outcome) => self.zero_copy_ended(now, connection, outcome),
        }
    }

    fn done(&mut self, now: Now, done: Done) {
        let input = match done {
            Done::ForShard(input) => input,
            Done::Warm { connection, device_bytes, borrowed: _borrowed } => {
                return self.warmed(now, connection, device_bytes);
            }
            Done::FileLost { connection, failure } => {
                return self.abandon_response(now, connection, failure);
            }
            Done::Reopened(request) => return self.start_on_open_file(now, request),
            Done::Connected { connection: token, result } => {
                let connection = ConnectionId::new(token);
                match result {
                    // The shard has closed the connection meanwhile.
                    _ if self.core.shard.outbox(connection).is_none() => return,
                    Ok(OpenedSocket { socket, session_lifetime }) => {
                        self.watch(token, socket);
                        if let Some(lifetime) = session_lifetime {
                            self.core
                                .shard
                                .handle(now, Input::SessionLimited { connection, lifetime });
                        }
                        Input::Connected(connection)
                    }
                    Err(ConnectFailure { failure, problem }) => {
                        if let Some(problem) = problem {
                            self.log.write(now.instant, Event::ClusterProblem(problem));
                        }
                        Input::NotConnected { connection, failure }
                    }
                }
            }
            Done::Login { connection, done } => return self.login_done(now, connection, done),
            Done::ForRing { owner, token, op } => return self.driver.start((owner, token), op),
            Done::FileSystemSynced { device, result } => {
                return self.file_system_synced(now, device, result);
            }
            Done::RegistryConnected(descriptor) => return self.accept_registry(now, descriptor),
            Done::SchemasAwaited(job) => return self.effect(now, Effect::Compute(job)),
            Done::BucketProbed => return self.effect(now, Effect::Listen),
        };
        self.core.shard.handle(now, input);
    }

    fn watch(&mut self, token: u64, socket: Socket) {
        self.driver.watch_readable(token, socket.raw());
        self.sockets.insert(token, socket);
    }

    /// Takes over a connection from another core. No event is lost: the new poll fires at once if
    /// the socket is readable or the peer has closed it.
    fn adopt(&mut self, now: Now, mut socket: Socket, state: Box<TransferredConnection>) {
        let token = self.next_connection;
        self.next_connection += 1;
        socket.ready = false;
        self.watch(token, socket);
        // No poll reports the bytes that wait inside a TLS stream.
        self.make_ready(token);
        let connection = ConnectionId::new(token);
        self.core.shard.handle(now, Input::Adopted { connection, state });
        self.review_plain_login(now, token);
    }

    fn hand_over(&mut self, token: u64, to: ShardId, state: Box<TransferredConnection>) {
        if let Some(socket) = self.sockets.remove(&token) {
            self.driver.unwatch(token);
            self.core.mesh.send(to, Mail::Connection(Box::new(socket), state));
        }
    }

    fn listen(&mut self, is_for_controller: bool) {
        self.apply_security(is_for_controller);
        self.listening = true;
        for (token, listener) in (TOKEN_FIRST_LISTENER..).zip(&mut self.core.listeners) {
            if listener.is_for_controller == is_for_controller {
                listener.is_accepting = true;
                self.driver.watch_readable(token, listener.socket.as_raw_fd());
            }
        }
    }

    fn ended(&mut self, connection: u64, gone: bool) {
        if let Some(socket) = self.sockets.get_mut(&connection) {
            socket.ended = true;
            socket.gone |= gone;
        }
        self.make_ready(connection);
    }

    fn make_ready(&mut self, connection: u64) {
        if let Some(socket) = self.sockets.get_mut(&connection)
            && !socket.ready
        {
            socket.ready = true;
            socket.clock.had_event(self.polls.quiet_until);
            self.ready.push_back(connection);
        }
    }

    fn is_listener(&self, token: u64) -> bool {
        let listeners = self.core.listeners.len() as u64;
        (TOKEN_FIRST_LISTENER..TOKEN_FIRST_LISTENER + listeners).contains(&token)
    }

    fn accept(&mut self, now: Now) {
        self.accepting = false;
        self.accept_again = None;
        // Rotate through the sockets, so that a busy one does not starve the others.
        for _ in 0..self.core.listeners.len() {
            let index = self.next_listener;
            self.next_listener = (index + 1) % self.core.listeners.len();
            let listener = &self.core.listeners[index];
            let is_for_nodes = listener.is_for_controller
                || self.core.shard.is_kept_for_brokers(&listener.listener);
            if listener.is_accepting && (is_for_nodes || self.accept_again.is_none()) {
                self.accept_at(now, index, is_for_nodes);
            }
        }
    }

    fn accept_at(&mut self, now: Now, index: usize, is_for_nodes: bool) {
        for _ in 0..ACCEPTS_MAX {
            if !is_for_nodes && !self.core.shard.may_accept() {
                self.held = true;
                let settings = "max.connections and max.connection.creation.rate";
                let why = format_args!("see {settings}, or many clients are logging in");
                return self.accept_later(now, why);
            }
            if !self.core.slots.take(is_for_nodes) {
                return self.accept_later(now, "the connections that `ulimit -n` allows");
            }
            let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
            let accepted = acceptfrom_with(self.core.listeners[index].socket.as_fd(), flags);
            if accepted.is_err() {
                self.core.slots.give_back();
            }
            let (descriptor, address) = match accepted {
                Ok(accepted) => accepted,
                Err(rustix::io::Errno::AGAIN) => return,
                // This client is gone, but others may be queued.
                Err(rustix::io::Errno::CONNABORTED | rustix::io::Errno::INTR) => continue,
                Err(error @ (rustix::io::Errno::MFILE | rustix::io::Errno::NFILE)) => {
                    self.core.door.close_idle_files();
                    return self.accept_later(now, error);
                }
                Err(error) => return self.accept_later(now, error),
            };
            if self.core.security.is_closed(&self.core.listeners[index].listener) {
                self.core.slots.give_back();
                continue;
            }
            // Disable Nagle's algorithm, which would delay a small response until the last one is
            // ACKed.
            let _ = rustix::net::sockopt::set_tcp_nodelay(&descriptor, true);
            let token = self.next_connection;
            self.next_connection += 1;
            let connection = ConnectionId::new(token);
            let (peer, listener) =
                (peer_of(address), Arc::clone(&self.core.listeners[index].listener));
            let mut socket = Socket::accepted(descriptor, self.transport_of(&listener));
            socket.is_for_nodes = is_for_nodes;
            self.watch(token, socket);
            if self.polls.is_behind {
                // The client may have sent requests while it waited to be accepted.
                self.make_ready(token);
            }
            self.core.shard.handle(now, Input::Opened { connection, peer, listener });
        }
        // `ACCEPTS_MAX` was reached, so continue in the next turn. The poll would not fire again
        // for connections that are already queued.
        self.accepting = true;
    }

    /// Pauses accepting for `ACCEPT_AGAIN`. New connections wait in the kernel's listen queue.
    fn accept_later(&mut self, now: Now, why: impl std::fmt::Display) {
        self.accept_again = Some(now.instant.after(ACCEPT_AGAIN));
        if now.instant >= self.next_complaint {
            self.next_complaint = now.instant.after(COMPLAINT);
            let connections = self.sockets.len();
            tracing::warn!(target: "millstream::runtime::pump", connections, "no more connections for now: {why}");
        }
    }

    /// Reads once from a connection, and requeues it if the buffer was filled. Returns the last
    /// clock reading.
    fn read(&mut self, mut now: Now, token: u64) -> Now {
        let Some(socket) = self.sockets.get_mut(&token) else { return now };
        socket.ready = false;
        let connection = ConnectionId::new(token);
        let Some(space) = self.core.shard.space(connection) else {
            // If the client is gone, no response can be delivered: close the connection.
            if socket.gone {
                self.core.shard.handle(now, Input::Closed(connection));
                self.close(token);
            }
            return now;
        };
        if socket.is_handshaking() {
            socket.clock.drained();
            self.continue_handshake(token);
            return now;
        }
        let (moved, has_more) = socket.receive(space, &mut self.sending.tls);
        match moved {
            Moved::Bytes(bytes) => {
                let timing = socket.clock.time(bytes, has_more);
                (now.instant, self.polls.last_read) = (timing.read_at, timing.read_at);
                self.core.shard.time_read(connection, timing);
                self.core.shard.handle(now, Input::Received { connection, bytes });
                if self.core.shard.has_answered_at_once() {
                    let begun = std::mem::replace(&mut now.instant, clock::instant());
                    let nanos = now.instant.since(begun).as_nanos() as u64;
                    self.core.shard.received_took(now, nanos);
                }
                self.flush_all(now);
                let ended = self.sockets.get(&token).is_some_and(|socket| socket.ended);
                if has_more || ended {
                    self.make_ready(token);
                }
            }
            Moved::Gone => {
                self.report_abandoned_login(now, token);
                self.core.shard.handle(now, Input::Closed(connection));
                self.close(token);
            }
            // A part of a TLS record has arrived, and more bytes or the end of the stream follow.
            Moved::Blocked if has_more || socket.is_ending_in_tls() => self.make_ready(token),
            Moved::Blocked => socket.clock.drained(),
            Moved::FileBytes(_) | Moved::Unreadable { .. } | Moved::Cold { .. } => {}
        }
        now
    }

    fn close(&mut self, token: u64) {
        if let Some(mut socket) = self.sockets.remove(&token) {
            socket.finish(&mut self.sending.tls);
            self.driver.unwatch(token);
            if socket.has_slot {
                self.core.slots.give_back();
            }
            self.accepting |= self.accept_again.take().is_some();
        }
    }

    /// Executes the shard's flushes and effects until none is left.
    fn carry_out(&mut self, now: Now) {
        loop {
            self.flush_all(now);
            let mut effects = std::mem::take(&mut self.effects);
            self.core.shard.take_effects(&mut effects);
            if effects.is_empty() {
                self.effects = effects;
                return self.start_syncs(now);
            }
            for effect in effects.drain(..) {
                self.effect(now, effect);
            }
            self.effects = effects;
        }
    }

    fn effect(&mut self, now: Now, effect: Effect) {
        match effect {
            Effect::Close(connection) => self.close(connection.get()),
            Effect::Resume(connection) => self.make_ready(connection.get()),
            Effect::Disk(request) => self.start_disk_request(now, request),
            Effect::Bucket { token, op } => {
                let (bucket, bell) = (self.core.bucket.as_ref(), self.core.door.bell());
                let done = move |result| {
                    bell.ring(Done::ForShard(Input::Bucket { token, result: Box::new(result) }))
                };
                bucket.expect("tiered storage is on").submit(*op, done);
            }
            Effect::Send { to, message } => self.core.mesh.send(to, Mail::Message(message)),
            Effect::HandOver { connection, to, state } => {
                self.hand_over(connection.get(), to, state)
            }
            Effect::MeasureCpu => {
                self.core.shard.handle(now, Input::CpuTime(clock::thread_times()))
            }
            Effect::Timestamps(timestamps) => {
                let asker = self.lookups.pop_front().expect("answered in their order");
                let _ = asker.send((self.core.shard.id(), timestamps));
            }
            Effect::ClientMetrics(pushed) => drop(self.core.client_metrics.try_send(*pushed)),
            Effect::Figures(order) => self.order_figures(*order),
            Effect::Log(event) => {
                self.read_failures += u64::from(matches!(event, Event::LogDamaged { .. }));
                self.log.write(now.instant, event);
            }
            Effect::Compute(job) => self.core.door.order(Work::Job(job)),
            Effect::AwaitSchemas(job) => {
                self.core.registry.await_schemas(job, self.core.door.bell())
            }
            Effect::Connect { connection, address, target } => {
                let securing = Securing::of(*target, &self.core.security);
                self.core.door.connect(connection.get(), address, securing, &self.core.slots)
            }
            Effect::CheckLogin(check) => self.check_login(check),
            Effect::Try { connection, trial } => self.order_trial(connection, trial),
            Effect::Audit(batch) => self.core.security.audit.write(now.timestamp, *batch),
            Effect::Resolve(host) => self.core.door.resolve(host),
            Effect::Listen if !self.passes_bucket_probe() => {}
            Effect::ListenForNodes => self.listen(true),
            Effect::Listen => {
                self.listen(false);
                // The receiver is gone only if the process is exiting.
                let _ = self.core.serving.send(self.choice.clone());
            }
            Effect::StopListening if self.listening => {
                self.listening = false;
                self.accepting = false;
                self.accept_again = None;
                for (token, _) in (TOKEN_FIRST_LISTENER..).zip(&self.core.listeners) {
                    self.driver.unwatch(token);
                }
            }
            Effect::StopListening => {}
            Effect::Exit(exit) => self.exit = Some(exit),
        }
    }
}

/// The client's address, or the unspecified address if there is none, which cannot happen with TCP.
fn peer_of(address: Option<SocketAddrAny>) -> SocketAddr {
    let address = address.and_then(|address| SocketAddr::try_from(address).ok());
    let unspecified = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    address.map_or(unspecified, |it| SocketAddr::new(it.ip().to_canonical(), it.port()))
}
