//! `millstream cluster status`.

use core::time::Duration;
use std::collections::BTreeMap;

use clap::Args;

use crate::cli::json::Json;
use crate::cli::moves;
use crate::cli::output::{print, print_json};
use crate::cli::refresh::Refresher;
use crate::cli::{Bootstrap, CliError, stalls, units};
use crate::client::groups::NamedPartition;
use crate::client::log_directories::LogDirectory;
use crate::client::nodes::{NodeDetails, NodeStatus};
use crate::client::quorum::{QuorumInfo, QuorumReplica};
use crate::insight::copy_meter::CopyMeter;
use crate::insight::overview::{Ailment, Overview};
use crate::types::ColdSort as _;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of partitions or topics per list in the text output. The JSON output lists all.
const SHOWN_MAX: usize = 10;
const NO_CONTROLLER: &str = "none: a majority of the voters must be running and connected; until \
    then the metadata below may be stale";

/// Show nodes, voters, leaders, unhealthy partitions and moves
///
/// The exit code is 3 when a node is down or cannot vote, there is no controller, a partition is offline,
/// or ACLs hide topics. `cluster health` also fails while replicas catch up.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster status
  millstream cluster status --watch
  millstream cluster status --bootstrap 10.0.0.7 --json")]
pub(super) struct StatusArgs {
    /// Refresh every second; q quits
    #[arg(long, short)]
    watch: bool,
    /// Print JSON, with --watch one line for each refresh
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &StatusArgs) -> Result<(), CliError> {
    let cluster = &mut args.bootstrap.cluster()?;
    let mut overview = Overview::gather(cluster, CopyMeter::default())?;
    if !args.watch {
        overview.measure_again(cluster);
        if args.json { print_json(&as_json(&overview)) } else { print(text(&overview)) }?;
        let is_good = overview.is_available() && overview.gap.is_none();
        return if is_good { Ok(()) } else { Err(CliError::Refuted) };
    }
    let (refresher, mut latest) = (Refresher::new()?, Ok(overview));
    loop {
        match (&latest, args.json) {
            (Ok(overview), true) => print_json(&as_json(overview))?,
            (Ok(overview), false) => refresher.show(&text(overview))?,
            (Err(error), true) => print_json(&Json::object([("error", Json::text(error))]))?,
            (Err(error), false) => refresher.show(&format!("{error}\n"))?,
        }
        if refresher.is_over(INTERVAL) {
            return Ok(());
        }
        latest = Overview::gather(cluster, latest.map(|it| it.meter).unwrap_or_default());
    }
}

fn seconds(time: Option<Duration>) -> Json {
    time.map_or(Json::Null, |time| Json::Real(time.as_secs_f64()))
}

pub(super) fn as_json(overview: &Overview) -> Json {
    let status = &overview.status;
    let moves = overview.moves.iter().enumerate().map(|(at, it)| {
        Json::object([
            ("topic", Json::text(&it.partition.0)),
            ("partition", it.partition.1.into()),
            ("from", Json::ids(&it.from)),
            ("to", Json::ids(&it.to)),
            ("copied_bytes", overview.sizes.get(at).map(|size| size.0).into()),
            ("total_bytes", overview.sizes.get(at).map(|size| size.1).into()),
        ])
    });
    let single = overview.single_replica_topics();
    Json::object([
        ("cluster_id", status.id.as_ref().map_or(Json::Null, Json::text)),
        ("controller", status.controller.into()),
        ("nodes", Json::list(status.nodes.iter().map(|node| node_json(overview, node)))),
        ("quorum", status.quorum.as_ref().map_or(Json::Null, quorum_json)),
        ("partitions", partition_counts(overview)),
        ("unhealthy_partitions", Json::list(ailing(overview, &overview.ailing, Json::ids))),
        ("problems", Json::list(overview.node_problems().iter().map(Json::text))),
        ("single_replica_topics", Json::list(single.iter().map(Json::text))),
        ("reassignments", Json::list(moves)),
        ("reassignments_left_seconds", seconds(overview.meter.time_left)),
        ("stalled_reassignments", stalls::json(&overview.stalls)),
    ])
}

pub(super) fn partition_counts(overview: &Overview) -> Json {
    Json::object([
        ("total", overview.partitions.len().into()),
        ("under_replicated", overview.count(Ailment::UnderReplicated).into()),
        ("under_min_in_sync", overview.count(Ailment::BelowMinInSync).into()),
        ("offline", overview.count(Ailment::Offline).into()),
    ])
}

fn directory_json(directory: &LogDirectory) -> Json {
    Json::object([
        ("path", Json::text(&directory.path)),
        ("online", Json::Bool(directory.is_online)),
        ("full", Json::Bool(directory.is_full())),
        ("cordoned", Json::Bool(directory.is_cordoned)),
    ])
}

