//! Subscriptions by regular expression. The syntax is RE2's, and the whole topic name must match.
//!
//! To resolve a group's expressions is to match them against all topics of one metadata image. This
//! is done a few topics per event loop iteration, so that many topics or costly expressions do not
//! stall other requests. The matches are stored in the group's records until the next resolution.
//! As in Kafka, they include only topics that the member which started the resolution may describe.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use regex::bytes::Regex;

use super::{Change, ConsumerGroup, Resolved};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, NEXT_TURN, Refused, TopicScreen};
use crate::coordinator::re2::whole;
use crate::metadata::Image;
use crate::types::Timestamp;

/// Maximum number of topic names matched per event loop iteration. One match can take 1 ms, with
/// the costliest expression and the longest name.
const MATCHES_PER_TURN: usize = 32;
/// Minimum time between two resolutions of a group's regular expressions, however often topics or
/// subscriptions change.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Progress of matching a group's regular expressions against all topics. The expressions are
/// handled one at a time, because compiling each takes memory and time.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    image: Arc<Image>,
    screen: Option<TopicScreen>,
    started: Timestamp,
    waiting: Vec<Arc<str>>,
    present: Option<Present>,
    resolved: Vec<(Arc<str>, BTreeSet<String>)>,
}

/// The expression that is currently being matched.
#[derive(Clone, Debug)]
struct Present {
    expression: Arc<str>,
    compiled: Regex,
    topics: BTreeSet<String>,
    /// The last topic name that was matched against the expression.
    last: Arc<str>,
}

/// Validates a subscription's regular expression.
///
/// # Errors
///
/// [`GroupError::InvalidRegularExpression`], with a message that describes the problem.
pub(super) fn check(expression: &str) -> Result<(), Refused> {
    whole(expression).map(drop).map_err(|problem| {
        let message = format!(
            "SubscribedTopicRegex `{expression}` is not a valid regular expression: {problem}."
        );
        Refused::new(GroupError::InvalidRegularExpression, message)
    })
}

impl ConsumerGroup {
    /// Starts resolving the group's expressions if their matches are missing or outdated.
    pub(super) fn resolve_if_due(&mut self, turn: &mut Turn<'_>, screen: Option<&TopicScreen>) {
        if self.counts.expressions.is_empty() || self.resolution.is_some() {
            return;
        }
        let last = self.expressions.values().next();
        let age = last.map(|last| turn.now.timestamp.get().saturating_sub(last.timestamp.get()));
        // A negative age is possible: the previous coordinator's clock may have been ahead.
        let is_older =
            |interval: Duration| age.is_none_or(|age| age < 0 || age > interval.as_millis() as i64);
        let is_due = self.counts.expressions.len() != self.expressions.len()
            || last.is_none_or(|last| last.version < turn.cluster.topics_since)
            || is_older(turn.settings.consumer.expression_interval);
        if !is_older(INTERVAL_MIN) || !is_due {
            return;
        }
        self.resolution = Some(Resolution {
            image: Arc::clone(&turn.cluster.image),
            screen: screen.cloned(),
            started: turn.now.timestamp,
            waiting: self.counts.expressions.keys().cloned().collect(),
            present: None,
            resolved: Vec::new(),
        });
        turn.set_timer(Timer::Resolve(Arc::clone(&self.id)), NEXT_TURN);
    }

    /// Continues matching the regular expressions against the topics. Returns true when all are
    /// done.
    pub(crate) fn resolve(&mut self, turn: &mut Turn<'_>) -> bool {
        let Some(resolution) = &mut self.resolution else { return false };
        let is_done = resolution.go_on();
        if !is_done {
            turn.set_timer(Timer::Resolve(Arc::clone(&self.id)), NEXT_TURN);
        }
        is_done
    }

    /// Stores the topics that the regular expressions have matched. Members get the new partitions
    /// with their next heartbeats.
    pub(crate) fn take_resolved(&mut self, turn: &Turn<'_>, draft: &mut Draft) {
        let Some(resolution) = self.resolution.take() else { return };
        let version = resolution.image.at.index;
        let mut differs = false;
        for (expression, topics) in resolution.resolved {
            // The expression may have lost its last subscriber meanwhile.
            if !self.counts.expressions.contains_key(&expression) {
                continue;
            }
            let before = self.expressions.get(&expression);
            // A new expression is a change even if it matches nothing: its members lose their old
            // partitions.
            differs |= before.is_none_or(|before| before.topics != topics);
            let resolved = Resolved { topics, version, timestamp: resolution.started };
            self.change(draft, Change::Expression(expression, Some(Arc::new(resolved))));
        }
        self.follow_metadata(turn, draft, differs);
    }
}

impl Resolution {
    /// Matches the next few topic names. Returns true once all expressions are resolved.
    fn go_on(&mut self) -> bool {
        if self.present.is_none() {
            let Some(expression) = self.waiting.pop() else { return true };
            // An expression recorded by an earlier release may no longer be valid.
            let Ok(compiled) = whole(&expression) else { return self.waiting.is_empty() };
            let (topics, last) = (BTreeSet::new(), Arc::from(""));
            self.present = Some(Present { expression, compiled, topics, last });
        }
        let present = self.present.as_mut().expect("set above");
        let mut looked_at = 0;
        for topic in self.image.topics_after(&present.last.clone()).take(MATCHES_PER_TURN) {
            if present.compiled.is_match(topic.name.as_bytes())
                && self.screen.as_ref().is_none_or(|it| it.shows(&self.image, &topic.name))
            {
                present.topics.insert(topic.name.to_string());
            }
            present.last = Arc::clone(&topic.name);
            looked_at += 1;
        }
        if looked_at < MATCHES_PER_TURN {
            let Present { expression, topics, .. } = self.present.take().expect("set above");
            self.resolved.push((expression, topics));
        }
        self.present.is_none() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(expression: &str, name: &str) -> bool {
        check(expression).unwrap();
        whole(expression).unwrap().is_match(name.as_bytes())
    }

    #[test]
    fn whole_names_match_in_the_syntax_of_re2() {
        assert!(matches("foo.*", "foo-1") && !matches("foo", "foo-1") && !matches("oo", "foo"));
        assert!(matches("a|ab", "ab") && matches("(?i)ORDERS", "orders") && !matches("a$b", "ab"));
        assert!(matches(r"\Qa.b\E[.]\d+", "a.b.17") && !matches(r"\Qa.b\E", "axb"));
        assert!(matches("[a&&b]", "a") && matches("[[a]", "a") && matches("[[:alpha:]_]+", "a_b"));
        assert!(matches(r"\Qa.b", "a.b") && matches(r"[\]a]", "a") && matches("", ""));
    }

    #[test]
    fn what_is_wrong_is_said() {
        for (expression, problem) in [
            ("(", "unclosed group"),
            ("a)(b", "unopened group"),
            ("[a", "unclosed character class"),
            ("(?=a)", "look-around"),
            (r"(a)\1", "backreferences"),
            ("((a{100}){100}){100}", "size limit"),
            ("\\", "incomplete escape"),
        ] {
            let refused = check(expression).unwrap_err();
            assert_eq!(refused.error, GroupError::InvalidRegularExpression);
            assert!(refused.message.contains(problem), "{}", refused.message);
        }
    }
}
