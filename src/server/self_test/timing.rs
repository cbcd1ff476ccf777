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
