//! Computes a group's committed offsets and lag.

use super::leaders::Leaders;
use super::queue::Queue;
use super::with_lookup_remedy;
use crate::cli::CliError;
use crate::cli::json::Json;
use crate::cli::output::Progress;
use crate::client::Cluster;
use crate::client::groups::{Group, committed_by_group, describe_all};
use crate::insight::positions::Position;
use crate::protocol::ErrorCode;
use crate::types::Offset;

/// A consumer group and its position in each partition that is assigned to a member or has a
/// committed offset.
pub(super) struct Standing {
    pub(super) id: String,
    pub(super) group: Group,
    positions: Vec<Position>,
    /// A share group has these instead of positions.
    queues: Vec<Queue>,
}

impl Standing {
    /// Queries the groups' coordinators and the leaders of their partitions.
    ///
    /// # Errors
    ///
    /// Fails if a group does not exist or a broker does not respond.
    pub(super) fn all(
        cluster: &mut Cluster,
        ids: &[&str],
        leaders: &mut Leaders<'_>,
    ) -> Result<Vec<Self>, CliError> {
        let groups = describe_all(cluster, ids).map_err(with_lookup_remedy)?;
        let consuming = Vec::from_iter(ids.iter().copied().filter(|id| !groups[*id].is_share));
        let committed = committed_by_group(cluster, &consuming).map_err(with_lookup_remedy)?;
        let is_unknown = |id: &&&str| groups[**id].state == "Dead" && committed[**id].is_empty();
        if let Some(id) = consuming.iter().find(is_unknown) {
            let words = "`millstream groups list` shows those that exist";
            bail!("there is no group {id}; {words}");
        }
        let mut progress = Progress::new();
        let mut show = |done, all| progress.show("reading topics", done, all);
        let consuming = Vec::from_iter(consuming.iter().map(|id| (&groups[*id], &committed[*id])));
        let positions = Position::of_groups(cluster, &consuming, usize::MAX, &mut show)?;
        let (mut positions, mut standings) = (positions.into_iter(), Vec::new());
        for (at, id) in ids.iter().enumerate() {
            progress.show("reading groups", at, ids.len());
            let group = groups[*id].clone();
            let (positions, queues) = match group.is_share {
                true => (Vec::new(), Queue::all(cluster, id, &group, leaders)?),
                false => (positions.next().expect("one for each such group"), Vec::new()),
            };
            standings.push(Self { id: (*id).to_owned(), group, positions, queues });
        }
        Ok(standings)
    }

    /// Returns the total lag and the age in nanoseconds of the oldest unread record. Both are
    /// `None` if the group has no committed offsets.
    pub(super) fn lag(&self) -> (Option<i64>, Option<u64>) {
        let lags = self.positions.iter().filter_map(Position::lag);
        let lags = lags.chain(self.queues.iter().filter_map(Queue::lag));
        let total = lags.map(|lag| lag.max(0)).reduce(i64::saturating_add);
        let ages = self.positions.iter().map(|position| position.age_nanos);
        (total, ages.chain(self.queues.iter().map(|queue| queue.age_nanos)).flatten().max())
    }

    /// Names a partition that the total lag leaves out, because it has no leader. A deleted topic has
    /// no lag.
    pub(super) fn lag_gap(&self, cluster: &mut Cluster) -> Option<String> {
        let positions = self.positions.iter().filter(|it| it.extent.is_none());
        let queues = self.queues.iter().filter(|it| it.extent.is_none());
        let mut unknown = positions.map(|it| &it.partition).chain(queues.map(|it| &it.partition));
        let (topic, index) = unknown.find(|(topic, index)| match cluster.topic(topic, false) {
            Ok(topic) => topic.partitions.iter().any(|info| info.index == *index),
            Err(error) => error.code() != Some(ErrorCode::UnknownTopicOrPartition),
        })?;
        Some(format!(
            "the lag of group {} lacks {topic} partition {index}, which has no leader",
            self.id
        ))
    }

    /// Returns one table row per partition.
    pub(super) fn rows(&self) -> impl Iterator<Item = Vec<(String, Json)>> {
        self.queues.iter().map(|queue| queue.row(&self.group)).chain(self.positions.iter().map(
            |position| {
                let partition = &position.partition;
                let owner =
                    self.group.members.iter().find(|member| member.partitions.contains(partition));
                let offset = |offset: Option<Offset>| Json::from(offset.map(|offset| offset.get()));
                Json::fields([
                    ("topic", Json::text(&partition.0)),
                    ("partition", partition.1.into()),
                    ("committed", offset(position.committed)),
                    ("end", offset(position.extent.map(|(_, end)| end))),
                    ("lag", position.lag().into()),
                    ("lag_seconds", position.age_nanos.map_or(Json::Null, Json::Nanos)),
                    ("member", owner.map_or(Json::Null, |member| Json::text(&member.id))),
                    ("host", owner.map_or(Json::Null, |member| Json::text(&member.host))),
                ])
            },
        ))
    }

    /// Returns a warning, with a remedy, for each committed offset beyond the end of its log.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let beyond = self.positions.iter().filter(|it| it.lag().is_some_and(|lag| lag < 0));
        beyond.filter_map(|position| {
            let (committed, (_, end)) = position.committed.zip(position.extent)?;
            let ((topic, index), id) = (&position.partition, &self.id);
            Some(format!(
                "{topic} partition {index}: group {id} has committed offset {committed}, beyond the \
                 end of the log at {end}; its consumers will follow auto.offset.reset, unless you \
                 choose a place: `millstream groups reset-offsets {id} --topic {topic}:{index} --to \
                 end --execute`"
            ))
        })
    }
}
