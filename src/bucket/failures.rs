//! Remembers which requests fail, for `cluster doctor` and `cluster health`.
//!
//! A policy may refuse only one action or one folder, so only a success of the same kind ends a
//! failure at once. A request that is not repeated is forgotten after a while, if others succeed.

use core::time::Duration;
use std::collections::BTreeMap;
use std::time::Instant;

use crate::tier::{BucketError, BucketOp};

const KINDS_MAX: usize = 256;
const REPORTED_MAX: usize = 3;
/// The time that a repeated request may take to fail again.
const REQUEST_TIME: Duration = Duration::from_secs(30);

/// Requests that have failed with one error, and have not succeeded since.
#[derive(Clone, Debug)]
pub struct BucketFailure {
    pub error: String,
    pub requests: u64,
    pub since: Instant,
}

/// An action, and the folder or the object that it is for.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RequestKind(&'static str, String);

pub(crate) fn folder_of(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(folder, _)| folder)
}

impl RequestKind {
    pub(crate) const PROBE: Self = Self("probe", String::new());

    pub(crate) fn of(op: &BucketOp) -> Self {
        match op {
            BucketOp::Get { key } => Self("get", key.clone()),
            BucketOp::Read(read) => Self("get", read.object.key.clone()),
            BucketOp::Put { key, .. } => Self::write(key),
            BucketOp::Upload(order) => Self("upload", order.keys.folder()),
            BucketOp::Compare(order) => Self("compare", order.keys.folder()),
            BucketOp::Manifest(op) => Self(op.action(), folder_of(&op.keys.manifest()).to_owned()),
            BucketOp::List { folder } => Self("list", folder.clone()),
            BucketOp::Delete { keys } => {
                Self("delete", keys.first().map_or("", |key| folder_of(key)).to_owned())
            }
        }
    }

    fn write(key: &str) -> Self {
        Self("put", folder_of(key).to_owned())
    }
}

#[derive(Debug)]
pub(crate) struct Failures {
    /// Each with the time of its latest request.
    failing: BTreeMap<RequestKind, (BucketFailure, Instant)>,
    forgotten_after: Duration,
}

impl Failures {
    /// A failed task is repeated within `interval`.
    pub(crate) fn new(interval: Duration) -> Self {
        Self { failing: BTreeMap::new(), forgotten_after: 2 * interval + REQUEST_TIME }
    }

    /// Notes the end of a request. A conflict is the answer of a store that works.
    pub(crate) fn note(&mut self, kind: RequestKind, error: Option<&BucketError>, now: Instant) {
        let earlier = self.failing.remove(&kind);
        let Some(BucketError::Failed(error) | BucketError::LocalDamage(_, error)) = error else {
            return self.failing.retain(|_, (_, latest)| now - *latest < self.forgotten_after);
        };
        if self.failing.len() == KINDS_MAX {
            self.failing.pop_first();
        }
        let (requests, since) = earlier.map_or((1, now), |(it, _)| (it.requests + 1, it.since));
        self.failing.insert(kind, (BucketFailure { error: error.clone(), requests, since }, now));
    }

    /// The most frequent errors.
    pub(crate) fn current(&self) -> Vec<BucketFailure> {
        let mut all: Vec<BucketFailure> = Vec::new();
        for (failure, _) in self.failing.values() {
            match all.iter_mut().find(|it| it.error == failure.error) {
                Some(sum) => {
                    sum.requests += failure.requests;
                    sum.since = sum.since.min(failure.since);
                }
                None => all.push(failure.clone()),
            }
        }
        all.sort_by_key(|it| core::cmp::Reverse(it.requests));
        all.truncate(REPORTED_MAX);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successes_elsewhere_hide_no_failure_that_is_repeated() {
        let (mut failures, start) = (Failures::new(Duration::from_secs(30)), Instant::now());
        let denied = BucketError::Failed("denied".to_owned());
        for (second, key, error, expected) in [
            (0, "a/1", Some(&denied), Some(1)),
            (0, "b/1", Some(&denied), Some(2)),
            (80, "a/2", Some(&denied), Some(3)),
            (80, "c/1", None, Some(3)),
            (100, "c/1", None, Some(2)),
            (100, "a/3", Some(&BucketError::Conflict), None),
        ] {
            failures.note(RequestKind::write(key), error, start + Duration::from_secs(second));
            assert_eq!(failures.current().first().map(|it| it.requests), expected);
        }
    }
}
