//! Groups with their lag, members and rebalances, and transactions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::optional_figures;
use crate::client::groups::{self, Group};
use crate::client::{self, Cluster, share_groups, visibility};
use crate::insight::positions::{self, Position};
use crate::insight::timestamp;
use crate::runtime::{FigureQuery, GroupFigures, GroupLag};
use crate::types::ColdSort as _;
use crate::web::document::{Document, exact};
use crate::web::failure::ApiError;

/// Limit on the partitions of a group whose lag is measured in seconds too.
const AGES_MAX: usize = 100;
/// Limit on the partitions that a transaction's row names.
const NAMED_PARTITIONS_MAX: usize = 8;

pub(super) fn list(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let groups = groups::list(cluster)?;
    let mut nodes = optional_figures::<BTreeMap<String, GroupLag>>(cluster, &FigureQuery::Groups);
    nodes.gaps.extend(visibility::group_gap(cluster)?.map(|gap| gap.to_string()));
    let rows = groups.iter().map(|it| {
        let lag = nodes.answers.iter().find_map(|(_, all)| all.get(&it.id));
        let (records, seconds) = (lag.and_then(|it| it.records), lag.and_then(|it| it.seconds));
        [
            json!(it.id),
            json!(it.kind),
            json!(it.state),
            lag.map(|it| it.members).into(),
            records.into(),
            seconds.into(),
        ]
    });
    let facts = json!({ "notes": nodes.gaps, "checked_at": timestamp::now().get() });
    Ok(Document::new(facts).with(
        "groups",
        &["group", "type", "state", "members", "lag", "lag_seconds"],
        rows,
    ))
}

/// Returns each position with its lag. `topic` selects among the stored offsets.
pub(super) fn positions_of(
    cluster: &mut Cluster,
    id: &str,
    group: &Group,
    topic: Option<&str>,
) -> Result<Vec<(Position, Option<i64>)>, ApiError> {
    // An age needs a fetch, which would list the console among the topic's consumers.
    let ages_max = if topic.is_some() { 0 } else { AGES_MAX };
    let is_wanted = |name: &str| topic.is_none_or(|topic| topic == name);
    if group.is_share {
        let mut stored = share_groups::progress(cluster, id)?;
        stored.retain(|(name, _), _| is_wanted(name));
        let extents = positions::extents(cluster, stored.keys().cloned(), &mut |_, _| ())?;
        let all = stored.into_iter().map(|(partition, it)| {
            let position = Position {
                extent: extents.get(&partition).copied(),
                partition,
                committed: it.start,
                age_nanos: None,
            };
            let lag = it.lag.into_iter().chain(position.lag()).min();
            (position, lag)
        });
        let mut all: Vec<_> = all.collect();
        let unread =
            all.iter().filter(|(_, lag)| *lag > Some(0)).filter_map(|(it, _)| it.first_unread());
        let ages = positions::ages(cluster, unread.take(ages_max))?;
        for (position, lag) in &mut all {
            let age = ages.get(&position.partition).copied();
            position.age_nanos = age.or((*lag == Some(0)).then_some(0));
        }
        return Ok(all);
    }
    let mut committed = groups::committed(cluster, id)?;
    if group.state == "Dead" && committed.is_empty() {
        return Err(ApiError::not_found(format!("there is no group {id}")));
    }
    committed.retain(|(name, _), _| is_wanted(name));
    let all = Position::all(cluster, group, &committed, ages_max, &mut |_, _| ())?.into_iter().map(
        |it| {
            // A transaction marker at the end of the log is not an unread record.
            let lag = it.lag().map(|lag| if (lag, it.age_nanos) == (1, Some(0)) { 0 } else { lag });
            (it, lag)
        },
    );
    Ok(all.collect())
}

