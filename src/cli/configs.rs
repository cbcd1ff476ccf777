//! `millstream configs`.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use super::json::Json;
use super::names::{complete_group, complete_topic, complete_topic_setting};
use super::output::{print, print_rows};
use super::{Bootstrap, CliError, ReportArgs, units};
use crate::client::ClientError;
use crate::client::configs::{Resource, Setting, alter, describe};
use crate::config::{check_mirror_value, split_mirror_setting};
use crate::protocol::ErrorCode;

/// Show and change settings of topics, brokers, groups and client metrics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream configs describe --topic visits
  millstream configs set --topic visits retention.ms=1h
  millstream configs set --all-brokers log.retention.ms=1d
  millstream configs delete --topic visits retention.ms")]
pub(super) struct ConfigsArgs {
    #[command(subcommand)]
    action: ConfigsAction,
}

#[derive(Debug, Subcommand)]
enum ConfigsAction {
    /// Show settings that were changed, or all of them
    #[command(after_help = "\
Examples:
  millstream configs describe --topic visits
  millstream configs describe --broker 1 --all")]
    Describe {
        #[command(flatten)]
        of: Of,
        /// Include settings that still have their default
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Change settings
    #[command(after_help = "\
Examples:
  millstream configs set --topic visits retention.ms=1h cleanup.policy=compact
  millstream configs set --group workers share.auto.offset.reset=earliest
  millstream configs set --all-brokers log.retention.ms=1d --dry-run")]
    Set {
        #[command(flatten)]
        of: Of,
        /// The settings; times and sizes may have a unit, such as 7d or 1MiB
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = units::setting,
            add = ArgValueCompleter::new(complete_topic_setting))]
        settings: Vec<(String, String)>,
        #[command(flatten)]
        how: How,
    },
    /// Remove settings, so that the inherited value applies again
    #[command(after_help = "\
Example:
  millstream configs delete --topic visits retention.ms")]
    Delete {
        #[command(flatten)]
        of: Of,
        /// The settings
        #[arg(required = true, value_name = "NAME")]
        settings: Vec<String>,
        #[command(flatten)]
        how: How,
    },
}

/// Whose settings.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Of {
    /// The settings of a topic
    #[arg(long, short = 't', value_name = "NAME", add = ArgValueCompleter::new(complete_topic))]
    topic: Option<String>,
    /// The settings of one broker
    #[arg(long, value_name = "NODE")]
    broker: Option<i32>,
    /// The settings of all brokers
    #[arg(long)]
    all_brokers: bool,
    /// The settings of a group
    #[arg(long, short = 'g', value_name = "ID", add = ArgValueCompleter::new(complete_group))]
    group: Option<String>,
    /// The settings of a subscription to client metrics
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
}

impl Of {
    fn resource(&self) -> Resource {
        let topic = self.topic.clone().map(Resource::Topic);
        let broker = self.broker.map(Resource::Broker);
        let group = self.group.clone().map(Resource::Group);
        let metrics = self.client_metrics.clone().map(Resource::ClientMetrics);
        topic.or(broker).or(group).or(metrics).unwrap_or(Resource::Brokers)
    }
}

#[derive(Debug, Args)]
struct How {
    /// Check the change without making it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &ConfigsArgs) -> Result<(), CliError> {
    match &args.action {
        ConfigsAction::Describe { of, all, report } => {
            let resource = of.resource();
            let described = describe(&mut report.bootstrap.cluster()?, &resource);
            let mut settings = described.map_err(|error| with_remedy(&resource, error))?;
            settings.retain(|setting| *all || setting.is_own(&resource));
            let none =
                format!("{resource} has no settings of its own; add --all to see every setting");
            print_rows(settings.iter().map(row).collect(), report.json, &none)
        }
        ConfigsAction::Set { of, settings, how } => {
            // No request can carry such a value, so the controller cannot explain its refusal.
            for (name, value) in settings.iter().filter(|(_, it)| it.len() > i16::MAX as usize) {
                if let Some((_, key)) = split_mirror_setting(name) {
                    check_mirror_value(key, value).map_err(CliError::Message)?;
                }
            }
            let changes: Vec<_> =
                settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
            change(&of.resource(), &changes, how)
        }
        ConfigsAction::Delete { of, settings, how } => {
            let resource = of.resource();
            let given = describe(&mut how.bootstrap.cluster()?, &resource);
            let mut given = given.map_err(|error| with_remedy(&resource, error))?;
            given.retain(|setting| setting.is_own(&resource));
            let has = |name: &&String| given.iter().any(|setting| setting.name == **name);
            if let Some(missing) = settings.iter().find(|name| !has(name)) {
                let words = "`millstream configs describe` shows its settings";
                bail!("{resource} has no {missing} of its own; {words}");
            }
            let changes: Vec<_> = settings.iter().map(|name| (name.clone(), None)).collect();
            change(&resource, &changes, how)
        }
    }
}

fn change(
    resource: &Resource,
    changes: &[(String, Option<String>)],
    how: &How,
) -> Result<(), CliError> {
    let mut cluster = how.bootstrap.cluster()?;
    let altered = alter(&mut cluster, resource, changes, how.dry_run);
    altered.map_err(|error| with_remedy(resource, error))?;
    let done = if how.dry_run { "would change" } else { "changed" };
    print(format!("{done} {resource}\n"))?;
    // The cluster-wide defaults list only settings that were changed. To learn whether a setting
    // has no effect, describe one broker instead.
    let of = match resource {
        Resource::Brokers => cluster.brokers()?.keys().next().copied().map(Resource::Broker),
        other => Some(other.clone()),
    };
    let settings = of.map_or(Ok(Vec::new()), |of| describe(&mut cluster, &of));
    let is_set = |name: &str| changes.iter().any(|(set, value)| set == name && value.is_some());
    // Ignore a failed describe: the change has already been made.
    for setting in settings.unwrap_or_default().iter().filter(|setting| is_set(&setting.name)) {
        if let Some(reason) = &setting.no_effect {
            eprintln!("millstream: {} has no effect: {reason}", setting.name);
        }
    }
    Ok(())
}

fn row(setting: &Setting) -> Json {
    Json::object([
        ("setting", Json::text(&setting.name)),
        ("value", setting.value.as_ref().map_or(Json::Null, Json::text)),
        ("source", Json::text(setting.source_name())),
        ("read_only", Json::Bool(setting.read_only)),
        ("sensitive", Json::Bool(setting.is_sensitive)),
    ])
}

/// Appends a suggested remedy to the errors that have one.
fn with_remedy(resource: &Resource, error: ClientError) -> CliError {
    let remedy = match (error.code(), resource) {
        (Some(ErrorCode::UnknownTopicOrPartition), _) => {
            "; `millstream topics list` shows those that exist"
        }
        (Some(ErrorCode::InvalidConfig), Resource::Topic(name)) => {
            return failure!(
                "{error}; `millstream configs describe --topic {name} --all` shows every setting"
            );
        }
        // The node has tried the settings of a listener, and its message has the cause.
        (_, Resource::Broker(_)) if error.to_string().contains(": listener ") => "",
        (Some(ErrorCode::InvalidRequest), Resource::Broker(_) | Resource::Brokers) => {
            "; read-only settings are changed in the broker's configuration file, with a restart"
        }
        _ => "",
    };
    failure!("{error}{remedy}")
}
