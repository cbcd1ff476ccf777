//! The settings of continuous balancing between brokers.

use core::time::Duration;

use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// The setting that turns balancing on, and the prefix of the others.
pub const BALANCING: &str = "replica.balancing";

/// The quantity that balancing evens out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BalancingMeasure {
    Bytes,
    /// Bytes written per second.
    Load,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BalancingSettings {
    /// `None` turns balancing off.
    pub measure: Option<BalancingMeasure>,
    pub bytes_per_second: u64,
    /// `None` if a dead broker's replicas are never replaced.
    pub replace_delay: Option<Duration>,
    pub interval: Duration,
    /// The weight of an empty replica.
    pub base_bytes: u64,
}

pub(super) fn read(reader: &Reader<'_>) -> Result<BalancingSettings, SettingError> {
    Ok(BalancingSettings {
        measure: match reader.text(BALANCING)?.as_str() {
            "bytes" => Some(BalancingMeasure::Bytes),
            "load" => Some(BalancingMeasure::Load),
            _ => None,
        },
        bytes_per_second: reader.whole("replica.balancing.bytes.per.second")?,
        replace_delay: reader.millis_or_none("replica.balancing.replace.delay.ms")?,
        interval: reader.millis("replica.balancing.interval.ms")?,
        base_bytes: reader.whole("replica.balancing.base.bytes")?,
    })
}
