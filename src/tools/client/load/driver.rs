//! The driver: a thread that runs a load `Generator` and performs its socket I/O.

use core::num::NonZeroU64;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::thread::{CpuSet, sched_setaffinity, set_current_timer_slack};
use rustix::time::Timespec;

use super::clock::{Clock, ThreadTimes};
use super::securing::SocketPhase;
use super::socket::{ReadBuffers, Socket};
use crate::client::{ClientError, TlsSession, host_of, tls_failure};
use crate::load::{
    Action, AssignedPartition, Fault, Generator, Observed, OffsetTally, Topology, Window,
};
use crate::record::Producer as Identity;
use crate::security::connector::Connector;
use crate::types::{Instant, Offset};

/// Maximum time blocked in `epoll_wait`, which bounds the delay before a command is seen.
const WAIT_MAX: Duration = Duration::from_millis(50);
const EVENTS_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct BrokerAddress {
    pub(super) socket: SocketAddr,
    /// `host:port`. The broker's certificate must be valid for this host.
    pub(super) advertised: String,
}

/// Broker addresses by node id.
pub(super) type Addresses = BTreeMap<i32, BrokerAddress>;

/// A command from the coordinating thread to a driver.
pub(super) enum Command {
    Topology(Arc<Topology>, Addresses),
    Identify {
        producer: usize,
        identity: Identity,
    },
    Seek {
        consumer: usize,
        partition: i32,
        position: Offset,
    },
    /// Report a consumer's positions, and then give it the `next` partitions, if those are set.
    Assignment {
        consumer: usize,
        next: Option<Vec<AssignedPartition>>,
        reply: Sender<Vec<AssignedPartition>>,
    },
    /// The groups of a team's first `passes` passes exist.
    ShareGroups {
        team: usize,
        passes: usize,
    },
    /// The requested backlog of records has accumulated, so consumers may start.
    Consume,
    /// Stop generating records.
    Stop,
    /// Exit now, abandoning any requests in flight.
    End,
}

/// A message from a driver to the coordinating thread.
pub(super) enum News {
    /// The measurements of one second, numbered from the start of the measurement window.
    Second { second: i64, observed: Box<Observed>, times: ThreadTimes },
    /// An action that needs a blocking cluster lookup, which the coordinating thread performs.
    Wants(Action),
    /// The driver has stopped generating, and all its records are acknowledged or have failed.
    Idle,
    /// A TLS handshake or a login has failed.
    Rejected(ClientError),
    /// The driver has exited, with these acknowledgements by topic and partition.
    Ended(BTreeMap<(usize, i32), OffsetTally>),
}

/// The state of one load thread: its generator and its channels to the coordinating thread.
pub(super) struct Driver {
    pub(super) generator: Generator,
    pub(super) addresses: Addresses,
    pub(super) connector: Arc<Connector>,
    pub(super) clock: Clock,
    pub(super) window: Window,
    /// The first second to report, which is the same for all drivers.
    pub(super) first_second: i64,
    pub(super) commands: Receiver<Command>,
    pub(super) news: Sender<(usize, News)>,
    /// Index of this driver among all drivers.
    pub(super) index: usize,
    /// The core to pin the thread to, if any.
    pub(super) cpu: Option<usize>,
}

/// The I/O state that is created inside the driver's thread.
struct Io {
    epoll: OwnedFd,
    sockets: Vec<Option<Socket>>,
    shared: ReadBuffers,
    /// The time of the next search for sessions to renew.
    next_sweep: Instant,
}

