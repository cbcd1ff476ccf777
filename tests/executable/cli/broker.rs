//! Runs the real binary as a broker, and commands against it, each with a timeout.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout that fails a hanging test; far above any normal duration here.
pub const PATIENCE: Duration = Duration::from_secs(90);

static NEXT: AtomicU32 = AtomicU32::new(0);

/// A temporary directory that is removed when the test ends.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new() -> Self {
        Self::below(&std::env::temp_dir())
    }

    /// A directory that is on a device even where `/tmp` is in RAM.
    pub fn on_disk() -> Self {
        Self::below(Path::new(env!("CARGO_TARGET_TMPDIR")))
    }

    /// A directory in RAM, for tests in which the broker's decisions depend on the speed of its
    /// disk.
    pub fn in_memory() -> Self {
        Self::below(Path::new("/dev/shm"))
    }

    fn below(parent: &Path) -> Self {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("millstream-cli-{}-{number}", std::process::id());
        let path = parent.join(name);
        fs::create_dir(&path).unwrap();
        Self(path)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub struct Broker {
    pub scratch: Scratch,
    port: u16,
    admin_port: u16,
    child: Option<Child>,
    options: Vec<String>,
}

impl Broker {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a broker with additional options of `serve`.
    pub fn start_with(options: &[&str]) -> Self {
        Self::start_in(Scratch::new(), options)
    }

    pub fn start_in(scratch: Scratch, options: &[&str]) -> Self {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        // Hold both listeners at once, so that the ports differ.
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [port, admin_port] = listeners.map(|it| it.local_addr().unwrap().port());
        let mut broker = Self { scratch, port, admin_port, child: None, options };
        broker.restart();
        broker
    }

    pub fn data(&self) -> PathBuf {
        self.scratch.0.join("data")
    }

    /// Restarts the broker with different options of `serve`.
    pub fn restart_with(&mut self, options: &[&str]) {
        self.options = options.iter().map(|option| (*option).to_owned()).collect();
        self.restart();
    }

    pub fn restart(&mut self) {
        self.kill();
        fs::create_dir_all(self.data()).unwrap();
        let data = self.data();
        let listen = self.address();
        let data = data.to_str().unwrap();
        let mut command = millstream(&["serve", "--data", data, "--listen", &listen]);
        if !self.options.iter().any(|option| option == "--cores") {
            command.args(["--cores", "1"]);
        }
        let admin = format!("admin.listen=127.0.0.1:{}", self.admin_port);
        command.args(["--set", &admin]);
        let command = command.args(&self.options).stdin(Stdio::null()).stdout(Stdio::null());
        self.child = Some(command.spawn().unwrap());
        // Wait for a response, not just a connection: the port is bound before the broker serves,
        // and a killed broker's port stays open until the kernel has freed its rings.
        let start = Instant::now();
        while !finish(self.command(&["topics", "list"]), b"").status.success() {
            assert!(start.elapsed() < PATIENCE, "the broker does not serve");
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Kills the broker with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            child.wait().unwrap();
        }
    }

    /// Stops the broker gracefully with SIGTERM.
    pub fn stop(&mut self) {
        let mut child = self.child.take().unwrap();
        Command::new("kill").arg(child.id().to_string()).status().unwrap();
        wait(&mut child);
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn admin_address(&self) -> String {
        format!("127.0.0.1:{}", self.admin_port)
    }

    /// The status code and the body of a page of the admin port.
    pub fn page(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.admin_port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: here\r\n\r\n").as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, page) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), page.to_owned())
    }

    /// The broker's Prometheus metrics, keyed by name and labels.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let (_, page) = self.page("/metrics");
        let samples = page.lines().filter(|line| !line.starts_with('#'));
        let sample = samples.map(|line| {
            let (name, value) = line.rsplit_once(' ').unwrap();
            (name.to_owned(), value.parse().unwrap())
        });
        sample.collect()
    }

    /// A command for this broker, not yet started.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = millstream(arguments);
        command.args(["--bootstrap", &self.address()]);
        command
    }

    /// Runs a command and returns its standard output.
    pub fn run(&self, arguments: &[&str]) -> Vec<u8> {
        succeeded(arguments, finish(self.command(arguments), b""))
    }

    /// Runs a command that queries the admin port, and returns its standard output.
    pub fn watch(&self, arguments: &[&str]) -> String {
        let mut command = millstream(arguments);
        command.args(["--admin", &format!("127.0.0.1:{}", self.admin_port)]);
        String::from_utf8(succeeded(arguments, finish(command, b""))).unwrap()
    }

    /// Runs a command that must fail, and returns its error message.
    pub fn refuse(&self, arguments: &[&str]) -> String {
        failure(self.command(arguments))
    }

    /// Produces `input` with these arguments, and returns the counts from the summary line.
    pub fn produce(&self, arguments: &[&str], input: &[u8]) -> String {
        let arguments = [&["produce"], arguments].concat();
        let output = finish(self.command(&arguments), input);
        let summary = String::from_utf8_lossy(&output.stderr).into_owned();
        succeeded(&arguments, output);
        summary.split(" in ").next().unwrap().to_owned()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
    }
}

pub fn millstream(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(arguments);
    command
}

fn succeeded(arguments: &[&str], output: Output) -> Vec<u8> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stderr}");
    output.stdout
}

/// Runs a command that must fail, and returns its error message.
pub fn failure(command: Command) -> String {
    let output = finish(command, b"");
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(message.starts_with("millstream: "), "{message}");
    message
}

/// Runs a command to its end.
pub fn finish(mut command: Command, input: &[u8]) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let (mut stdin, input) = (child.stdin.take().unwrap(), input.to_vec());
    let pid = child.id().to_string();
    thread::spawn(move || stdin.write_all(&input));
    let (sender, receiver) = channel();
    thread::spawn(move || sender.send(child.wait_with_output()));
    match receiver.recv_timeout(PATIENCE) {
        Ok(output) => output.unwrap(),
        Err(_) => {
            Command::new("kill").arg(pid).status().unwrap();
            panic!("{command:?} does not end");
        }
    }
}

pub fn wait(child: &mut Child) {
    let start = Instant::now();
    while child.try_wait().unwrap().is_none() {
        assert!(start.elapsed() < PATIENCE, "a process does not end");
        thread::sleep(Duration::from_millis(5));
    }
}

/// All files below a directory with their content.
pub fn content(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            let bytes = fs::read(&path).unwrap();
            found.push((path, bytes));
        }
    }
    found.sort();
    found
}
