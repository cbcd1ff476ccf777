//! Runs the executable's commands, each with a timeout.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout that fails a hanging test; far above any normal duration here.
pub const PATIENCE: Duration = Duration::from_secs(90);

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
