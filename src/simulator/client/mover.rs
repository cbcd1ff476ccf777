//! A client that moves partitions between the log directories of the broker.

use core::ops::Range;

use super::periodic::Chore;
use super::scripted::{ResponseFrame, Round};
use super::{TOPICS, View};
use crate::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use crate::protocol::{Array, ErrorCode};

const VERSION: i16 = 2;
/// Upper bound on the partitions of any topic in a run.
const PARTITIONS_MAX: u64 = 4;

#[derive(Debug)]
pub(crate) struct Mover {
    directories: Vec<String>,
}

impl Mover {
    pub(crate) fn new(directories: Vec<String>) -> Self {
        Self { directories }
    }
}

impl Chore for Mover {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        let name = TOPICS[view.prng.below(TOPICS.len() as u64) as usize];
        let path = &self.directories[view.prng.below(self.directories.len() as u64) as usize];
        let partitions = [view.prng.below(PARTITIONS_MAX) as i32];
        let topics = [AlterReplicaLogDirTopic { name, partitions: Array::new(&partitions) }];
        let dirs = [AlterReplicaLogDir { path, topics: Array::new(&topics) }];
        let request = AlterReplicaLogDirsRequest { dirs: Array::new(&dirs) };
        round.send(VERSION, &request);
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let response: AlterReplicaLogDirsResponse<'_> = frame.decode()?;
        let topic = response.results.iter().next().ok_or("no topic in a response")?;
        let result = topic.partitions.iter().next().ok_or("no partition in a response")?;
        match ErrorCode::from_code(result.error_code) {
            Some(
                ErrorCode::None | ErrorCode::UnknownTopicOrPartition | ErrorCode::KafkaStorageError,
            ) => Ok(()),
            Some(ErrorCode::ReplicaNotAvailable) if view.model.cluster.is_some() => Ok(()),
            other => Err(format!("AlterReplicaLogDirs got {other:?}")),
        }
    }

    fn rest_nanos(&self) -> Range<u64> {
        // Short, so that the next move sometimes starts before the previous one has finished.
        1_000_000..26_000_000
    }
}
