//! Samples a broker's memory during a run.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::broker::Broker;
use crate::figures::{Figures, MEMORY_GROWTH, Spread};

/// Samples per run: one per minute in a run of half an hour.
const LOOKS: u64 = 30;

/// Samples the broker's memory until `work` is done, and returns the growth as a figure.
pub(crate) fn watch<T>(
    broker: &Broker,
    seconds: u64,
    aloud: bool,
    work: impl FnOnce() -> T,
) -> (T, Figures) {
    let every = Duration::from_secs((seconds / LOOKS).clamp(1, 60));
    let (end, ended) = channel::<()>();
    let look = move || {
        let (begun, mut seen) = (Instant::now(), Vec::new());
        while ended.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
            let Ok(bytes) = broker.resident_bytes() else { break };
            let mib = bytes as f64 / f64::from(1 << 20);
            if aloud {
                eprintln!("{} s: the broker holds {mib:.0} MiB", begun.elapsed().as_secs());
            }
            seen.push(mib);
        }
        seen
    };
    let (done, seen) = thread::scope(|scope| {
        let looks = scope.spawn(look);
        let done = work();
        drop(end);
        (done, looks.join().expect("it only looks"))
    });
    (done, growth(&seen).map(|growth| (MEMORY_GROWTH.to_owned(), growth)).into_iter().collect())
}

/// Median of the last third divided by that of the middle third. The first third is warm-up.
fn growth(seen: &[f64]) -> Option<f64> {
    let third = seen.len() / 3;
    let median = |seen: &[f64]| Some(Spread::over(seen.to_vec())?.median);
    Some(median(&seen[seen.len() - third..])? / median(&seen[third..seen.len() - third])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_broker_takes_at_first_is_no_growth() {
        let flat: Vec<f64> = (0..30).map(|at| f64::from(at.min(9)) + 100.0).collect();
        assert_eq!(growth(&flat), Some(1.0));
        let leak: Vec<f64> = (0..30).map(|at| f64::from(at) + 100.0).collect();
        assert!(growth(&leak).is_some_and(|growth| growth > 1.08));
        assert_eq!(growth(&[1.0]), None);
    }
}
