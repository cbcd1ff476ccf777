//! Checks and measures each directory of a node.

use super::disk::{self, DiskFigures};
use super::host::block::DirectoryDisks;
use super::{Finding, device};
use crate::cli::json::Json;

pub(super) struct DirectoryCheck<'a> {
    pub(super) directory: &'a DirectoryDisks,
    pub(super) findings: Vec<Finding>,
    pub(super) figures: Option<DiskFigures>,
    /// True for a log directory that shares no disk with an earlier one.
    pub(super) adds_throughput: bool,
    /// The reason why the directory could not be judged.
    pub(super) failure: Option<String>,
}

/// Checks `all`, which starts with `log_count` log directories. Each file system is measured once.
pub(super) fn check(
    all: &[DirectoryDisks],
    log_count: usize,
    quick: bool,
) -> Vec<DirectoryCheck<'_>> {
    let mut checks = Vec::new();
    for (index, directory) in all.iter().enumerate() {
        let (findings, adds_throughput) = (Vec::new(), index < log_count);
        let mut check =
            DirectoryCheck { directory, findings, figures: None, adds_throughput, failure: None };
        if let Err(problem) = check.run(&checks, quick) {
            check.failure = Some(problem.to_notice());
            check.findings.push(problem);
        }
        checks.push(check);
    }
    checks
}

impl DirectoryCheck<'_> {
    fn run(&mut self, earlier: &[Self], quick: bool) -> Result<(), Finding> {
        let directory = self.directory;
        let place = directory.existing.as_ref().map_err(|error| {
            let found = format!("could not open {}: {error}", directory.path.display());
            Finding::unknown("directory", found, "correct the path, or run this as the node's user")
        })?;
        self.findings.extend(device::findings(place, directory.mount.as_ref()));
        if let Some(mount) = directory.mount.as_ref().filter(|it| it.is_read_only()) {
            let found = format!("{} is mounted read-only", mount.point.display());
            let remedy = "look for errors of the disk in dmesg, then mount it for writing";
            self.findings.push(Finding::bad("directory", found, remedy));
        }
        let sharing = earlier.iter().find(|it| it.directory.shares_disk(directory));
        if let Some(other) = sharing.filter(|_| self.adds_throughput) {
            self.adds_throughput = false;
            let found = format!("shared with {}", other.directory.path.display());
            let remedy = "mount a disk of its own here, or use one log directory on each disk";
            self.findings.push(Finding::slow("disks", found, remedy));
        } else if directory.disks().next().is_some() {
            let names: Vec<&str> = directory.disks().map(|it| &*it.name).collect();
            self.findings.push(Finding::good("disks", names.join(", ")));
        }
        if quick {
            return Ok(());
        }
        let mut same = earlier.iter().filter(|it| it.directory.shares_file_system(directory));
        let known = same.find_map(|it| it.figures.clone());
        let figures = known.map_or_else(|| disk::measure(place), Ok).map_err(|error| {
            Finding::unknown(
                "directory",
                format!("could not measure the disk under {}: {error}", place.display()),
                "run this as the node's user, choose another directory with --data DIR, or skip \
                 this with --quick",
            )
        })?;
        self.findings.extend(figures.findings(directory.cache()));
        self.figures = Some(figures);
        Ok(())
    }

    pub(super) fn figures_json(&self) -> Json {
        self.figures.as_ref().map_or(Json::Null, DiskFigures::to_json)
    }

    pub(super) fn to_json(&self) -> Json {
        Json::object([
            ("path", Json::text(self.directory.path.display())),
            ("devices", Json::list(self.directory.disks().map(|it| Json::text(&it.name)))),
            ("disk", self.figures_json()),
        ])
    }
}
