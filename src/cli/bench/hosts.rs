//! Runs the parts of a load on other machines, through ssh.
//!
//! Each part reads the scenario from its input, prepares its load, says that it is ready, and waits
//! for the line that starts it. Its last line is the result.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use clap::Args;

use super::arguments::{TypedOption, quoted};
use super::trial::{READY, start_time};
use super::{compare, merge};
use crate::cli::signals::Signals;
use crate::cli::{CliError, timestamp};
use crate::load::GeneratorPart;
use crate::load::report::Report;
use crate::types::Timestamp;

/// A prompt would hang, and so would a machine that has vanished.
const SSH_OPTIONS: [&str; 4] =
    ["-T", "-oBatchMode=yes", "-oConnectTimeout=30", "-oServerAliveInterval=15"];

#[derive(Debug, Args)]
#[command(next_help_heading = "Several generators")]
pub(super) struct GeneratorOptions {
    /// Divide the load among these machines, comma-separated; ssh must reach them without a prompt
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', conflicts_with_all = ["part", "start_at"])]
    pub(super) hosts: Vec<String>,
    /// The command that reaches a machine, such as 'ssh -p 2222' [default: ssh]
    #[arg(long, value_name = "COMMAND", requires = "hosts")]
    ssh: Option<String>,
    /// The path of this program on the machines [default: millstream]
    #[arg(long, value_name = "PATH", requires = "hosts")]
    remote_program: Option<String>,
    /// Run one share of the load, such as 2/3; `bench merge` adds the results of --json
    #[arg(long, value_name = "I/N",
        conflicts_with_all = ["find_capacity", "repeat", "against", "against_profile"])]
    pub(super) part: Option<GeneratorPart>,
    /// Begin the warm-up at this time, such as 2027-01-31T12:00:00Z, or in Unix seconds
    #[arg(long, value_name = "TIME", value_parser = start_time)]
    pub(super) start_at: Option<Timestamp>,
    #[arg(long, hide = true, requires = "part")]
    pub(super) controlled: bool,
}

/// A part's index, and a line of its output. `None` is the end.
type PartLine = (usize, Option<String>);

impl GeneratorOptions {
    /// Fails if the parts would show a secret on their command lines. Names a login that they lack.
    pub(super) fn check_login(&self, typed: &[TypedOption]) -> Result<(), CliError> {
        if self.hosts.is_empty() {
            return Ok(());
        }
        if let Some(it) =
            typed.iter().find(|it| ["password", "command-property"].contains(&&*it.name))
        {
            bail!("--{} would be visible on all hosts: use --profile or --password-file", it.name);
        }
        let names = [
            "PROFILE",
            "COMMAND_CONFIG",
            "TLS",
            "TLS_CA",
            "TLS_CERT",
            "USER",
            "PASSWORD",
            "TOKEN",
            "TOKEN_FILE",
        ];
        let names = names.iter().map(|it| format!("MILLSTREAM_{it}"));
        for name in names.filter(|it| std::env::var_os(it).is_some()) {
            eprintln!("millstream: {name} is not passed on to the hosts: use --profile");
        }
        Ok(())
    }

    /// Runs `bench` with `arguments` on all hosts, and merges the results.
    pub(super) fn run(
        &self,
        arguments: &str,
        scenario: Option<&str>,
        signals: &Signals,
    ) -> Result<Report, CliError> {
        let ((sender, lines), mut children) = (channel(), Vec::new());
        for index in 0..self.hosts.len() {
            children.push(self.spawn(index, arguments, sender.clone())?);
        }
        drop(sender);
        tell(&mut children, &serde_json::Value::from(scenario).to_string());
        let (mut leads, mut results, mut failed) = (Vec::new(), vec![None; children.len()], None);
        let mut outstanding = children.len();
        while outstanding > 0 {
            match lines.recv_timeout(Duration::from_millis(50)) {
                Ok((index, Some(line))) if line.starts_with("{\"format\"") => {
                    outstanding -= usize::from(results[index].replace(line).is_none());
                }
                Ok((_, Some(line))) if line.starts_with(READY) => {
                    leads.push(line[READY.len()..].parse::<u32>().unwrap_or(0));
                    if let Some(lead) = leads.iter().max().filter(|_| leads.len() == children.len())
                    {
                        tell(&mut children, &format!("[{},{lead}]", timestamp::now().get()));
                    }
                }
                Ok((index, None)) if results[index].is_none() => {
                    (failed, outstanding) = (failed.or(Some(index)), outstanding - 1)
                }
                // A login script may print other lines.
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if failed.is_some() || signals.asked_to_end() {
                // The parts then stop, and delete their topics.
                children.iter_mut().for_each(|it| it.stdin = None);
            }
        }
        // A process that an event has left behind keeps ssh from ending.
        while lines.recv_timeout(Duration::from_secs(2)).is_ok() {}
        let statuses =
            Vec::from_iter(children.iter_mut().map(|it| it.kill().and_then(|()| it.wait())));
        if let Some(index) = failed {
            let status =
                statuses[index].as_ref().map_or_else(ToString::to_string, ToString::to_string);
            let reason =
                format!("part {} on {} gave no result ({status})", index + 1, self.hosts[index]);
            return Err(CliError::Unjudged(vec![reason]));
        }
        let results = results.iter().flatten().zip(&self.hosts);
        merge::merged(
            results.map(|(text, host)| compare::parse(host, text)).collect::<Result<_, _>>()?,
        )
    }

    fn spawn(
        &self,
        index: usize,
        arguments: &str,
        lines: Sender<PartLine>,
    ) -> Result<Child, CliError> {
        let (host, ssh) =
            (self.hosts[index].trim().to_owned(), self.ssh.as_deref().unwrap_or("ssh"));
        if host.is_empty() || host.starts_with('-') {
            bail!("--hosts: {host:?} is not a host");
        }
        let program = quoted(self.remote_program.as_deref().unwrap_or("millstream"));
        let part = format!("{}/{}", index + 1, self.hosts.len());
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("exec {ssh} \"$@\""), "sh"]).args(SSH_OPTIONS).arg(&host);
        command.arg(format!("{program} bench --json --controlled --part={part}{arguments}"));
        // Ctrl-C must not end ssh, which has yet to bring the result.
        command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| CliError::io(ssh, &error))?;
        let (output, errors) =
            child.stdout.take().zip(child.stderr.take()).expect("both are piped");
        let text = |line: std::io::Result<Vec<u8>>| {
            Some(String::from_utf8_lossy(&line.ok()?).into_owned())
        };
        let pending = lines.clone();
        thread::spawn(move || {
            BufReader::new(errors)
                .split(b'\n')
                .map_while(text)
                .for_each(|line| eprintln!("{host}: {line}"));
            drop(pending);
        });
        thread::spawn(move || {
            let all = BufReader::new(output).split(b'\n').map_while(text).map(Some).chain([None]);
            all.for_each(|line| _ = lines.send((index, line)));
        });
        Ok(child)
    }
}

/// A part that has ended shows that by the end of its output.
fn tell(children: &mut [Child], line: &str) {
    children
        .iter_mut()
        .filter_map(|it| it.stdin.as_mut())
        .for_each(|it| _ = writeln!(it, "{line}"));
}
