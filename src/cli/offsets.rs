//! `millstream offsets`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use super::failure::unless_incomplete;
use super::from::From;
use super::groups::{extents, with_remedy};
use super::isolation::IsolationArg;
use super::json::Json;
use super::names::{TopicsArg, complete_group, complete_topic};
use super::output::{print, print_rows};
use super::question::Consent;
use super::topics::check_partitions;
use super::{Bootstrap, CliError, ReportArgs, units};
use crate::client::groups::delete_offsets;
use crate::client::{
    Cluster, OffsetAt, TopicInfo, grouped, offsets_of_topics, share_groups, visibility,
};

/// Show the offsets of topics, and delete offsets that groups have committed
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream offsets list
  millstream offsets delete --group billing --topic visits")]
pub(super) struct OffsetsArgs {
    #[command(subcommand)]
    action: OffsetsAction,
}

#[derive(Debug, Subcommand)]
enum OffsetsAction {
    /// Show the first and last offsets of partitions, or the offsets at a point in time
    ///
    /// Without a topic, all topics are shown.
    #[command(after_help = "\
Examples:
  millstream offsets list
  millstream offsets list visits 'clicks-*'
  millstream offsets list orders --isolation read_committed
  millstream offsets list visits --at 2026-01-31T12:00:00Z")]
    List {
        #[command(flatten)]
        topics: TopicsArg,
        /// Show the offset of the first record written at this time or later, such as
        /// 2026-01-31T12:00:00Z, or @ and milliseconds since 1970
        #[arg(long, value_name = "TIME")]
        at: Option<From>,
        #[command(flatten)]
        isolation: IsolationArg,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Delete the offsets that a group has committed for a topic it no longer consumes
    ///
    /// A share group must have no members, and loses its state for all partitions of the topic.
    #[command(after_help = "\
Examples:
  millstream offsets delete --group billing --topic visits
  millstream offsets delete --group billing --topic visits --partition 3")]
    Delete {
        /// The group
        #[arg(long, short = 'g', value_name = "GROUP",
            add = ArgValueCompleter::new(complete_group))]
        group: String,
        /// The topic
        #[arg(long, short = 't', value_name = "TOPIC",
            add = ArgValueCompleter::new(complete_topic))]
        topic: String,
        /// Only this partition; may be given several times
        #[arg(long, value_name = "N")]
        partition: Vec<i32>,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

pub(super) fn run(args: &OffsetsArgs) -> Result<(), CliError> {
    match &args.action {
        OffsetsAction::List { topics, at, isolation, report } => {
            let mut cluster = isolation.apply(report.bootstrap.cluster()?);
            let mut gaps = Vec::new();
            let mut found = match topics.names().next() {
                Some(_) => topics.resolve(&mut cluster, topic)?,
                None => {
                    let gap = visibility::topic_gap(&mut cluster)?;
                    gaps.extend(gap.map(|gap| format!("{gap}; '*' lists the visible topics")));
                    cluster.topics()?.into_iter().filter(|topic| !topic.is_internal).collect()
                }
            };
            let mut rows = Vec::new();
            let mut by_topic = rows_by_topic(&mut cluster, &mut found, *at)?;
            for TopicInfo { name, partitions, .. } in found {
                let own = by_topic.remove(&name).unwrap_or_default();
                if let missing @ 1.. = partitions.len().saturating_sub(own.len()) {
                    let missing = units::count(missing as u64, "partition");
                    gaps.push(format!("{name} has {missing} without a leader"));
                }
                rows.extend(own);
            }
            let none = if gaps.is_empty() { "there are no topics" } else { "no offsets are known" };
            unless_incomplete(gaps, print_rows(rows, report.json, none))
        }
        OffsetsAction::Delete { group, topic: name, partition, consent, bootstrap } => {
            let mut cluster = bootstrap.cluster()?;
            let topic = topic(&mut cluster, name)?;
            check_partitions(name, topic.partitions.len(), partition)?;
            let all = topic.partitions.iter().map(|info| info.index);
            let wanted = all.filter(|index| partition.is_empty() || partition.contains(index));
            let wanted: Vec<_> = wanted.map(|index| (name.clone(), index)).collect();
            let is_share = share_groups::exists(&mut cluster, group);
            let is_share = is_share.map_err(|error| with_remedy(group, error))?;
            if is_share && wanted.len() < topic.partitions.len() {
                bail!(
                    "the offsets of share group {group} can be deleted only for a whole topic: \
                     leave out --partition"
                );
            }
            consent.ask(&format!("delete the offsets of group {group} for {name}"))?;
            let deleted = match is_share {
                true => share_groups::delete_offsets(&mut cluster, group, name),
                false => delete_offsets(&mut cluster, group, &wanted),
            };
            deleted.map_err(|error| with_remedy(group, error))?;
            print(format!("deleted the offsets of group {group} for {name}\n"))
        }
    }
}

pub(super) fn topic(cluster: &mut Cluster, name: &str) -> Result<TopicInfo, CliError> {
    cluster
        .topic(name, false)
        .map_err(|error| failure!("{error}; `millstream topics list` shows those that exist"))
}

fn rows_by_topic(
    cluster: &mut Cluster,
    topics: &mut [TopicInfo],
    at: Option<From>,
) -> Result<BTreeMap<String, Vec<Json>>, CliError> {
    let all = topics.iter().enumerate();
    let all =
        Vec::from_iter(all.flat_map(|(at, it)| it.partitions.iter().map(move |it| (at, it.index))));
    let at = match at {
        None => {
            let named = all.iter().map(|(topic, index)| (topics[*topic].name.clone(), *index));
            let rows =
                extents(cluster, named)?.into_iter().map(|((topic, index), (start, end))| {
                    let row = Json::object([
                        ("topic", Json::text(&topic)),
                        ("partition", index.into()),
                        ("start", start.get().into()),
                        ("end", end.get().into()),
                        ("offsets", (end.get() - start.get()).into()),
                    ]);
                    (topic, row)
                });
            return Ok(grouped(rows));
        }
        Some(From::Beginning) => OffsetAt::Start,
        Some(From::End) => OffsetAt::End,
        Some(From::Time(time)) => OffsetAt::Time(time),
        Some(From::Offset(_) | From::Last(_)) => {
            bail!("--at takes a time such as 2026-01-31T12:00:00Z, beginning or end");
        }
    };
    let found = offsets_of_topics(cluster, topics, &all, at, cluster.patience())?;
    Ok(grouped(found.into_iter().map(|((topic, index), offset)| {
        let name = &topics[topic].name;
        let row = Json::object([
            ("topic", Json::text(name)),
            ("partition", index.into()),
            ("offset", offset.get().into()),
        ]);
        (name.clone(), row)
    })))
}
