//! Connects a real command of `millstream` to the sites' networks and to the simulated clock.
//!
//! The command calls its operating system, and the simulator answers. No simulated time passes
//! between an answer and the next call that waits.

use core::time::Duration;

use crate::cluster::layout::public_node_named;
use crate::cluster::network::{SocketId, SocketUser};
use crate::cluster::{ClusterWorld, MILLISECOND, ShardPlace};
use crate::protocol::FigureQuery;
use crate::request::{FigureOrder, FigureWork};
use crate::shard::{Input, Report, ReportScope};
use crate::world::EPOCH_MILLIS;

/// The parts of the product that do I/O, which this crate therefore does not depend on.
#[derive(Clone, Copy, Debug)]
pub struct ProductParts {
    /// Starts `millstream` with these arguments, at this time since the Unix epoch.
    pub start_command: fn(Vec<String>, Duration) -> Box<dyn CommandProcess>,
    /// A broker's document about its mirrors, from the reports of all its shards.
    pub mirror_figures: fn(&[Report]) -> String,
}

/// A running command. Dropping it kills it.
pub trait CommandProcess {
    /// Runs the command up to its next call.
    fn next_call(&mut self) -> CommandCall;
    /// Answers a `Connect`, a `Read` or a `Sleep`. `clock` is the time since the Unix epoch.
    fn resume(&mut self, clock: Duration, result: CallResult);
}

#[derive(Debug)]
pub enum CommandCall {
    Connect { address: String, timeout: Duration },
    Read { socket: usize, bytes_max: usize, timeout: Duration },
    Sleep(Duration),
    Write { socket: usize, bytes: Vec<u8> },
    Close(usize),
    Print(String),
    Exit(CommandExit),
}

#[derive(Debug)]
pub enum CallResult {
    Connected(usize),
    Refused,
    /// Empty at the end of the stream.
    Bytes(Vec<u8>),
    /// Also ends a sleep.
    TimedOut,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandExit {
    Succeeded,
    /// Exit code 3.
    Refuted,
    Failed(String),
}

/// An action of a command that its operator can see.
#[derive(Debug)]
pub(super) enum CommandEvent {
    Sent { site: usize, node: usize, request: Vec<u8> },
    Printed(String),
    Exited(CommandExit),
}

#[derive(Clone, Copy, Debug)]
enum CommandWait {
    Handshake(usize),
    Bytes { socket: usize, bytes_max: usize },
    Time,
}

/// The command runs on the first client host of every site.
pub(super) struct RunningCommand {
    process: Box<dyn CommandProcess>,
    /// The site and the socket for each number that the command knows. `None` once it is closed.
    sockets: Vec<Option<(usize, SocketId)>>,
    /// The unanswered call, and its deadline.
    wait: Option<(CommandWait, u64)>,
}

fn wall_clock(now: u64) -> Duration {
    Duration::from_nanos(EPOCH_MILLIS as u64 * MILLISECOND + now)
}

impl RunningCommand {
    pub(super) fn start(product: ProductParts, words: Vec<String>, now: u64) -> Self {
        let process = (product.start_command)(words, wall_clock(now));
        Self { process, sockets: Vec::new(), wait: None }
    }