fn node_json(overview: &Overview, node: &NodeStatus) -> Json {
    let details = node.details.as_ref().ok();
    let shortage = details.map(|it| it.id_shortage.unwrap_or_default());
    let text = |value: Option<&String>| value.map_or(Json::Null, Json::text);
    let features = details.map_or(Json::Null, |details| {
        let feature = |(name, level): (&String, &i16)| (name.clone(), (*level).into());
        Json::Object(details.features.iter().map(feature).collect())
    });
    Json::object([
        ("node", node.id.into()),
        ("address", Json::text(&node.address)),
        ("rack", text(node.rack.as_ref())),
        ("controller", Json::Bool(overview.status.controller == Some(node.id))),
        ("maintenance", details.map_or(Json::Null, |it| Json::Bool(it.is_in_maintenance))),
        ("version", text(details.and_then(|details| details.version.as_ref()))),
        ("listeners", text(details.and_then(|details| details.listeners.as_ref()))),
        ("transactional_ids_expired_early", shortage.map(|[expired, _]| expired).into()),
        ("transactional_ids_refused", shortage.map(|[_, refused]| refused).into()),
        ("features", features),
        ("error", text(node.details.as_ref().err())),
        ("roles", Json::list(overview.roles(node).iter().map(Json::text))),
        ("voter", Json::Bool(overview.votes(node))),
        ("fenced", Json::Bool(node.is_fenced)),
        ("leaders", overview.leaders(node.id).into()),
        ("replicas", overview.replicas(node.id).into()),
        (
            "log_dirs",
            details.map(|it| Json::list(it.directories.iter().map(directory_json))).into(),
        ),
    ])
}

fn quorum_json(quorum: &QuorumInfo) -> Json {
    let replica = |replica: &QuorumReplica| {
        Json::object([
            ("node", replica.node.into()),
            ("directory_id", Json::text(replica.directory)),
            ("lag", replica.lag.into()),
            ("last_fetch_seconds", seconds(replica.silence)),
        ])
    };
    Json::object([
        ("epoch", quorum.epoch.into()),
        ("high_watermark", quorum.high_watermark.into()),
        ("voters", Json::list(quorum.voters.iter().map(replica))),
        ("observers", Json::list(quorum.observers.iter().map(replica))),
    ])
}

type AilingPartition = (Ailment, NamedPartition);

fn ailing(
    overview: &Overview,
    partitions: &[AilingPartition],
    ids: fn(&[i32]) -> Json,
) -> impl Iterator<Item = Json> {
    let down = overview.down_nodes();
    partitions.iter().map(move |(ailment, name)| {
        let info = &overview.partitions[name];
        let down: Vec<i32> = info.replicas.iter().copied().filter(|it| down.contains(it)).collect();
        Json::object([
            ("topic", Json::text(&name.0)),
            ("partition", info.index.into()),
            ("state", Json::text(ailment.name())),
            ("leader", (info.leader >= 0).then_some(info.leader).into()),
            ("replicas", ids(&info.replicas)),
            ("in_sync_replicas", ids(&info.in_sync_replicas)),
            ("down", ids(&down)),
        ])
    })
}

