//! The batches of the metadata log and of its snapshots (KIP-630), with their control records.

use super::log::LogPoint;
use super::voters::{QuorumVoter, ReplicaKey, VoterSet, owned_endpoints, wire_endpoints};
use crate::protocol::messages::raft_records::{
    ElectionVoter, Endpoint, KRaftVersionFeature, KRaftVersionRecord, LeaderChangeMessage,
    SnapshotFooterRecord, SnapshotHeaderRecord, Voter, VotersRecord,
};
use crate::protocol::{Array, Message, Writer};
use crate::record::{
    Batch, BatchBuilder, BatchOptions, Batches, ControlKind, NewRecord, SECTION_BYTES_MAX,
};
use crate::types::{LeaderEpoch, NodeId, Offset, Timestamp};

/// Target size of a snapshot's batches, well below the 8 MiB that Kafka reads at a time.
const SNAPSHOT_BATCH_BYTES: usize = 1 << 20;

pub(super) type ControlRecord = (ControlKind, Vec<u8>);

fn control<'a>(kind: ControlKind, value: &impl Message<'a>) -> ControlRecord {
    let mut writer = Writer::new();
    value.encode(0, &mut writer).expect("endpoints have bounded lengths");
    (kind, writer.into_bytes())
}

pub(super) fn leader_change(
    leader: NodeId,
    voters: &[NodeId],
    granted: &[NodeId],
) -> ControlRecord {
    let voter = |node: &NodeId| ElectionVoter { voter_id: node.get(), ..ElectionVoter::default() };
    let [voters, granted] = [voters, granted].map(|ids| ids.iter().map(voter).collect::<Vec<_>>());
    let record = LeaderChangeMessage {
        version: 0,
        leader_id: leader.get(),
        voters: Array::new(&voters),
        granting_voters: Array::new(&granted),
    };
    control(ControlKind::LeaderChange, &record)
}

/// The record that precedes the first set of voters in a log or a snapshot.
pub(super) fn kraft_version_record() -> ControlRecord {
    control(ControlKind::KraftVersion, &KRaftVersionRecord { version: 0, k_raft_version: 1 })
}

pub(super) fn voters_record(voters: &VoterSet) -> ControlRecord {
    let endpoints: Vec<_> =
        voters.iter().map(|voter| wire_endpoints!(Endpoint, voter.endpoints)).collect();
    let voters: Vec<_> = (voters.iter().zip(&endpoints))
        .map(|(voter, endpoints)| Voter {
            voter_id: voter.key.node.get(),
            voter_directory_id: voter.key.directory,
            endpoints: Array::new(endpoints),
            k_raft_version_feature: KRaftVersionFeature {
                min_supported_version: voter.kraft_versions.0,
                max_supported_version: voter.kraft_versions.1,
            },
        })
        .collect();
    control(ControlKind::KraftVoters, &VotersRecord { version: 0, voters: Array::new(&voters) })
}

fn decode_voters(value: &[u8]) -> Option<VoterSet> {
    let record = VotersRecord::decode(value, 0).ok()?;
    let voters = VoterSet::new(record.voters.iter().map(|voter| {
        let versions = voter.k_raft_version_feature;
        QuorumVoter {
            key: ReplicaKey::new(voter.voter_id, voter.voter_directory_id),
            endpoints: owned_endpoints!(voter.endpoints),
            kraft_versions: (versions.min_supported_version, versions.max_supported_version),
        }
    }));
    (!voters.is_empty()).then_some(voters)
}

/// Writes batches of one epoch with consecutive offsets.
pub(super) struct BatchSequence {
    next: LogPoint,
    timestamp: Timestamp,
    pub(super) bytes: Vec<u8>,
}

impl BatchSequence {
    pub(super) fn new(next: LogPoint, timestamp: Timestamp) -> Self {
        Self { next, timestamp, bytes: Vec::new() }
    }

    pub(super) fn data(self, values: &[Vec<u8>]) -> Self {
        self.batch(false, values.iter().map(|value| (None, value)))
    }

    pub(super) fn control(self, records: &[ControlRecord]) -> Self {
        self.batch(true, records.iter().map(|(kind, value)| (Some(kind.key()), value)))
    }

