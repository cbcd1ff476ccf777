//! Runs `millstream serve` as a child process, reads its output and signals it. Only processes that
//! were started here are ever stopped or killed.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process};

use crate::admin;
use crate::command::{binary, wait};
use crate::waiting::eventually;

/// The last line that a broker prints at startup.
const LAST_LINE: &str = "Ctrl-C or SIGTERM stops it.\n";

/// The command for a broker with exactly these options. With `shell`, a shell first runs those
/// commands, such as `ulimit`.
pub fn serve_command(shell: Option<&str>, options: &[&str]) -> Command {
    let mut command = match shell {
        None => Command::new(binary()),
        Some(commands) => {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("{commands}; exec \"$0\" \"$@\"")]).arg(binary());
            shell
        }
    };
    let more = std::env::var("SERVE_OPTIONS").unwrap_or_default();
    command.arg("serve").args(more.split_whitespace()).args(options);
    command.env_remove("RUST_LOG").env_remove("NOTIFY_SOCKET");
    command
}

/// Adds a free port and one core, unless `options` choose others. Turns off retention by time,
/// which would delete records with old timestamps 30 s after the start. States a fast disk, so that
/// not every test measures it.
pub fn with_defaults<'a>(options: &[&'a str]) -> Vec<&'a str> {
    let mut all = [&["--set", "log.retention.hours=-1"], options].concat();
    if !options.iter().any(|it| *it == "--listen" || it.starts_with("listeners=")) {
        all.extend(["--listen", "127.0.0.1:0"]);
    }
    if !options.iter().any(|it| it.starts_with("disk.bytes.per.second=")) {
        all.extend(["--set", "disk.bytes.per.second=2000000000"]);
        all.extend(["--set", "disk.operations.per.second=1000000"]);
    }
    if !options.contains(&"--cores") {
        all.extend(["--cores", "1"]);
    }
    all
}

/// Converts an error to the `String` that failures have in these tests.
pub fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// One output stream of a process. Unlike a pipe, a file never blocks the process, and has each
/// line as soon as it is written.
struct Captured {
    file: File,
    /// The length of the output of earlier processes.
    start: u64,
}

impl Captured {
    fn new(path: Option<&Path>) -> std::io::Result<Self> {
        let file = match path {
            Some(path) => File::options().create(true).read(true).append(true).open(path)?,
            None => memfd_create("output", MemfdFlags::CLOEXEC)?.into(),
        };
        Ok(Self { start: file.metadata()?.len(), file })
    }

