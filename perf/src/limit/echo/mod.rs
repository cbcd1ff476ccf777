//! Echo servers for small requests over loopback: one event loop for all connections, as in
//! Millstream, or one task per connection on an async executor. Only the server thread is measured.

#[cfg(feature = "glommio")]
mod tasks;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use clap::Parser;
use millstream::runtime::{Completion, Ring};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::Timespec;

#[cfg(feature = "glommio")]
pub(super) use self::tasks::by_glommio;
use super::Used;
use crate::Result;
use crate::figures::Figures;

/// Sizes of a Produce request with one 1 KiB record and of its response.
const REQUEST_BYTES: usize = 1_100;
const RESPONSE_BYTES: usize = 60;
/// Large enough for one read to get all in-flight requests of a connection.
const INPUT_BYTES: usize = 64 << 10;
const IN_FLIGHT_MAX: i64 = 50;
const WAIT: Duration = Duration::from_millis(10);

/// The cores of the server and of the clients.
const SERVER: usize = 0;
const CLIENTS: usize = 1;

/// How many clients there are, and how many requests each sends before it waits.
#[derive(Clone, Copy, Parser)]
pub(super) struct Shape {
    #[arg(long, default_value_t = 64)]
    connections: usize,
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=IN_FLIGHT_MAX))]
    in_flight: u8,
}

impl Shape {
    pub(super) fn new(in_flight: u8) -> Self {
        Self { connections: 64, in_flight }
    }

    /// Parses a workload's load, such as `echo --connections 64 --in-flight 1`.
    pub(super) fn parse(load: &str) -> Result<Self> {
        if !load.starts_with("echo") {
            return Err("only the workload echo can be run with it".into());
        }
        Ok(Self::try_parse_from(load.split_whitespace())?)
    }
}

/// Sends a message of `goes` bytes for each complete message of `comes` bytes received.
struct Exchange {
    comes: usize,
    goes: usize,
    input: Vec<u8>,
    output: Vec<u8>,
    /// Bytes of an incomplete message, by connection.
    partial: Vec<usize>,
    count: u64,
}

impl Exchange {
    fn new(shape: Shape, comes: usize, goes: usize) -> Self {
        let output = vec![7; goes * usize::from(shape.in_flight)];
        let partial = vec![0; shape.connections];
        Self { comes, goes, input: vec![0; INPUT_BYTES], output, partial, count: 0 }
    }

    /// Reads from a connection and responds. Returns `false` if the peer has disconnected.
    fn answer(&mut self, index: usize, mut socket: &TcpStream) -> bool {
        let bytes = match socket.read(&mut self.input) {
            Ok(0) => return false,
            Ok(bytes) => bytes,
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        };
        let whole = (self.partial[index] + bytes) / self.comes;
        self.partial[index] = (self.partial[index] + bytes) % self.comes;
        self.count += whole as u64;
        // The socket buffer always has room: the peer waits for these bytes before it sends more.
        socket.write_all(&self.output[..whole * self.goes]).is_ok()
    }

