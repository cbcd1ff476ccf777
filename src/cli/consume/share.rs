//! `millstream consume --share-group`.

use core::time::Duration;
use std::collections::BTreeMap;
use std::time::Instant;

use super::{ConsumeArgs, Origin, SchemaDecoder, WAIT, name_new_group, print_all};
use crate::cli::signals::Signals;
use crate::cli::{CliError, units};
use crate::client::groups::NamedPartition;
use crate::client::{
    ClientError, Cluster, Flow, Progress, ShareConsumer, SharePoll, Span, TopicInfo, share_groups,
};
use crate::load::{AcknowledgeOutcome, AcknowledgeType};
use crate::protocol::ErrorCode;
use crate::types::{CollectTree as _, Offset};

/// Without `--follow`, the command ends after this long without a record even if the group has
/// unfinished ones: other members hold them, or an open transaction hides them.
const QUIET_MAX: Duration = Duration::from_secs(3);
/// The user is warned once the member has had no partitions for this long.
const UNASSIGNED_WARNING: Duration = Duration::from_secs(10);

/// Prints records as a member of a share group, and acknowledges them once they are flushed.
pub(super) fn run(
    args: &ConsumeArgs,
    decoder: Option<&mut SchemaDecoder>,
    group: &str,
    mut cluster: Cluster,
    (topics, spans): (Vec<TopicInfo>, &[Span]),
) -> Result<(), CliError> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let named = |span: &Span| (names[span.topic].clone(), span.partition);
    let is_new = name_new_group(&mut cluster, group);
    if args.from.is_some() || args.from_beginning {
        let starts = spans.iter().map(|span| (named(span), span.position)).collect_tree();
        set_missing_starts(&mut cluster, group, starts)?;
    } else if is_new {
        eprintln!(
            "millstream: without --from it starts at share.auto.offset.reset, by default latest"
        );
    }
    let end = |span: &Span| Some((named(span), span.end.filter(|end| *end > Offset::ZERO)?));
    let ends = spans.iter().filter_map(end).collect_tree();
    let (follows, phase) = (args.follow, (SharePoll::Unassigned, Instant::now()));
    let mut ending =
        Ending { follows, group, cluster: cluster.apart(), ends, phase, has_warned: false };
    let (signals, kind) = (Signals::register()?, args.acknowledge_type());
    let mut consumer = ShareConsumer::new(group, cluster, topics);
    let mut left = args.max;
    print_all(args, decoder, |take| {
        if signals.asked_to_end() {
            return (Ok(Progress::Done), Vec::new());
        }
        let (mut flow, mut reached) = (Flow::More, BTreeMap::new());
        let polled = consumer.poll(WAIT, left, |delivery, record| {
            if flow == Flow::Enough {
                return AcknowledgeType::Release;
            }
            let (topic, partition) = (names[delivery.topic].as_str(), delivery.partition);
            flow = take(Origin { topic, partition, deliveries: Some(delivery.count) }, record);
            left = left.map(|left| left - 1);
            reached.insert((topic, partition), record.offset.plus(1));
            kind
        });
        ending.pass(&reached);
        let progress = match flow {
            Flow::Enough => Ok(Progress::Done),
            Flow::More => polled.and_then(|polled| ending.after(polled, &consumer)),
        };
        (progress, unconfirmed(&consumer.take_outcomes()).into_iter().collect())
    })?;
    unconfirmed(&consumer.close()).map_or(Ok(()), |problem| Err(CliError::Message(problem)))
}

/// Sets the group's start offset in the partitions in which it has none.
fn set_missing_starts(
    cluster: &mut Cluster,
    group: &str,
    mut starts: BTreeMap<NamedPartition, Offset>,
) -> Result<(), ClientError> {
    let known = share_groups::progress(cluster, group)?;
    starts.retain(|name, _| known.get(name).is_none_or(|it| it.start.is_none() && !it.has_failed));
    if starts.is_empty() {
        return Ok(());
    }
    match share_groups::set_starts(cluster, group, &starts) {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {
            eprintln!("millstream: --from has no effect: share group {group} has other members");
            Ok(())
        }
        set => set,
    }
}

/// Describes the acknowledgements that failed, if any.
fn unconfirmed(outcomes: &[AcknowledgeOutcome]) -> Option<String> {
    let is_final = |kind| matches!(kind, AcknowledgeType::Accept | AcknowledgeType::Reject);
    let failed = || outcomes.iter().filter(|it| it.code != 0 && is_final(it.range.kind));
    let code = failed().next()?.code;
    let records = failed().map(|it| it.range.offsets.end.abs_diff(it.range.offsets.start)).sum();
    let what = format!("{} may be delivered again", units::count(records, "printed record"));
    let is_late = code == ErrorCode::InvalidRecordState.code();
    let cause = is_late.then_some("the lock has expired, or the leader has changed");
    Some(ClientError::refused(what, code, cause).to_string())
}

/// Decides when the command ends. A member has no position of its own, since other members take
/// some of the records.
struct Ending<'a> {
    follows: bool,
    group: &'a str,
    cluster: Cluster,
    /// The end offset at the start of the command, for each partition not yet read up to there.
    ends: BTreeMap<NamedPartition, Offset>,
    /// The outcome of the recent polls, and the time of the first of them.
    phase: (SharePoll, Instant),
    has_warned: bool,
}

impl Ending<'_> {
    /// Notes the offset after the last record of each partition in a poll.
    fn pass(&mut self, reached: &BTreeMap<(&str, i32), Offset>) {
        self.ends.retain(|(topic, index), end| {
            reached.get(&(topic.as_str(), *index)).is_none_or(|reached| *reached < *end)
        });
    }

    fn after(
        &mut self,
        poll: SharePoll,
        consumer: &ShareConsumer,
    ) -> Result<Progress, ClientError> {
        if poll != self.phase.0 {
            self.phase = (poll, Instant::now());
        }
        let waited = self.phase.1.elapsed();
        let mut unread = consumer.assignment().filter(|it| self.ends.contains_key(it));
        let is_done = match poll {
            SharePoll::Unassigned => return self.while_unassigned(waited),
            _ if self.follows => false,
            SharePoll::Busy => unread.next().is_none(),
            SharePoll::Empty => {
                let known = share_groups::progress(&mut self.cluster, self.group)?;
                let is_finished = |name| known.get(&name).is_some_and(|it| it.lag == Some(0));
                waited >= QUIET_MAX || unread.all(is_finished)
            }
        };
        Ok(if is_done { Progress::Done } else { Progress::Going })
    }

    fn while_unassigned(&mut self, waited: Duration) -> Result<Progress, ClientError> {
        let problem = format!(
            "share group {} assigns no partitions; are there fewer brokers than \
             share.coordinator.state.topic.replication.factor?",
            self.group
        );
        if !self.follows && waited > self.cluster.timeout() {
            return Err(ClientError::Invalid(problem));
        }
        if waited > UNASSIGNED_WARNING && !std::mem::replace(&mut self.has_warned, true) {
            eprintln!("millstream: {problem}");
        }
        Ok(Progress::Going)
    }
}
