//! One generator's share of a load.

use super::options::{CONSUMERS, LoadOptions, PRODUCERS};
use crate::load::GeneratorPart;

impl LoadOptions {
    /// Returns the options of one part, with all rates multiplied by `scale`.
    ///
    /// A part has its share of the partitions: in temporary topics of its own, or of the named topics.
    pub(super) fn for_part(
        mut self,
        part: GeneratorPart,
        scale: f64,
        remarks: &mut Vec<String>,
    ) -> Self {
        self.name_unused(scale, remarks);
        self.scale = Some(scale / part.of as f64);
        if part.of == 1 {
            return self;
        }
        let (topics, partitions, consumes) =
            (self.topic_count(), self.partitions() as usize, self.consumes());
        let mut share = |name: &str, all: usize, least: usize| {
            let least = least.min(all);
            if all < least * part.of {
                remarks.push(format!(
                    "there are {} {name}, not {all}: each part needs {least}",
                    least * part.of
                ));
            }
            part.share_of(all).max(least)
        };
        self.producers = Some(share("producers", self.producers.unwrap_or(PRODUCERS), topics));
        if consumes {
            let consumers =
                self.share_consumers.as_mut().unwrap_or(self.consumers.get_or_insert(CONSUMERS));
            *consumers = share("consumers", *consumers, topics);
        }
        self.backlog = self.backlog.map(|bytes| bytes.div_ceil(part.of));
        let own = self.partition_weights.iter().enumerate().filter(|(at, _)| part.owns(*at));
        let own = Vec::from_iter(own.map(|it| *it.1).filter(|_| partitions >= part.of));
        let total: f64 = self.partition_weights.iter().sum();
        if !own.is_empty() && total > 0.0 {
            self.scale = Some(scale * own.iter().sum::<f64>() / total);
        }
        if self.named.is_empty() {
            self.partitions = Some(share("partitions", partitions, 1) as i32);
            self.partition_weights = own;
        } else {
            self.part = part;
        }
        self
    }

    /// Names the options that others make void.
    fn name_unused(&self, scale: f64, remarks: &mut Vec<String>) {
        let (producers, topics) = (self.producers.unwrap_or(PRODUCERS), self.topic_count());
        if (1..topics).contains(&producers) {
            remarks.push(format!(
                "only {producers} of {topics} topics get records: a producer writes one topic"
            ));
        }
        if self.consumes() && self.share_consumers.or(self.consumers).is_some_and(|it| it < topics)
        {
            remarks.push(format!("each group has {topics} consumers: a consumer reads one topic"));
        }
        let (produces, consumes) = (producers > 0, self.consumes());
        let unused = [
            (scale != 1.0 && self.rate.is_none(), "scale", "a rate"),
            (self.arrivals.is_some() && self.flat_out, "arrivals", "a rate"),
            (self.rate.is_some() && !produces, "rate", "producers"),
            (
                self.backlog.is_some() && !(produces && consumes),
                "backlog",
                "producers and consumers",
            ),
            (self.from_beginning && !consumes, "from-beginning", "consumers"),
            (self.fetch_bytes.is_some() && !consumes, "fetch-bytes", "consumers"),
        ];
        let unused = unused.iter().filter(|it| it.0);
        remarks
            .extend(unused.map(|(_, name, need)| format!("{name} has no effect without {need}")));
        let raised = [(self.in_flight, "in-flight"), (self.topics, "topics")];
        remarks.extend(
            raised.iter().filter(|it| it.0 == Some(0)).map(|it| format!("{} is 1, not 0", it.1)),
        );
    }
}
