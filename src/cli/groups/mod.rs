//! `millstream groups`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};

use self::leaders::Leaders;
use self::reset::ResetArgs;
use self::standing::Standing;
use super::failure::unless_incomplete;
use super::isolation::IsolationArg;
use super::json::Json;
use super::names::GroupsArg;
use super::output::{Progress, print, print_json, print_rows};
use super::question::Consent;
use super::{Bootstrap, CliError, ReportArgs};
use crate::client::groups::{NamedPartition, delete, list, list_available};
use crate::client::{ClientError, Cluster, visibility};
use crate::insight::positions;
use crate::protocol::ErrorCode;
use crate::types::Offset;

mod leaders;
mod queue;
mod reset;
mod standing;

/// Show consumer and share groups and their lag, move them to other offsets, and delete them
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream groups list --lag
  millstream groups describe billing
  millstream groups reset-offsets billing --topic visits --to beginning --execute
  millstream groups delete billing")]
pub(super) struct GroupsArgs {
    #[command(subcommand)]
    action: GroupsAction,
}

#[derive(Debug, Subcommand)]
enum GroupsAction {
    /// List all groups
    #[command(after_help = "\
Examples:
  millstream groups list
  millstream groups list --lag --json")]
    List {
        /// Show members, lag and lag time of each group
        #[arg(long)]
        lag: bool,
        #[command(flatten)]
        isolation: IsolationArg,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Show the committed offset, lag and consumer of each partition of a group
    ///
    /// For a share group it shows the start offset, the records that are waiting, in flight and
    /// redelivered, and the age of the oldest unfinished one.
    #[command(after_help = "\
Examples:
  millstream groups describe billing
  millstream groups describe billing --members
  millstream groups describe billing --isolation read_committed
  millstream groups describe workers --admin node1:9644,node2:9644,node3:9644
  millstream groups describe --all-groups --json")]
    Describe {
        #[command(flatten)]
        groups: GroupsArg,
        /// Describe all groups
        #[arg(long, conflicts_with_all = ["names", "group"])]
        all_groups: bool,
        /// Show the members instead
        #[arg(long)]
        members: bool,
        /// Admin ports of the brokers, comma-separated, which have a share group's records in flight and
        /// redelivered [env: MILLSTREAM_ADMIN] [default: the admin.listen of each leader]
        #[arg(long, value_name = "HOST:PORT")]
        admin: Option<String>,
        #[command(flatten)]
        isolation: IsolationArg,
        /// Print JSON with offsets and members
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
    ResetOffsets(ResetArgs),
    /// Delete groups without members, and their committed offsets
    #[command(after_help = "\
Example:
  millstream groups delete billing")]
    Delete {
        #[command(flatten)]
        groups: GroupsArg,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

pub(super) fn run(args: &GroupsArgs) -> Result<(), CliError> {
    match &args.action {
        GroupsAction::List { lag, isolation, report } => {
            let leaders = lag.then(|| Leaders::new(&report.bootstrap, None));
            show_all(&mut isolation.apply(report.bootstrap.cluster()?), leaders, report.json)
        }
        GroupsAction::Describe {
            groups,
            all_groups,
            members,
            admin,
            isolation,
            json,
            bootstrap,
        } => {
            let mut cluster = isolation.apply(bootstrap.cluster()?);
            let ids = match all_groups {
                true => list(&mut cluster)?.into_iter().map(|group| group.id).collect(),
                false => groups.names()?,
            };
            let gap = if *all_groups { visibility::group_gap(&mut cluster)? } else { None };
            let mut leaders = Leaders::new(bootstrap, admin.as_deref());
            let ids = Vec::from_iter(ids.iter().map(String::as_str));
            let standings = Standing::all(&mut cluster, &ids, &mut leaders)?;
            let printed = show(&standings, !all_groups && ids.len() == 1, *members, *json);
            unless_incomplete(gap.map(|gap| format!("groups may be missing, since {gap}")), printed)
        }
        GroupsAction::ResetOffsets(args) => reset::run(args),
        GroupsAction::Delete { groups, consent, bootstrap } => {
            let (mut cluster, ids) = (bootstrap.cluster()?, groups.names()?);
            let what = if ids.len() == 1 { "group" } else { "groups" };
            let ask = format!("delete {what} {} with all committed offsets", ids.join(", "));
            consent.ask(&ask)?;
            for group in &ids {
                delete(&mut cluster, group).map_err(|error| with_remedy(group, error))?;
                print(format!("deleted group {group}\n"))?;
            }
            Ok(())
        }
    }
}

/// Appends a suggested remedy to the errors that have one.
pub(super) fn with_remedy(group: &str, error: ClientError) -> CliError {
    match error.code() {
        Some(ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId) => failure!(
            "{error}; stop its consumers first: `millstream groups describe {group} --members` \
             shows them"
        ),
        _ => with_lookup_remedy(error),
    }
}

/// The same for requests that change nothing.
fn with_lookup_remedy(error: ClientError) -> CliError {
    let remedy = match error.code() {
        Some(ErrorCode::GroupIdNotFound) => "; `millstream groups list` shows those that exist",
        Some(ErrorCode::CoordinatorNotAvailable) => {
            "; is a broker down, or are there fewer than offsets.topic.replication.factor?"
        }
        _ => "",
    };
    failure!("{error}{remedy}")
}

/// Returns the start and end offsets of the partitions. Deleted and leaderless partitions are
/// omitted.
pub(super) fn extents(
    cluster: &mut Cluster,
    partitions: impl IntoIterator<Item = NamedPartition>,
) -> Result<BTreeMap<NamedPartition, (Offset, Offset)>, ClientError> {
    let mut progress = Progress::new();
    positions::extents(cluster, partitions, &mut |done, all| {
        progress.show("reading topics", done, all)
    })
}

/// Prints the offsets of the groups by partition, or their members.
fn show(standings: &[Standing], is_one: bool, members: bool, json: bool) -> Result<(), CliError> {
    if json {
        let groups = standings.iter().map(|standing| {
            let group = &standing.group;
            Json::object([
                ("group", Json::text(&standing.id)),
                ("share", Json::Bool(group.is_share)),
                ("state", Json::text(&group.state)),
                ("assignor", Json::text(&group.assignor)),
                ("members", Json::list(group.members.iter().map(member_row).map(Json::Object))),
                ("offsets", Json::list(standing.rows().map(Json::Object))),
            ])
        });
        let mut groups: Vec<Json> = groups.collect();
        return print_json(&if is_one { groups.remove(0) } else { Json::List(groups) });
    }
    // The offsets of share groups have other columns, and so a table of their own.
    let mut tables = [Vec::new(), Vec::new()];
    for standing in standings {
        let own: Vec<_> = match members {
            true => standing.group.members.iter().map(member_row).collect(),
            false => standing.rows().collect(),
        };
        if is_one {
            let state = &standing.group.state;
            let state = if state.is_empty() { "in an unknown state" } else { state };
            eprintln!("group {} is {state}", standing.id);
        }
        let group = (!is_one).then(|| ("group".to_owned(), Json::text(&standing.id)));
        let rows = own.into_iter().map(|row| group.iter().cloned().chain(row).collect());
        tables[usize::from(standing.group.is_share && !members)].extend(rows);
    }
    let none = if members { "there are no members" } else { "no offsets are committed" };
    let [rows, queues] = tables.map(without_unknown_figures);
    let (has_rows, has_queues) = (!rows.is_empty(), !queues.is_empty());
    if has_rows || !has_queues {
        print_rows(rows, false, none)?;
    }
    if has_queues {
        print(if has_rows { "\n" } else { "" })?;
        print_rows(queues, false, none)?;
    }
    let warnings = standings.iter().flat_map(Standing::warnings);
    warnings.for_each(|warning| eprintln!("millstream: {warning}"));
    Ok(())
}

/// Removes the columns that only admin ports can fill, if no row has a value in them.
fn without_unknown_figures(mut rows: Vec<Vec<(String, Json)>>) -> Vec<Json> {
    for column in ["in_flight", "redelivered"] {
        if rows.iter().flatten().all(|(name, value)| name != column || *value == Json::Null) {
            rows.iter_mut().for_each(|row| row.retain(|(name, _)| name != column));
        }
    }
    rows.into_iter().map(Json::Object).collect()
}

/// Lists all groups, with their lag if `leaders` is given. If only some can be listed, prints those
/// and then fails.
fn show_all(
    cluster: &mut Cluster,
    leaders: Option<Leaders<'_>>,
    json: bool,
) -> Result<(), CliError> {
    let (groups, gap) = match list_available(cluster) {
        (groups, Some(error)) if groups.is_empty() => return Err(error.into()),
        listed => listed,
    };
    let ids = Vec::from_iter(groups.iter().map(|group| group.id.as_str()));
    let standings = leaders.map(|mut it| Standing::all(cluster, &ids, &mut it)).transpose()?;
    let (mut rows, mut warnings) = (Vec::new(), Vec::new());
    let mut gaps = Vec::from_iter(gap.map(|error| {
        format!("groups may be missing: {error}; `millstream cluster doctor` finds offline disks")
    }));
    for (at, group) in groups.iter().enumerate() {
        let mut row = vec![
            ("group".to_owned(), Json::text(&group.id)),
            ("state".to_owned(), Json::text(&group.state)),
            ("type".to_owned(), Json::text(&group.kind)),
            ("protocol".to_owned(), Json::text(&group.protocol_type)),
        ];
        if let Some(standing) = standings.as_ref().map(|all| &all[at]) {
            warnings.extend(standing.warnings());
            gaps.extend(standing.lag_gap(cluster));
            let (records, age_nanos) = standing.lag();
            row.extend([
                ("members".to_owned(), standing.group.members.len().into()),
                ("lag".to_owned(), records.into()),
                ("lag_seconds".to_owned(), age_nanos.map_or(Json::Null, Json::Nanos)),
            ]);
        }
        rows.push(Json::Object(row));
    }
    let printed =
        print_rows(rows, json, "there are no groups yet: consumers create them by joining");
    warnings.iter().for_each(|warning| eprintln!("millstream: {warning}"));
    unless_incomplete(gaps, printed)
}

fn member_row(member: &crate::client::groups::Member) -> Vec<(String, Json)> {
    let partitions: Vec<String> =
        member.partitions.iter().map(|(topic, index)| format!("{topic}:{index}")).collect();
    Json::fields([
        ("member", Json::text(&member.id)),
        ("instance", member.instance_id.as_ref().map_or(Json::Null, Json::text)),
        ("client_id", Json::text(&member.client_id)),
        ("host", Json::text(&member.host)),
        ("partitions", Json::text(partitions.join(" "))),
    ])
}
