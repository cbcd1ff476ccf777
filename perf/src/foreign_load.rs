//! The subset of load options that third-party generators support.

use clap::Parser;
use millstream::load::{PerSecond, bytes};

use crate::Result;

/// The options of `millstream bench` that other generators have too.
#[derive(Parser)]
#[command(no_binary_name = true)]
pub(crate) struct ForeignLoad {
    #[arg(long, conflicts_with = "rate")]
    flat_out: bool,
    #[arg(long)]
    rate: Option<PerSecond>,
    #[arg(long, default_value_t = 1)]
    pub(crate) groups: usize,
    #[arg(long, value_parser = bytes, default_value = "1KiB")]
    pub(crate) record_size: usize,
    #[arg(long, value_parser = bytes, default_value = "16KiB")]
    pub(crate) batch_bytes: usize,
    #[arg(long, default_value = "5")]
    pub(crate) linger: String,
    #[arg(long, default_value = "all")]
    pub(crate) acks: String,
    #[arg(long, default_value_t = 16)]
    pub(crate) partitions: i32,
}

impl ForeignLoad {
    /// # Errors
    ///
    /// Fails if the load has options that only `millstream bench` supports.
    pub(crate) fn parse(options: &str) -> Result<Self> {
        let parsed = Self::try_parse_from(options.split_whitespace());
        Ok(parsed.map_err(|error| format!("only our own generator can do this:\n{error}"))?)
    }

    /// Records per second; `None` for unlimited.
    pub(crate) fn rate(&self) -> Option<f64> {
        self.rate.map(|rate| rate.records(self.record_size as f64))
    }
}
