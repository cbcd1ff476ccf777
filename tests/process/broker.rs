//! Runs the broker as a child process. Only processes that were started here are ever stopped or
//! killed.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use millstream::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};

use crate::wire::Connection;

/// Timeout for any broker operation; generous enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The command that starts a broker; the only place that knows its command line.
fn command(directories: &Path, port: u16, cores: u16) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["serve", "--set", &format!("log.dirs={}", directories.display())]);
    command.args(["--listen", &format!("127.0.0.1:{port}"), "--cores", &cores.to_string()]);
    command.args(std::env::var("SERVE_OPTIONS").unwrap_or_default().split_whitespace());
    command
}

/// Sends SIGTERM to a broker.
fn ask_to_stop(child: &Child) -> Result<(), String> {
    let pid = rustix::process::Pid::from_child(child);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).map_err(text)
}

pub struct Broker {
    child: Child,
    pub address: SocketAddr,
    log: std::path::PathBuf,
}

impl Broker {
    /// Starts a broker on one or more comma-separated log directories, without waiting for it. Its
    /// output goes to `log`.
    pub fn spawn(directories: &Path, cores: u16, log: &Path) -> Result<Self, String> {
        Self::spawn_as(directories, cores, log, |_| {})
    }

    /// Like `spawn`, but `prepare` may modify the command line and the environment.
    pub fn spawn_as(
        directories: &Path,
        cores: u16,
        log: &Path,
        prepare: impl FnOnce(&mut Command),
    ) -> Result<Self, String> {
        let address = free_address()?;
        let open = || File::options().create(true).append(true).open(log);
        let (output, errors) = (open().map_err(text)?, open().map_err(text)?);
        let mut command = command(directories, address.port(), cores);
        command.env("RUST_LOG", "millstream=info").env("NO_COLOR", "1");
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        prepare(&mut command);
        let child = command.spawn().map_err(text)?;
        Ok(Self { child, address, log: log.to_owned() })
    }

    /// Starts a broker and waits until it responds.
    pub fn start(directories: &Path, cores: u16, log: &Path) -> Result<Self, String> {
        let mut broker = Self::spawn(directories, cores, log)?;
        broker.wait_until_serving()?;
        Ok(broker)
    }

    /// Waits until the broker responds to a request.
    pub fn wait_until_serving(&mut self) -> Result<(), String> {
        let until = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().map_err(text)? {
                return Err(format!("the broker ended with {status}: {}", self.last_words()));
            }
            if answers(self.address) {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(format!("the broker does not serve: {}", self.last_words()));
            }
            std::thread::sleep(Duration::from_millis(3));
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The metrics page of the admin port.
    pub fn metrics(&self) -> Result<String, String> {
        let mut stream = TcpStream::connect(self.admin_address()?).map_err(text)?;
        stream.set_read_timeout(Some(PATIENCE)).map_err(text)?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").map_err(text)?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map_err(text)?;
        match answer.split_once("\r\n\r\n") {
            Some((head, page)) if head.contains(" 200 ") => Ok(page.to_owned()),
            _ => Err(format!("asked for its metrics the broker answers {answer}")),
        }
    }

    /// The address of the admin port, which the broker logs once it serves.
    fn admin_address(&self) -> Result<SocketAddr, String> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            let written = std::fs::read_to_string(&self.log).map_err(text)?;
            if let Some((_, told)) = written.split_once("at http://")
                && let Some((address, _)) = told.split_once(' ')
            {
                return address.parse().map_err(text);
            }
            std::thread::sleep(Duration::from_millis(3));
        }
        Err(format!("the broker does not say where it is watched: {}", self.last_words()))
    }

    /// Asks the broker to stop and waits for a clean exit.
    pub fn stop(mut self) -> Result<(), String> {
        ask_to_stop(&self.child)?;
        match self.wait()? {
            Some(0) => Ok(()),
            code => Err(format!("a stop ended with {code:?}: {}", self.last_words())),
        }
    }

    /// Kills the broker at once.
    pub fn kill(mut self) -> Result<(), String> {
        self.child.kill().map_err(text)?;
        self.wait().map(|_| ())
    }

    /// Waits for the broker to exit. Returns the exit code, or `None` if a signal ended it.
    pub fn wait(&mut self) -> Result<Option<i32>, String> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            if let Some(status) = self.child.try_wait().map_err(text)? {
                return Ok(status.code());
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Err(format!("the broker does not end: {}", self.last_words()))
    }

    /// The last lines of the broker's log.
    pub fn last_words(&self) -> String {
        let written = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = written.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// An unused loopback address.
pub fn free_address() -> Result<SocketAddr, String> {
    TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).map_err(text)
}

fn answers(address: SocketAddr) -> bool {
    let Ok(mut connection) = Connection::open(address) else { return false };
    let request = ApiVersionsRequest::default();
    let answered =
        connection.call(0, &request, |response: &ApiVersionsResponse<'_>| response.error_code);
    answered == Ok(0)
}

pub fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
