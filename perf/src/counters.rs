//! Counters of a broker's processes and disks that `millstream bench` does not report.

use std::fs;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use millstream::load::report::Part;

use crate::broker::Broker;
use crate::disk::{self, DeviceWrites, MemoryDisk};
use crate::figures::{DEVICE_READS, Figures, PAGE_FAULTS};
use crate::turn::Turn;

/// Minimum delay between the start of the generator and its first record.
const GENERATOR_START: Duration = Duration::from_millis(100);

/// Summed over all nodes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    page_faults: u64,
    device_read_bytes: u64,
    written: Option<DeviceWrites>,
}

impl Counters {
    /// Cumulative since broker startup; `None` if a node has exited.
    fn read(broker: &Broker, disks: &[MemoryDisk]) -> Option<Self> {
        let mut sum = Self { written: disk::written(disks), ..Self::default() };
        for pid in broker.pids() {
            sum.page_faults += page_faults(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
            let io = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
            let read = io.lines().find_map(|line| line.strip_prefix("read_bytes: "))?;
            sum.device_read_bytes += read.parse::<u64>().ok()?;
        }
        Some(sum)
    }

    pub(crate) fn figures(self, part: &Part) -> Figures {
        let figures = [
            (PAGE_FAULTS, self.page_faults as f64 / (part.gib() * 1024.0)),
            (DEVICE_READS, self.device_read_bytes as f64 / 1e6 / part.seconds),
        ];
        let finite = figures.into_iter().filter(|(_, value)| value.is_finite());
        let bytes = part.acknowledged.bytes as f64;
        let written =
            self.written.into_iter().flat_map(|it| disk::figures(it, bytes, part.seconds));
        finite.map(|(name, value)| (name.to_owned(), value)).chain(written).collect()
    }
}

/// Minor and major faults in the text of `/proc/PID/stat`.
fn page_faults(stat: &str) -> Option<u64> {
    // The process name in parentheses may itself contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let count = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(count(7)? + count(9)?)
}

/// Reads the counters over the measured seconds of a generator that has just started, while `work`
/// waits for the generator. The window is early by the time that the generator takes to create its
/// topics.
pub(crate) fn watch<T>(
    broker: &Broker,
    disks: &[MemoryDisk],
    turn: &Turn,
    work: impl FnOnce() -> T,
) -> (T, Option<Counters>) {
    let (end, ended) = channel::<()>();
    let count = move || {
        // A generator that ends early cuts the wait short.
        let read_after = |time| {
            let _ = ended.recv_timeout(time);
            Counters::read(broker, disks)
        };
        let before = read_after(GENERATOR_START + Duration::from_secs(turn.warm_up))?;
        let after = read_after(Duration::from_secs(turn.seconds))?;
        Some(Counters {
            page_faults: after.page_faults.saturating_sub(before.page_faults),
            device_read_bytes: after.device_read_bytes.saturating_sub(before.device_read_bytes),
            written: after.written.zip(before.written).map(|(after, before)| after.since(before)),
        })
    };
    thread::scope(|scope| {
        let counting = scope.spawn(count);
        let done = work();
        drop(end);
        (done, counting.join().expect("counting does not panic"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_of_children_are_left_out() {
        let stat = "42 (a) b) S 1 42 42 0 -1 4194560 1000 20000 3 400 17 5 0 0 20 0 2";
        assert_eq!(page_faults(stat), Some(1003));
        assert_eq!(page_faults("42 (a) S 1"), None);
    }
}
