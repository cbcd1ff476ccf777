//! Runs the product's own command line for the simulator, whose crate has neither threads nor the
//! commands.
//!
//! A command blocks, so it gets a thread. That thread and the simulator take turns: the command runs
//! only while the simulator waits for its next call, and it sees no clock but the simulated one. A
//! run therefore stays deterministic.

use std::cell::Cell;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use millstream::cli::{self, CliError};
use millstream::client::host::{self, SimulatedHost};
#[cfg(feature = "planted")]
use millstream::planted;
use millstream::runtime::NodeMirrors;
use millstream::shard::Report;
use millstream_sim::{CallResult, CommandCall, CommandExit, CommandProcess, ProductParts};

const YEAR: Duration = Duration::from_hours(365 * 24);
const STACK_BYTES: usize = 8 << 20;

pub(crate) const PRODUCT: ProductParts = ProductParts { start_command, mirror_figures };

fn mirror_figures(reports: &[Report]) -> String {
    serde_json::to_string(&NodeMirrors::of(reports.iter())).expect("its keys are plain")
}

/// The result of a call, and the wall clock after it.
type TimedResult = (Duration, CallResult);

struct CommandThread {
    calls: Receiver<CommandCall>,
    /// Dropping it kills the command.
    results: Option<Sender<TimedResult>>,
    thread: Option<JoinHandle<()>>,
}

fn start_command(words: Vec<String>, clock: Duration) -> Box<dyn CommandProcess> {
    let ((call, calls), (result, results)) = (channel(), channel());
    #[cfg(feature = "planted")]
    let bug = planted::Bug::ALL.iter().copied().find(|bug| planted::planted(*bug));
    let run = move || {
        #[cfg(feature = "planted")]
        planted::plant(bug);
        // The command's clock begins a year ago. If the command reads the real clock by mistake, that
        // time lies far in its future, so the run's speed still decides nothing.
        let started = (Instant::now().checked_sub(YEAR).expect("Linux allows it"), clock);
        let (calls, clock) = (call.clone(), Cell::new(clock));
        host::simulate(Box::new(ChannelHost { calls, results, started, clock }));
        millstream::client::silence_notices();
        let exit = match cli::run_words(&words) {
            Ok(()) => CommandExit::Succeeded,
            Err(CliError::Refuted) => CommandExit::Refuted,
            Err(error) => CommandExit::Failed(error.to_string()),
        };
        drop(call.send(CommandCall::Exit(exit)));
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(run).expect("a thread");
    Box::new(CommandThread { calls, results: Some(result), thread: Some(thread) })
}

impl CommandProcess for CommandThread {
    fn next_call(&mut self) -> CommandCall {
        self.calls.recv().expect("the command does not panic")
    }

    fn resume(&mut self, clock: Duration, result: CallResult) {
        let results = self.results.as_ref().expect("it is not killed");
        results.send((clock, result)).expect("the command waits");
    }
}

impl Drop for CommandThread {
    fn drop(&mut self) {
        self.results = None;
        drop(self.thread.take().map(JoinHandle::join));
    }
}

struct ChannelHost {
    calls: Sender<CommandCall>,
    results: Receiver<TimedResult>,
    /// Both clocks at the command's start.
    started: (Instant, Duration),
    clock: Cell<Duration>,
}

impl ChannelHost {
    fn tell(&self, call: CommandCall) {
        drop(self.calls.send(call));
    }

    /// The simulator cannot kill the command's thread. It stops answering the thread's calls instead.
    /// Each call then takes so much simulated time that the command soon gives up.
    fn ask(&self, call: CommandCall) -> CallResult {
        self.tell(call);
        let killed = |_| (self.clock.get() + Duration::from_hours(1), CallResult::Refused);
        let (clock, result) = self.results.recv().unwrap_or_else(killed);
        self.clock.set(clock);
        result
    }
}

fn failure(result: &CallResult) -> io::Error {
    match result {
        CallResult::TimedOut => io::ErrorKind::TimedOut.into(),
        _ => io::ErrorKind::ConnectionRefused.into(),
    }
}

impl SimulatedHost for ChannelHost {
    fn now(&self) -> Instant {
        self.started.0 + (self.clock.get() - self.started.1)
    }

    fn since_epoch(&self) -> Duration {
        self.clock.get()
    }

    fn sleep(&self, time: Duration) {
        self.ask(CommandCall::Sleep(time));
    }

    fn print(&self, text: &[u8]) {
        self.tell(CommandCall::Print(String::from_utf8_lossy(text).into_owned()));
    }

    fn connect(&self, address: &str, timeout: Duration) -> io::Result<usize> {
        match self.ask(CommandCall::Connect { address: address.to_owned(), timeout }) {
            CallResult::Connected(socket) => Ok(socket),
            other => Err(failure(&other)),
        }
    }

    fn read(&self, socket: usize, buffer: &mut [u8], timeout: Duration) -> io::Result<usize> {
        match self.ask(CommandCall::Read { socket, bytes_max: buffer.len(), timeout }) {
            CallResult::Bytes(bytes) => {
                buffer[..bytes.len()].copy_from_slice(&bytes);
                Ok(bytes.len())
            }
            other => Err(failure(&other)),
        }
    }

    fn write(&self, socket: usize, bytes: &[u8]) {
        self.tell(CommandCall::Write { socket, bytes: bytes.to_vec() });
    }

    fn close(&self, socket: usize) {
        self.tell(CommandCall::Close(socket));
    }
}
