//! Broker settings for streams groups.

use crate::config::definition::{
    Definition,
    Effect::Effective,
    INT_MAX,
    Kind::Int,
    Update::{ClusterWide, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("group.streams.session.timeout.ms", Int, Some("45000"), from(1), ReadOnly, Effective,
        "How long a member of a streams group may go without a heartbeat before it is removed."),
    row("group.streams.min.session.timeout.ms", Int, Some("45000"), from(1), ReadOnly, Effective,
        "The minimum session timeout that can be configured for a streams group."),
    row("group.streams.max.session.timeout.ms", Int, Some("60000"), from(1), ReadOnly, Effective,
        "The maximum session timeout that can be configured for a streams group."),
    row("group.streams.heartbeat.interval.ms", Int, Some("5000"), from(1), ReadOnly, Effective,
        "How often the members of a streams group send heartbeats."),
    row("group.streams.min.heartbeat.interval.ms", Int, Some("5000"), from(1), ReadOnly, Effective,
        "The minimum heartbeat interval that can be configured for a streams group."),
    row("group.streams.max.heartbeat.interval.ms", Int, Some("15000"), from(1), ReadOnly, Effective,
        "The maximum heartbeat interval that can be configured for a streams group."),
    row("group.streams.assignment.interval.ms", Int, Some("1000"), from(0), ClusterWide, Effective,
        "The minimum time between two assignment updates of a streams group."),
    row("group.streams.min.assignment.interval.ms", Int, Some("0"), from(0), ReadOnly, Effective,
        "The minimum assignment interval that can be configured for a streams group."),
    row("group.streams.max.assignment.interval.ms", Int, Some("15000"), from(0), ReadOnly,
        Effective,
        "The maximum assignment interval that can be configured for a streams group."),
    row("group.streams.initial.rebalance.delay.ms", Int, Some("3000"), from(0), ReadOnly, Effective,
        "How long a new streams group waits for more members before it assigns tasks."),
    row("group.streams.num.standby.replicas", Int, Some("0"), from(0), ReadOnly, Effective,
        "The number of standby replicas of each task in a streams group."),
    row("group.streams.max.standby.replicas", Int, Some("2"), from(0), ReadOnly, Effective,
        "The maximum number of standby replicas that can be configured for a streams group."),
    row("group.streams.max.size", Int, INT_MAX, from(1), ReadOnly, Effective,
        "The maximum number of members in a streams group."),
];
