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
        "The longest transaction timeout that a producer may choose."),
    row("transactional.id.expiration.ms", Int, Some("604800000"), from(1), ReadOnly, Effective,
        "How long an unused transactional id is remembered."),
    row("transaction.state.log.num.partitions", Int, Some("50"), from(1), ReadOnly, Effective,
        "Partitions of the topic that holds the state of transactions."),
    row("transaction.state.log.replication.factor", Short, Some("3"), from(1), ReadOnly,
        Effective,
        "Replicas of the state of transactions; unset means up to 3, as there are brokers."),
    row("transaction.state.log.min.isr", Int, Some("2"), from(1), ReadOnly, Effective,
        "Replicas that have to hold the state of transactions; unset means up to 2."),
    row("transaction.state.log.segment.bytes", Int, Some("104857600"), from(1), ReadOnly,
        Effective,
        "The segment size of the topic that holds the state of transactions."),
    row("transaction.state.log.load.buffer.size", Int, Some("5242880"), from(1), ReadOnly,
        COORDINATOR,
        "Bytes read at once when the state of transactions is loaded."),
    row("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some("10000"), from(1),
        ReadOnly, Effective,
        "How often transactions that took too long are looked for."),
    row("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some("3600000"), from(1),
        ReadOnly, Effective,
        "How often transactional ids to forget are looked for."),
    row("transaction.partition.verification.enable", Boolean, Some("true"), Any, ClusterWide,
        Effective,
        "Whether a batch of a transaction is checked against its coordinator."),
    row("transaction.two.phase.commit.enable", Boolean, Some("false"), Any, ReadOnly, TWO_PHASE,
        "Whether a producer may prepare a transaction and end it after a restart."),
    row("add.partitions.to.txn.retry.backoff.ms", Int, Some("20"), from(1), ReadOnly,
        TRANSACTION_WAITS,
        "The pause before a partition is added to a transaction again."),
    row("add.partitions.to.txn.retry.backoff.max.ms", Int, Some("100"), from(0), ReadOnly,
        TRANSACTION_WAITS,
        "How long adding a partition to a transaction is tried in all."),
];
