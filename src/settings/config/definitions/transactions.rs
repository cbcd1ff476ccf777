//! Settings for transactions.

use super::reasons::{COORDINATOR, TRANSACTION_WAITS, TWO_PHASE};
use crate::config::definition::{
    Allowed::Any,
    Definition,
    Effect::Effective,
    Kind::{Boolean, Int, Short},
    Update::{ClusterWide, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("transaction.max.timeout.ms", Int, Some("900000"), from(1), ReadOnly, Effective,
        "The maximum transaction timeout that a producer may request."),
    row("transactional.id.expiration.ms", Int, Some("604800000"), from(1), ReadOnly, Effective,
        "How long an unused transactional id is kept."),
    row("transaction.state.log.num.partitions", Int, Some("50"), from(1), ReadOnly, Effective,
        "The number of partitions of the internal topic that stores the state of transactions."),
    row("transaction.state.log.replication.factor", Short, Some("3"), from(1), ReadOnly,
        Effective,
        "The replication factor of the transaction state topic; if unset, the number of brokers, \
         at most 3."),
    row("transaction.state.log.min.isr", Int, Some("2"), from(1), ReadOnly, Effective,
        "The minimum number of in-sync replicas for writes to the transaction state topic; if \
         unset, at most 2."),
    row("transaction.state.log.segment.bytes", Int, Some("104857600"), from(1), ReadOnly,
        Effective,
        "The segment size of the transaction state topic."),
    row("transaction.state.log.load.buffer.size", Int, Some("5242880"), from(1), ReadOnly,
        COORDINATOR,
        "The size of each read when the transaction coordinator loads its state."),
    row("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"), from(1),
        ReadOnly, Effective,
        "How often the transaction coordinator checks for timed-out transactions and aborts them."),
    row("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"), from(1),
        ReadOnly, Effective,
        "How often the transaction coordinator checks for expired transactional ids and removes \
         them."),
    row("transaction.partition.verification.enable", Boolean, Some("true"), Any, ClusterWide,
        Effective,
        "Whether the broker verifies with the coordinator that a partition is part of a \
         transaction before it appends the transaction's records."),
    row("transaction.two.phase.commit.enable", Boolean, Some("false"), Any, ReadOnly, TWO_PHASE,
        "Whether producers may use two-phase commit, in which a prepared transaction survives a \
         restart of the producer."),
    row("add.partitions.to.txn.retry.backoff.ms", Int, Some("20"), from(1), ReadOnly,
        TRANSACTION_WAITS,
        "The delay before the broker retries adding a partition to a transaction."),
    row("add.partitions.to.txn.retry.backoff.max.ms", Int, Some("100"), from(0), ReadOnly,
        TRANSACTION_WAITS,
        "The total time for which the broker retries adding a partition to a transaction."),
];
