//! Prints the plan of a restore, or its result.

use super::RestoreArgs;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, timestamp, units};
use crate::migration::{RestorePlan, RestoredTopic};
use crate::tier::Manifest;

fn partitions(topic: &RestoredTopic) -> impl Iterator<Item = Json> {
    topic.manifests.iter().enumerate().map(|(index, manifest)| {
        let manifest = manifest.as_ref();
        let segments = manifest.into_iter().flat_map(|it| &it.segments);
        let newest = segments.map(|it| it.largest_timestamp).max().filter(|it| it.get() >= 0);
        Json::object([
            ("topic", Json::text(&topic.name)),
            ("partition", index.into()),
            ("former_replicas", (topic.replication_factor as usize).into()),
            ("start_offset", manifest.map_or(0, |it| it.start.get()).into()),
            ("end_offset", manifest.map_or(0, |it| it.end.get()).into()),
            ("size", Json::size(manifest.map_or(0, Manifest::bytes).cast_signed())),
            ("newest_record", newest.map_or(Json::Null, |it| Json::text(timestamp::format(it)))),
        ])
    })
}

pub(super) fn show(plan: &RestorePlan, args: &RestoreArgs) -> Result<(), CliError> {
    let rows = Json::list(plan.topics.iter().flat_map(partitions));
    let (number, time) = (plan.backup.number, timestamp::format(plan.backup.written_at));
    if args.json {
        return print_json(&Json::object([
            ("restored", Json::Bool(args.execute)),
            ("cluster_id", Json::text(plan.cluster_id)),
            ("backup", (number as usize).into()),
            ("backup_time", Json::text(time)),
            ("acls", plan.acl_count().into()),
            ("groups", plan.offsets.len().into()),
            ("lowered_offsets", plan.lowered.into()),
            ("partitions", rows),
        ]));
    }
    let counts =
        [(plan.topics.len(), "topic"), (plan.acl_count(), "ACL"), (plan.offsets.len(), "group")];
    let [topics, acls, groups] = counts.map(|(count, noun)| units::count(count as u64, noun));
    let lowered = units::count(plan.lowered as u64, "committed offset");
    let next = match args.execute {
        true => format!("restored: start the broker with --data {}", args.data.display()),
        false => "nothing was changed: add --execute to restore".to_owned(),
    };
    print(format!(
        "cluster {}, backup {number} of {time}: {topics}, {acls}, {groups}\n\n{}\n\
         Records that were not uploaded are lost, so a transaction may come back in part.\n\
         Lowered to the end of their partitions: {lowered}.\n\
         Users' passwords and delegation tokens are not in the bucket.\n{next}\n",
        plan.cluster_id,
        rows.table().unwrap_or_default()
    ))
}
