//! Prints the plan of a restore, or its result.

use super::schemas::SchemaRestore;
use super::{RestoreArgs, losses, mirrors, moment};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, timestamp, units};
use crate::metadata::SCHEMAS_TOPIC;
use crate::migration::{RestorePlan, RestoredTopic};
use crate::tier::Manifest;

fn partitions(topic: &RestoredTopic, schemas_end: Option<i64>) -> impl Iterator<Item = Json> {
    topic.partitions.iter().enumerate().map(move |(index, partition)| {
        let end = schemas_end.filter(|_| topic.name == SCHEMAS_TOPIC && index == 0);
        let manifest = partition.manifest.as_ref();
        let segments = manifest.into_iter().flat_map(|it| &it.segments);
        let newest = segments.map(|it| it.largest_timestamp).max().filter(|it| it.get() >= 0);
        Json::object([
            ("topic", Json::text(&topic.name)),
            ("partition", index.into()),
            ("former_replicas", (topic.replication_factor as usize).into()),
            ("start_offset", manifest.map_or(0, |it| it.start.get()).into()),
            ("end_offset", end.unwrap_or(partition.end().get()).into()),
            ("size", Json::size(manifest.map_or(0, Manifest::bytes).cast_signed())),
            ("missing_segments", partition.missing_segments.into()),
            ("newest_record", newest.map_or(Json::Null, |it| Json::text(timestamp::format(it)))),
        ])
    })
}

/// The problems that the operator has to act on.
fn warnings(plan: &RestorePlan) -> Vec<String> {
    let mut all = Vec::new();
    for RestoredTopic { name, partitions, replaced_settings, .. } in &plan.topics {
        all.extend(replaced_settings.iter().map(|former| {
            let former = if former.is_empty() { "no tiering".to_owned() } else { former.join(" ") };
            format!(
                "topic {name} is restored without limits of retention, because its settings would \
                 delete restored records: {former}"
            )
        }));
        if partitions.iter().any(|it| it.missing_segments > 0) {
            all.push(format!("topic {name} lacks objects, so reads of their segments will fail"));
        }
        if let later @ 1.. = partitions.iter().map(|it| it.later_segments as u64).sum() {
            all.push(format!(
                "topic {name} has {} after the restored records: its manifest may be an older one",
                units::count(later, "segment")
            ));
        }
        if partitions.iter().flat_map(|it| &it.manifest).any(|it| !it.set_aside.is_empty()) {
            all.push(format!(
                "topic {name} has segments that are not served: see `millstream bucket set-aside`"
            ));
        }
    }
    all.extend(losses::missing_groups(plan));
    if !plan.other_topics.is_empty() {
        let ids: Vec<_> = plan.other_topics.iter().map(ToString::to_string).collect();
        all.push(format!(
            "the bucket has folders of topics that this backup lacks, and another --backup may \
             have them: {}",
            ids.join(", ")
        ));
    }
    all.extend(plan.groups_that_may_skip().iter().map(|group| {
        format!(
            "group {group} may skip records: if it writes its results to a topic, its offsets may \
             be ahead of the restored results"
        )
    }));
    all.extend(plan.without_position.iter().map(|(group, records)| {
        format!(
            "group {group} gets {} from the start of partitions in which the bucket has no \
             position of it. If it should begin later, use `millstream groups reset-offsets` \
             before it starts",
            units::count(records.cast_unsigned(), "record")
        )
    }));
    all.extend(plan.moment.iter().flat_map(moment::warnings));
    all.extend(mirrors::warnings(plan));
    all
}

/// Whole lines.
fn remarks(plan: &RestorePlan, warnings: &[String], refusals: &[String]) -> String {
    let rewound = plan.rewound.iter();
    let mut text: String = rewound
        .map(|group| format!("Group {group} goes back to its first restored records.\n"))
        .collect();
    if let count @ 2.. = plan.brokers_needed() {
        text += &format!(
            "Topics get their replicas back as brokers join, so start {count} in all. Until it has \
             min.insync.replicas of them, a topic refuses acks=all.\n"
        );
    }
    text.extend(warnings.iter().map(|it| format!("warning: {it}\n")));
    text.extend(refusals.iter().map(|it| format!("the restore is refused: {it}\n")));
    text
}

pub(super) fn show(
    plan: &RestorePlan,
    schemas: &SchemaRestore<'_>,
    args: &RestoreArgs,
) -> Result<(), CliError> {
    let rows = Json::list(plan.topics.iter().flat_map(|it| partitions(it, schemas.end())));
    let (number, time) = (plan.backup.number, timestamp::format(plan.backup.written_at));
    let mut warnings = [warnings(plan), schemas.warnings.clone()].concat();
    let mut refusals = args.losses.refusals(plan, args.takes_newest());
    if args.read_only {
        warnings.append(&mut refusals);
    }
    if args.json {
        let backups = plan.backups.iter().map(|it| {
            let time = Json::text(timestamp::format(it.written_at));
            Json::object([("number", (it.number as usize).into()), ("time", time)])
        });
        return print_json(&Json::object([
            ("restored", Json::Bool(args.execute)),
            ("read_only", Json::Bool(args.read_only)),
            ("cluster_id", Json::text(plan.cluster_id)),
            ("backup", (number as usize).into()),
            ("backup_time", Json::text(time)),
            ("backups", Json::list(backups)),
            ("acls", plan.acl_count().into()),
            ("groups", plan.offsets.len().into()),
            ("share_groups", Json::list(plan.share_groups.iter().map(Json::text))),
            ("rewound_groups", Json::list(plan.rewound.iter().map(Json::text))),
            ("brokers_needed", (plan.brokers_needed() as usize).into()),
            ("lowered_offsets", plan.lowered.into()),
            ("moment", plan.moment.as_ref().map_or(Json::Null, moment::json)),
            ("schemas", schemas.json()),
            ("partitions", rows),
            ("warnings", Json::list(warnings.iter().map(Json::text))),
            ("refusals", Json::list(refusals.iter().map(Json::text))),
        ]));
    }
    let counts =
        [(plan.topics.len(), "topic"), (plan.acl_count(), "ACL"), (plan.offsets.len(), "group")];
    let [topics, acls, groups] = counts.map(|(count, noun)| units::count(count as u64, noun));
    let lowered = units::count(plan.lowered as u64, "committed offset");
    let moment = plan.moment.as_ref().map(moment::text).unwrap_or_default();
    let schemas = schemas.text();
    let next = match args.execute {
        true => format!("restored: start the broker with --cluster --data {}", args.data.display()),
        false if args.read_only => "nothing was changed: add --execute to make the copy".to_owned(),
        false => {
            "nothing was changed: add --execute to restore. That replaces the cluster for good: \
            for a staging copy, add --read-only too"
                .to_owned()
        }
    };
    let remarks = remarks(plan, &warnings, &refusals);
    print(format!(
        "cluster {}, backup {number} of {time}: {topics}, {acls}, {groups}\n\n{}\n\
         Records that were not uploaded are lost, so a transaction may come back in part.\n\
         Lowered to the end of their partitions: {lowered}.\n\
         The brokers' files of settings, users' passwords and delegation tokens are not in the bucket.\n\
         {schemas}{moment}{remarks}{next}\n",
        plan.cluster_id,
        rows.table().unwrap_or_default()
    ))
}
