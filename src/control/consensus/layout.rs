//! File names in `__cluster_metadata-0`, and the formats of its small files.

use super::log::LogPoint;
use super::voters::ReplicaKey;
use crate::record::crc32c;
use crate::types::{NodeId, Uuid};

pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// The directory of the metadata log within a log directory.
pub const METADATA_DIRECTORY: &str = "__cluster_metadata-0";
pub(super) const METADATA_TOPIC_ID: Uuid = Uuid::from_halves(0, 1);

/// File with the cluster's initial records. Kafka's `storage format` writes it next to the
/// directory of the metadata log.
pub(super) const BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";
pub(super) const ELECTION_FILE: &str = "quorum-state";
/// File with an offset that was committed and synced on this node. If the log ends before that
/// offset, it is damaged, rather than torn by a power cut. The file is outside the metadata
/// directory, so it also reveals if that directory was restored from an old copy.
pub const COMMITTED_FILE: &str = "metadata-committed-offset";
/// File that reserves disk space, to be released for the metadata log when the disk is full.
pub(super) const RESERVE_FILE: &str = "reserve";
/// Marker file that exists while this node may lack records that it has acknowledged.
pub(super) const REPAIR_FILE: &str = "needs-repair";
/// Marker file that exists once this node has been a voter.
pub(super) const VOTER_FILE: &str = "was-voter";
/// Marker file that exists once another quorum has called this node, the only voter of its own.
pub(super) const EXPECTED_FILE: &str = "expected-by-another-quorum";
/// Empty file that keeps Kafka from opening the metadata log. Kafka reads an offset from the name of
/// each producer snapshot before it loads a segment, and exits with this name in its message.
pub const KAFKA_BARRIER_FILE: &str = "run-millstream-migrate-export-before-kafka.snapshot";
pub(super) const PARTIAL_SUFFIX: &str = ".part";
pub(super) const DAMAGED_SUFFIX: &str = ".damaged";

/// Maximum size of a segment or snapshot: Kafka uses 32-bit file positions.
pub(super) const FILE_BYTES_MAX: u64 = i32::MAX as u64;

pub(super) fn is_metadata_partition(topic: &str, partition: i32) -> bool {
    topic == METADATA_TOPIC && partition == 0
}

pub(super) fn segment_name(base: i64) -> String {
    format!("{base:020}.log")
}

pub(super) fn snapshot_name(id: LogPoint) -> String {
    format!("{:020}-{:010}.checkpoint", id.end, id.epoch)
}

pub(super) fn parse_segment_name(name: &str) -> Option<i64> {
    let base = name.strip_suffix(".log")?.parse().ok()?;
    (base >= 0 && segment_name(base) == name).then_some(base)
}

pub(super) fn parse_snapshot_name(name: &str) -> Option<LogPoint> {
    let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    let id = LogPoint { epoch: epoch.parse().ok()?, end: end.parse().ok()? };
    (id.epoch >= 0 && snapshot_name(id) == name).then_some(id)
}

/// Whether startup should delete this file: an unfinished file, or one of Kafka's indexes.
/// Millstream does not update those indexes, and Kafka rebuilds them if they are missing.
pub(super) fn is_leftover(name: &str) -> bool {
    let endings = [PARTIAL_SUFFIX, ".deleted", "index", ".snapshot", "leader-epoch-checkpoint"];
    name != KAFKA_BARRIER_FILE && endings.iter().any(|ending| name.ends_with(ending))
}

pub(super) fn encode_committed(offset: i64) -> Vec<u8> {
    format!("{offset:020} {:08x}\n", crc32c(&offset.to_be_bytes())).into_bytes()
}

/// Parses the file `metadata-committed-offset`, or returns `None` if it is invalid. The file is
/// overwritten in place, so it may hold anything after a power cut.
pub(super) fn decode_committed(bytes: &[u8]) -> Option<i64> {
    let offset = str::from_utf8(bytes.get(..20)?).ok()?.parse().ok()?;
    (encode_committed(offset) == bytes).then_some(offset)
}

/// The content of `quorum-state`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct ElectionState {
    pub(super) epoch: i32,
    /// The node elected in this epoch. It may have resigned or died since.
    pub(super) leader: Option<NodeId>,
    pub(super) voted: Option<ReplicaKey>,
}

impl ElectionState {
    pub(super) fn new(epoch: i32) -> Self {
        Self { epoch, leader: None, voted: None }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let voted = self.voted.unwrap_or(ReplicaKey::new(-1, Uuid::ZERO));
        let (leader, epoch) = (self.leader.map_or(-1, NodeId::get), self.epoch);
        let ReplicaKey { node, directory } = voted;
        let text = format!(
            "{{\"leaderId\":{leader},\"leaderEpoch\":{epoch},\"votedId\":{node},\
             \"votedDirectoryId\":\"{directory}\",\"data_version\":1}}"
        );
        text.into_bytes()
    }

    /// Encodes format version 0, the only one that Kafka 3.7 reads. The list of voters stays empty:
    /// Kafka then takes them from its settings.
    pub(super) fn encode_static(self) -> Vec<u8> {
        let (leader, epoch) = (self.leader.map_or(-1, NodeId::get), self.epoch);
        let voted = self.voted.map_or(-1, |key| key.node.get());
        let text = format!(
            "{{\"clusterId\":\"\",\"leaderId\":{leader},\"leaderEpoch\":{epoch},\"votedId\":{voted},\
             \"appliedOffset\":0,\"currentVoters\":[],\"data_version\":0}}"
        );
        text.into_bytes()
    }

    /// Parses `quorum-state` in format version 1, or in version 0, which static quorums use.
    /// Splitting at commas is enough: the JSON values read here are numbers and ids, which contain
    /// no comma or escape.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let members = str::from_utf8(bytes).ok()?.trim().strip_prefix('{')?.strip_suffix('}')?;
        let value = |name: &str| {
            let mut members = members.split(',').filter_map(|member| member.split_once(':'));
            let (_, value) = members.find(|(key, _)| key.trim().trim_matches('"') == name)?;
            Some(value.trim().trim_matches('"'))
        };
        let number = |name: &str| value(name)?.parse::<i32>().ok();
        let directory = match number("data_version")? {
            0 => Uuid::ZERO,
            1 => value("votedDirectoryId")?.parse().ok()?,
            _ => return None,
        };
        let (leader, voted) = (number("leaderId")?, number("votedId")?);
        Some(Self {
            epoch: number("leaderEpoch").filter(|epoch| *epoch >= 0)?,
            leader: (leader >= 0).then_some(NodeId::new(leader)),
            voted: (voted >= 0).then_some(ReplicaKey::new(voted, directory)),
        })
    }
}
