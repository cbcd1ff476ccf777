//! The latency history of the topics that a console shows. Other topics are not timed, because a
//! histogram for each topic and core would take gigabytes in a large cluster.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::PATIENCE;
use super::documents::SparseHistogram;
use super::history::{TICK_MILLIS, push_bounded};
use crate::clock;
use crate::metrics::Histogram;
use crate::observer::Observer;

const TOPICS_MAX: usize = 64;
/// The length of a history, and the time after its last query at which it is dropped.
const KEPT: Duration = Duration::from_secs(600);
const POINTS_MAX: usize = KEPT.as_millis() as usize / TICK_MILLIS as usize;

#[derive(Debug)]
struct TimedTopic {
    asked_at: Instant,
    /// The requests since the last point.
    pending: Histogram,
    points: VecDeque<(i64, SparseHistogram)>,
}

#[derive(Debug, Default)]
pub(super) struct TopicLatencies(BTreeMap<String, TimedTopic>);

impl TopicLatencies {
    /// Returns a topic's history, which the first call starts.
    pub(super) fn of(&mut self, observer: &Observer, name: &str) -> Vec<(i64, SparseHistogram)> {
        let asked_at = Instant::now();
        if let Some(topic) = self.0.get_mut(name) {
            topic.asked_at = asked_at;
            return topic.points.iter().cloned().collect();
        }
        let oldest = self.0.iter().min_by_key(|it| it.1.asked_at).map(|it| it.0.clone());
        if let Some(oldest) = oldest.filter(|_| self.0.len() >= TOPICS_MAX) {
            self.0.remove(&oldest);
        }
        let topic = TimedTopic { asked_at, pending: Histogram::default(), points: VecDeque::new() };
        self.0.insert(name.to_owned(), topic);
        self.collect(observer);
        Vec::new()
    }

    pub(super) fn tick(&mut self, observer: &Observer) {
        if self.0.is_empty() {
            return;
        }
        self.0.retain(|_, it| it.asked_at.elapsed() < KEPT);
        self.collect(observer);
        let at = (clock::now().timestamp.get() + TICK_MILLIS / 2) / TICK_MILLIS * TICK_MILLIS;
        for topic in self.0.values_mut() {
            let point = (at, SparseHistogram::from(&core::mem::take(&mut topic.pending)));
            push_bounded(&mut topic.points, point, POINTS_MAX);
        }
    }

    /// Tells the shards which topics to time, and takes their counts.
    fn collect(&mut self, observer: &Observer) {
        let names: Arc<[String]> = self.0.keys().cloned().collect();
        let shards = observer.read(PATIENCE, move |core| core.shard.time_topics(&names));
        for histograms in shards.iter().flatten() {
            self.0.values_mut().zip(histograms).for_each(|(it, more)| it.pending.add(more));
        }
    }
}
