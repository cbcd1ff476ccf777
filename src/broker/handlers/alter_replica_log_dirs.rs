//! AlterReplicaLogDirs: moves replicas between log directories (KIP-113).
//!
//! The response is sent when the move is accepted; DescribeLogDirs reports the move's progress. A
//! later request that names another directory changes the target. A request that names the
//! replica's current directory cancels the move.

use std::collections::BTreeMap;

use super::audit_trail::AuditTrail;
use crate::controller::{Answer, Command, PartitionMoves};
use crate::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::error::move_partition_error_code;

/// A request that waits for the controller's result.
#[derive(Debug)]
struct AlterReplicaLogDirs {
    /// The requested topics and partitions, in the same order as the controller's results.
    topics: Vec<(String, Vec<i32>)>,
    audit: AuditTrail,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AlterReplicaLogDirsRequest, "an AlterReplicaLogDirs");
    let mut moves = Vec::new();
    for directory in request.dirs {
        for topic in directory.topics {
            moves.push(PartitionMoves {
                topic: topic.name.to_owned(),
                partitions: topic.partitions.iter().collect(),
                directory: directory.path.to_owned(),
            });
        }
    }
    let topics = moves.iter().map(|it| (it.topic.clone(), it.partitions.clone())).collect();
    let changes = moves.iter().flat_map(|PartitionMoves { topic, partitions, directory }| {
        partitions.iter().map(move |index| format!("began moving {topic}-{index} to {directory}"))
    });
    let audit = AuditTrail::new(ctx, frame, false, changes);
    ctx.command(Command::MovePartitions { moves });
    Handled::wait_for(AlterReplicaLogDirs { topics, audit })
}

impl Pending for AlterReplicaLogDirs {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::Moving);
        self.audit.record(ctx, &results);
        let mut topics = BTreeMap::<&str, Vec<AlterReplicaLogDirPartitionResult>>::new();
        let mut results = results.into_iter();
        for (topic, partitions) in &self.topics {
            let results = partitions.iter().zip(&mut results).map(|(partition_index, result)| {
                let error = result.err().map_or(ErrorCode::None, move_partition_error_code);
                let (partition_index, error_code) = (*partition_index, error.code());
                AlterReplicaLogDirPartitionResult { partition_index, error_code }
            });
            topics.entry(topic).or_default().extend(results);
        }
        let results: Vec<AlterReplicaLogDirTopicResult<'_>> = topics
            .iter()
            .map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult {
                topic_name,
                partitions: Array::new(partitions),
            })
            .collect();
        let results = Array::new(&results);
        ctx.write(&AlterReplicaLogDirsResponse { results, ..Default::default() });
        Step::Responded
    }
}
