//! `millstream mirror`.
//!
//! The commands keep no state. Each derives its next step from the settings of the clusters, so it
//! can be killed at any step and run again.

mod checks;
mod create;
mod delete;
mod direction;
mod divergence;
mod failover;
mod group_offsets;
mod group_positions;
mod logs;
mod losses;
mod mirrored;
mod pausing;
mod plan;
mod promote;
mod readiness;
mod recopy;
mod replication;
mod reverse;
mod source;
mod status;
mod time_limit;
mod topic_settings;
mod verify;

use core::time::Duration;

use clap::{Args, Subcommand};
use regex::Regex;

use super::{CliError, ReportArgs};

/// Copy topics from another cluster at the same offsets, and switch over to the copy
///
/// The source is any cluster that speaks Kafka's protocol. All commands connect to the target, whose
/// brokers do the copying.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror create old --source kafka:9092
  millstream mirror status old
  millstream mirror promote old --execute")]
pub(super) struct MirrorArgs {
    #[command(subcommand)]
    action: MirrorAction,
}

#[derive(Debug, Subcommand)]
enum MirrorAction {
    Create(create::CreateMirrorArgs),
    List(status::ListArgs),
    Status(status::StatusArgs),
    Verify(verify::VerifyArgs),
    Pause(pausing::PauseArgs),
    Resume(pausing::ResumeArgs),
    Promote(promote::PromoteArgs),
    Failover(failover::FailoverArgs),
    Reverse(reverse::ReverseArgs),
    Delete(delete::DeleteMirrorArgs),
}

pub(super) fn run(args: &MirrorArgs) -> Result<(), CliError> {
    match &args.action {
        MirrorAction::Create(args) => create::run(args),
        MirrorAction::List(args) => status::list(args),
        MirrorAction::Status(args) => status::status(args),
        MirrorAction::Verify(args) => verify::run(args),
        MirrorAction::Pause(args) => pausing::pause(args),
        MirrorAction::Resume(args) => pausing::resume(args),
        MirrorAction::Promote(args) => promote::run(args),
        MirrorAction::Failover(args) => failover::run(args),
        MirrorAction::Reverse(args) => reverse::run(args),
        MirrorAction::Delete(args) => delete::run(args),
    }
}

/// A mirror, or some of its topics.
#[derive(Clone, Debug, Args)]
struct MirrorScope {
    /// The mirror
    name: String,
    /// Only the topics whose whole names match [default: all of the mirror]
    #[arg(long, value_name = "REGEX", value_parser = whole_names)]
    topics: Option<Regex>,
}

impl MirrorScope {
    fn whole(name: &str) -> Self {
        Self { name: name.to_owned(), topics: None }
    }

    fn is_whole(&self) -> bool {
        self.topics.is_none()
    }

    fn has(&self, topic: &str) -> bool {
        self.topics.as_ref().is_none_or(|it| it.is_match(topic))
    }
}

/// The options of `promote`, `failover` and `reverse`.
#[derive(Debug, Args)]
struct SwitchArgs {
    #[command(flatten)]
    scope: MirrorScope,
    /// Carry out the plan
    #[arg(long)]
    execute: bool,
    /// Give up after this time; the same command then continues
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = time_limit::duration)]
    wait: Duration,
    #[command(flatten)]
    report: ReportArgs,
}

fn whole_names(pattern: &str) -> Result<Regex, regex::Error> {
    // Otherwise `a)|(b` would escape the anchors.
    Regex::new(pattern)?;
    Regex::new(&format!("^(?:{pattern})$"))
}
