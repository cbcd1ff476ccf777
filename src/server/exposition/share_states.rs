//! Metrics of the share coordinators, and of the calls to them.

use std::sync::Arc;

use super::Page;
use crate::coordinator::share::ShareStateCensus;
use crate::metrics::Metrics;
use crate::observer::CoreReport;

impl Page {
    pub(super) fn share_states(&mut self, reports: &[Arc<CoreReport>], sum: &Metrics) {
        let all = reports.iter().map(|report| report.shard.share_states);
        let census = all.fold(ShareStateCensus::default(), ShareStateCensus::plus);
        let help = "Share partitions whose state is coordinated here.";
        self.single("millstream_share_state_partitions", "gauge", help, census.partitions);
        let help = "Memory of the share state that is coordinated here.";
        self.single("millstream_share_state_memory_bytes", "gauge", help, census.memory_bytes);
        let help = "Records submitted to __share_group_state.";
        self.single(
            "millstream_share_state_records_total",
            "counter",
            help,
            sum.share_state_records,
        );
        let help = "Calls to share coordinators that have failed.";
        let failures = sum.share_state_failures;
        self.single("millstream_share_state_failures_total", "counter", help, failures);
    }
}