pub(super) fn one(cluster: &mut Cluster, id: &str) -> Result<Document, ApiError> {
    let group = groups::describe(cluster, id)?;
    let positions = positions_of(cluster, id, &group, None)?;
    let mut nodes = optional_figures::<GroupFigures>(cluster, &FigureQuery::Group(id.to_owned()));
    nodes.gaps.extend(group.is_share.then(|| "the lag of share groups has no history".to_owned()));
    // Each coordinator has the part of the hour in which the group was its own.
    let lags: BTreeMap<i64, GroupLag> =
        nodes.answers.iter().flat_map(|(_, it)| it.lags.iter().copied()).collect();
    let mut rebalances: Vec<_> = nodes.answers.iter().flat_map(|(_, it)| &it.rebalances).collect();
    rebalances.cold_sort_by_key(|it| core::cmp::Reverse(it.at_millis));
    let owners: BTreeMap<_, _> = group
        .members
        .iter()
        .flat_map(|member| member.partitions.iter().map(move |it| (it, member)))
        .collect();
    let seconds = |it: &Position| it.age_nanos.map(|nanos| nanos as f64 / 1e9);
    let offsets = positions.iter().map(|(it, lag)| {
        let (committed, end) =
            (exact(it.committed.map(|it| it.get())), exact(it.extent.map(|it| it.1.get())));
        let client = owners.get(&it.partition).map(|member| &member.client_id);
        [
            json!(it.partition.0),
            it.partition.1.into(),
            committed,
            end,
            (*lag).into(),
            seconds(it).into(),
            json!(client),
        ]
    });
    let members = group.members.iter().map(|it| {
        [
            json!(it.client_id),
            json!(it.host),
            json!(it.instance_id),
            it.partitions.len().into(),
            json!(it.id),
        ]
    });
    let rebalances = rebalances.iter().map(|it| {
        [it.at_millis.into(), json!(it.reason), json!(it.client_reason), json!(it.member)]
    });
    let facts = json!({
        "notes": nodes.gaps,
        "checked_at": timestamp::now().get(),
        "state": group.state,
        "assignor": group.assignor,
        "member_count": group.members.len(),
        "lag": positions.iter().filter_map(|(_, lag)| Some((*lag)?.max(0))).reduce(i64::saturating_add),
        "lag_seconds": positions.iter().filter_map(|(it, _)| seconds(it)).reduce(f64::max),
        "times": lags.keys().collect::<Vec<_>>(),
        "lag_records_history": lags.values().map(|it| it.records).collect::<Vec<_>>(),
        "lag_seconds_history": lags.values().map(|it| it.seconds).collect::<Vec<_>>(),
    });
    Ok(Document::new(facts)
        .with(
            "offsets",
            &["topic", "partition", "committed", "end", "lag", "lag_seconds", "client"],
            offsets,
        )
        .with("members", &["client", "host", "instance", "partitions", "member"], members)
        .with("rebalances", &["at", "reason", "client_reason", "member"], rebalances))
}

pub(super) fn transactions(cluster: &mut Cluster) -> Result<Document, ApiError> {
    let (mut all, now) = (client::transactions::list(cluster, &[], &[])?, timestamp::now().get());
    all.cold_sort_by_key(|it| it.open_since.map_or(i64::MAX, |since| since.get()));
    let rows = all.iter().map(|it| {
        let names = it
            .partitions
            .iter()
            .take(NAMED_PARTITIONS_MAX)
            .map(|(topic, index)| format!("{topic}-{index}"));
        let more = (it.partitions.len() > NAMED_PARTITIONS_MAX).then(|| "…".to_owned());
        let open = it.open_since.map(|since| now.saturating_sub(since.get()).max(0) as f64 / 1e3);
        let partitions = Value::from(names.chain(more).collect::<Vec<_>>().join(", "));
        [
            json!(it.id),
            json!(it.state),
            open.into(),
            (f64::from(it.timeout_ms) / 1e3).into(),
            exact(it.producer_id),
            it.coordinator.into(),
            partitions,
        ]
    });
    let columns = &[
        "id",
        "state",
        "open_seconds",
        "timeout_seconds",
        "producer_id",
        "coordinator",
        "partitions",
    ];
    Ok(Document::new(json!({ "checked_at": now })).with("transactions", columns, rows))
}
