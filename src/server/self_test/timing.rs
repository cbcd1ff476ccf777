//! Repeats a blocking operation for a while. Each loop runs at least once, so that a slow subject
//! has a result too.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::Speed;
use crate::prng::Prng;

/// The operations in flight while a rate is measured.
pub(super) const STREAMS: usize = 8;
const SAMPLES_MAX: usize = 10_000;

/// Bytes that neither a disk nor a network can compress.
pub(super) fn noise(len: usize) -> Vec<u8> {
    let (mut bytes, mut dice) = (vec![0; len], Prng::new(1));
    for word in bytes.as_chunks_mut().0 {
        *word = dice.next_u64().to_le_bytes();
    }
    bytes
}

/// Times one operation after the other. The result has only the latencies.
pub(super) fn latency(
    duration: Duration,
    mut operation: impl FnMut(u64) -> Result<(), String>,
) -> Result<Speed, String> {
    let (begun, mut samples) = (Instant::now(), Vec::new());
    while samples.is_empty() || (begun.elapsed() < duration && samples.len() < SAMPLES_MAX) {
        let before = Instant::now();
        operation(samples.len() as u64)?;
        samples.push(before.elapsed().as_nanos() as u64);
    }
    samples.sort_unstable();
    let [median_nanos, p99_nanos] = [50, 99].map(|it| samples[samples.len() * it / 100]);
    Ok(Speed { median_nanos, p99_nanos, ..Speed::default() })
}

/// Runs operations, numbered from 0, on a thread for each stream. Returns their count.
pub(super) fn saturate<S: Send>(
    streams: &mut [S],
    duration: Duration,
    count_max: u64,
    operation: impl Fn(&mut S, u64) -> Result<(), String> + Sync,
) -> Result<u64, String> {
    let (begun, next) = (Instant::now(), AtomicU64::new(0));
    let run = |stream: &mut S| -> Result<(), String> {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count_max {
                return Ok(());
            }
            operation(stream, number)?;
            if begun.elapsed() >= duration {
                return Ok(());
            }
        }
    };
    thread::scope(|scope| {
        let threads =
            streams.iter_mut().map(|it| thread::Builder::new().spawn_scoped(scope, || run(it)));
        Vec::from_iter(threads).into_iter().try_for_each(|thread| {
            let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
            thread.join().expect("a panic ends the process")
        })
    })?;
    Ok(next.into_inner().min(count_max))
}

pub(super) fn per_second(bytes: u64, begun: Instant) -> u64 {
    (bytes as f64 / begun.elapsed().as_secs_f64()) as u64
}

/// Runs operations as [`saturate`] does. Returns their rate a second, and their count.
pub(super) fn steady_rate(
    streams: usize,
    duration: Duration,
    count_max: u64,
    operation: impl Fn(u64) -> Result<(), String> + Sync,
) -> Result<(f64, u64), String> {
    let (begun, mut ends) = (Instant::now(), vec![Vec::new(); streams]);
    let count = saturate(&mut ends, duration, count_max, |ends, number| {
        operation(number).map(|()| ends.push(begun.elapsed().as_secs_f64()))
    })?;
    let mut ends = ends.concat();
    ends.sort_by(f64::total_cmp);
    // The result is kept for good, so it must not be that of a bad moment.
    let (starts, pause) = (std::iter::once(&0.0).chain(&ends), duration.as_secs_f64() / 3.0);
    if starts.zip(&ends).any(|(start, end)| end - start > pause) {
        return Err("it paused meanwhile".to_owned());
    }
    Ok((rate_of(&ends), count))
}

/// The rate of operations that ended at these ascending times. A throttled disk first spends what it
/// has saved up, and then grants in steps. So this is the slope of a line through the later ends.
fn rate_of(ends: &[f64]) -> f64 {
    let last = ends.last().copied().unwrap_or_default();
    let later = &ends[ends.partition_point(|end| *end < last / 5.0)..];
    let middle = (later.len() as f64 - 1.0) / 2.0;
    let ranks = || (0..later.len()).map(|rank| rank as f64 - middle);
    let covariance: f64 = ranks().zip(later).map(|(rank, end)| rank * end).sum();
    let slope = ranks().map(|rank| rank * rank).sum::<f64>() / covariance;
    // Too few operations give no line. The mean is never too low.
    slope.abs().min(ends.len() as f64 / last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_ignores_saved_credit_and_the_steps_of_a_throttle() {
        for (saved, step) in [(0, 1), (600, 300), (3000, 30)] {
            let end =
                |number: u32| f64::from((number.saturating_sub(saved) / step + 1) * step) / 3e3;
            let rate = rate_of(&Vec::from_iter((0..saved + 2400).map(end)));
            assert!((2850.0..3150.0).contains(&rate), "{saved} saved, steps of {step}: {rate}");
        }
        assert_eq!(rate_of(&[2.0]), 0.5);
        assert_eq!(rate_of(&[2.0, 2.0]), 1.0);
    }
}
