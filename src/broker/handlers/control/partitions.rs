//! AlterPartition and AssignReplicasToDirs: brokers report changes of their replicas.

use super::InOffice;
use crate::calls::arrays::next_array;
use crate::calls::mirror_changes;
use crate::controller::{
    ActiveController, Answer, BucketSwap, Command, ControlError, InSyncProposal, PartitionUsage,
    ReplicaLog, UsageReport,
};
use crate::metadata::DiskQuorumChange;
use crate::protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, MirrorItemRefusal, PartitionData,
    PartitionResult, ReportedLog, ShardUsage, TopicResult,
};
use crate::protocol::messages::assign_replicas_to_dirs::{
    self as assign, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::control_error::error_code;
use crate::types::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicPartition, Uuid,
};

/// A reason may quote a name from the source, and must fit a string of the response.
const REASON_BYTES_MAX: usize = 1000;

/// Returns the controller if the sender is registered with this epoch.
fn for_sender(controller: InOffice<'_>, broker: NodeId, epoch: i64) -> InOffice<'_> {
    let controller = controller?;
    controller.check_epoch(broker, BrokerEpoch::new(epoch))?;
    Ok(controller)
}

pub(crate) fn alter(ctx: &mut Context<'_>, frame: &Frame<'_>, controller: InOffice<'_>) -> Handled {
    let request = decode!(frame, AlterPartitionRequest, "an AlterPartition");
    let leader = NodeId::new(request.broker_id);
    let controller = for_sender(controller, leader, request.broker_epoch);
    let response =
        AlterPartitionResponse { error_code: error_code(&controller), ..Default::default() };
    let Ok(controller) = controller else { return ctx.respond(&response) };
    if !request.millstream_mirror.is_empty() {
        return change_mirrors(ctx, controller, &request);
    }
    for usage in request.millstream_usage {
        controller.take_usage(ctx.now.instant, leader, &usage_report(&usage));
    }
    for it in request.millstream_logs {
        let partition = PartitionIndex::new(it.partition_index);
        let id = TopicPartition { topic: it.topic_id, partition };
        controller.take_log(id, leader, LeaderEpoch::new(it.leader_epoch), replica_log(&it));
    }
    for it in request.millstream_bucket {
        let (name, value) = (it.name.to_owned(), it.value.to_owned());
        let expected = it.expected.map(str::to_owned);
        controller.swap_bucket_setting(leader, &BucketSwap { name, expected, value });
    }
    let mut decided = Vec::new();
    for topic in request.topics {
        let partitions = topic.partitions.iter();
        decided.extend(partitions.map(|it| alter_one(controller, leader, topic.topic_id, &it)));
    }
    let results = decided.iter().map(|(it, [isr, disks])| PartitionResult {
        isr: Array::new(isr),
        millstream_disk_quorum: Array::new(disks),
        ..*it
    });
    let results: Vec<_> = results.collect();
    let mut rest = &results[..];
    let topics = request.topics.iter().map(|topic| TopicResult {
        topic_id: topic.topic_id,
        partitions: next_array(&mut rest, topic.partitions.len()),
    });
    let topics: Vec<_> = topics.collect();
    ctx.respond(&AlterPartitionResponse { topics: Array::new(&topics), ..response })
}

fn change_mirrors(
    ctx: &mut Context<'_>,
    controller: &mut ActiveController,
    request: &AlterPartitionRequest<'_>,
) -> Handled {
    let changes = request.millstream_mirror.iter().map(|it| mirror_changes::change_of(&it));
    let Some(changes) = changes.collect() else {
        let error_code = ErrorCode::InvalidRequest.code();
        return ctx.respond(&AlterPartitionResponse { error_code, ..Default::default() });
    };
    let command = Command::ChangeMirrors { sender: NodeId::new(request.broker_id), changes };
    let answer = controller.command(&ctx.view.settings, &command);
    let refusals = answer_of!(answer, Answer::MirrorsChanged);
    let items = Vec::from_iter(refusals.iter().map(|(index, reason)| MirrorItemRefusal {
        index: *index as i32,
        reason: &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)],
    }));
    ctx.respond(&AlterPartitionResponse {
        millstream_refusals: Array::new(&items),
        ..Default::default()
    })
}

fn replica_log(reported: &ReportedLog<'_>) -> ReplicaLog {
    let epochs = reported.epochs.iter();
    let epochs = epochs.map(|it| (LeaderEpoch::new(it.leader_epoch), Offset::new(it.start_offset)));
    ReplicaLog {
        start: Offset::new(reported.log_start_offset),
        end: Offset::new(reported.log_end_offset),
        high_watermark: Offset::new(reported.high_watermark),
        epochs: epochs.collect(),
        was_in_sync: reported.was_in_sync,
    }
}

