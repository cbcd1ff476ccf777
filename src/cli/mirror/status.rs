//! `millstream mirror list` and `millstream mirror status`.

use core::time::Duration;

use clap::Args;
use regex::Regex;

use super::whole_names;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json, print_rows};
use crate::cli::table::Table;
use crate::cli::{CliError, ReportArgs, units};
use crate::insight::doctor::Diagnosis;
use crate::insight::mirrors::{MirrorLag, MirrorStatus, MirroredPartition, MirroredTopic};
use crate::runtime::lost_offsets;

/// List the mirrors that copy into this cluster, each with its lag
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror list
  millstream mirror list --json")]
pub(super) struct ListArgs {
    #[command(flatten)]
    report: ReportArgs,
}

/// Show what a failover would lose now, and why partitions have stopped
///
/// It needs DESCRIBE on this cluster, and no access to the source. A figure that is unknown is null in JSON.
/// The exit code is 0 whatever the mirror's state; `millstream cluster doctor` judges it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror status east
  millstream mirror status east --topics 'orders.*' --partitions
  millstream mirror status east --json")]
pub(super) struct StatusArgs {
    /// The mirror
    name: String,
    /// Only the topics whose whole name matches
    #[arg(long, value_name = "REGEX", value_parser = whole_names)]
    topics: Option<Regex>,
    /// Print a row for each partition; JSON always has them
    #[arg(long)]
    partitions: bool,
    #[command(flatten)]
    report: ReportArgs,
}

pub(super) fn list(ListArgs { report }: &ListArgs) -> Result<(), CliError> {
    let all = MirrorStatus::read_all(&mut report.bootstrap.cluster()?)?;
    if report.json || all.is_empty() {
        let rows = all.iter().map(|it| {
            Json::Object(
                [head_fields(it), Json::fields([("topics", it.all_topics().count().into())])]
                    .concat(),
            )
        });
        let none = "there are no mirrors: `millstream mirror create` makes one";
        return print_rows(rows.collect(), report.json, none);
    }
    let mut table = Table::new(&[
        "NAME",
        "STATE",
        "SOURCE",
        "TOPICS",
        "LAG RECORDS",
        "LAG TIME",
        "STOPPED",
        "FINDINGS",
    ]);
    for it in &all {
        table.row(vec![
            it.name().to_owned(),
            it.settings.state.name().to_owned(),
            it.source.clone(),
            it.all_topics().count().to_string(),
            it.lag().records_text(),
            it.lag().time_text(),
            it.stopped_partitions().to_string(),
            it.findings().len().to_string(),
        ]);
    }
    print(table.render(0))
}

pub(super) fn status(args: &StatusArgs) -> Result<(), CliError> {
    let mut status = MirrorStatus::read(&mut args.report.bootstrap.cluster()?, &args.name)?;
    super::mirrored::drop_inherited(&mut status);
    if let Some(pattern) = &args.topics {
        status.topics.retain(|it| pattern.is_match(&it.name));
        status.hidden_topics.retain(|it| pattern.is_match(&it.name));
        if status.topics.is_empty() {
            bail!("--topics matches no topic of mirror {} that you may describe", args.name);
        }
    }
    if args.report.json {
        print_json(&json(&status))
    } else {
        print(text(&status, args.partitions))
    }
}

fn or_unknown(value: Option<impl ToString>) -> String {
    value.map_or("unknown".to_owned(), |it| it.to_string())
}

fn text(status: &MirrorStatus, has_partitions: bool) -> String {
    let (name, state) = (status.name(), status.settings.state.name());
    let mut text = format!("mirror {name} from {}: {state}\n{}\n", status.source, status.summary());
    if let Some(open @ 1..) = status.lag().open_transactions {
        text += &format!(
            "it would also abort {}, counted by partition\n",
            units::count(open, "open transaction")
        );
    }
    if !status.is_finished() {
        let [offsets, topics] =
            [status.offsets_age, status.topics_age].map(|it| or_unknown(it.map(units::duration)));
        text += &format!(
            "age of the copied group offsets: {offsets}; of topics and settings: {topics}\n"
        );
    }
    let table = if has_partitions { partition_table(status) } else { topic_table(status) };
    if !table.is_empty() {
        text += &format!("\n{}", table.render(0));
    }
    text.push('\n');
    for Diagnosis { severity, finding, remedy, .. } in status.findings() {
        text += &format!("{}: {finding}\n  remedy: {remedy}\n", severity.name());
    }
    text.extend(status.doubts().iter().map(|it| format!("unknown: {it}\n")));
    text.extend(status.skipped.iter().map(|it| format!("skipped: {it}\n")));
    text.extend(status.notes().iter().map(|it| format!("note: {it}\n")));
    text
}

fn topic_table(status: &MirrorStatus) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        "STATE",
        "PARTITIONS",
        "STOPPED",
        "LAG RECORDS",
        "LAG TIME",
        "OPEN TRANSACTIONS",
        "RETENTION LEFT",
    ]);
    for topic in &status.topics {
        let lag = topic.lag();
        table.row(vec![
            topic.name.clone(),
            topic.state.name().to_owned(),
            topic.partitions.len().to_string(),
            topic.stopped_partitions().to_string(),
            lag.records_text(),
            lag.time_text(),
            or_unknown(lag.open_transactions),
            topic.retention_left().map_or("-".to_owned(), units::duration),
        ]);
    }
    table
}

