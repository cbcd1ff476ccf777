//! Writers that commit and abort transactions over two partitions.

use std::time::Instant;

use super::pace::WritePace;
use super::writers::{Progress, Shape};
use crate::client::{ClientError, Cluster, Producer, TransactionOptions};
use crate::load::transaction_protocol::ProducerProtocol;
use crate::prng::Prng;
use crate::verification::Identity;

/// Maximum number of records that a transaction writes to each of its partitions.
const RECORDS_MAX: u64 = 40;
const ABORTS_ONE_IN: u64 = 4;

/// Returns the transaction options of the writer whose first producer number is `producer`.
/// Even-numbered writers may use transaction protocol version 2, and odd-numbered ones use version
/// 1.
pub(super) fn options(run: u64, producer: u32) -> TransactionOptions {
    let writer = producer / 2;
    let protocol_max = [ProducerProtocol::V2, ProducerProtocol::V1][writer as usize % 2];
    let id = format!("millstream-verify-{run:x}-{writer}");
    TransactionOptions { protocol_max, ..TransactionOptions::new(id) }
}

/// Runs one transactional writer until the run ends. The writer has two numbered record sequences
/// (`twins`), one for each of its partitions, and each transaction writes the same number of
/// records to both.
pub(super) fn transact(
    progress: &Progress,
    (cluster, topic): (&Cluster, &str),
    mut twins: [Identity; 2],
    shape: Shape,
    pace: &WritePace,
) -> Result<(), ClientError> {
    let [first, _] = twins;
    let options = options(first.run, first.producer);
    let start = || Producer::transactional(cluster.apart(), topic, shape.options(first), &options);
    let (mut producer, mut prng) = (start()?, Prng::new(first.run ^ u64::from(first.producer)));
    while pace.goes_on(twins[0].number) {
        let since = Instant::now();
        let (count, commits) = (1 + prng.below(RECORDS_MAX), prng.below(ABORTS_ONE_IN) > 0);
        match write_one(&mut producer, twins, shape, count, commits) {
            Ok(()) if commits => twins.iter_mut().for_each(|next| next.number += count),
            Ok(()) => {}
            // The transaction timed out while a broker was down. The next one reuses its record
            // numbers, so if its records did become visible, readers report them as duplicates.
            Err(error) if error.ends_transaction() => {
                eprintln!("millstream: {error}; continuing with a new transaction");
                producer = start()?;
            }
            Err(error) => return Err(error),
        }
        for next in twins {
            progress.know(next.producer, |written| written.acknowledged = next.number);
        }
        pace.acknowledged(since, 2 * count);
    }
    for next in twins {
        progress.know(next.producer, |written| written.end = next.number);
    }
    Ok(())
}

fn write_one(
    producer: &mut Producer,
    twins: [Identity; 2],
    shape: Shape,
    count: u64,
    commits: bool,
) -> Result<(), ClientError> {
    for (at, first) in (0..count).flat_map(|at| twins.map(|first| (at, first))) {
        let number = if commits { first.number + at } else { Identity::ABORTED };
        shape.append(producer, Identity { number, ..first })?;
    }
    producer.end_transaction(commits)
}