impl Driver {
    /// Runs the event loop until [`Command::End`] arrives.
    pub(super) fn run(mut self) -> io::Result<()> {
        if let Some(cpu) = self.cpu {
            let mut cpus = CpuSet::new();
            cpus.set(cpu);
            sched_setaffinity(None, &cpus)?;
        }
        // Remove the default timer slack, which would end sleeps up to 50 us late.
        set_current_timer_slack(NonZeroU64::new(1))?;
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let (shared, next_sweep) = (ReadBuffers::default(), self.clock.now());
        let mut io = Io { epoll, sockets: Vec::new(), shared, next_sweep };
        let mut events = Vec::with_capacity(EVENTS_MAX);
        let (mut second, mut times) = (self.first_second, ThreadTimes::default());
        let (mut is_idle, mut stopping) = (false, false);
        self.generator.begin_interval(start_of(second, self.window), self.clock.now());
        loop {
            let now = self.clock.now();
            let current = second_of(now, self.window);
            // Report every elapsed second, even after a stall: a second's result is complete only
            // when all drivers have reported it.
            for over in second..current {
                self.report(over, &mut times);
                self.generator.begin_interval(start_of(over + 1, self.window), now);
            }
            second = current;
            loop {
                match self.commands.try_recv() {
                    Ok(Command::Stop) => {
                        self.generator.stop(now);
                        stopping = true;
                    }
                    Ok(Command::End) | Err(TryRecvError::Disconnected) => {
                        self.generator.abandon(now);
                        self.report(current, &mut times);
                        self.tell(News::Ended(self.generator.tallies()));
                        return Ok(());
                    }
                    Ok(command) => self.obey(command, now),
                    Err(TryRecvError::Empty) => break,
                }
            }
            self.generator.turn(now);
            self.sweep(&mut io, now);
            self.act(&mut io);
            if stopping && !is_idle && self.generator.is_idle() && !io.has_unsent() {
                is_idle = true;
                self.tell(News::Idle);
            }
            let wait = self.generator.deadline().since(self.clock.now()).min(WAIT_MAX);
            let wait = Timespec { tv_sec: 0, tv_nsec: i64::from(wait.subsec_nanos()) };
            events.clear();
            match epoll::wait(&io.epoll, spare_capacity(&mut events), Some(&wait)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for event in &events {
                self.ready(event, &mut io);
            }
        }
    }

    fn tell(&self, news: News) {
        // The receiver is gone if the run was aborted.
        let _ = self.news.send((self.index, news));
    }

    fn report(&mut self, second: i64, times: &mut ThreadTimes) {
        let observed = Box::new(self.generator.take_observed());
        self.tell(News::Second { second, observed, times: times.lap() });
    }

    fn obey(&mut self, command: Command, now: Instant) {
        match command {
            Command::Topology(topology, addresses) => {
                self.addresses = addresses;
                self.generator.learn_topology(topology, now);
            }
            Command::Identify { producer, identity } => {
                self.generator.identify(producer, identity, now);
            }
            Command::Seek { consumer, partition, position } => {
                self.generator.seek(consumer, partition, position, now);
            }
            Command::ShareGroups { team, passes } => {
                self.generator.share_groups_prepared(team, passes)
            }
            Command::Assignment { consumer, next, reply } => {
                drop(reply.send(self.generator.assignment(consumer)));
                next.into_iter().for_each(|next| self.generator.assign(consumer, next, now));
            }
            Command::Consume => self.generator.release_consumers(now),
            Command::Stop | Command::End => {}
        }
    }

    /// Performs the generator's pending actions.
    fn act(&mut self, io: &mut Io) {
        loop {
            let actions = self.generator.take_actions();
            if actions.is_empty() {
                return;
            }
            for action in actions {
                match action {
                    Action::Connect { link, node } => {
                        let address = self.addresses.get(&node);
                        if !io.connect(link, address) {
                            self.generator.closed(link, Fault::Unreachable, self.clock.now());
                        }
                    }
                    Action::Disconnect { link, fault } => self.disconnect(link, fault, io),
                    Action::Write { link } => self.write(link, io),
                    other => self.tell(News::Wants(other)),
                }
            }
        }
    }

    fn disconnect(&mut self, link: usize, fault: Fault, io: &mut Io) {
        // Closing the socket also removes it from epoll.
        if io.sockets[link].take().is_some() {
            self.generator.closed(link, fault, self.clock.now());
        }
    }

    fn write(&mut self, link: usize, io: &mut Io) {
        let Some(socket) = io.sockets[link]
            .as_mut()
            .filter(|socket| !matches!(socket.phase, SocketPhase::Connecting))
        else {
            return;
        };
        let was_full = socket.is_full;
        loop {
            match socket.write(self.generator.outgoing(link)) {
                Ok(0) => break,
                Ok(bytes) => self.generator.written(link, bytes, self.clock.now()),
                Err(_) => return self.disconnect(link, Fault::Disconnected, io),
            }
            if socket.is_full {
                break;
            }
        }
        if socket.write_login().is_err() {
            return self.disconnect(link, Fault::Disconnected, io);
        }
        if socket.is_full != was_full {
            let flags = if socket.is_full { EventFlags::OUT } else { EventFlags::empty() };
            let data = EventData::new_u64(link as u64);
            let watched = epoll::modify(&io.epoll, &socket.stream, data, EventFlags::IN | flags);
            if watched.is_err() {
                self.disconnect(link, Fault::Disconnected, io);
            }
        }
    }

    /// Renews the sessions that are due, and ends handshakes and logins that take too long.
    fn sweep(&mut self, io: &mut Io, now: Instant) {
        if now < io.next_sweep {
            return;
        }
        io.next_sweep = now.after(WAIT_MAX);
        for link in 0..io.sockets.len() {
            let Some(socket) = &mut io.sockets[link] else { continue };
            if socket.phase.has_timed_out(now) {
                self.disconnect(link, Fault::Unanswered, io);
            } else if socket.phase.is_due_for_renewal(now) {
                self.generator.pause(link);
                match SocketPhase::log_in(&self.connector, &socket.address, now) {
                    Ok(phase) => socket.phase = phase,
                    Err(error) => self.fail(link, error, io),
                }
                self.write(link, io);
            }
        }
    }

    fn fail(&mut self, link: usize, error: ClientError, io: &mut Io) {
        let is_lost = matches!(error, ClientError::Disconnected { .. });
        self.disconnect(link, if is_lost { Fault::Disconnected } else { Fault::Unreachable }, io);
        if error.is_denial() {
            self.tell(News::Rejected(error));
        }
    }

    fn ready(&mut self, event: &Event, io: &mut Io) {
        let (link, flags) = (event.data.u64() as usize, event.flags);
        let Some(socket) = &mut io.sockets[link] else { return };
        let was_ready = socket.phase.is_ready();
        if let Err(error) = self.advance(link, flags, socket, &mut io.shared) {
            self.fail(link, error, io);
            return self.act(io);
        }
        if !was_ready && socket.phase.is_ready() {
            self.generator.opened(link, self.clock.now());
        }
        if flags.contains(EventFlags::OUT) || !was_ready {
            self.write(link, io);
        }
        self.act(io);
    }

    /// Reads from a socket, and takes it through its phases.
    fn advance(
        &mut self,
        link: usize,
        flags: EventFlags,
        socket: &mut Socket,
        shared: &mut ReadBuffers,
    ) -> Result<(), ClientError> {
        if matches!(socket.phase, SocketPhase::Connecting) {
            self.connected(socket, flags).map_err(|error| ClientError::Unreachable {
                address: socket.address.clone(),
                error,
            })?;
        }
        if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR) {
            let (is_ready, mut for_login) = (socket.phase.is_ready(), None);
            let read = socket.read(shared, |frame| {
                // The responses to earlier requests come before those of a login.
                if is_ready || self.generator.has_pending(link) {
                    self.generator.received(link, frame, self.clock.now());
                } else {
                    for_login = Some(frame.to_vec());
                }
            });
            read.map_err(|error| {
                let address = socket.address.clone();
                match tls_failure(&error).filter(|_| !is_ready) {
                    Some(reason) => ClientError::Rejected { address, reason },
                    None => ClientError::Disconnected { address, error },
                }
            })?;
            if let Some(frame) = for_login {
                socket.phase.step(&frame, self.clock.now())?;
            }
        }
        if matches!(socket.phase, SocketPhase::Handshaking { .. })
            && !socket.tls.as_ref().is_some_and(TlsSession::is_handshaking)
        {
            socket.phase = SocketPhase::log_in(&self.connector, &socket.address, self.clock.now())?;
        }
        Ok(())
    }