    /// Runs until `end`, or until a peer disconnects.
    fn run(&mut self, sockets: &[TcpStream], end: Instant) -> Result<()> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        for (index, socket) in sockets.iter().enumerate() {
            socket.set_nonblocking(true)?;
            epoll::add(&epoll, socket, EventData::new_u64(index as u64), EventFlags::IN)?;
        }
        let mut events = Vec::with_capacity(sockets.len());
        let wait = Timespec { tv_sec: 0, tv_nsec: WAIT.subsec_nanos().into() };
        while Instant::now() < end {
            events.clear();
            epoll::wait(&epoll, spare_capacity(&mut events), Some(&wait))?;
            for event in &events {
                let index = event.data.u64() as usize;
                if !self.answer(index, &sockets[index]) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Pins this thread, and the threads it spawns, to the allowed core with index `core`, if it
/// exists.
fn stay_on(core: usize) -> Result<()> {
    let allowed = sched_getaffinity(None)?;
    let mut cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
    let Some(core) = cores.nth(core) else { return Ok(()) };
    let mut only = CpuSet::new();
    only.set(core);
    Ok(sched_setaffinity(None, &only)?)
}

/// Runs the clients on their own core for `time`.
fn ask(address: SocketAddr, shape: Shape, time: Duration) -> JoinHandle<()> {
    let ask = move || -> Result<()> {
        stay_on(CLIENTS)?;
        let mut sockets = Vec::new();
        for _ in 0..shape.connections {
            let mut socket = TcpStream::connect(address)?;
            socket.set_nodelay(true)?;
            socket.write_all(&vec![7; REQUEST_BYTES * usize::from(shape.in_flight)])?;
            sockets.push(socket);
        }
        Exchange::new(shape, RESPONSE_BYTES, REQUEST_BYTES).run(&sockets, Instant::now() + time)
    };
    thread::spawn(move || ask().expect("clients on loopback meet no errors"))
}

/// Runs `serve` on a dedicated thread and measures that thread.
fn measure(serve: impl FnOnce() -> Result<(u64, JoinHandle<()>)> + Send) -> Result<Figures> {
    thread::scope(|scope| {
        let server = scope.spawn(|| {
            let figures = || -> Result<Figures> {
                stay_on(SERVER)?;
                let (start, used) = (Instant::now(), Used::now()?);
                let (requests, clients) = serve()?;
                let (seconds, bytes) =
                    (start.elapsed().as_secs_f64(), requests * REQUEST_BYTES as u64);
                let cpu_seconds = Used::now()?.cpu_seconds - used.cpu_seconds;
                let mut figures = used.figures(bytes)?;
                figures.insert("produced MB/s".to_owned(), bytes as f64 / 1e6 / seconds);
                figures.insert("records per CPU s".to_owned(), requests as f64 / cpu_seconds);
                clients.join().expect("they do not panic");
                Ok(figures)
            };
            figures().map_err(|error| error.to_string())
        });
        Ok(server.join().expect("it does not panic")?)
    })
}

/// Listens, and accepts all clients.
fn accept(shape: Shape, time: Duration) -> Result<(Vec<TcpStream>, JoinHandle<()>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let clients = ask(listener.local_addr()?, shape, time);
    let mut sockets = Vec::new();
    for _ in 0..shape.connections {
        let (socket, _) = listener.accept()?;
        socket.set_nodelay(true)?;
        sockets.push(socket);
    }
    Ok((sockets, clients))
}

pub(super) fn by_epoll(time: Duration, shape: Shape) -> Result<Figures> {
    measure(|| {
        let (sockets, clients) = accept(shape, time)?;
        let mut exchange = Exchange::new(shape, REQUEST_BYTES, RESPONSE_BYTES);
        exchange.run(&sockets, Instant::now() + 2 * time)?;
        Ok((exchange.count, clients))
    })
}

/// Serves with an `io_uring` that watches the sockets, as a Millstream core does.
pub(super) fn by_ring(time: Duration, shape: Shape) -> Result<Figures> {
    measure(|| {
        let (sockets, clients) = accept(shape, time)?;
        let mut exchange = Exchange::new(shape, REQUEST_BYTES, RESPONSE_BYTES);
        let mut ring = Ring::<()>::new()?;
        for (index, socket) in sockets.iter().enumerate() {
            socket.set_nonblocking(true)?;
            ring.watch_readable(index as u64, socket.as_raw_fd());
        }
        let mut completions = Vec::new();
        loop {
            ring.turn(Some(WAIT), &mut completions)?;
            for completion in completions.drain(..) {
                let Completion::Readable(token) = completion else {
                    return Ok((exchange.count, clients));
                };
                let index = token as usize;
                if !exchange.answer(index, &sockets[index]) {
                    return Ok((exchange.count, clients));
                }
            }
        }
    })
}

#[cfg(not(feature = "glommio"))]
pub(super) fn by_glommio(_time: Duration, _shape: Shape) -> Result<Figures> {
    Err("limit:glommio needs the feature `glommio`, which `cargo perf` turns on".into())
}
