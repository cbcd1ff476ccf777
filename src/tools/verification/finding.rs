//! The errors that verification can detect in consumed records.

use core::ops::Range;

use super::Identity;
use crate::types::Offset;

/// An error detected by verification.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Finding {
    /// Acknowledged records are missing.
    #[error(
        "partition {partition}: lost {} records of producer {producer}, from number {} on, {}",
        .numbers.end - .numbers.start, .numbers.start, place_of_loss(*before)
    )]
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
    #[error(
        "partition {}, offset {offset}: record {} of producer {} is duplicated",
        .identity.partition, .identity.number, .identity.producer
    )]
    Doubled {
        identity: Identity,
        /// Offset of the duplicate.
        offset: Offset,
    },
    /// A record appears after a later record of the same producer.
    #[error(
        "partition {}, offset {offset}: record {} of producer {} is out of order",
        .identity.partition, .identity.number, .identity.producer
    )]
    Late { identity: Identity, offset: Offset },
    /// A record appears in a different partition than it was written to.
    #[error(
        "partition {partition}, offset {offset}: a record that was written to partition {}",
        .identity.partition
    )]
    Misplaced { identity: Identity, partition: i32, offset: Offset },
    /// A record's contents fail the checksum.
    #[error("partition {partition}, offset {offset}: the record was changed")]
    Damaged { partition: i32, offset: Offset },
    /// A record of an aborted transaction was read.
    #[error("partition {partition}, offset {offset}: an aborted record was read")]
    Aborted { partition: i32, offset: Offset },
    /// A transaction is not atomic: it wrote equally many records to two partitions, but more were
    /// read from one partition than from the other.
    #[error(
        "partition {}: a transaction of producer {producer} is not atomic: {} records here, {} in \
         partition {}",
        .partitions[0], .records[0], .records[1], .partitions[1]
    )]
    Torn { producer: u32, partitions: [i32; 2], records: [u64; 2] },
    /// A transaction never ends: the last stable offset stays below the high watermark.
    #[error("partition {partition}, offset {offset}: a transaction does not end")]
    Unstable { partition: i32, offset: Offset },
    /// A share group delivered a record again after its acceptance was confirmed.
    #[error("partition {partition}, offset {offset}: an accepted record was delivered again")]
    Redelivered { partition: i32, offset: Offset },
    /// Records were read that their producer never sent.
    #[error(
        "partition {partition}: records that producer {producer} did not write: {}",
        .numbers.end - .numbers.start
    )]
    Invented {
        /// The producer named in the records.
        producer: u32,
        partition: i32,
        numbers: Range<u64>,
    },
}

fn place_of_loss(before: Option<Offset>) -> String {
    match before {
        Some(offset) => format!("expected before offset {offset}"),
        None => "after the last record of the partition".to_owned(),
    }
}
