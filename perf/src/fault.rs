//! A disk that slows down, pauses or hangs under load. The same broker is measured before and after.

use std::sync::mpsc::channel;
use std::time::Duration;
use std::{fs, io, thread};

use millstream::client::{Cluster, quorum};
use millstream::load::report::Manifest;
use serde::Deserialize;

use crate::Result;
use crate::disk::MemoryDisk;
use crate::figures::{DISK_WARNINGS, ERRORS, FAILURES, Figures, PRODUCED, RETRIED};
use crate::site::Site;
use crate::turn::Turn;

const HEALTHY_SECONDS_MAX: u64 = 15;
/// Seconds of load before the fault.
const LEAD_SECONDS: u64 = 2;
/// Longer than the generator needs to start, so that the broker never gets more than its grace.
const GENERATOR_START_MAX: Duration = Duration::from_millis(400);
/// The fault outlasts the measured seconds by this much. Then the generator gets its last responses.
const TRAIL_SECONDS: u64 = 2;
const PAUSE_PERIOD: Duration = Duration::from_secs(3);

/// The `fault` of a workload. In a cluster it strikes the node of the active controller.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiskFault {
    /// The number of the node's log directory, from 1.
    directory: usize,
    /// With 0, the disk hangs. A limit that is left out stays that of the healthy disk.
    writes_per_second: Option<u64>,
    bytes_per_second: Option<u64>,
    /// If set, the disk is faulty only for this long, once in each `PAUSE_PERIOD`.
    pause_millis: Option<u64>,
    /// The time between the fault and the measured seconds.
    grace_seconds: u64,
}

impl DiskFault {
    /// Calls `measure` twice: with healthy disks, and with the fault beginning in its warm-up.
    pub(crate) fn compare(
        self,
        site: &Site,
        turn: &Turn,
        measure: impl Fn(&Turn) -> Result<(Figures, Manifest)>,
    ) -> Result<(Figures, Manifest)> {
        let (healthy, _) =
            measure(&Turn { seconds: turn.seconds.min(HEALTHY_SECONDS_MAX), ..turn.clone() })?;
        let mut node = &site.nodes[0];
        if node.controller.is_some() {
            let leader = quorum::describe(&mut Cluster::new(&node.address)?)?.leader as usize;
            node = site.nodes.iter().find(|it| it.id == leader).ok_or("no controller is active")?;
        }
        let path = node.log_dir(self.directory)?;
        let disk = site.disks.get((node.id - 1) * node.log_dirs.len() + self.directory - 1);
        let disk = disk.ok_or("a workload with a `fault` needs a `disk`")?;
        let warnings =
            || fs::read_to_string(node.directory.join("log")).map(|log| count_warnings(&log, path));
        let (end, ended) = channel::<()>();
        let strike = move || -> io::Result<usize> {
            // Both waits end early if the generator does.
            let _ = ended.recv_timeout(GENERATOR_START_MAX + Duration::from_secs(LEAD_SECONDS));
            let before = warnings()?;
            let whole = Duration::from_secs(self.grace_seconds + turn.seconds + TRAIL_SECONDS);
            let (length, period) = self
                .pause_millis
                .map_or((whole, whole), |it| (Duration::from_millis(it), PAUSE_PERIOD));
            for _ in 0..whole.as_secs().div_ceil(period.as_secs()) {
                self.set(disk, true)?;
                let _ = ended.recv_timeout(length);
                self.set(disk, false)?;
                let _ = ended.recv_timeout(period.saturating_sub(length));
            }
            Ok(warnings()? - before)
        };
        let (measured, warnings) = thread::scope(|scope| {
            let striking = scope.spawn(strike);
            let measured =
                measure(&Turn { warm_up: LEAD_SECONDS + self.grace_seconds, ..turn.clone() });
            drop(end);
            (measured, striking.join().expect("the fault does not panic"))
        });
        let (mut figures, manifest) = measured?;
        figures.insert(DISK_WARNINGS.to_owned(), warnings? as f64);
        Ok((with_healthy(figures, &healthy), manifest))
    }

    fn set(self, disk: &MemoryDisk, is_faulty: bool) -> io::Result<()> {
        match self.writes_per_second {
            Some(0) => disk.device.set_frozen(is_faulty),
            writes if is_faulty => disk.device.limit(
                self.bytes_per_second.or(disk.model.bytes_per_second),
                writes.or(disk.model.writes_per_second),
            ),
            _ => disk.apply_limits(),
        }
    }
}

fn count_warnings(log: &str, path: &str) -> usize {
    let warnings = log.lines().filter(|line| line.contains("WARN") || line.contains("ERROR"));
    warnings.filter(|line| line.contains(path)).count()
}

/// A leader that hands over refuses requests. After the fault, only records that the producers gave
/// up are therefore errors.
fn with_healthy(mut figures: Figures, healthy: &Figures) -> Figures {
    let of = |figures: &Figures, name| figures.get(name).copied().unwrap_or(0.0);
    figures.insert(RETRIED.to_owned(), of(&figures, ERRORS) - of(&figures, FAILURES));
    figures.insert(ERRORS.to_owned(), of(healthy, ERRORS) + of(&figures, FAILURES));
    for (name, value) in healthy {
        if name == PRODUCED || name.contains(" p99 ms") {
            figures.insert(format!("healthy {name}"), *value);
        }
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_warnings_with_the_path_name_a_disk() {
        let log = "INFO opened /a/data\nWARN /b/data is slow\nWARN /a/data is slow\n";
        assert_eq!(count_warnings(log, "/a/data"), 1);
    }

    #[test]
    fn retries_are_errors_only_before_the_fault() {
        let counts = |errors, failures| {
            Figures::from([(ERRORS.to_owned(), errors), (FAILURES.to_owned(), failures)])
        };
        let figures = with_healthy(counts(110.0, 10.0), &counts(1.0, 0.0));
        assert_eq!((figures[ERRORS], figures[RETRIED]), (11.0, 100.0));
    }
}
