//! Broker throttles, quotas for users, clients and IP addresses, and client metrics subscriptions.

use crate::config::definition::{
    Allowed::{Any, ItemsOrNone},
    Definition,
    Effect::Effective,
    INT_MAX,
    Kind::{Double, Int, List, Long},
    LONG_MAX,
    Update::ClusterWide,
    from, inheriting, row,
};

/// Broker throttle rates.
#[rustfmt::skip]
pub(super) static BROKER_ROWS: &[Definition] = &[
    row("leader.replication.throttled.rate", Long, LONG_MAX, from(0), ClusterWide, Effective,
        "The maximum number of bytes per second that this broker sends as the leader of throttled \
         replicas."),
    row("follower.replication.throttled.rate", Long, LONG_MAX, from(0), ClusterWide, Effective,
        "The maximum number of bytes per second that this broker fetches as a follower for \
         throttled replicas."),
    row("replica.alter.log.dirs.io.max.bytes.per.second", Long, LONG_MAX, from(0), ClusterWide,
        Effective,
        "The maximum number of bytes per second that are moved between log directories."),
];

/// Quotas of users and clients.
#[rustfmt::skip]
pub(super) static CLIENT_ROWS: &[Definition] = &[
    inheriting("producer_byte_rate", Long, LONG_MAX, Any, &[], Effective,
        "The maximum number of bytes per second that a client may produce."),
    inheriting("consumer_byte_rate", Long, LONG_MAX, Any, &[], Effective,
        "The maximum number of bytes per second that a client may fetch."),
    inheriting("request_percentage", Double, Some("2.147483647E9"), Any, &[], Effective,
        "The percentage of one thread's time that a client's requests may use."),
    inheriting("controller_mutation_rate", Double, Some("2.147483647E9"), Any, &[], Effective,
        "The maximum number of partitions per second that a client may create or delete."),
];

/// Quotas of IP addresses.
#[rustfmt::skip]
pub(super) static ADDRESS_ROWS: &[Definition] = &[
    inheriting("connection_creation_rate", Int, INT_MAX, from(0), &[], Effective,
        "The maximum number of connections per second that an IP address may open."),
];

/// Settings of client metrics subscriptions.
#[rustfmt::skip]
pub(super) static CLIENT_METRICS_ROWS: &[Definition] = &[
    inheriting("interval.ms", Int, Some("300000"), Any, &[], Effective,
        "How often a client pushes its metrics."),
    inheriting("match", List, Some(""), ItemsOrNone, &[], Effective,
        "The clients that the metrics subscription applies to, as attribute=pattern."),
    inheriting("metrics", List, Some(""), ItemsOrNone, &[], Effective,
        "The name prefixes of the metrics that clients push."),
];