    fn batch<'a>(
        mut self,
        control: bool,
        records: impl Iterator<Item = (Option<[u8; 4]>, &'a Vec<u8>)>,
    ) -> Self {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset::new(self.next.end),
            leader_epoch: LeaderEpoch::new(self.next.epoch),
            control,
            ..BatchOptions::default()
        });
        for (key, value) in records {
            let (key, timestamp) = (key.as_ref().map(|key| &key[..]), self.timestamp);
            let record = NewRecord { timestamp, key, value: Some(value), headers: &[] };
            builder.append(&record).expect("metadata batches stay below 2 GiB");
        }
        let header = builder.finish(&mut self.bytes).expect("metadata batches stay below 2 GiB");
        self.next.end = header.next_offset().get();
        self
    }
}

/// Calls `visit` for each record with its value and, for a control record, its kind. Returns `None`
/// if the batch is malformed or `visit` returns `None`.
fn visit_records(
    batch: &Batch<'_>,
    mut visit: impl FnMut(Option<ControlKind>, &[u8]) -> Option<()>,
) -> Option<()> {
    let (mut scratch, is_control) = (Vec::new(), batch.header().attributes.is_control());
    for record in batch.records(SECTION_BYTES_MAX, &mut scratch).ok()? {
        let record = record.ok()?;
        let kind = if is_control { Some(ControlKind::from_key(record.key?)?) } else { None };
        visit(kind, record.value?)?;
    }
    Some(())
}

/// The information that the quorum needs from a batch's control records.
#[derive(Default)]
pub(super) struct BatchControls {
    pub(super) voters: Option<VoterSet>,
    has_footer: bool,
}

/// Validates a batch from a peer or from disk. Returns `None` if it is damaged.
pub(super) fn inspect(batch: &Batch<'_>) -> Option<BatchControls> {
    if !batch.checksum_holds() || batch.header().last_offset_delta < 0 {
        return None;
    }
    let mut controls = BatchControls::default();
    visit_records(batch, |kind, value| {
        match kind {
            Some(ControlKind::KraftVoters) => controls.voters = Some(decode_voters(value)?),
            Some(ControlKind::SnapshotFooter) => controls.has_footer = true,
            _ => {}
        }
        Some(())
    })?;
    Some(controls)
}

/// Appends the values of the data records of a batch that has passed [`inspect`].
pub(super) fn collect_values(batch: &Batch<'_>, values: &mut Vec<Vec<u8>>) {
    let visited = visit_records(batch, |kind, value| {
        values.extend(kind.is_none().then(|| value.to_vec()));
        Some(())
    });
    visited.expect("the batch was inspected");
}

#[derive(Debug, Default)]
pub(super) struct SnapshotContent {
    /// The voter set. `None` in a static quorum, whose voters come from the settings.
    pub(super) voters: Option<VoterSet>,
    pub(super) records: Vec<Vec<u8>>,
}

impl SnapshotContent {
    /// Encodes the snapshot file. `timestamp` is the time of the last batch that the snapshot
    /// covers.
    pub(super) fn encode(&self, epoch: i32, timestamp: Timestamp) -> Vec<u8> {
        let header =
            SnapshotHeaderRecord { version: 0, last_contained_log_timestamp: timestamp.get() };
        let mut first = vec![control(ControlKind::SnapshotHeader, &header)];
        if let Some(voters) = &self.voters {
            first.extend([kraft_version_record(), voters_record(voters)]);
        }
        let mut out = BatchSequence::new(LogPoint { epoch, end: 0 }, timestamp).control(&first);
        let (mut start, mut bytes) = (0, 0);
        for (index, record) in self.records.iter().enumerate() {
            bytes += record.len();
            if bytes >= SNAPSHOT_BATCH_BYTES || index + 1 == self.records.len() {
                out = out.data(&self.records[start..=index]);
                (start, bytes) = (index + 1, 0);
            }
        }
        let footer = control(ControlKind::SnapshotFooter, &SnapshotFooterRecord { version: 0 });
        out.control(&[footer]).bytes
    }

    /// Decodes a snapshot file. Returns `None` if it is damaged or incomplete.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut content, mut batches) = (Self::default(), Batches::new(bytes));
        let (mut next, mut has_footer) = (Offset::ZERO, false);
        for batch in &mut batches {
            let controls = inspect(&batch).filter(|_| batch.header().base_offset == next)?;
            (next, has_footer) = (batch.header().next_offset(), controls.has_footer);
            content.voters = controls.voters.or(content.voters);
            collect_values(&batch, &mut content.records);
        }
        (has_footer && batches.position() == bytes.len()).then_some(content)
    }
}
