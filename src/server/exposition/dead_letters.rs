//! Metrics of the dead letters of share groups.

use super::Page;
use crate::metrics::Metrics;

impl Page {
    pub(super) fn dead_letters(&mut self, sum: &Metrics) {
        for (name, help, value) in [
            ("dead_letters", "Records written to dead letter topics.", sum.dead_letters),
            (
                "dead_letters_dropped",
                "Records archived without their dead letter.",
                sum.dead_letters_dropped,
            ),
            ("dead_letter_failures", "Failed writes of dead letters.", sum.dead_letter_failures),
        ] {
            self.single(&format!("millstream_{name}_total"), "counter", help, value);
        }
    }
}
