//! Settings for threads, sockets, connections and request sizes.

use super::reasons::{ONE_THREAD_PER_CORE, OUTGOING, PURGATORY};
use crate::config::definition::{
    Allowed::Any,
    Definition,
    Effect::Effective,
    INT_MAX,
    Kind::{Int, Long, Text},
    Update::{ClusterWide, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("num.network.threads", Int, Some("3"), from(1), ClusterWide, ONE_THREAD_PER_CORE,
        "The number of threads that read requests and send responses."),
    row("num.io.threads", Int, Some("8"), from(1), ClusterWide, ONE_THREAD_PER_CORE,
        "The number of threads that process requests."),
    row("background.threads", Int, Some("10"), from(1), ClusterWide, ONE_THREAD_PER_CORE,
        "The number of threads for background tasks."),
    row("queued.max.requests", Int, Some("500"), from(1), ReadOnly, ONE_THREAD_PER_CORE,
        "The number of queued requests at which the broker stops reading requests."),
    row("queued.max.request.bytes", Long, Some("-1"), Any, ReadOnly, ONE_THREAD_PER_CORE,
        "The total size of queued requests at which the broker stops reading requests."),
    row("socket.send.buffer.bytes", Int, Some("102400"), Any, ReadOnly, Effective,
        "The size of a socket's send buffer; with -1 or 102400, the kernel chooses the size."),
    row("socket.receive.buffer.bytes", Int, Some("102400"), Any, ReadOnly, Effective,
        "The size of a socket's receive buffer; with -1 or 102400, the kernel chooses the size."),
    row("socket.listen.backlog.size", Int, Some("50"), from(1), ReadOnly, Effective,
        "The maximum number of connections that may wait to be accepted."),
    row("socket.request.max.bytes", Int, Some("104857600"), from(1), ReadOnly, Effective,
        "The maximum size of a request."),
    row("socket.connection.setup.timeout.ms", Long, Some("10000"), Any, ReadOnly, OUTGOING,
        "The initial timeout for opening a connection."),
    row("socket.connection.setup.timeout.max.ms", Long, Some("30000"), Any, ReadOnly, OUTGOING,
        "The maximum timeout for opening a connection, which grows after each failure."),
    row("fetch.max.bytes", Int, Some("57671680"), from(1024), ReadOnly, Effective,
        "The maximum number of bytes in a fetch response."),
    row("max.incremental.fetch.session.cache.slots", Int, Some("1000"), from(0), ReadOnly,
        Effective,
        "The maximum number of incremental fetch sessions that the broker keeps."),
    row("max.connections", Int, INT_MAX, from(0), ClusterWide, Effective,
        "The maximum number of open connections to the broker."),
    row("max.connections.per.ip", Int, INT_MAX, from(0), ClusterWide, Effective,
        "The maximum number of open connections from one IP address."),
    row("max.connections.per.ip.overrides", Text, Some(""), Any, ClusterWide, Effective,
        "Connection limits for individual IP addresses, as address:number, which override \
         max.connections.per.ip."),
    row("max.connection.creation.rate", Int, INT_MAX, from(0), ClusterWide, Effective,
        "The maximum number of new connections that the broker accepts per second."),
    row("connections.max.idle.ms", Long, Some("600000"), Any, ReadOnly, Effective,
        "How long a connection may be idle before the broker closes it; -1 means no limit."),
    row("connection.failed.authentication.delay.ms", Int, Some("100"), from(0), ReadOnly, Effective,
        "How long the broker delays its response to a failed authentication."),
    row("max.request.partition.size.limit", Int, Some("2000"), from(1), ReadOnly, Effective,
        "The maximum number of partitions in a DescribeTopicPartitions response."),
    row("fetch.purgatory.purge.interval.requests", Int, Some("1000"), Any, ReadOnly, PURGATORY,
        "The number of Fetch requests between two purges of completed requests from the \
         purgatory."),
    row("producer.purgatory.purge.interval.requests", Int, Some("1000"), Any, ReadOnly, PURGATORY,
        "The number of Produce requests between two purges of completed requests from the \
         purgatory."),
    row("delete.records.purgatory.purge.interval.requests", Int, Some("1"), Any, ReadOnly,
        PURGATORY,
        "The number of DeleteRecords requests between two purges of completed requests from the \
         purgatory."),
    row("share.fetch.purgatory.purge.interval.requests", Int, Some("1000"), Any, ReadOnly,
        PURGATORY,
        "The number of ShareFetch requests between two purges of completed requests from the \
         purgatory."),
];
