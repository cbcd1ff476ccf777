//! What a disk is assumed to take: its known rates, or less while it keeps producers waiting.

use core::time::Duration;

use super::WINDOW;

/// Until a disk is known, little is assumed: writing once costs a fast disk some milliseconds, and
/// writing twice costs a slow one a second.
pub const UNKNOWN_DISK: DiskRates =
    DiskRates { bytes_per_second: 100_000_000, operations_per_second: 3000 };
const LEAST: DiskRates = DiskRates { bytes_per_second: 12_000_000, operations_per_second: 40 };
const MOST: DiskRates = DiskRates { bytes_per_second: 1 << 40, operations_per_second: 1 << 30 };
/// A log whose commits are all long has fewer operations a second. They show a latency, not a limit.
const SLOW_LOG_OPERATIONS: u64 = 200;
/// A window is *strained* if long waits cover half of it. This many in a row lower the rates: a single
/// stall, however long, spans fewer.
const STRAINED_WINDOWS: u32 = 3;
/// Each calm window adds this part to the bytes, which doubles them in two minutes. Too many bytes
/// cost a long stall at the next burst.
const BYTES_GROWTH_SHARE: u64 = 860;
/// The nth window adds n times this part to the operations, which doubles them in 12 s. Too many
/// operations cost only short waits.
const OPERATIONS_GROWTH_SHARE: u64 = 2500;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskRates {
    pub bytes_per_second: u64,
    pub operations_per_second: u64,
}

impl DiskRates {
    /// Three parts of these rates, and one of `other`.
    fn mixed_with(self, other: Self) -> Self {
        Self {
            bytes_per_second: (3 * self.bytes_per_second + other.bytes_per_second) / 4,
            operations_per_second: (3 * self.operations_per_second + other.operations_per_second)
                / 4,
        }
    }
}

/// The only feedback of the write path: long waits lower the rates to what the disk has taken
/// meanwhile, and they then rise slowly to the known ones.
#[derive(Debug)]
pub(super) struct AssumedRates {
    known: DiskRates,
    bytes_per_second: u64,
    /// The operations a second to which they last fell, and the windows since.
    operations: (u64, u64),
    /// The rates of the consecutive strained windows.
    strained: Vec<DiskRates>,
    /// The recent mean of the rates in strained windows.
    under_strain: Option<DiskRates>,
}

impl Default for AssumedRates {
    fn default() -> Self {
        Self { known: MOST, ..Self::known(UNKNOWN_DISK) }
    }
}

impl AssumedRates {
    pub(super) fn known(rates: DiskRates) -> Self {
        let bytes_per_second = rates.bytes_per_second.clamp(1, MOST.bytes_per_second);
        let operations = rates.operations_per_second.clamp(1, MOST.operations_per_second);
        Self {
            known: DiskRates { bytes_per_second, operations_per_second: operations },
            bytes_per_second,
            operations: (operations, 0),
            strained: Vec::new(),
            under_strain: None,
        }
    }

    pub(super) fn current(&self) -> DiskRates {
        let (lowest, windows) = self.operations;
        let exponent = (windows as f64).powi(2) / (2 * OPERATIONS_GROWTH_SHARE) as f64;
        let operations = (lowest as f64 * exponent.exp()) as u64;
        DiskRates {
            bytes_per_second: self.bytes_per_second,
            operations_per_second: operations.min(self.known.operations_per_second),
        }
    }

    /// Takes the rates of a window of `time`, of which long waits covered `waited`. The bytes of
    /// `maintenance` prove nothing, since the page cache may have served them.
    pub(super) fn follow(
        &mut self,
        used: DiskRates,
        maintenance: u64,
        time: Duration,
        waited: Duration,
    ) {
        let windows = (time.as_millis() / WINDOW.as_millis()) as u64;
        self.operations.1 += windows;
        if waited < time / 2 {
            self.strained.clear();
            // A disk may have saved some bytes up, so one window proves less than it has taken.
            let bytes_per_second = used.bytes_per_second - maintenance;
            let proven = DiskRates { bytes_per_second, ..used }.mixed_with(DiskRates::default());
            self.known.bytes_per_second = self.known.bytes_per_second.max(proven.bytes_per_second);
            let growth = (self.bytes_per_second / BYTES_GROWTH_SHARE).saturating_mul(windows);
            self.bytes_per_second = (self.bytes_per_second.saturating_add(growth))
                .clamp(proven.bytes_per_second, self.known.bytes_per_second);
            self.under_strain.take_if(|_| self.bytes_per_second == self.known.bytes_per_second);
            let current = self.current().operations_per_second;
            let raised = proven.operations_per_second.min(self.known.operations_per_second);
            self.operations.0 = self.operations.0 * raised.max(current) / current;
            return;
        }
        self.strained.push(used);
        if self.strained.len() == STRAINED_WINDOWS as usize {
            // The first window includes what the disk had saved up.
            let taken = self.strained.split_off(1);
            let mean =
                |of: fn(&DiskRates) -> u64| taken.iter().map(of).sum::<u64>() / taken.len() as u64;
            self.lower(DiskRates {
                bytes_per_second: mean(|it| it.bytes_per_second),
                operations_per_second: mean(|it| it.operations_per_second),
            });
        }
    }

    /// A disk does not say which limit it has met. The bytes fall in any case, since writing once is
    /// cheap. Fewer operations would mean writing twice again, so they fall only on evidence: the
    /// disk takes fewer bytes than under earlier strain, or than any disk can.
    fn lower(&mut self, taken: DiskRates) {
        let earlier = self.under_strain.unwrap_or(taken);
        let mean = *self.under_strain.insert(earlier.mixed_with(taken));
        self.bytes_per_second =
            mean.bytes_per_second.max(LEAST.bytes_per_second).min(self.known.bytes_per_second);
        // One sample is too uneven: a row of them would leave the lowest.
        let operations = mean.operations_per_second.max(taken.operations_per_second);
        let current = self.current().operations_per_second;
        if taken.bytes_per_second < earlier.bytes_per_second / 3 * 2
            || mean.bytes_per_second < LEAST.bytes_per_second
                && (SLOW_LOG_OPERATIONS..current / 2).contains(&operations)
        {
            self.operations = (operations.max(LEAST.operations_per_second).min(current), 0);
        }
    }
}
