//! Measures the cost of one extra copy of each byte into an I/O buffer.

use std::time::{Duration, Instant};

use millstream::io::Buffer;

use super::Used;
use crate::Result;
use crate::figures::Figures;

/// Far larger than the CPU caches, like a broker's data.
const DATA_BYTES: usize = 256 << 20;
const CHUNK_BYTES: usize = 1 << 20;

pub(super) fn copy(time: Duration) -> Result<Figures> {
    let (data, mut chunk) = (vec![7; DATA_BYTES], Buffer::with_capacity(CHUNK_BYTES));
    let (start, used, mut bytes) = (Instant::now(), Used::now()?, 0);
    while start.elapsed() < time {
        chunk.clear();
        chunk.extend(&data[bytes % DATA_BYTES..][..CHUNK_BYTES]);
        bytes += CHUNK_BYTES;
    }
    let mut figures = used.figures(bytes as u64)?;
    figures.insert("produced MB/s".to_owned(), bytes as f64 / 1e6 / start.elapsed().as_secs_f64());
    Ok(figures)
}