    /// Runs the command until it waits or has an event. Call after each event of a site, until it
    /// returns `None` or the exit.
    pub(super) fn poll(&mut self, sites: &mut [ClusterWorld<'_>]) -> Option<CommandEvent> {
        let now = sites[0].now;
        loop {
            if let Some((wait, deadline)) = self.wait {
                let result = self.result_of(wait, sites);
                let result = result.or((now >= deadline).then_some(CallResult::TimedOut))?;
                if let CommandWait::Handshake(socket) = wait
                    && !matches!(result, CallResult::Connected(_))
                {
                    self.close(socket, sites);
                }
                self.wait = None;
                self.process.resume(wall_clock(now), result);
            }
            let (wait, timeout) = match self.process.next_call() {
                CommandCall::Connect { address, timeout } => {
                    (CommandWait::Handshake(self.connect(&address, sites)), timeout)
                }
                CommandCall::Read { socket, bytes_max, timeout } => {
                    (CommandWait::Bytes { socket, bytes_max }, timeout)
                }
                CommandCall::Sleep(time) => (CommandWait::Time, time),
                CommandCall::Write { socket, bytes } => {
                    let (site, id) = self.sockets[socket].expect("it is open");
                    sites[site].send(id, bytes.clone());
                    let node = sites[site].network.sockets[id ^ 1].host;
                    return Some(CommandEvent::Sent { site, node, request: bytes });
                }
                CommandCall::Close(socket) => {
                    self.close(socket, sites);
                    continue;
                }
                CommandCall::Print(text) => return Some(CommandEvent::Printed(text)),
                CommandCall::Exit(exit) => return Some(CommandEvent::Exited(exit)),
            };
            self.wait = Some((wait, now + timeout.as_nanos() as u64));
        }
    }

    /// The requests that it has sent still arrive.
    pub(super) fn kill(mut self, sites: &mut [ClusterWorld<'_>]) {
        (0..self.sockets.len()).for_each(|socket| self.close(socket, sites));
    }

    fn connect(&mut self, address: &str, sites: &mut [ClusterWorld<'_>]) -> usize {
        let (host, port) = address.rsplit_once(':').expect("an address has a port");
        let (site, node) = public_node_named(host).expect("brokers advertise public names");
        let from = (sites[site].nodes.len(), SocketUser::Command);
        let id = sites[site].connect(from, node, port.parse().expect("a port"));
        self.sockets.push(Some((site, id)));
        self.sockets.len() - 1
    }

    fn close(&mut self, socket: usize, sites: &mut [ClusterWorld<'_>]) {
        if let Some((site, id)) = self.sockets[socket].take() {
            sites[site].close(id);
        }
    }

    fn result_of(&self, wait: CommandWait, sites: &mut [ClusterWorld<'_>]) -> Option<CallResult> {
        let (CommandWait::Handshake(number) | CommandWait::Bytes { socket: number, .. }) = wait
        else {
            return None;
        };
        let (site, id) = self.sockets[number].expect("it is open");
        let socket = &mut sites[site].network.sockets[id];
        match wait {
            CommandWait::Bytes { bytes_max, .. } => {
                let count = bytes_max.min(socket.received.len());
                (count > 0 || socket.has_ended)
                    .then(|| CallResult::Bytes(socket.received.drain(..count).collect()))
            }
            _ if socket.handshake == Some(true) => Some(CallResult::Connected(number)),
            _ => socket.has_ended.then_some(CallResult::Refused),
        }
    }
}

impl ClusterWorld<'_> {
    /// Stands in for the thread that gathers a broker's figures.
    pub(super) fn serve_figures(&mut self, product: ProductParts) {
        for (place, order) in std::mem::take(&mut self.figure_orders) {
            if self.process_at(place).is_none() {
                continue;
            }
            let FigureOrder { reply, work } = &order;
            let document = match work {
                FigureWork::Query(FigureQuery::Mirrors) => match self.mirror_reports(place) {
                    Some(reports) => Some((product.mirror_figures)(&reports).into()),
                    None => {
                        self.figure_orders.push((place, order));
                        continue;
                    }
                },
                _ => None,
            };
            self.give(place, Input::Figures { reply: *reply, document });
        }
    }

    /// `None` while a partition changes shards.
    fn mirror_reports(&mut self, place: ShardPlace) -> Option<Vec<Report>> {
        let node = &self.nodes[place.node];
        let version = node.shards().next()?.placement().version()?;
        let is_settled = node.shards().all(|it| it.placement().version() == Some(version));
        is_settled.then(|| self.reports_of(place.node, &ReportScope::Mirrors))
    }

    pub(super) fn reports_of(&mut self, node: usize, scope: &ReportScope) -> Vec<Report> {
        let node = &mut self.nodes[node];
        let clock = node.clock(self.now);
        let shards = node.process.iter_mut().flat_map(|it| it.broker.shards.iter_mut().flatten());
        shards.map(|shard| shard.report_on(clock, scope)).collect()
    }
}
