//! The output of `cluster recover`: the surviving log, the possible data loss and the next steps.

use super::directory::StoppedNode;
use crate::cli::json::Json;
use crate::cli::{timestamp, units};
use crate::consensus::SurvivingLog;
use crate::metadata::Image;
use crate::types::{ColdSort as _, NodeId};

/// Maximum number of partitions in the text output. The JSON output lists all.
const SHOWN_MAX: usize = 20;
const OLD_VOTERS: &str = "The old voters must stay off: a majority of them would be a second \
    cluster with the same id, and its records would be lost. An old voter exits when it reaches \
    the recovered quorum. It may start again with an empty directory, or after `millstream cluster \
    recover --rejoin`.";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecoveryOutcome {
    Planned,
    Recovered,
    AlreadyRecovered,
    OnlyVoter,
}

pub(super) struct RecoveryReport<'a> {
    pub(super) node: &'a StoppedNode,
    pub(super) log: &'a SurvivingLog,
    pub(super) image: &'a Image,
    pub(super) outcome: RecoveryOutcome,
}

fn ids_json(nodes: &[NodeId]) -> Json {
    Json::list(nodes.iter().map(|node| node.get().into()))
}

fn ids_text(nodes: &[NodeId]) -> String {
    let ids: Vec<i32> = nodes.iter().map(|node| node.get()).collect();
    if ids.is_empty() { "-".to_owned() } else { units::ids(&ids) }
}

impl RecoveryReport<'_> {
    /// Returns the voters. A static quorum's log does not list them, so the registered controllers
    /// are used instead.
    fn voters(&self) -> Vec<NodeId> {
        let voters: Vec<_> = self.log.voters().into_iter().map(|(node, _)| node).collect();
        if voters.is_empty() { self.image.controllers.keys().copied().collect() } else { voters }
    }

    fn partition_count(&self) -> usize {
        self.image.topics().map(|topic| topic.partitions.len()).sum()
    }

    /// Lists the partitions for which the surviving node may lack committed records, user topics
    /// first.
    fn partitions_at_risk(&self, ids: fn(&[NodeId]) -> Json) -> Vec<Json> {
        let mut topics: Vec<_> = self.image.topics().collect();
        topics.cold_sort_by_key(|topic| topic.name.starts_with("__"));
        let states = topics.into_iter().flat_map(|topic| topic.states().map(move |it| (topic, it)));
        let rows = states.filter_map(|(topic, (id, state))| {
            let complete = state.complete_replicas();
            let is_complete = complete.contains(&self.node.id)
                && (self.node.has_flushed || !state.has_open_disk_quorum());
            (self.node.is_restored || !is_complete).then(|| {
                Json::object([
                    ("topic", Json::text(&topic.name)),
                    ("partition", id.partition.get().into()),
                    ("replicas", ids(&state.replicas)),
                    ("in_sync_replicas", ids(&complete)),
                ])
            })
        });
        rows.collect()
    }

    pub(super) fn json(&self) -> Json {
        let (node, log) = (self.node, self.log);
        let is_executed = self.outcome == RecoveryOutcome::Recovered;
        let outcome = match self.outcome {
            RecoveryOutcome::Planned => "planned",
            RecoveryOutcome::Recovered => "recovered",
            RecoveryOutcome::AlreadyRecovered => "already_recovered",
            RecoveryOutcome::OnlyVoter => "only_voter",
        };
        let metadata_log = Json::object([
            ("epoch", log.epoch().into()),
            ("end_offset", log.end().get().into()),
            ("last_timestamp", log.last_timestamp().map(|it| it.get()).into()),
            ("damage", log.damage().map(Json::Text).into()),
        ]);
        let has_old_voters = self.outcome != RecoveryOutcome::OnlyVoter;
        Json::object([
            ("directory", Json::text(&node.root)),
            ("node", node.id.get().into()),
            ("cluster_id", Json::text(node.cluster_id)),
            ("outcome", Json::text(outcome)),
            ("executed", Json::Bool(is_executed)),
            ("voters", ids_json(&self.voters())),
            ("metadata_log", metadata_log),
            ("partitions", self.partition_count().into()),
            ("partitions_at_risk", Json::List(self.partitions_at_risk(ids_json))),
            ("old_log", is_executed.then(|| Json::text(log.copy_path())).into()),
            ("warning", has_old_voters.then(|| Json::text(OLD_VOTERS)).into()),
        ])
    }

    pub(super) fn findings(&self) -> String {
        let (node, log) = (self.node, self.log);
        let time =
            log.last_timestamp().map(|it| format!(", last written {}", timestamp::format(it)));
        let mut text = format!(
            "node          {} in {}\ncluster       {}\nvoters        {}\n\
             metadata log  epoch {}, offset {}{}\n\n",
            node.id,
            node.root,
            node.cluster_id,
            ids_text(&self.voters()),
            log.epoch(),
            log.end(),
            time.unwrap_or_default()
        );
        if matches!(self.outcome, RecoveryOutcome::Planned | RecoveryOutcome::Recovered) {
            text += &self.losses();
        }
        text
    }

    fn losses(&self) -> String {
        let id = self.node.id;
        let mut text = "What may be lost:\n- Metadata that only other nodes have: topics, settings, \
            moves and changes of in-sync replicas after the end of this log. If a replica fell behind \
            after that, and leads now, the records that it lacks are lost too. Compare the logs of \
            all survivors, brokers included.\n"
            .to_owned();
        if let Some(damage) = self.log.damage() {
            text += &format!("- The end of this metadata log, which is damaged: {damage}.\n");
        }
        if self.node.is_restored {
            text += &format!(
                "- Everything after the backup: node {id} is marked as restored, and does not count as in sync.\n"
            );
        }
        let rows = self.partitions_at_risk(|nodes| Json::Text(ids_text(nodes)));
        let (count, all) = (rows.len(), units::count(self.partition_count() as u64, "partition"));
        let Some(table) = Json::list(rows.into_iter().take(SHOWN_MAX)).table() else {
            return format!(
                "{text}- By this log, no records: node {id} was in sync for all of {all}.\n\n"
            );
        };
        text += &format!(
            "- Records of {count} of {all}, for which node {id} was not in sync, or may have \
             crashed before it wrote what other disks had committed. Each is offline until other \
             in-sync replicas return with their data, or until `millstream cluster \
             elect-leaders TOPIC --unclean` lets another replica lead.\n\n{table}"
        );
        if count > SHOWN_MAX {
            text += &format!("and {} more; --json lists all\n", count - SHOWN_MAX);
        }
        text + "\n"
    }

    pub(super) fn conclusion(&self) -> String {
        let id = self.node.id;
        let next = format!(
            "Start node {id} with the controller role, then the surviving brokers, then replacements \
             for the lost nodes with empty directories. Until min.insync.replicas are in sync, a \
             partition refuses acks=all, and may not be readable.\n\n{OLD_VOTERS}\n"
        );
        match self.outcome {
            RecoveryOutcome::Planned => format!(
                "{OLD_VOTERS}\n\nNothing was changed. Add --execute to make node {id} the only voter.\n"
            ),
            RecoveryOutcome::Recovered => format!(
                "Node {id} is now the only voter. A copy of its old metadata log is in {}.\n{next}",
                self.log.copy_path()
            ),
            RecoveryOutcome::AlreadyRecovered => {
                format!("Node {id} is recovered already, so nothing was changed.\n{next}")
            }
            RecoveryOutcome::OnlyVoter => format!(
                "Node {id} is the only voter and needs no recovery, so nothing was changed. Start it.\n"
            ),
        }
    }
}
