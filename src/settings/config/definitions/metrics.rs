//! Settings for metrics and quota windows.

use super::reasons::{EVEN_THROTTLE, JAVA, JMX, MOVES, QUOTA_CLASS};
use crate::config::definition::{
    Allowed::{Any, ItemsOrNone},
    Definition,
    Effect::Effective,
    Kind::{Class, Int, List, Long, Text},
    Update::{ClusterWide, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("metric.reporters", List, Some("org.apache.kafka.common.metrics.JmxReporter"), ItemsOrNone,
        ClusterWide, JAVA,
        "The Java classes that report metrics."),
    row("kafka.metrics.reporters", List, Some(""), ItemsOrNone, ReadOnly, JAVA,
        "The Java classes that report Kafka's legacy (Yammer) metrics."),
    row("kafka.metrics.polling.interval.secs", Int, Some("10"), from(1), ReadOnly, JMX,
        "How often the classes in kafka.metrics.reporters are polled."),
    row("metrics.num.samples", Int, Some("2"), from(1), ReadOnly, JMX,
        "The number of samples from which a metric is computed."),
    row("metrics.sample.window.ms", Long, Some("30000"), from(1), ReadOnly, JMX,
        "The duration of each sample from which a metric is computed."),
    row("metrics.recording.level", Text, Some("INFO"), Any, ReadOnly, JMX,
        "The level of detail at which metrics are recorded."),
    row("telemetry.max.bytes", Int, Some("1048576"), from(1), ReadOnly, Effective,
        "The maximum size of the metrics that a client may push in one request."),
    row("client.quota.callback.class", Class, None, Any, ReadOnly, QUOTA_CLASS,
        "The Java class that determines the quotas of a client."),
    row("quota.window.num", Int, Some("11"), from(1), ReadOnly, Effective,
        "The number of samples over which rates are measured for client quotas."),
    row("quota.window.size.seconds", Int, Some("1"), from(1), ReadOnly, Effective,
        "The duration of each sample over which rates are measured for client quotas."),
    row("replication.quota.window.num", Int, Some("11"), from(1), ReadOnly, EVEN_THROTTLE,
        "The number of samples over which rates are measured for replication throttles."),
    row("replication.quota.window.size.seconds", Int, Some("1"), from(1), ReadOnly, EVEN_THROTTLE,
        "The duration of each sample over which rates are measured for replication throttles."),
    row("alter.log.dirs.replication.quota.window.num", Int, Some("11"), from(1), ReadOnly,
        MOVES,
        "The number of samples over which rates are measured for the throttle of moves between \
         log directories."),
    row("alter.log.dirs.replication.quota.window.size.seconds", Int, Some("1"), from(1), ReadOnly,
        MOVES,
        "The duration of each sample over which rates are measured for the throttle of moves \
         between log directories."),
    row("controller.quota.window.num", Int, Some("11"), from(1), ReadOnly, Effective,
        "The number of samples over which rates are measured for controller mutation quotas."),
    row("controller.quota.window.size.seconds", Int, Some("1"), from(1), ReadOnly, Effective,
        "The duration of each sample over which rates are measured for controller mutation \
         quotas."),
];
