//! `millstream topics`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use self::trim::TrimArgs;
use super::json::Json;
use super::names::{TopicsArg, complete_topic, complete_topic_setting};
use super::output::{print, print_json};
use super::question::Consent;
use super::table::Table;
use super::{Bootstrap, CliError, ReportArgs, moves, units};
use crate::client::admin::{NewTopic, create_topic, delete_topic};
use crate::client::{ClientError, Cluster, TopicInfo};
use crate::metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use crate::protocol::ErrorCode::{self, UnknownTopicOrPartition};

mod alter;
mod describe;
mod reassign;
mod trim;

/// Create, list, describe, alter, reassign, trim and delete topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream topics create visits --partitions 6 --set retention.ms=1h
  millstream topics list
  millstream topics describe visits
  millstream topics trim visits --before 2026-01-31T12:00:00Z --execute
  millstream topics delete visits")]
pub(super) struct TopicsArgs {
    #[command(subcommand)]
    action: TopicsAction,
}

/// Topics by their full names: a pattern could delete more than was meant.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct ExactTopicsArg {
    /// The topics
    #[arg(value_name = "TOPIC", add = ArgValueCompleter::new(complete_topic))]
    names: Vec<String>,
    /// A topic, as an option like in Kafka's tools; may be given several times
    #[arg(long, short, value_name = "TOPIC", add = ArgValueCompleter::new(complete_topic))]
    topic: Vec<String>,
}

impl ExactTopicsArg {
    fn names(&self) -> BTreeSet<&str> {
        self.names.iter().chain(&self.topic).map(String::as_str).collect()
    }
}

#[derive(Debug, Subcommand)]
enum TopicsAction {
    /// Create topics
    #[command(after_help = "\
Examples:
  millstream topics create visits
  millstream topics create visits --partitions 6 --replication-factor 3 --if-not-exists
  millstream topics create fast --set ack.durability=memory --set retention.ms=1h")]
    Create {
        #[command(flatten)]
        topics: ExactTopicsArg,
        /// Number of partitions [default: the broker's num.partitions]
        #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Number of replicas of each partition [default: one for each broker up to three, or
        /// default.replication.factor if that is set]
        #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// A setting of the topic, such as retention.ms=1h; may be given several times
        #[arg(long = "set", visible_alias = "config", value_name = "KEY=VALUE",
            value_parser = units::setting, add = ArgValueCompleter::new(complete_topic_setting))]
        settings: Vec<(String, String)>,
        /// Succeed if the topic exists already, and leave it as it is
        #[arg(long)]
        if_not_exists: bool,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
    /// List topics
    #[command(after_help = "\
