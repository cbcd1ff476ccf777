//! The writer of the Prometheus text format.

use core::fmt::{Display, Write as _};
use std::sync::Arc;

use super::NANOS_PER_SECOND;
use crate::metrics::Histogram;
use crate::observer::CoreReport;
use crate::types::Timestamp;

/// A page of metrics. It knows the format; the sibling modules know the metrics.
#[derive(Default)]
pub(super) struct Page(String);

impl Page {
    pub(super) fn head(&mut self, name: &str, kind: &str, help: &str) {
        write!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n").expect("to a string");
    }

    /// Writes a sample. `labels` includes its braces, or is empty.
    pub(super) fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        writeln!(self.0, "{name}{labels} {value}").expect("to a string");
    }

    /// Writes a metric with the labels and values of its samples. By Prometheus' convention, it is a
    /// counter if its name ends in `_total`, and else a gauge.
    pub(super) fn family(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.head(name, if name.ends_with("_total") { "counter" } else { "gauge" }, help);
        samples.into_iter().for_each(|(labels, value)| self.sample(name, labels.as_ref(), value));
    }

    /// Writes a metric with one label, whose values the caller has escaped.
    pub(super) fn labeled(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) {
        let sample = |(key, value)| (format!("{{{label}=\"{key}\"}}"), value);
        self.family(name, help, samples.into_iter().map(sample));
    }

    pub(super) fn single(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, [("", value)]);
    }

    /// Writes a timestamp gauge in seconds, without a sample if `moment` is `None`.
    pub(super) fn moment(&mut self, name: &str, help: &str, moment: Option<Timestamp>) {
        self.family(name, help, moment.map(|moment| ("", moment.get() as f64 / 1e3)));
    }

    /// Writes a metric with one sample for each core.
    pub(super) fn per_core<T: Display>(
        &mut self,
        name: &str,
        help: &str,
        reports: &[Arc<CoreReport>],
        value: impl Fn(&CoreReport) -> T,
    ) {
        self.labeled(name, help, "core", reports.iter().map(|it| (it.shard.shard, value(it))));
    }

    /// Writes the samples of a histogram. `labels` has no braces.
    pub(super) fn histogram(&mut self, name: &str, labels: &str, histogram: &Histogram) {
        let comma = if labels.is_empty() { "" } else { "," };
        let bucket = format!("{name}_bucket");
        for (bound, count) in histogram.cumulated() {
            let bound = bound as f64 / NANOS_PER_SECOND;
            self.sample(&bucket, &format!("{{{labels}{comma}le=\"{bound}\"}}"), count);
        }
        let count = histogram.count();
        self.sample(&bucket, &format!("{{{labels}{comma}le=\"+Inf\"}}"), count);
        let braced = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let seconds = histogram.sum_nanos() as f64 / NANOS_PER_SECOND;
        self.sample(&format!("{name}_sum"), &braced, seconds);
        self.sample(&format!("{name}_count"), &braced, count);
    }

    pub(super) fn into_text(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_has_its_type_by_its_name_and_a_head_even_without_samples() {
        let mut page = Page::default();
        page.single("a_total", "A.", 1);
        page.labeled("b", "B.", "state", [("on", 0.5), ("off", 2.0)]);
        page.moment("c", "C.", None);
        let expected = "# HELP a_total A.\n# TYPE a_total counter\na_total 1\n\
                        # HELP b B.\n# TYPE b gauge\nb{state=\"on\"} 0.5\nb{state=\"off\"} 2\n\
                        # HELP c C.\n# TYPE c gauge\n";
        assert_eq!(page.into_text(), expected);
    }
}
