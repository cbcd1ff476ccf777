//! While one disk hangs or is slow, a partition on another disk keeps acknowledging appends.

/// The bytes that the healthy disk must take: more than any write-ahead log of a run holds.
pub(crate) const BYTES: usize = 640 << 10;
/// Longer than a broker needs to notice a stall, or that a full disk has space again.
const SILENCE_NANOS_MAX: u64 = 2_000_000_000;

pub(crate) fn check(device: usize, bytes: usize, silent_nanos: u64) -> Result<(), String> {
    match silent_nanos > SILENCE_NANOS_MAX {
        true => Err(format!("beside the sick disk {device}, another took only {bytes} bytes")),
        false => Ok(()),
    }
}