Examples:
  millstream topics list
  millstream topics list --internal --json")]
    List {
        /// Include internal topics such as __consumer_offsets
        #[arg(long)]
        internal: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show the partitions and settings of topics
    #[command(after_help = "\
Examples:
  millstream topics describe visits
  millstream topics describe 'visits-*'
  millstream topics describe visits --json")]
    Describe {
        #[command(flatten)]
        topics: TopicsArg,
        #[command(flatten)]
        report: ReportArgs,
    },
    Alter(alter::AlterArgs),
    Reassign(reassign::ReassignArgs),
    Trim(TrimArgs),
    /// Delete topics with all their records
    #[command(after_help = "\
Examples:
  millstream topics delete visits
  millstream topics delete visits clicks --if-exists --yes")]
    Delete {
        #[command(flatten)]
        topics: ExactTopicsArg,
        /// Allow deleting an internal topic such as __consumer_offsets
        #[arg(long)]
        internal: bool,
        /// Succeed if there is no such topic
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

pub(super) fn run(args: &TopicsArgs) -> Result<(), CliError> {
    match &args.action {
        TopicsAction::Create {
            topics,
            partitions,
            replication_factor,
            settings,
            if_not_exists,
            bootstrap,
        } => {
            let mut cluster = bootstrap.cluster()?;
            let (partitions, replication_factor) = (*partitions, *replication_factor);
            topics.names().into_iter().try_for_each(|name| {
                let new = NewTopic { name, partitions, replication_factor, settings };
                create(&mut cluster, &new, *if_not_exists)
            })
        }
        TopicsAction::List { internal, report } => {
            let mut topics = report.bootstrap.cluster()?.topics()?;
            topics.retain(|topic| *internal || !topic.is_internal);
            list(&topics, report.json)
        }
        TopicsAction::Describe { topics, report } => {
            let mut cluster = report.bootstrap.cluster()?;
            describe::describe(&mut cluster, topics, report.json)
        }
        TopicsAction::Alter(args) => alter::run(args),
        TopicsAction::Reassign(args) => reassign::run(args),
        TopicsAction::Trim(args) => trim::run(args),
        TopicsAction::Delete { topics, internal, if_exists, consent, bootstrap } => {
            let mut cluster = bootstrap.cluster()?;
            // Check all names first, so that a wrong name fails before any topic is deleted.
            let mut existing = Vec::new();
            for name in topics.names() {
                match cluster.topic(name, false) {
                    Err(error) if *if_exists && error.code() == Some(UnknownTopicOrPartition) => {
                        print(format!("there is no topic {name}\n"))?;
                        continue;
                    }
                    // With `--internal`, ignore the lookup's result: it fails for a topic without
                    // leaders, which can still be deleted.
                    _ if *internal => {}
                    found => spare_internal(&found.map_err(|error| with_remedy(name, error))?)?,
                }
                existing.push(name);
            }
            delete(&mut cluster, &existing, consent)
        }
    }
}

fn delete(cluster: &mut Cluster, names: &[&str], consent: &Consent) -> Result<(), CliError> {
    match names {
        [] => {}
        [name] => consent.ask(&format!("delete topic {name} with all its records"))?,
        _ => consent.ask(&format!("delete topics {} with all their records", names.join(", ")))?,
    }
    for name in names {
        delete_topic(cluster, name).map_err(|error| with_remedy(name, error))?;
        print(format!("deleted topic {name}\n"))?;
    }
    Ok(())
}

fn create(cluster: &mut Cluster, new: &NewTopic<'_>, if_not_exists: bool) -> Result<(), CliError> {
    let name = new.name;
    match create_topic(cluster, new) {
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            print(format!("topic {name} exists already\n"))
        }
        Err(error) if error.code() == Some(ErrorCode::InvalidReplicationFactor) => {
            // Build our own message: the broker's does not give the replica and broker counts.
            let replicas = new.replication_factor.map_or_else(
                || "default.replication.factor replicas".to_owned(),
                |count| units::count(count.unsigned_abs().into(), "replica"),
            );
            let running = cluster.brokers()?.len() as u64;
            let usable =
                moves::open_goal(cluster).map_or(running, |goal| goal.targets.len() as u64);
            let mut brokers = units::count(running, "broker");
            if usable < running {
                brokers += &format!(
                    " with {} of them cordoned; `millstream cluster status` names them",
                    running - usable
                );
            }
            Err(failure!(
                "could not create topic {name}: this needs {replicas}, and the cluster has {brokers}"
            ))
        }
        created => {
            created.map_err(|error| with_remedy(name, error))?;
            print(format!("created topic {name}\n"))
        }
    }
}

/// Fails if the topic is internal. The check is made here because brokers do not protect internal
/// topics from deletion.
fn spare_internal(topic: &TopicInfo) -> Result<(), CliError> {
    if !topic.is_internal {
        return Ok(());
    }
    let name = &topic.name;
    let lost = match name.as_str() {
        OFFSETS_TOPIC => "every group would lose its members and its committed offsets",
        SHARE_STATE_TOPIC => "every share group would lose its progress",
        _ => "the brokers would lose what they store in it",
    };
    Err(failure!("{name} is an internal topic: {lost}; add --internal to delete it anyway"))
}

pub(super) fn check_partitions(topic: &str, count: usize, named: &[i32]) -> Result<(), CliError> {
    let last = count as i32 - 1;
    let Some(index) = named.iter().find(|index| !(0..=last).contains(*index)) else {
        return Ok(());
    };
    Err(failure!("{topic} has no partition {index}, only 0 to {last}"))
}

/// Appends a suggested remedy to the errors that have one.
fn with_remedy(topic: &str, error: ClientError) -> CliError {
    let remedy = match error.code() {
        Some(ErrorCode::TopicAlreadyExists) => {
            format!(
                "; `millstream topics describe {topic}` shows it, and --if-not-exists accepts it"
            )
        }
        Some(ErrorCode::UnknownTopicOrPartition) => {
            "; `millstream topics list` shows those that exist".to_owned()
        }
        Some(ErrorCode::TopicDeletionDisabled) => {
            "; set delete.topic.enable=true on the brokers".to_owned()
        }
        _ => String::new(),
    };
    failure!("{error}{remedy}")
}

fn replication_factor(topic: &TopicInfo) -> usize {
    topic.partitions.iter().map(|info| info.replicas.len()).max().unwrap_or(0)
}

fn list(topics: &[TopicInfo], json: bool) -> Result<(), CliError> {
    if json {
        return print_json(&Json::list(topics.iter().map(|topic| {
            Json::object([
                ("name", Json::text(&topic.name)),
                ("id", Json::text(topic.id)),
                ("partitions", topic.partitions.len().into()),
                ("replication_factor", replication_factor(topic).into()),
                ("internal", Json::Bool(topic.is_internal)),
            ])
        })));
    }
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICAS"]);
    for topic in topics {
        let (partitions, replicas) = (topic.partitions.len(), replication_factor(topic));
        table.row(vec![topic.name.clone(), partitions.to_string(), replicas.to_string()]);
    }
    if table.is_empty() {
        eprintln!("no topics yet: create one with `millstream topics create NAME`");
        return Ok(());
    }
    print(table.render(0))
}
