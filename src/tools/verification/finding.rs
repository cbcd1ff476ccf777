//! What can be wrong with records that come back.

use core::fmt;
use core::ops::Range;

use super::Identity;
use crate::types::Offset;

/// Something that is wrong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// Records that were acknowledged are not there.
    Lost {
        /// Who wrote them.
        producer: u32,
        /// Where they belong.
        partition: i32,
        numbers: Range<u64>,
        /// They belong in front of this offset; none when the partition ends before them.
        before: Option<Offset>,
    },
    /// A record is there twice.
    Doubled {
        identity: Identity,
        /// Where it is again.
        offset: Offset,
    },
    /// A record stands behind a later one of the same producer.
    Late { identity: Identity, offset: Offset },
    /// A record stands in another partition than it was written to.
    Misplaced { identity: Identity, partition: i32, offset: Offset },
    /// A record was changed.
    Damaged { partition: i32, offset: Offset },
    /// A record of an aborted transaction was read.
    Aborted { partition: i32, offset: Offset },
    /// Transactions wrote equally many records to two partitions, and different numbers were read.
    Torn { producer: u32, partitions: [i32; 2], records: [u64; 2] },
    /// The last stable offset stays below the high watermark.
    Unstable { partition: i32, offset: Offset },
    /// There are records that nobody has written.
    Invented {
        /// Who should have written them.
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
