//! The groups that read one topic. Kafka's protocol has no such index, so each coordinator is asked for
//! its groups' offsets in the topic.

use core::time::Duration;
use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::{Value, json};

use super::groups::positions_of;
use crate::client::{ClientError, Cluster, TopicInfo, groups, visibility};
use crate::insight::units;
use crate::protocol::Array;
use crate::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};
use crate::web::document::Document;
use crate::web::failure::ApiError;

/// The last version of OffsetFetch with the names of topics.
const NAMES_UNTIL: i16 = 9;
/// Limit on the offsets in one response.
const OFFSETS_MAX: usize = 10_000;
/// Limit on each of the two stages, so that the page loads with any number of groups.
const STAGE_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
struct GroupCandidates {
    /// The groups with a committed offset in the topic.
    certain: BTreeSet<String>,
    /// Share groups, groups with members, and groups whose offsets were not read.
    possible: BTreeSet<String>,
}

impl GroupCandidates {
    fn ask(
        &mut self,
        cluster: &mut Cluster,
        address: &str,
        topic: &TopicInfo,
        until: Instant,
    ) -> Result<(), ClientError> {
        let answer = cluster.ask_at_most(address, i16::MAX, &ListGroupsRequest::default())?;
        let listed: ListGroupsResponse<'_> = answer.decode()?;
        answer.check(listed.error_code, || "could not list them".to_owned())?;
        let indexes: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
        let topics = [OffsetFetchRequestTopics {
            name: &topic.name,
            partition_indexes: Array::new(&indexes),
            ..Default::default()
        }];
        let (mut questions, mut idle) = (Vec::new(), BTreeSet::new());
        for it in listed.groups {
            let (group_id, topics) = (it.group_id, Some(Array::new(&topics)));
            self.possible.insert(group_id.to_owned());
            if !it.group_type.eq_ignore_ascii_case("share") {
                idle.extend((it.group_state == "Empty").then_some(group_id));
                questions.push(OffsetFetchRequestGroup { group_id, topics, ..Default::default() });
            }
        }
        let batches = questions.chunks(OFFSETS_MAX.div_ceil(indexes.len().max(1)));
        for batch in batches.take_while(|_| Instant::now() < until) {
            let request = OffsetFetchRequest { groups: Array::new(batch), ..Default::default() };
            let answer = cluster.ask_at_most(address, NAMES_UNTIL, &request)?;
            for group in answer.decode::<OffsetFetchResponse<'_>>()?.groups {
                let mut offsets = group.topics.iter().flat_map(|it| it.partitions);
                if offsets.any(|it| it.committed_offset >= 0) {
                    self.certain.extend(self.possible.take(group.group_id));
                } else if group.error_code == 0 && idle.contains(group.group_id) {
                    self.possible.remove(group.group_id);
                }
            }
        }
        Ok(())
    }
}

pub(super) fn list(cluster: &mut Cluster, name: &str) -> Result<Document, ApiError> {
    let (topic, mut found) = (cluster.topic(name, false)?, GroupCandidates::default());
    let gap = visibility::group_gap(cluster)?;
    let mut notes =
        Vec::from_iter(gap.map(|_| "only the groups that you may describe are listed".to_owned()));
    let until = Instant::now() + STAGE_TIME_MAX;
    for (node, address) in cluster.brokers()?.clone() {
        if let Err(error) = found.ask(cluster, &address, &topic, until) {
            notes.push(format!("groups of node {node} may be missing: {}", error.cause()));
        }
    }
    let (until, mut rows, mut unread) = (Instant::now() + STAGE_TIME_MAX, Vec::new(), 0);
    for id in found.certain.iter().chain(found.possible.difference(&found.certain)) {
        match (Instant::now() < until).then(|| row(cluster, id, name)) {
            Some(Ok(row)) => rows.extend(row),
            _ if found.certain.contains(id) => {
                rows.push([json!(id), json!("unknown"), Value::Null, Value::Null]);
            }
            _ => unread += 1,
        }
    }
    notes.extend((unread > 0).then(|| {
        let groups = units::count(unread, "further group");
        format!("{groups} could not be checked, for lack of time or of DESCRIBE on the group")
    }));
    let columns = &["group", "state", "members", "lag"];
    Ok(Document::new(json!({ "notes": notes })).with("groups", columns, rows))
}

/// Returns `None` if the group has neither an offset nor an assignment in the topic.
fn row(cluster: &mut Cluster, id: &str, topic: &str) -> Result<Option<[Value; 4]>, ApiError> {
    let mut group = groups::describe(cluster, id)?;
    group.members.iter_mut().for_each(|it| it.partitions.retain(|(name, _)| name == topic));
    group.members.retain(|it| !it.partitions.is_empty());
    let positions = positions_of(cluster, id, &group, Some(topic))?;
    let lags = positions.iter().filter_map(|(_, lag)| Some((*lag)?.max(0)));
    Ok((!positions.is_empty() || !group.members.is_empty()).then(|| {
        [
            json!(id),
            json!(group.state),
            group.members.len().into(),
            lags.reduce(i64::saturating_add).into(),
        ]
    }))
}
