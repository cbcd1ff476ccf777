//! Rate-limits log lines, so that repeatedly failing clients cannot flood the log.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::Instant;

/// Minimum time between two log lines about the same subject, such as a client or a topic.
const INTERVAL: Duration = Duration::from_secs(60);
/// Limit on subjects, such as clients or topics, that are rate-limited individually. All further
/// subjects share one rate limit.
const SUBJECTS_MAX: usize = 256;

/// Decides which lines are written, and counts the suppressed ones.
#[derive(Debug)]
pub(crate) struct Limiter<K> {
    subjects: BTreeMap<K, Subject>,
    others: Subject,
}

#[derive(Debug, Default)]
struct Subject {
    /// When the subject's last line was written.
    written: Option<Instant>,
    left_out: u64,
}

/// Numbers of lines suppressed before the one being written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LeftOut {
    /// Lines about the same subject.
    pub(crate) same: u64,
    /// Lines about subjects beyond `SUBJECTS_MAX`, which share one rate limit.
    pub(crate) others: u64,
}

impl LeftOut {
    /// `None` in place of 0, so that the line omits the field.
    pub(crate) fn total(self) -> Option<u64> {
        Some(self.same + self.others).filter(|count| *count > 0)
    }
}

impl<K: Ord> Limiter<K> {
    pub(crate) const fn new() -> Self {
        Self { subjects: BTreeMap::new(), others: Subject { written: None, left_out: 0 } }
    }

    /// Returns `Some` if a line about `subject` may be written, and otherwise counts it as
    /// suppressed.
    pub(crate) fn admit(&mut self, now: Instant, subject: K) -> Option<LeftOut> {
        if let Some(known) = self.subjects.get_mut(&subject) {
            return known.admit(now).map(|same| LeftOut { same, others: 0 });
        }
        // Make room by dropping subjects that have gone quiet. This scans all subjects, so do it
        // only when the shared rate limit is due, not for every failing client.
        if self.subjects.len() >= SUBJECTS_MAX && self.others.is_due(now) {
            self.forget_silent(now);
        }
        if self.subjects.len() >= SUBJECTS_MAX {
            return self.others.admit(now).map(|others| LeftOut { same: 0, others });
        }
        self.subjects.entry(subject).or_default().admit(now);
        Some(LeftOut::default())
    }

    fn forget_silent(&mut self, now: Instant) {
        let Self { subjects, others } = self;
        subjects.retain(|_, subject| {
            let is_recent = !subject.is_due(now);
            if !is_recent {
                others.left_out += subject.left_out;
            }
            is_recent
        });
    }
}

impl Subject {
    fn is_due(&self, now: Instant) -> bool {
        self.written.is_none_or(|written| now.since(written) >= INTERVAL)
    }

    /// If a line may be written, returns the number suppressed before it.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if !self.is_due(now) {
            self.left_out += 1;
            return None;
        }
        self.written = Some(now);
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Instant {
        Instant::new(second * 1_000_000_000)
    }

    #[test]
    fn each_subject_has_a_line_a_minute_that_counts_those_left_out() {
        let mut limiter = Limiter::new();
        for second in 0..180 {
            let left_out =
                (0..10).filter_map(|_| limiter.admit(at(second), "a")).collect::<Vec<_>>();
            let expected = match second {
                0 => vec![LeftOut::default()],
                60 | 120 => vec![LeftOut { same: 599, others: 0 }],
                _ => vec![],
            };
            assert_eq!(left_out, expected, "{second}");
            assert_eq!(limiter.admit(at(second), "b").is_some(), second % 60 == 0);
        }
    }

    #[test]
    fn many_subjects_take_bounded_memory_and_few_lines() {
        let mut limiter = Limiter::new();
        let lines = |limiter: &mut Limiter<u32>, second, subjects: core::ops::Range<u32>| {
            subjects.filter_map(|subject| limiter.admit(at(second), subject)).collect::<Vec<_>>()
        };
        assert_eq!(lines(&mut limiter, 0, 0..10_000).len(), SUBJECTS_MAX + 1);
        assert_eq!(lines(&mut limiter, 1, 0..10_000).len(), 0);
        assert_eq!(limiter.subjects.len(), SUBJECTS_MAX);
        // The suppressed counts are reported with the next line that the shared rate limit admits.
        let next = lines(&mut limiter, 60, 20_000..30_000);
        assert_eq!(next.len(), SUBJECTS_MAX + 1);
        let others: u64 = next.iter().map(|left_out| left_out.others).sum();
        assert_eq!(others, 2 * 10_000 - SUBJECTS_MAX as u64 - 1);
        assert_eq!(limiter.subjects.len(), SUBJECTS_MAX);
    }
}
