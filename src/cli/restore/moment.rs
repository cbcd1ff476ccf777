//! Describes how far a restore takes the committed offsets back.

use crate::cli::json::Json;
use crate::cli::{timestamp, units};
use crate::migration::RestoredMoment;

pub(super) fn warnings(moment: &RestoredMoment) -> impl Iterator<Item = String> {
    let from_start = moment.from_start.iter().map(|group| {
        format!(
            "group {group} repeats records from the start: the bucket has no offsets of it whose \
             results are known to be uploaded. If no group writes results to a topic, restore with \
             --offsets newest"
        )
    });
    from_start.chain(moment.damaged.iter().map(|it| format!("{it}, so groups may repeat more")))
}

pub(super) fn json(moment: &RestoredMoment) -> Json {
    let groups = moment.repeated.iter().map(|(group, records)| {
        Json::object([("group", Json::text(group)), ("records", (*records).into())])
    });
    Json::object([
        ("time", moment.taken_at.map(timestamp::format).map_or(Json::Null, Json::text)),
        ("held_back_by", moment.held_back_by.as_ref().map_or(Json::Null, Json::text)),
        ("repeated", Json::list(groups)),
    ])
}

/// Whole lines; none if all groups keep their newest offsets.
pub(super) fn text(moment: &RestoredMoment) -> String {
    if moment.repeated.is_empty() {
        return String::new();
    }
    let time = moment.taken_at.map_or("the start".to_owned(), timestamp::format);
    let cause = moment.held_back_by.as_deref().unwrap_or("a partition");
    let mut text = format!("Offsets go back to {time}, because {cause} may lack later results:\n");
    text.extend(moment.repeated.iter().map(|(group, records)| {
        let records = units::count(records.cast_unsigned(), "record");
        format!("  group {group} repeats up to {records}\n")
    }));
    text
}
