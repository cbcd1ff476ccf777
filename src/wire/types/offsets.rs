use super::number;

number! {
    /// A record's offset in its partition, from 0.
    Offset(i64)
}
number! {
    /// A byte position within one log segment.
    Position(u64)
}
number! {
    /// A log sequence number: the index of an entry within one WAL.
    Lsn(u64)
}
number! {
    /// A sequence number that orders the changes to one partition. It continues across all
    /// write-ahead logs in which the changes are logged.
    PartitionSequence(u64)
}

impl Offset {
    /// The first offset of a partition.
    pub const ZERO: Self = Self::new(0);

    /// The offset `count` records later.
    ///
    /// # Panics
    ///
    /// Panics on `i64` overflow.
    pub fn plus(self, count: i64) -> Self {
        Self::new(self.get().checked_add(count).expect("offsets stay within i64"))
    }

    /// The consumer lag of this committed offset, in a log that spans `start..end`.
    pub fn lag(self, start: Self, end: Self) -> i64 {
        (end.get() - self.max(start).get()).max(0)
    }
}

impl Position {
    /// The start of a segment.
    pub const ZERO: Self = Self::new(0);

    pub fn plus(self, bytes: u64) -> Self {
        Self::new(self.get() + bytes)
    }
}

impl Lsn {
    pub fn next(self) -> Self {
        Self::new(self.get() + 1)
    }
}

impl PartitionSequence {
    pub fn next(self) -> Self {
        Self::new(self.get() + 1)
    }
}