fn usage_report(usage: &ShardUsage<'_>) -> UsageReport {
    let bytes = |count: i64| u64::try_from(count).ok();
    let partitions = usage.led.iter().map(|it| PartitionUsage {
        id: TopicPartition {
            topic: it.topic_id,
            partition: PartitionIndex::new(it.partition_index),
        },
        size_bytes: bytes(it.size_bytes).unwrap_or(0),
        appended_bytes: bytes(it.appended_bytes).unwrap_or(0),
    });
    let disk = bytes(usage.free_bytes).zip(bytes(usage.total_bytes));
    UsageReport { disk, partitions: partitions.collect() }
}

/// Applies one partition's change. Returns the partition's result without its lists, and the
/// in-sync replicas and the disk quorum for the caller to put there.
fn alter_one(
    controller: &mut ActiveController,
    leader: NodeId,
    topic: Uuid,
    asked: &PartitionData<'_>,
) -> (PartitionResult<'static>, [Vec<i32>; 2]) {
    let with_epochs = asked.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
    let members = asked.new_isr.iter().map(|id| (id, -1)).chain(with_epochs);
    let proposal = InSyncProposal {
        leader,
        leader_epoch: LeaderEpoch::new(asked.leader_epoch),
        partition_epoch: asked.partition_epoch,
        members: members.map(|(id, epoch)| (NodeId::new(id), BrokerEpoch::new(epoch))).collect(),
        is_recovering: asked.leader_recovery_state == 1,
        disk_quorum: DiskQuorumChange::from_code(asked.millstream_disk_quorum)
            .unwrap_or(DiskQuorumChange::Keep),
    };
    let partition_index = asked.partition_index;
    let id = TopicPartition { topic, partition: PartitionIndex::new(partition_index) };
    let altered = match asked.leader_recovery_state {
        0 | 1 => controller.alter_in_sync(id, &proposal),
        _ => Err(ControlError::InvalidRequest("there is no such recovery state")),
    };
    let result =
        PartitionResult { partition_index, error_code: error_code(&altered), ..Default::default() };
    let state = match altered {
        Ok(state) => state,
        // The sender may be unable to store the metadata that names its successor.
        Err(ControlError::NewLeaderElected) => {
            controller.head().partition(id).expect("it has just changed")
        }
        Err(_) => return (result, Default::default()),
    };
    let result = PartitionResult {
        leader_id: state.leader.get(),
        leader_epoch: state.leader_epoch.get(),
        leader_recovery_state: state.is_recovering.into(),
        partition_epoch: state.partition_epoch,
        ..result
    };
    let lists = [&state.in_sync_replicas, &state.disk_quorum];
    (result, lists.map(|list| list.iter().map(|replica| replica.get()).collect()))
}

pub(crate) fn assign_directories(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let request = decode!(frame, AssignReplicasToDirsRequest, "an AssignReplicasToDirs");
    let broker = NodeId::new(request.broker_id);
    let controller = for_sender(controller, broker, request.broker_epoch);
    let response =
        AssignReplicasToDirsResponse { error_code: error_code(&controller), ..Default::default() };
    let Ok(controller) = controller else { return ctx.respond(&response) };
    let mut results = Vec::new();
    for directory in request.directories {
        for topic in directory.topics {
            for assign::PartitionData { partition_index } in topic.partitions {
                let partition = PartitionIndex::new(partition_index);
                let id = TopicPartition { topic: topic.topic_id, partition };
                let error_code = error_code(&controller.assign_directory(id, broker, directory.id));
                results.push(assign::PartitionResult { partition_index, error_code });
            }
        }
    }
    let mut rest = &results[..];
    let topics = request.directories.iter().flat_map(|directory| directory.topics);
    let topics = topics.map(|topic| assign::TopicResult {
        topic_id: topic.topic_id,
        partitions: next_array(&mut rest, topic.partitions.len()),
    });
    let topics: Vec<_> = topics.collect();
    let mut rest = &topics[..];
    let directories = request.directories.iter().map(|directory| assign::DirectoryResult {
        id: directory.id,
        topics: next_array(&mut rest, directory.topics.len()),
    });
    let directories: Vec<_> = directories.collect();
    let directories = Array::new(&directories);
    ctx.respond(&AssignReplicasToDirsResponse { directories, ..response })
}
