//! Runs the executable's commands, each with a timeout.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::channel;
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

use crate::waiting::{PATIENCE, eventually};

/// The absolute path of the executable under test.
pub fn binary() -> PathBuf {
    match std::env::var_os("MILLSTREAM_BINARY") {
        Some(path) => std::path::absolute(path).expect("MILLSTREAM_BINARY is not empty"),
        None => crate::profile_directory().join("millstream"),
    }
}

pub fn millstream(arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments);
    command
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
    let pid = Pid::from_child(&child);
    thread::spawn(move || stdin.write_all(&input));
    let (sender, receiver) = channel();
    thread::spawn(move || sender.send(child.wait_with_output()));
    match receiver.recv_timeout(PATIENCE) {
        Ok(output) => output.unwrap(),
        Err(_) => {
            kill_process(pid, Signal::TERM).unwrap();
            panic!("{command:?} does not end");
        }
    }
}

/// Waits for a process to exit.
#[track_caller]
pub fn wait(child: &mut Child) {
    eventually(|| child.try_wait().unwrap(), Option::is_some);
}

/// Sends a signal to a process that has not been waited for.
pub fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// Runs `work` while all threads of a child process are stopped.
pub fn while_frozen<T>(pid: u32, work: impl FnOnce() -> T) -> T {
    let process = Pid::from_raw(pid as i32).unwrap();
    kill_process(process, Signal::STOP).unwrap();
    let states = || -> String {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        let stats = threads.filter_map(|it| fs::read_to_string(it.path().join("stat")).ok());
        stats.filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next()).collect()
    };
    eventually(states, |states| states.chars().all(|state| "TZ".contains(state)));
    let result = work();
    kill_process(process, Signal::CONT).unwrap();
    result
}

/// A command that runs beside a test. Dropping it kills the process.
pub struct Load(pub Child);

impl Load {
    /// Starts a command whose standard output [`Load::output`] returns.
    pub fn start(mut command: Command) -> Self {
        Self(command.stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Waits for the command to succeed, and returns its standard output.
    #[track_caller]
    pub fn output(mut self) -> String {
        let stdout = self.0.stdout.take().unwrap();
        let reading = thread::spawn(|| std::io::read_to_string(stdout).unwrap());
        wait(&mut self.0);
        let (status, output) = (self.0.wait().unwrap(), reading.join().unwrap());
        assert!(status.success(), "{status}: {output}");
        output
    }

    /// Like `output`, after SIGINT. `verify` then stops writing and reads everything once more.
    #[track_caller]
    pub fn interrupt(self) -> String {
        signal(&self.0, Signal::INT);
        self.output()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
