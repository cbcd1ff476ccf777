//! The child process that parses schemas and decodes records. A panic, a stack overflow or a
//! runaway allocation in a parser then ends only the child. Tasks and results are lines of JSON.

use core::time::Duration;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Stdio, exit};
use std::sync::mpsc::{RecvTimeoutError, channel};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::api::{ParserResult, ParserTask, TaskParser};
use crate::catalog::to_json;
use crate::schemas::SchemaSource;

/// Limit on the CPU time of one task. Wall time would refuse good schemas on a busy machine.
const CPU_MAX: Duration = Duration::from_secs(5);
const RESIDENT_BYTES_MAX: usize = 512 << 20;
const STACK_BYTES: usize = 64 << 20;
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// The parent's limit, for a child that gets no CPU time.
const SILENCE_MAX: Duration = Duration::from_secs(60);

const EXIT_PANIC: i32 = 70;
const EXIT_TIME: i32 = 71;
const EXIT_MEMORY: i32 = 72;

#[derive(Debug)]
struct WorkerProcess {
    child: Child,
    link: BufReader<UnixStream>,
}

fn line_of(value: &impl Serialize) -> Vec<u8> {
    let mut line = to_json(value);
    line.push(b'\n');
    line
}

impl WorkerProcess {
    fn start() -> io::Result<Self> {
        let (own, other) = UnixStream::pair()?;
        own.set_read_timeout(Some(SILENCE_MAX))?;
        own.set_write_timeout(Some(SILENCE_MAX))?;
        // This path names the running release, even after an upgrade has replaced the file.
        let child = Command::new("/proc/self/exe")
            .arg0("millstream")
            .arg("schema-worker")
            .env_clear()
            .envs(std::env::vars_os().filter(|it| it.0 == "LD_LIBRARY_PATH"))
            .stdin(OwnedFd::from(other.try_clone()?))
            .stdout(OwnedFd::from(other))
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { child, link: BufReader::new(own) })
    }

    fn exchange(&mut self, task: &[u8]) -> io::Result<ParserResult> {
        let mut line = Vec::new();
        self.link.get_mut().write_all(task)?;
        self.link.read_until(b'\n', &mut line)?;
        Ok(serde_json::from_slice(&line)?)
    }

    /// Ends the process. Returns the reason if its input had ended it before.
    fn end(&mut self) -> Option<String> {
        let status = self.child.kill().and_then(|()| self.child.wait()).ok()?;
        let has_crashed =
            [Signal::ABORT, Signal::SEGV].iter().any(|it| status.signal() == Some(it.as_raw()));
        match status.code() {
            Some(EXIT_TIME) => {
                Some(format!("it takes more than {} s to process", CPU_MAX.as_secs()))
            }
            Some(EXIT_MEMORY) => {
                Some(format!("it takes more than {} MiB to process", RESIDENT_BYTES_MAX >> 20))
            }
            code => (has_crashed || code == Some(EXIT_PANIC))
                .then(|| "the parser has failed on it".to_owned()),
        }
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        self.end();
    }
}

/// Starts its process at the first task, and again after the process has ended.
#[derive(Debug, Default)]
pub struct SchemaWorker(Option<WorkerProcess>);

impl SchemaWorker {
    /// The outer error says nothing about the task.
    pub(crate) fn perform(
        &mut self,
        task: &ParserTask<impl Serialize>,
    ) -> Result<ParserResult, String> {
        let failed = |error| format!("the process that parses schemas has failed: {error}");
        let is_reused = self.0.is_some();
        let mut process = self.0.take().map_or_else(WorkerProcess::start, Ok).map_err(failed)?;
        match process.exchange(&line_of(task)) {
            Ok(result) => {
                self.0 = Some(process);
                Ok(result)
            }
            Err(error) => match process.end() {
                Some(reason) => Ok(Err(reason)),
                None if is_reused => self.perform(task),
                None => Err(failed(error)),
            },
        }
    }

    /// Converts the bytes that follow a record's schema id to JSON.
    ///
    /// # Errors
    ///
    /// Fails if the schema or the data is invalid or exceeds a limit, or if no process can start.
    pub fn decode(&mut self, source: &SchemaSource, data: &[u8]) -> Result<String, String> {
        Ok(self.perform(&ParserTask::Decode(source, STANDARD.encode(data)))??.concat())
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

fn resident_bytes() -> Option<usize> {
    let pages: usize =
        std::fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size())
}

/// The child's side. It ends with its input, and so with its parent.
pub fn run_worker() -> ! {
    std::panic::set_hook(Box::new(|_| exit(EXIT_PANIC)));
    // Where this is allowed, a shortage of memory ends the child before the broker.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    exit(serve_tasks().unwrap_or(1))
}

fn serve_tasks() -> io::Result<i32> {
    let ((tasks, queued), (done, results)) = (channel(), channel());
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        let mut parser = TaskParser::default();
        queued.iter().try_for_each(|task| done.send(line_of(&parser.perform(task))))
    })?;
    for line in io::stdin().lines() {
        tasks.send(serde_json::from_str(&line?)?).map_err(io::Error::other)?;
        let until = cpu_time() + CPU_MAX;
        let result = loop {
            match results.recv_timeout(CHECK_EVERY) {
                Ok(result) => break result,
                Err(RecvTimeoutError::Disconnected) => return Ok(EXIT_PANIC),
                _ if cpu_time() > until => return Ok(EXIT_TIME),
                _ if resident_bytes() > Some(RESIDENT_BYTES_MAX) => return Ok(EXIT_MEMORY),
                _ => {}
            }
        };
        io::stdout().write_all(&result)?;
    }
    Ok(0)
}
