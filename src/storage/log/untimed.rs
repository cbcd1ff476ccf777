//! Records whose time no batch header states. They age from their append.
//!
//! A producer may send records without timestamps. And a compressed batch that was stored without
//! validation may have a header that understates its records' times: sarama up to 1.45.0 leaves the
//! largest timestamp at -1. Time indexes know neither kind, so a segment's largest timestamp says
//! nothing about their age.
//!
//! The time of their append is stored nowhere but in the modification time of the segment's file.
//! A copy, a move or a compaction can only make that later, which keeps the records longer. A segment
//! goes through these states:
//!
//! 1. A new segment starts as [`Untimed::Absent`]. It sees each batch, and the time of its append.
//! 2. A segment that a start finds is [`Untimed::Unknown`]. Retention reads its batches before it
//!    takes the segment for old, and seals it first if it is the active one.
//! 3. If those batches show such records, retention reads the modification time.

use crate::record::{BatchHeader, BatchTime};
use crate::types::{Offset, Timestamp};

/// Whether a segment has records whose time no batch header states.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Untimed {
    /// Not all of the segment's batches have been seen in this run.
    Unknown,
    #[default]
    Absent,
    Present {
        /// Set if some of these records do have timestamps, which a search must look for.
        has_hidden_times: bool,
        /// No such record was appended later. `None` until the file has been asked.
        appended_until: Option<Timestamp>,
    },
}

impl Untimed {
    /// Accounts for the segment's next batch.
    #[inline]
    pub(super) fn see(&mut self, header: &BatchHeader) {
        let time = header.time();
        if time != BatchTime::Stated && *self != Self::Unknown {
            let has_hidden_times = time == BatchTime::Understated || self.may_hide_times();
            *self = Self::Present { has_hidden_times, appended_until: None };
        }
    }

    /// Notes that all records that were seen had been appended by `time`.
    pub(super) fn appended_by(&mut self, time: Timestamp) {
        if let Self::Present { appended_until, .. } = self {
            *appended_until = Some(time);
        }
    }

    /// Whether records may have later timestamps than their batch headers say.
    pub(super) fn may_hide_times(self) -> bool {
        matches!(self, Self::Unknown | Self::Present { has_hidden_times: true, .. })
    }
}

/// What the headers of a segment's batches say about their times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SeenTimes {
    /// The largest timestamp, and the last offset of the first batch that has it.
    pub largest: Option<(Timestamp, Offset)>,
    pub untimed: Untimed,
}

impl SeenTimes {
    /// Accounts for the segment's next batch.
    #[inline]
    pub fn see(&mut self, header: &BatchHeader) {
        if let Some(timestamp) = header.max_timestamp.known()
            && self.largest.is_none_or(|(largest, _)| timestamp > largest)
        {
            self.largest = Some((timestamp, header.last_offset()));
        }
        self.untimed.see(header);
    }
}
