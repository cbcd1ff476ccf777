//! The errors that verification can detect in consumed records.

use core::fmt;
use core::ops::Range;

use super::Identity;
use crate::types::Offset;

/// An error detected by verification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// Acknowledged records are missing.
    Lost {
        /// The producer that wrote the records.
        producer: u32,
        /// The partition that they were written to.
        partition: i32,
        numbers: Range<u64>,
        /// The records are missing before this offset, or at the end of the partition if `None`.
        before: Option<Offset>,
    },
    /// A record was read twice.
    Doubled {
        identity: Identity,
        /// Offset of the duplicate.
        offset: Offset,
    },
    /// A record appears after a later record of the same producer.
    Late { identity: Identity, offset: Offset },
    /// A record appears in a different partition than it was written to.
    Misplaced { identity: Identity, partition: i32, offset: Offset },
    /// A record's contents fail the checksum.
    Damaged { partition: i32, offset: Offset },
    /// A record of an aborted transaction was read.
    Aborted { partition: i32, offset: Offset },
    /// A transaction is not atomic: it wrote equally many records to two partitions, but more were
    /// read from one partition than from the other.
    Torn { producer: u32, partitions: [i32; 2], records: [u64; 2] },
    /// A transaction never ends: the last stable offset stays below the high watermark.
    Unstable { partition: i32, offset: Offset },
    /// A share group delivered a record again after its acceptance was confirmed.
    Redelivered { partition: i32, offset: Offset },
    /// Records were read that their producer never sent.
    Invented {
        /// The producer named in the records.
        producer: u32,
        partition: i32,
        numbers: Range<u64>,
    },
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost { producer, partition, numbers, before } => {
                let (first, count) = (numbers.start, numbers.end - numbers.start);
                write!(f, "partition {partition}: lost {count} records of producer {producer}, ")?;
                write!(f, "from number {first} on, ")?;
                match before {
                    Some(offset) => write!(f, "expected before offset {offset}"),
                    None => write!(f, "after the last record of the partition"),
                }
            }
            Self::Doubled { identity, offset } => {
                let Identity { partition, producer, number, .. } = identity;
                write!(f, "partition {partition}, offset {offset}: ")?;
                write!(f, "record {number} of producer {producer} is duplicated")
            }
            Self::Late { identity, offset } => {
                let Identity { partition, producer, number, .. } = identity;
                write!(f, "partition {partition}, offset {offset}: ")?;
                write!(f, "record {number} of producer {producer} is out of order")
            }
            Self::Misplaced { identity, partition, offset } => write!(
                f,
                "partition {partition}, offset {offset}: a record that was written to partition {}",
                identity.partition
            ),
            Self::Damaged { partition, offset } => {
                write!(f, "partition {partition}, offset {offset}: the record was changed")
            }
            Self::Aborted { partition, offset } => {
                write!(f, "partition {partition}, offset {offset}: an aborted record was read")
            }
            Self::Torn { producer, partitions: [one, other], records: [here, there] } => {
                write!(f, "partition {one}: a transaction of producer {producer} is not atomic: ")?;
                write!(f, "{here} records here, {there} in partition {other}")
            }
            Self::Unstable { partition, offset } => {
                write!(f, "partition {partition}, offset {offset}: a transaction does not end")
            }
            Self::Redelivered { partition, offset } => {
                write!(f, "partition {partition}, offset {offset}: ")?;
                write!(f, "an accepted record was delivered again")
            }
            Self::Invented { producer, partition, numbers } => {
                let count = numbers.end - numbers.start;
                write!(
                    f,
                    "partition {partition}: records that producer {producer} did not write: {count}"
                )
            }
        }
    }
}
