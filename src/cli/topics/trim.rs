//! `millstream topics trim`.

use std::collections::BTreeMap;

use clap::Args;

use super::{check_partitions, with_remedy};
use crate::cli::from::{self, From};
use crate::cli::json::Json;
use crate::cli::names::TopicArg;
use crate::cli::output::print_rows;
use crate::cli::{CliError, ReportArgs, timestamp};
use crate::client::admin::delete_records;
use crate::client::{ClientError, Cluster, OffsetAt, TopicInfo, header_at, offsets};
use crate::protocol::ErrorCode;
use crate::record::BatchTime;
use crate::types::Offset;

/// Delete the oldest records of a topic
///
/// Without --execute nothing is deleted: the command shows what would be. An offset beyond the end of a
/// partition is refused, and so is a time in the future that would empty one. A time is also refused
/// if the last records to delete have no timestamp.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream topics trim visits --before 2026-01-31T12:00:00Z
  millstream topics trim visits --before end --execute")]
pub(super) struct TrimArgs {
    #[command(flatten)]
    topic: TopicArg,
    /// Delete records before this: `end`, an offset, -N to keep the last N of each partition, a time
    /// such as 2026-01-31T12:00:00Z, or @ and milliseconds since 1970
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, add = crate::cli::from::completions())]
    before: From,
    /// Only this partition; may be given several times
    #[arg(long, value_name = "N")]
    partition: Vec<i32>,
    /// Delete the records; this cannot be undone
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    report: ReportArgs,
}

pub(super) fn run(args: &TrimArgs) -> Result<(), CliError> {
    let name = args.topic.name();
    let cluster = &mut args.report.bootstrap.cluster()?;
    let mut topic = cluster.topic(name, false).map_err(|error| with_remedy(name, error))?;
    check_partitions(name, topic.partitions.len(), &args.partition)?;
    let all = topic.partitions.iter().map(|info| info.index);
    let wanted = |index: &i32| args.partition.is_empty() || args.partition.contains(index);
    let partitions: Vec<i32> = all.filter(wanted).collect();
    let mut at = |at| offsets(cluster, &mut topic, &partitions, at, cluster.patience());
    let (starts, ends) = (at(OffsetAt::Start)?, at(OffsetAt::End)?);
    let places = match args.before {
        From::Beginning => starts.clone(),
        From::End => ends.clone(),
        From::Time(time) => at(OffsetAt::Time(time))?,
        From::Last(count) => {
            let before = |end: &Offset| Offset::new(end.get().saturating_sub(count));
            ends.iter().map(|(index, end)| (*index, before(end))).collect()
        }
        From::Offset(offset) => partitions.iter().map(|index| (*index, offset)).collect(),
    };
    from::warn_of_seconds("--before", args.before);
    if let Some(mistake) = mistake(args, &places, &ends) {
        bail!("nothing was deleted: {mistake}");
    }
    let within = |(index, place): (i32, Offset)| {
        let place = place.clamp(starts[&index], ends[&index]);
        (place > starts[&index]).then_some((index, place))
    };
    let places: BTreeMap<i32, Offset> = places.into_iter().filter_map(within).collect();
    if matches!(args.before, From::Time(_)) {
        check_ages(cluster, &topic, &places)?;
    }
    if args.execute {
        delete_records(cluster, &topic, &places).map_err(|error| with_remedy(name, error))?;
    }
    let rows = places.iter().map(|(index, place)| {
        let start = starts[index].get();
        Json::object([
            ("topic", Json::text(name)),
            ("partition", (*index).into()),
            ("start", start.into()),
            ("new_start", place.get().into()),
            ("deleted", (place.get() - start).into()),
        ])
    });
    print_rows(rows.collect(), args.report.json, "no records are older than that")?;
    if !args.execute && !args.report.json && !places.is_empty() {
        eprintln!("nothing was deleted: add --execute to delete these records for good");
    }
    Ok(())
}

/// A lookup by time passes over records without a timestamp, however new they are. Only an older
/// record after them shows that they are old too, so the last batch to delete must have a time.
fn check_ages(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    places: &BTreeMap<i32, Offset>,
) -> Result<(), CliError> {
    for (index, place) in places {
        // A batch that is still on its way from the bucket gives an empty response.
        let last = cluster.patience().retry(|| {
            header_at(cluster, topic, *index, place.plus(-1))?.map_err(|_| ClientError::Refused {
                what: format!("could not read {}-{index}", topic.name),
                code: Some(ErrorCode::OffsetNotAvailable),
                detail: "the last batch to delete has not arrived".to_owned(),
            })
        })?;
        if last.time() == BatchTime::Missing {
            bail!(
                "nothing was deleted: the records before offset {place} of {} partition {index} \
                 have no timestamp, so their age is not known; name an offset with --before and \
                 --partition",
                topic.name
            );
        }
    }
    Ok(())
}

/// Returns an error message if `--before` would empty a partition, apparently by mistake.
fn mistake(
    args: &TrimArgs,
    places: &BTreeMap<i32, Offset>,
    ends: &BTreeMap<i32, Offset>,
) -> Option<String> {
    match args.before {
        From::Offset(offset) => {
            let (index, end) = ends.iter().find(|(_, end)| offset > **end)?;
            let remedy = match ends.values().any(|end| offset <= *end) {
                true => "each partition has its own offsets, so choose with --partition".to_owned(),
                false => from::meaning_of_offset("--before", offset),
            };
            let name = args.topic.name();
            Some(format!(
                "offset {offset} is beyond the end of {name} partition {index}, which is {end}; \
                 {remedy}"
            ))
        }
        // Records may have future timestamps, so reject the time only if it empties a partition.
        From::Time(time) if places.iter().any(|(index, place)| *place >= ends[index]) => {
            from::future_time("--before", time, timestamp::now())
        }
        _ => None,
    }
}
