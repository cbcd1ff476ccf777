//! The token that identifies a log's disk request.

/// The kind of operation that a log's disk request performs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(super) enum Step {
    /// Create the partition's directory.
    CreateDirectory,
    /// Open a segment for writing.
    Open,
    /// Truncate untrusted bytes.
    Cut,
    /// Reserve space.
    Reserve,
    /// Write blocks.
    Write,
    /// Make blocks durable.
    Sync,
    /// Seal a segment: set and sync its length, then write its indexes and producer snapshot.
    Finish,
    /// Write `partition.metadata`.
    WriteFile,
    /// Sync the partition's directory.
    SyncNames,
    /// Sync the parent of the partition's directory.
    SyncParent,
    /// Save a part of the active segment's indexes.
    SaveIndex,
    /// Load data for a read.
    Load,
    /// Remove a file of a segment before the log start.
    Remove,
    /// Rename an unexpected file that occupies the name of a new segment.
    SetAside,
}

const STEPS: [Step; 14] = [
    Step::CreateDirectory,
    Step::Open,
    Step::Cut,
    Step::Reserve,
    Step::Write,
    Step::Sync,
    Step::Finish,
    Step::WriteFile,
    Step::SyncNames,
    Step::SyncParent,
    Step::SaveIndex,
    Step::Load,
    Step::Remove,
    Step::SetAside,
];

/// The token of a request that only its step identifies.
pub(super) fn token(step: Step) -> u32 {
    Token { step, serial: 0, number: 0 }.encode()
}

/// Identifies a log's disk request by its kind, segment writer and request number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Token {
    pub(super) step: Step,
    /// Serial number of the segment writer. 12 bits suffice, since few writers exist at once.
    pub(super) serial: u16,
    /// Distinguishes requests of the same step.
    pub(super) number: u16,
}

impl Token {
    pub(super) const NUMBER_MAX: u16 = 0xfff;
    pub(super) const SERIAL_MAX: u16 = 0xfff;

    pub(super) fn encode(self) -> u32 {
        assert!(self.number <= Self::NUMBER_MAX && self.serial <= Self::SERIAL_MAX);
        (u32::from(self.step as u8) << 24) | (u32::from(self.serial) << 12) | u32::from(self.number)
    }

    pub(super) fn decode(token: u32) -> Self {
        let step = STEPS[(token >> 24) as usize];
        let serial = (token >> 12) as u16 & Self::SERIAL_MAX;
        Self { step, serial, number: token as u16 & Self::NUMBER_MAX }
    }
}
