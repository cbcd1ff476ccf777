//! The figures of groups: their lag over time, and their rebalances.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use super::PATIENCE;
use super::documents::{GroupFigures, GroupLag, RebalanceCause};
use super::history::GroupLags;
use crate::clock;
use crate::lag::{AskLeaders, Lag};
use crate::observer::Observer;
use crate::shard::{ReportScope, Stage};

/// The time between two samples while somebody looks at them.
const WATCHED_INTERVAL: Duration = Duration::from_secs(5);
/// Otherwise only one interval in this many ends with a sample.
const UNWATCHED_INTERVALS: u32 = 6;

impl Observer {
    /// Samples the lag of the node's groups on a new thread, until the process exits.
    ///
    /// # Errors
    ///
    /// Fails if the thread cannot be started.
    pub fn keep_lag_history(self, leaders: AskLeaders) -> io::Result<()> {
        let run = move || {
            let mut topics = Arc::default();
            for skipped in (0..UNWATCHED_INTERVALS).rev().cycle() {
                thread::sleep(WATCHED_INTERVAL);
                if (self.is_watched.swap(false, Ordering::Relaxed) || skipped == 0)
                    && self.stage(PATIENCE) == Some(Stage::Serving)
                    && let Some(lags) = sample(&self, leaders, &mut topics)
                {
                    self.history().add_lags(clock::now().timestamp.get(), lags);
                }
            }
        };
        thread::Builder::new().name("lag".to_owned()).spawn(run).map(drop)
    }
}

/// `topics` keeps the topics with committed offsets between samples, so that the cores report on
/// their partitions only.
fn sample(
    observer: &Observer,
    leaders: AskLeaders,
    topics: &mut Arc<BTreeSet<String>>,
) -> Option<GroupLags> {
    let report = |topics: &Arc<_>| {
        observer.report_on(&ReportScope::TopicsAndGroups(Arc::clone(topics)), PATIENCE)
    };
    let mut reports = report(topics)?;
    let committed = reports.iter().flat_map(|it| &it.shard.groups).flat_map(|it| &it.committed);
    let consumed = Arc::new(committed.map(|(topic, _)| topic.clone()).collect::<BTreeSet<_>>());
    if !consumed.is_subset(&*std::mem::replace(topics, Arc::clone(&consumed))) {
        reports = report(topics)?;
    }
    let groups = reports.iter().flat_map(|it| &it.shard.groups);
    let mut all: GroupLags = groups
        .map(|it| (Arc::clone(&it.id), GroupLag { members: it.members, ..GroupLag::default() }))
        .collect();
    let ((lags, timestamps), now) =
        (Lag::measure(observer, &reports, leaders), clock::now().timestamp);
    for lag in lags {
        let Some(sum) = all.get_mut(lag.group) else { continue };
        let seconds = lag.seconds(&timestamps, now);
        // A transaction marker at the end of the log is not an unread record.
        let records = if (lag.records, seconds) == (1, Some(0.0)) { 0 } else { lag.records.max(0) };
        sum.records = Some(sum.records.unwrap_or(0).saturating_add(records));
        sum.seconds = seconds.into_iter().chain(sum.seconds).reduce(f64::max);
    }
    Some(all)
}

pub(super) fn figures(observer: &Observer, group: &str) -> Option<GroupFigures> {
    let id: Arc<str> = group.into();
    let rebalances = observer.read(PATIENCE, move |core| core.shard.rebalances_of(&id))?;
    let rebalances = rebalances.into_iter().flatten().map(|it| RebalanceCause {
        at_millis: it.at.get(),
        member: it.member,
        reason: it.reason.to_owned(),
        client_reason: it.client_reason,
    });
    Some(GroupFigures { lags: observer.history().lags_of(group), rebalances: rebalances.collect() })
}
