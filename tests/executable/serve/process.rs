//! Runs `millstream serve` as a child process, reads its output and signals it. Only processes that
//! were started here are ever stopped or killed.

use std::fs;
use std::io::{BufRead as _, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Timeout for any broker operation; generous enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// The last line that a broker prints at startup.
const LAST_LINE: &str = "Ctrl-C or SIGTERM stops it.";

/// A test's directory, which starts empty and is removed on drop.
pub struct Folder(PathBuf);

impl Folder {
    pub fn new(name: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join(format!("serve-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn write(&self, name: &str, text: &str) {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).unwrap()
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The exit code and output of a process that has ended.
#[derive(Debug)]
pub struct Ended {
    pub code: Option<i32>,
    pub output: String,
    pub errors: String,
}

/// A running broker.
pub struct Running {
    child: Child,
    output: Receiver<String>,
    errors: Receiver<String>,
    /// The message that the broker printed at startup.
    pub greeting: String,
}

/// Runs `millstream serve` until it serves or exits.
pub fn serve(folder: &Folder, arguments: &[&str]) -> Result<Running, Ended> {
    Running::begun(folder, arguments, &[]).greeted()
}

/// Starts a broker on a free port and one core. Panics if it does not serve.
pub fn started(folder: &Folder, arguments: &[&str]) -> Running {
    serve(folder, &with_defaults(arguments))
        .unwrap_or_else(|ended| panic!("{arguments:?}: {ended:?}"))
}

/// Spawns a broker with this environment, without waiting for it.
pub fn begun(folder: &Folder, arguments: &[&str], environment: &[(&str, &str)]) -> Running {
    Running::begun(folder, &with_defaults(arguments), environment)
}

/// Spawns a broker from a shell that first runs `commands`, such as `ulimit`.
pub fn begun_after(folder: &Folder, commands: &str, arguments: &[&str]) -> Running {
    let mut command = Command::new("sh");
    let script = format!("{commands}; exec \"$0\" \"$@\"");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_millstream")]);
    Running::spawned(command, folder, &with_defaults(arguments), &[])
}

/// Starts a broker that must refuse to serve, and returns its standard error.
pub fn refused(folder: &Folder, arguments: &[&str]) -> String {
    match serve(folder, &with_defaults(arguments)) {
        Ok(running) => panic!("{arguments:?} serves: {}", running.greeting),
        Err(ended) => {
            assert_eq!(ended.code, Some(1), "{ended:?}");
            assert!(!ended.errors.contains("panicked"), "{ended:?}");
            ended.errors
        }
    }
}

fn with_defaults<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    let mut all = arguments.to_vec();
    for (flag, value) in [("--listen", "127.0.0.1:0"), ("--cores", "1")] {
        let setting = flag.replace("--listen", "listeners=");
        if !all.iter().any(|given| *given == flag || given.starts_with(&setting)) {
            all.extend([flag, value]);
        }
    }
    all
}

fn lines(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

impl Running {
    fn begun(folder: &Folder, arguments: &[&str], environment: &[(&str, &str)]) -> Self {
        let command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        Self::spawned(command, folder, arguments, environment)
    }

    fn spawned(
        mut command: Command,
        folder: &Folder,
        arguments: &[&str],
        environment: &[(&str, &str)],
    ) -> Self {
        let mut child = command
            .arg("serve")
            .args(std::env::var("SERVE_OPTIONS").unwrap_or_default().split_whitespace())
            .args(arguments)
            .current_dir(folder.path())
            .env_remove("RUST_LOG")
            .env_remove("NOTIFY_SOCKET")
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let output = lines(child.stdout.take().unwrap());
        let errors = lines(child.stderr.take().unwrap());
        Self { child, output, errors, greeting: String::new() }
    }

    /// Waits until the broker has printed its startup message, or has exited.
    pub fn greeted(mut self) -> Result<Self, Ended> {
        loop {
            let Ok(line) = self.output.recv_timeout(PATIENCE) else { return Err(self.end()) };
            self.greeting.push_str(&line);
            self.greeting.push('\n');
            if line == LAST_LINE {
                return Ok(self);
            }
        }
    }

    /// The next line of the broker's standard error.
    pub fn error_line(&self) -> String {
        self.errors.recv_timeout(PATIENCE).unwrap()
    }

    /// The address of the admin port, from the startup message.
    pub fn admin_address(&self) -> SocketAddr {
        let told = self.greeting.split("at http://").nth(1).unwrap();
        told.split(' ').next().unwrap().parse().unwrap()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The address for clients, from the startup message.
    pub fn address(&self) -> SocketAddr {
        let told = self.greeting.split("clients connect to ").nth(1).unwrap();
        told.lines().next().unwrap().replace("localhost", "127.0.0.1").parse().unwrap()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Sends a signal and waits for the broker to exit.
    pub fn stop(self, signal: Signal) -> Ended {
        self.signal(signal);
        self.end()
    }

    /// Stops the broker with SIGTERM, asserts a clean exit, and returns its standard error.
    pub fn stop_cleanly(self) -> String {
        let ended = self.stop(Signal::TERM);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.errors
    }

    fn end(mut self) -> Ended {
        let until = Instant::now() + PATIENCE;
        let status = loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                break status;
            }
            assert!(Instant::now() < until, "the broker does not end: {}", self.greeting);
            thread::sleep(Duration::from_millis(5));
        };
        let mut output = std::mem::take(&mut self.greeting);
        let rest = |lines: &Receiver<String>| lines.iter().map(|line| line + "\n").collect();
        let more: String = rest(&self.output);
        output.push_str(&more);
        Ended { code: status.code(), output, errors: rest(&self.errors) }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