fn partition_table(status: &MirrorStatus) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        "PARTITION",
        "LEADER",
        "STATE",
        "END",
        "SOURCE END",
        "LAG RECORDS",
        "LAG TIME",
        "CAUSE",
    ]);
    for topic in &status.topics {
        let offset =
            |it: Option<i64>| if topic.is_switched() { "-".to_owned() } else { or_unknown(it) };
        for it in &topic.partitions {
            table.row(vec![
                topic.name.clone(),
                it.index.to_string(),
                it.leader.map_or("-".to_owned(), |node| node.to_string()),
                topic.state_of(it).to_owned(),
                offset(it.figures.map(|it| it.end)),
                offset(it.figures.and_then(|it| it.source_end)),
                topic.lag_of(it).records_text(),
                topic.lag_of(it).time_text(),
                it.stop.map_or("-".to_owned(), |stop| stop.to_string()),
            ]);
        }
    }
    table
}

fn seconds(time: Option<Duration>) -> Json {
    time.map_or(Json::Null, |it| Json::Real(it.as_millis() as f64 / 1e3))
}

fn lag_fields(lag: MirrorLag) -> Vec<(String, Json)> {
    Json::fields([
        ("lag_records", lag.records.into()),
        ("known_lag_records", lag.known_records.into()),
        ("lag_seconds", seconds(lag.time)),
        ("open_transactions", lag.open_transactions.into()),
    ])
}

fn head_fields(status: &MirrorStatus) -> Vec<(String, Json)> {
    let own = Json::fields([
        ("name", Json::text(status.name())),
        ("state", Json::text(status.settings.state.name())),
        ("source", Json::text(&status.source)),
        ("source_cluster_id", Json::text(&status.settings.source.cluster_id)),
        ("stopped_partitions", status.stopped_partitions().into()),
        ("offsets_age_seconds", seconds(status.offsets_age)),
    ]);
    [own, lag_fields(status.lag())].concat()
}

fn json(status: &MirrorStatus) -> Json {
    let texts = |all: &[String]| Json::list(all.iter().map(Json::text));
    let findings = status.findings().into_iter().map(|it| {
        Json::object([
            ("severity", Json::text(it.severity.name())),
            ("check", Json::text(it.check)),
            ("finding", Json::Text(it.finding)),
            ("remedy", Json::Text(it.remedy)),
        ])
    });
    let mut fields = head_fields(status);
    fields.extend(Json::fields([
        ("topics_pattern", status.topics_pattern.as_ref().map(Json::text).into()),
        ("groups_pattern", status.groups_pattern.as_ref().map(Json::text).into()),
        ("topics_age_seconds", seconds(status.topics_age)),
        ("hidden_topics", status.hidden_topics.len().into()),
        ("topics", Json::list(status.topics.iter().map(|it| topic_json(status, it)))),
        ("problems", texts(&status.problems)),
        ("skipped", texts(&status.skipped)),
        ("unknown", texts(&status.doubts())),
        ("notes", texts(&status.notes())),
        ("findings", Json::list(findings)),
    ]));
    Json::Object(fields)
}

fn topic_json(status: &MirrorStatus, topic: &MirroredTopic) -> Json {
    let mut fields = Json::fields([
        ("topic", Json::text(&topic.name)),
        ("state", Json::text(topic.state.name())),
        ("stopped_partitions", topic.stopped_partitions().into()),
        ("copied_bytes", Json::Bytes(topic.copied_bytes)),
        ("retention_left_seconds", seconds(topic.retention_left())),
    ]);
    fields.extend(lag_fields(topic.lag()));
    let partitions = topic.partitions.iter().map(|it| partition_json(status, topic, it));
    fields.push(("partitions".to_owned(), Json::list(partitions)));
    Json::Object(fields)
}

fn partition_json(
    status: &MirrorStatus,
    topic: &MirroredTopic,
    partition: &MirroredPartition,
) -> Json {
    let stopped = partition.stop.map(|stop| {
        Json::object([
            ("cause", Json::text(stop.cause.name())),
            ("reason", Json::text(stop)),
            ("remedy", Json::Text(status.remedy(stop.cause, &topic.pattern()))),
            ("at", stop.at.get().into()),
            ("source_offset", Some(stop.source.get()).filter(|it| *it >= 0).into()),
            ("lost_offsets", lost_offsets(&stop).into()),
        ])
    });
    let figures = partition.figures;
    let source_age = figures.and_then(|it| it.source_age_millis).map(Duration::from_millis);
    let own = Json::fields([
        ("partition", partition.index.into()),
        ("leader", partition.leader.into()),
        ("state", Json::text(topic.state_of(partition))),
        ("start", figures.map(|it| it.start).into()),
        ("end", figures.map(|it| it.end).into()),
        ("source_start", figures.and_then(|it| it.source_start).into()),
        ("source_end", figures.and_then(|it| it.source_end).into()),
        ("source_age_seconds", seconds(source_age)),
        ("checked", Json::Bool(figures.is_some_and(|it| it.is_checked))),
        ("stopped", stopped.into()),
    ]);
    Json::Object([own, lag_fields(topic.lag_of(partition))].concat())
}