    fn read(&self) -> String {
        let mut bytes = vec![0; (self.file.metadata().unwrap().len() - self.start) as usize];
        self.file.read_exact_at(&mut bytes, self.start).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// The exit code and output of a process that has ended.
#[derive(Debug)]
pub struct Ended {
    /// `None` if a signal ended the process.
    pub code: Option<i32>,
    pub output: String,
    pub errors: String,
}

/// One run of a broker. Dropping it kills the process.
pub struct Broker {
    child: Child,
    output: Captured,
    errors: Captured,
    /// The message that the broker printed at startup; empty until the broker serves.
    pub greeting: String,
    /// The first address for clients in the greeting. Its port is 0 until the broker serves, and if
    /// the greeting names a host other than `localhost`.
    pub address: SocketAddr,
}

impl Broker {
    /// Spawns a [`serve_command`] without waiting for it. Standard error is appended to `log`, if
    /// there is one.
    pub fn launch(command: &mut Command, log: Option<&Path>) -> Result<Self, String> {
        let output = Captured::new(None).map_err(text)?;
        let errors = Captured::new(log).map_err(text)?;
        command.stdin(Stdio::null());
        command.stdout(output.file.try_clone().map_err(text)?);
        command.stderr(errors.file.try_clone().map_err(text)?);
        let child = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
        let address = (Ipv4Addr::LOCALHOST, 0).into();
        Ok(Self { child, output, errors, greeting: String::new(), address })
    }

    /// Launches a broker on comma-separated log directories, with a detailed log. `prepare` may
    /// modify the command line and the environment.
    pub fn spawn_as(
        directories: &Path,
        cores: u16,
        log: &Path,
        prepare: impl FnOnce(&mut Command),
    ) -> Result<Self, String> {
        let (directories, cores) = (format!("log.dirs={}", directories.display()), text(cores));
        let options = with_defaults(&["--set", &directories, "--cores", &cores]);
        let mut command = serve_command(None, &options);
        prepare(command.env("RUST_LOG", "millstream=info"));
        Self::launch(&mut command, Some(log))
    }

    /// Like `spawn_as`, with an unchanged command.
    pub fn spawn(directories: &Path, cores: u16, log: &Path) -> Result<Self, String> {
        Self::spawn_as(directories, cores, log, |_| {})
    }

    /// Like `spawn`, but waits until the broker serves.
    pub fn start(directories: &Path, cores: u16, log: &Path) -> Result<Self, String> {
        let mut broker = Self::spawn(directories, cores, log)?;
        broker.wait_until_serving()?;
        Ok(broker)
    }

    /// Waits for the greeting. It sends no request, so the broker's counters stay at zero.
    pub fn wait_until_serving(&mut self) -> Result<(), String> {
        let (exit, output) = eventually(
            || (self.child.try_wait().unwrap(), self.output.read()),
            |(exit, output)| exit.is_some() || output.contains(LAST_LINE),
        );
        if let Some(status) = exit {
            return Err(format!("the broker ended with {status}: {}", self.last_words()));
        }
        self.greeting = output;
        self.address = self.greeted_address("clients connect to ").unwrap_or(self.address);
        Ok(())
    }

    /// Waits until the broker serves or has exited.
    pub fn greeted(mut self) -> Result<Self, Ended> {
        match self.wait_until_serving() {
            Ok(()) => Ok(self),
            Err(_) => Err(self.ended()),
        }
    }

    fn greeted_address(&self, prefix: &str) -> Option<SocketAddr> {
        let word = self.greeting.split_once(prefix)?.1.split_whitespace().next()?;
        word.replace("localhost", "127.0.0.1").parse().ok()
    }

    pub fn admin_address(&self) -> SocketAddr {
        let address = ["at http://", "at https://"].iter().find_map(|it| self.greeted_address(it));
        address.unwrap_or_else(|| panic!("{}", self.greeting))
    }

    /// The metrics page of the admin port.
    pub fn metrics(&self) -> Result<String, String> {
        let response = admin::get(self.admin_address(), "/metrics").map_err(text)?;
        match response.split_once("\r\n\r\n") {
            Some((head, page)) if head.contains(" 200 ") => Ok(page.to_owned()),
            _ => Err(format!("the response to /metrics is {response}")),
        }
    }

    /// The sum of a metric over all of its labels; 0 if it has no sample yet.
    pub fn metric_sum(&self, name: &str) -> Result<f64, String> {
        let page = self.metrics()?;
        let samples = admin::samples(&page).into_iter();
        Ok(samples.filter(|(key, _)| key.split('{').next() == Some(name)).map(|it| it.1).sum())
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the line of standard error with this index.
    pub fn error_line(&mut self, index: usize) -> String {
        let errors = eventually(|| self.errors.read(), |it| it.matches('\n').count() > index);
        errors.lines().nth(index).unwrap().to_owned()
    }

    /// The last lines of standard error.
    pub fn last_words(&self) -> String {
        let errors = self.errors.read();
        let lines: Vec<&str> = errors.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    /// Sends a signal, unless the broker has exited: its process id may belong to another process
    /// by then.
    pub fn signal(&mut self, signal: Signal) {
        if self.child.try_wait().unwrap().is_none() {
            kill_process(Pid::from_child(&self.child), signal).unwrap();
        }
    }

    /// Waits for the broker to exit. Returns the exit code, or `None` if a signal ended it.
    pub fn wait(&mut self) -> Result<Option<i32>, String> {
        wait(&mut self.child);
        Ok(self.child.wait().map_err(text)?.code())
    }

    fn ended(mut self) -> Ended {
        let (code, errors) = (self.wait().unwrap(), self.errors.read());
        // Only a broker that runs for long enough logs the rates that `with_defaults` sets.
        let lines = errors.split_inclusive('\n').filter(|line| !line.contains("a second, as set"));
        Ended { code, output: self.output.read(), errors: lines.collect() }
    }

    /// Sends a signal and waits for the broker to exit.
    pub fn end_by(mut self, signal: Signal) -> Ended {
        self.signal(signal);
        self.ended()
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub fn stop(mut self) -> Result<(), String> {
        self.signal(Signal::TERM);
        match self.wait()? {
            Some(0) => Ok(()),
            code => Err(format!("a stop ended with {code:?}: {}", self.last_words())),
        }
    }

    /// Sends SIGTERM, asserts a clean exit, and returns standard error.
    pub fn stop_cleanly(self) -> String {
        let ended = self.end_by(Signal::TERM);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.errors
    }

    pub fn kill(mut self) -> Result<(), String> {
        self.signal(Signal::KILL);
        self.wait().map(|_| ())
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            eprintln!("log of the broker at {}:\n{}", self.address, self.errors.read());
        }
    }
}
