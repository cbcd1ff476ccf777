//! The faults of a single-node run. They are an explicit list derived from the seed, so that a
//! failing run can be reduced to the faults that matter.

use crate::prng::Prng;

/// A fault of a single-node run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The power fails while the next commit is in flight.
    CutInCommit,
    /// The power fails immediately.
    CutAnytime,
    /// The broker is killed, and the power fails after the given number of disk requests during the
    /// next startup.
    CutInRecovery(u32),
    /// The broker is asked to stop, and the power fails after the given number of further disk
    /// requests.
    CutInStop(u32),
    /// The process is killed; no written data is lost.
    Kill,
    /// The broker is stopped gracefully.
    Stop,
    /// Connections break.
    Disconnect,
    /// The disk is slow for a while.
    SlowDisk,
    /// Syncs and writes fail at random, until one has failed.
    FailingDisk,
    /// The disk is full for a while.
    FullDisk,
    /// The process is killed, and a disk is missing when it restarts.
    MissingDisk,
}

impl Fault {
    /// The names of all kinds, in the order of [`Fault::kind`].
    pub const KINDS: [&str; 11] = [
        "cut in a commit",
        "cut at any time",
        "cut in a recovery",
        "cut in a stop",
        "kill",
        "stop",
        "disconnect",
        "slow disk",
        "failing disk",
        "full disk",
        "missing disk",
    ];
    /// Pairs of a fault kind and a phase in which it cannot happen.
    pub const NEVER: [(&str, &str); 4] = [
        ("stop", "starting"),
        ("stop", "stopping"),
        ("disconnect", "starting"),
        ("cut in a recovery", "stopping"),
    ];

    /// The fault's index in `KINDS`.
    pub fn kind(self) -> usize {
        match self {
            Self::CutInCommit => 0,
            Self::CutAnytime => 1,
            Self::CutInRecovery(_) => 2,
            Self::CutInStop(_) => 3,
            Self::Kill => 4,
            Self::Stop => 5,
            Self::Disconnect => 6,
            Self::SlowDisk => 7,
            Self::FailingDisk => 8,
            Self::FullDisk => 9,
            Self::MissingDisk => 10,
        }
    }

    /// The fault to inject instead in runs with `ack.durability=memory` that must not lose data.
    /// Any fault that could lose unwritten records becomes a graceful stop.
    pub(super) fn sparing_memory(self) -> Self {
        match self {
            Self::Disconnect | Self::SlowDisk => self,
            _ => Self::Stop,
        }
    }

    /// Whether the fault is a power cut.
    pub fn is_cut(self) -> bool {
        self.kind() < 4
    }
}

/// A scheduled fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Planned {
    /// Nanoseconds after the previous fault.
    pub after: u64,
    pub fault: Fault,
}

/// The faults of a seed.
pub(super) fn draw(prng: &mut Prng, count: u32) -> Vec<Planned> {
    let mut stopping = false;
    (0..count)
        .map(|_| {
            // Some faults follow so closely that the broker is still starting or stopping.
            let soon = prng.percent(if stopping { 60 } else { 15 });
            let most = if soon { 3_000_000 } else { 60_000_000 };
            let after = 200_000 + prng.below(most);
            let fault = match prng.below(100) {
                // A stop is short, so a full disk would hardly ever meet one.
                0..8 if stopping && soon => Fault::FullDisk,
                0..70 => Fault::CutInCommit,
                70..73 => Fault::CutAnytime,
                73..79 => Fault::CutInRecovery(prng.below(120) as u32),
                79..82 => Fault::CutInStop(prng.below(40) as u32),
                82..84 => Fault::Kill,
                84..86 => Fault::MissingDisk,
                86..90 => Fault::Stop,
                90..92 => Fault::Disconnect,
                92..94 => Fault::SlowDisk,
                94..97 => Fault::FailingDisk,
                _ => Fault::FullDisk,
            };
            stopping = fault == Fault::Stop;
            Planned { after, fault }
        })
        .collect()
}