/// Chooses the partitions for the table, and summarizes the rest by topic. User topics come before
/// internal ones. Topics are picked round-robin, so that a large topic cannot crowd out the others.
fn choose_shown(
    ailing: &[AilingPartition],
    is_internal: impl Fn(&str) -> bool,
) -> (Vec<AilingPartition>, String) {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let ranked = ailing.iter().map(|it @ (_, (topic, _))| {
        let turn = seen.entry(topic).or_default();
        *turn += 1;
        (is_internal(topic), *turn, it)
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_unstable();
    let rest = ranked.split_off(ranked.len().min(SHOWN_MAX));
    ranked.cold_sort_by_key(|(is_internal, _, it)| (*is_internal, *it));
    let mut hidden: BTreeMap<(bool, Ailment, &str), usize> = BTreeMap::new();
    for (is_internal, _, (ailment, (topic, _))) in &rest {
        *hidden.entry((*is_internal, *ailment, topic)).or_default() += 1;
    }
    let counts = hidden.iter().take(SHOWN_MAX);
    let counts = counts.map(|((_, it, topic), count)| format!("{count} {} in {topic}", it.name()));
    let counts: Vec<_> = counts.chain((hidden.len() > SHOWN_MAX).then(|| "...".into())).collect();
    let more = match rest.len() {
        0 => String::new(),
        count => format!("and {count} more: {}\n", counts.join(", ")),
    };
    (ranked.into_iter().map(|(_, _, it)| it.clone()).collect(), more)
}

fn text(overview: &Overview) -> String {
    let (status, moves) = (&overview.status, &overview.moves);
    let controller = status.controller.map_or(NO_CONTROLLER.to_owned(), |it| format!("node {it}"));
    let id = status.id.as_deref().unwrap_or("-");
    let mut text = format!("cluster     {id}\ncontroller  {controller}\n");
    text += &format!("partitions  {}: {}\n\n", overview.partitions.len(), overview.counts());
    let rows = status.nodes.iter().map(|node| node_row(overview, node));
    let shortages: String = status.nodes.iter().filter_map(id_shortage).collect();
    text += &Json::list(rows).table().unwrap_or_default();
    for problem in overview.node_problems() {
        text += &format!("\n{problem}\n");
    }
    for node in overview.brokers_in_maintenance() {
        text += &format!(
            "\nnode {node} is in maintenance and leads only where no other node can: `millstream \
             cluster maintenance {node} off` ends that\n"
        );
    }
    for node in overview.cordoned_brokers() {
        text += &format!(
            "\nnode {node} is cordoned and gets no new replicas: `millstream cluster uncordon \
             {node}` ends that\n"
        );
    }
    for node in overview.bare_observers() {
        text += &format!(
            "\nnode {node} follows the metadata log, but is neither a broker nor a voter: if it is \
             a controller, run `millstream cluster add-voter {node}`\n"
        );
    }
    let (shown, hidden) = choose_shown(&overview.ailing, |topic| overview.is_internal(topic));
    let cell = |nodes: &[i32]| (!nodes.is_empty()).then(|| Json::text(units::ids(nodes))).into();
    if let Some(table) = Json::list(ailing(overview, &shown, cell)).table() {
        text += &format!("\n{table}{hidden}");
    }
    if !moves.is_empty() {
        let table = moves::table(&moves[..moves.len().min(SHOWN_MAX)], &overview.sizes);
        let count = units::count(moves.len() as u64, "partition");
        let progress = stalls::progress(&count, &overview.meter, &overview.stalls);
        text += &format!("\n{progress}{table}{}", more(moves.len()));
    }
    let mut single = Vec::from_iter(overview.single_replica_topics());
    single.cold_sort_by_key(|topic| overview.is_internal(topic));
    if !single.is_empty() && status.nodes.iter().filter(|node| node.is_broker).count() > 1 {
        let names = single.iter().copied().take(SHOWN_MAX).collect::<Vec<_>>().join(", ");
        text += &format!("\ntopics with one replica: {names}\n{}", more(single.len()));
        text += "`millstream topics alter TOPIC --replication-factor N` adds replicas\n";
    }
    text + &shortages
}

fn id_shortage(node: &NodeStatus) -> Option<String> {
    let [expired, refused] = node.details.as_ref().ok()?.id_shortage?;
    Some(format!(
        "\nnode {} lacks memory for transactional ids: {expired} expired early, {refused} requests \
         for new ones refused; raise memory.bytes, or let producers reuse their ids\n",
        node.id
    ))
}

fn more(count: usize) -> String {
    if count > SHOWN_MAX { format!("and {} more\n", count - SHOWN_MAX) } else { String::new() }
}

fn node_row(overview: &Overview, node: &NodeStatus) -> Json {
    let version = |details: &NodeDetails| {
        details.version.as_ref().map(|version| Json::text(format!("Millstream {version}")))
    };
    let details = node.details.as_ref().ok();
    let level = |details: &NodeDetails| details.features.get("metadata.version").copied();
    let listeners = details.and_then(|details| details.listeners.as_ref());
    let has_known_roles = details.is_some() || overview.status.quorum.is_some();
    let observer = overview.status.quorum.as_ref().and_then(|quorum| quorum.observer(node.id));
    let (place, replica) = match overview.voter(node.id) {
        voter if overview.status.controller == Some(node.id) => ("leader", voter),
        Some(voter) if overview.votes(node) => ("voter", Some(voter)),
        Some(voter) => ("no vote", observer.or(Some(voter))),
        None => (if observer.is_some() { "observer" } else { "-" }, observer),
    };
    Json::object([
        ("node", node.id.into()),
        ("address", Json::text(&node.address)),
        ("state", Json::text(if details.is_some() { "up" } else { "down" })),
        ("roles", has_known_roles.then(|| Json::text(overview.roles(node).join(","))).into()),
        ("quorum", Json::text(place)),
        ("lag", replica.and_then(|replica| replica.lag).into()),
        ("leaders", overview.leaders(node.id).into()),
        ("replicas", overview.replicas(node.id).into()),
        ("rack", node.rack.as_ref().map_or(Json::Null, Json::text)),
        ("version", details.and_then(version).unwrap_or(Json::Null)),
        ("metadata_version", details.and_then(level).into()),
        ("listeners", listeners.map_or(Json::Null, Json::text)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_and_large_topics_hide_no_topic_of_the_user() {
        let of = |ailment, topic: &'static str, count| {
            (0..count).map(move |index| (ailment, (topic.to_owned(), index)))
        };
        let ailing: Vec<_> = of(Ailment::Offline, "__consumer_offsets", 50)
            .chain(of(Ailment::Offline, "large", 20))
            .chain(of(Ailment::UnderReplicated, "small", 1))
            .collect();
        let (shown, hidden) = choose_shown(&ailing, |topic| topic.starts_with("__"));
        let expected =
            of(Ailment::Offline, "large", 9).chain(of(Ailment::UnderReplicated, "small", 1));
        assert_eq!(shown, Vec::from_iter(expected));
        assert_eq!(hidden, "and 61 more: 11 offline in large, 50 offline in __consumer_offsets\n");
    }
}
