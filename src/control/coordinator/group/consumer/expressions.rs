//! Subscriptions by regular expression: the syntax is RE2's, and a topic's whole name has to match.
//!
//! All expressions of a group are resolved from one image, some topics in a turn, so that neither many
//! topics nor many or costly expressions keep others waiting. What they match is part of the group's
//! records until the next time.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use regex::bytes::Regex;

use super::{Change, ConsumerGroup, Resolved};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, NEXT_TURN, Refused};
use crate::coordinator::re2::whole;
use crate::metadata::Image;
use crate::types::Timestamp;

/// Names matched in a turn. The worst expression takes a millisecond for the longest name.
const MATCHES_PER_TURN: usize = 32;
/// Topics may come and go, and members bring other expressions, more often than this.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Expressions that are being resolved, one after the other: each takes memory, and time to compile.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    image: Arc<Image>,
    started: Timestamp,
    waiting: Vec<Arc<str>>,
    present: Option<Present>,
    resolved: Vec<(Arc<str>, BTreeSet<String>)>,
}

/// The expression that names are matched with at present.
#[derive(Clone, Debug)]
struct Present {
    expression: Arc<str>,
    compiled: Regex,
    topics: BTreeSet<String>,
    /// The last topic that has been looked at.
    last: Arc<str>,
}

/// Whether a client may subscribe by this.
///
/// # Errors
/// [`GroupError::InvalidRegularExpression`] with what is wrong.
pub(super) fn check(expression: &str) -> Result<(), Refused> {
    whole(expression).map(drop).map_err(|problem| {
        let message = format!(
            "SubscribedTopicRegex `{expression}` is not a valid regular expression: {problem}."
        );
        Refused::new(GroupError::InvalidRegularExpression, message)
    })
}

impl ConsumerGroup {
    /// Begins to resolve the group's expressions, if there is a reason to.
    pub(super) fn resolve_if_due(&mut self, turn: &mut Turn<'_>) {
        if self.counts.expressions.is_empty() || self.resolution.is_some() {
            return;
        }
        let last = self.expressions.values().next();
        let age = last.map(|last| turn.now.timestamp.get().saturating_sub(last.timestamp.get()));
        // The clock of a broker before this one may have been ahead.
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
            started: turn.now.timestamp,
            waiting: self.counts.expressions.keys().cloned().collect(),
            present: None,
            resolved: Vec::new(),
        });
        turn.set_timer(Timer::Resolve(Arc::clone(&self.id)), NEXT_TURN);
    }

    /// Goes on with it; answers whether all is known.
    pub(crate) fn resolve(&mut self, turn: &mut Turn<'_>) -> bool {
        let Some(resolution) = &mut self.resolution else { return false };
        let is_done = resolution.go_on();
        if !is_done {
            turn.set_timer(Timer::Resolve(Arc::clone(&self.id)), NEXT_TURN);
        }
        is_done
    }

    /// Takes over what was resolved. Members get partitions of it by their next heartbeats.
    pub(crate) fn take_resolved(&mut self, turn: &Turn<'_>, draft: &mut Draft) {
        let Some(resolution) = self.resolution.take() else { return };
        let version = resolution.image.at.index;
        let mut differs = false;
        for (expression, topics) in resolution.resolved {
            // Nobody may want it any more.
            if !self.counts.expressions.contains_key(&expression) {
                continue;
            }
            let before = self.expressions.get(&expression);
            // What its members had by another one is free then, even if this one matches nothing.
            differs |= before.is_none_or(|before| before.topics != topics);
            let resolved = Resolved { topics, version, timestamp: resolution.started };
            self.change(draft, Change::Expression(expression, Some(Arc::new(resolved))));
        }
        self.follow_metadata(turn, draft, differs);
    }
}

impl Resolution {
    /// Matches some names; answers whether all expressions are resolved.
    fn go_on(&mut self) -> bool {
        if self.present.is_none() {
            let Some(expression) = self.waiting.pop() else { return true };
            // What a record of an earlier version has may not be accepted any more.
            let Ok(compiled) = whole(&expression) else { return self.waiting.is_empty() };
            let (topics, last) = (BTreeSet::new(), Arc::from(""));
            self.present = Some(Present { expression, compiled, topics, last });
        }
        let present = self.present.as_mut().expect("set above");
        let mut looked_at = 0;
        for topic in self.image.topics_after(&present.last.clone()).take(MATCHES_PER_TURN) {
            if present.compiled.is_match(topic.name.as_bytes()) {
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