    /// Handles the result of a socket's connect.
    fn connected(&self, socket: &mut Socket, flags: EventFlags) -> io::Result<()> {
        if socket.stream.take_error()?.is_some() || flags.contains(EventFlags::ERR) {
            return Err(io::ErrorKind::NotConnected.into());
        }
        let begin = |client| TlsSession::begin(client, host_of(&socket.address));
        socket.tls = self.connector.tls().map(begin).transpose()?;
        socket.phase = SocketPhase::Handshaking { since: self.clock.now() };
        Ok(())
    }
}

impl Io {
    /// Returns true if requests that count as written still wait in the buffers of TLS.
    fn has_unsent(&self) -> bool {
        self.sockets.iter().flatten().any(|it| it.tls.as_ref().is_some_and(TlsSession::has_unsent))
    }

    /// Starts a non-blocking connect. Returns false if it fails immediately.
    fn connect(&mut self, link: usize, address: Option<&BrokerAddress>) -> bool {
        if self.sockets.len() <= link {
            self.sockets.resize_with(link + 1, || None);
        }
        let socket = address.map(|address| Socket::connect(address.socket, &address.advertised));
        let Some(Ok(socket)) = socket else { return false };
        let (data, flags) = (EventData::new_u64(link as u64), EventFlags::IN | EventFlags::OUT);
        let watched = epoll::add(&self.epoll, &socket.stream, data, flags).is_ok();
        self.sockets[link] = watched.then_some(socket);
        watched
    }
}

/// Returns the number of whole seconds from the start of the measurement window to `now`. The
/// result is negative during warm-up.
pub(super) fn second_of(now: Instant, window: Window) -> i64 {
    (now.get() as i64 - window.from.get() as i64).div_euclid(1_000_000_000)
}

pub(super) fn start_of(second: i64, window: Window) -> Instant {
    Instant::new(window.from.get().saturating_add_signed(second * 1_000_000_000))
}
