//! A client that moves partitions between the log directories of the broker.

use super::{Stream, TOPICS, View, Wants, response};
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
    stream: Option<Stream>,
    asked: Option<i32>,
}

impl Mover {
    pub(crate) fn new(directories: Vec<String>) -> Self {
        Self { directories, stream: None, asked: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.asked.is_none()
    }

    pub(super) fn connected(&mut self, view: &mut View<'_>) -> Wants {
        self.stream = Some(Stream::new(view.now));
        Wants { wake_after: Some(1_000_000), ..Wants::default() }
    }

    pub(super) fn disconnected(&mut self) {
        self.stream = None;
        self.asked = None;
    }

    pub(super) fn received(&mut self, view: &mut View<'_>, bytes: &[u8]) -> Wants {
        let Some(stream) = &mut self.stream else { return Wants::default() };
        stream.receive(view.now, bytes);
        while let Some(frame) = self.stream.as_mut().and_then(Stream::frame) {
            if let Err(violation) = self.response(view, &frame) {
                view.model.violated(violation);
            }
        }
        // Keep the delay short, so that the next move sometimes starts before the previous one has
        // finished.
        Wants { wake_after: Some(1_000_000 + view.prng.below(25_000_000)), ..Wants::default() }
    }

    fn response(&mut self, view: &View<'_>, frame: &[u8]) -> Result<(), String> {
        let correlation = self.asked.take().ok_or("a response to no request")?;
        let response: AlterReplicaLogDirsResponse<'_> = response(frame, VERSION, correlation)?;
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

    pub(super) fn woken(&mut self, view: &mut View<'_>) -> Wants {
        let mut wants = Wants { wake_after: Some(20_000_000), ..Wants::default() };
        let Some(stream) = &mut self.stream else { return Wants::default() };
        if self.asked.is_some() {
            wants.disconnect = stream.is_silent(view.now);
            return wants;
        }
        if view.winding_down {
            return wants;
        }
        let name = TOPICS[view.prng.below(TOPICS.len() as u64) as usize];
        let path = &self.directories[view.prng.below(self.directories.len() as u64) as usize];
        let partitions = [view.prng.below(PARTITIONS_MAX) as i32];
        let topics = [AlterReplicaLogDirTopic { name, partitions: Array::new(&partitions) }];
        let dirs = [AlterReplicaLogDir { path, topics: Array::new(&topics) }];
        let request = AlterReplicaLogDirsRequest { dirs: Array::new(&dirs) };
        self.asked = Some(stream.send(&mut wants, VERSION, &request));
        wants
    }
}
