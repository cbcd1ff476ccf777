//! Runs of a given number of brokers and shards.

use core::fmt;
use core::str::FromStr;

/// A network fault names its hosts, those of the clients too, in 64 bits.
const BROKERS_MAX: u16 = 60;
/// The write-ahead logs of all shards must fit on a simulated disk.
const SHARDS_MAX: u16 = 192;
/// The producers of a run with a size.
pub(crate) const PRODUCERS: u32 = 6;
/// The faults of a standalone broker with a size, whose starts take much CPU time.
pub(crate) const FAULTS_MAX: u32 = 8;

/// Replaces the small numbers of brokers and shards that a seed draws. Written as `30x2`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunSize {
    pub brokers: u16,
    /// The shards of each broker.
    pub shards: u16,
}

impl RunSize {
    /// The shards of all brokers. Each topic has this many partitions.
    pub fn total_shards(self) -> u16 {
        self.brokers * self.shards
    }

    /// The factor by which the run may have more events than one without a size.
    pub(crate) fn event_factor(self) -> u64 {
        self.total_shards().div_ceil(4).into()
    }
}

impl FromStr for RunSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('x').map(|(brokers, shards)| (brokers.parse(), shards.parse())) {
            Some((Ok(brokers @ 1..=BROKERS_MAX), Ok(shards @ 1..=SHARDS_MAX))) => {
                Ok(Self { brokers, shards })
            }
            _ => Err(format!("a size is BROKERSxSHARDS, from 1x1 to {BROKERS_MAX}x{SHARDS_MAX}")),
        }
    }
}

impl fmt::Display for RunSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}", self.brokers, self.shards)
    }
}
