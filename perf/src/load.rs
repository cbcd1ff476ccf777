//! Load generators, each run as a child process.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use millstream::load::report::{Manifest, Part, Report};

use crate::Result;
use crate::broker::end_with_this_process;
use crate::figures::Figures;

/// A running load generator.
pub(crate) struct Load {
    child: Child,
    is_bench: bool,
}

/// The results of a load generator.
pub(crate) enum Seen {
    Bench(Box<Part>, Manifest),
    Groups(Figures),
}

impl Load {
    /// Starts a load. `load` is either options of `millstream bench`, or the name of one of this
    /// crate's programs with its options. `bench` is a binary that runs the former instead of this one.
    pub(crate) fn begin(
        address: &str,
        load: &str,
        cpus: &[usize],
        bench: Option<&Path>,
    ) -> Result<Self> {
        let is_bench = load.starts_with("--");
        let this = std::env::current_exe()?;
        let mut command = Command::new(bench.filter(|_| is_bench).unwrap_or(&this));
        if is_bench {
            command.args(["bench", "--json"]);
        }
        command.args(load.split_whitespace()).args(["--bootstrap", address]);
        if is_bench && !cpus.is_empty() {
            let cpus: Vec<String> = cpus.iter().map(usize::to_string).collect();
            command.args(["--cpus", &cpus.join(",")]);
        }
        end_with_this_process(&mut command, cpus);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(Self { child, is_bench })
    }

    /// Waits for the generator to exit and returns its results.
    pub(crate) fn outcome(mut self) -> Result<Seen> {
        // Closing standard input stops the generators that run indefinitely.
        drop(self.child.stdin.take());
        let output = self.child.wait_with_output()?;
        // Some loads exceed a broker on purpose, so a result with a bad verdict counts too.
        if !output.status.success() && (!self.is_bench || output.stdout.is_empty()) {
            return Err("the generator failed".into());
        }
        if !self.is_bench {
            return Ok(Seen::Groups(serde_json::from_slice(&output.stdout)?));
        }
        let report: Report = serde_json::from_slice(&output.stdout)?;
        let part = report.parts.into_iter().next().ok_or("interrupted")?;
        for (error, count) in &part.errors {
            eprintln!("{count} x {error}");
        }
        if part.integrity.as_ref().is_some_and(|it| it.lost > 0) {
            return Err("the broker has lost acknowledged records".into());
        }
        Ok(Seen::Bench(Box::new(part), report.manifest))
    }

    /// Stops the generator. Only group loads return figures.
    pub(crate) fn end(mut self) -> Result<Figures> {
        if self.is_bench {
            if self.child.try_wait()?.is_some_and(|status| !status.success()) {
                return self.outcome().map(|_| Figures::new());
            }
            self.child.kill()?;
            self.child.wait()?;
            return Ok(Figures::new());
        }
        match self.outcome()? {
            Seen::Groups(figures) => Ok(figures),
            Seen::Bench(..) => Ok(Figures::new()),
        }
    }
}
