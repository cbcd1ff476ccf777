//! A broker that keeps its directory and its ports across restarts, and commands against it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};

use crate::admin::{page, samples};
use crate::broker::{Broker, serve_command, with_defaults};
use crate::command::{failure, finish, millstream};
use crate::folder::Folder;
use crate::ports::free_address;
use crate::waiting::eventually;

pub struct Node {
    /// Declared before `folder`, so that the process ends before its files are removed.
    running: Option<Broker>,
    pub folder: Folder,
    pub address: SocketAddr,
    /// A proxy through which commands reach the broker.
    pub proxy: Option<SocketAddr>,
    admin: SocketAddr,
    shell: Option<String>,
    options: Vec<String>,
}

impl Node {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a broker with additional options of `serve`.
    pub fn start_with(options: &[&str]) -> Self {
        Self::start_in(Folder::temporary(), options)
    }

    pub fn start_in(folder: Folder, options: &[&str]) -> Self {
        Self::start_after(None, folder, options)
    }

    /// Like `start_in`, with the `shell` of [`serve_command`].
    pub fn start_after(shell: Option<&str>, folder: Folder, options: &[&str]) -> Self {
        let (address, admin, shell) = (free_address(), free_address(), shell.map(str::to_owned));
        let mut node =
            Self { running: None, folder, address, proxy: None, admin, shell, options: Vec::new() };
        node.restart_with(options);
        node
    }

    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Restarts the broker with different options of `serve`.
    pub fn restart_with(&mut self, options: &[&str]) {
        self.options = options.iter().map(|option| (*option).to_owned()).collect();
        self.restart();
    }

    /// Kills the broker if it runs, starts it, and waits until it serves.
    pub fn restart(&mut self) {
        self.kill();
        let (data, listen) = (self.data(), self.address.to_string());
        let admin = format!("admin.listen={}", self.admin);
        let mut options = vec!["--data", data.to_str().unwrap(), "--listen", &listen];
        options.extend(["--set", &admin]);
        options.extend(self.options.iter().map(String::as_str));
        let mut command = serve_command(self.shell.as_deref(), &with_defaults(&options));
        let broker = self.running.insert(Broker::launch(&mut command, None).unwrap());
        broker.wait_until_serving().unwrap();
    }

    /// Sends SIGKILL, if the broker runs.
    pub fn kill(&mut self) {
        if let Some(broker) = self.running.take() {
            broker.kill().unwrap();
        }
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub fn stop(&mut self) {
        self.running.take().unwrap().stop().unwrap();
    }

    /// The end of the running broker's log.
    pub fn last_words(&self) -> String {
        self.running.as_ref().unwrap().last_words()
    }

    pub fn pid(&self) -> u32 {
        self.running.as_ref().unwrap().pid()
    }

    /// The address for clients, as commands take it.
    pub fn bootstrap(&self) -> String {
        self.proxy.unwrap_or(self.address).to_string()
    }

    pub fn admin_address(&self) -> String {
        self.admin.to_string()
    }

    /// The status code and the body of a page of the admin port.
    pub fn page(&self, path: &str) -> (u16, String) {
        page(self.admin, path)
    }

    /// The broker's Prometheus metrics, keyed by name and labels.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let (_, page) = self.page("/metrics");
        samples(&page).into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Waits until a metric has grown by `amount`. An absent metric counts as 0.
    #[track_caller]
    pub fn await_growth(&self, metric: &str, amount: u32) {
        let read = || self.metrics().remove(metric).unwrap_or(0.0);
        let goal = read() + f64::from(amount);
        eventually(read, |value| *value >= goal);
    }

    /// A command for this broker, not yet started.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = millstream(arguments);
        command.args(["--bootstrap", &self.bootstrap()]);
        command
    }

    /// Runs a command and returns its standard output.
    pub fn run(&self, arguments: &[&str]) -> Vec<u8> {
        succeeded(arguments, finish(self.command(arguments), b""))
    }

    /// Runs a command that queries the admin port, and returns its standard output.
    pub fn watch(&self, arguments: &[&str]) -> String {
        let mut command = millstream(arguments);
        command.args(["--admin", &self.admin_address()]);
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
        // Notices about a slow broker may precede the summary.
        let line = summary.lines().last().unwrap_or_default();
        line.split(" in ").next().unwrap().to_owned()
    }
}

fn succeeded(arguments: &[&str], output: Output) -> Vec<u8> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stderr}");
    output.stdout
}
