//! Each replica that may be elected has all committed records: on its disk, or in memory with
//! `ack.durability=memory`. A record is committed once the high watermark of any replica has passed
//! it.
//!
//! While the disk quorum is open they may have them in memory too, and a majority of its members have
//! them on disk.

use std::collections::BTreeMap;

use crate::partition::Partition;
use crate::types::{LeaderEpoch, NodeId, Offset, TopicPartition};

/// Where a replica must hold the committed records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Holding {
    Disk,
    Memory,
}

impl Holding {
    pub(crate) fn end_of(self, replica: &Partition) -> Offset {
        match self {
            Self::Disk => replica.durable_end().offset,
            Self::Memory => replica.end().offset,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct CommittedEnd {
    offset: Offset,
    /// The leader epoch of the last committed record.
    epoch: Option<LeaderEpoch>,
    witness: NodeId,
    /// Whether the witness has committed records since the last unclean election, as the leader.
    is_witness_current: bool,
    /// The epoch of the last unclean election, and the offset below which all replicas still agree.
    unclean: Option<(LeaderEpoch, Offset)>,
}

#[derive(Debug, Default)]
pub(crate) struct CommittedEnds(BTreeMap<TopicPartition, CommittedEnd>);

/// The leader epoch of the record before `end`; `None` if that record is deleted or may have been
/// compacted.
fn epoch_before(replica: &Partition, end: Offset) -> Option<LeaderEpoch> {
    let is_kept = end > replica.log.start_offset().max(replica.first_dirty_offset);
    is_kept.then(|| replica.epochs.epoch_at(Offset::new(end.get() - 1))).flatten()
}

impl CommittedEnds {
    pub(crate) fn end(&self, id: TopicPartition) -> Offset {
        self.0.get(&id).map_or(Offset::ZERO, |end| end.offset)
    }

    /// Records a replica's high watermark. Returns whether it is the highest so far.
    pub(crate) fn note(&mut self, witness: NodeId, replica: &Partition) -> bool {
        let (known, offset) =
            (self.0.entry(replica.id).or_default(), replica.high_watermark().offset);
        // A leader can commit records and become a follower within one turn.
        let has_led = replica.is_leader() || known.is_witness_current && known.witness == witness;
        let is_current = |(since, _)| has_led && replica.leader_epoch >= since;
        let has_risen = offset > known.offset && known.unclean.is_none_or(is_current);
        if has_risen {
            let epoch = epoch_before(replica, offset);
            *known = CommittedEnd { offset, epoch, witness, is_witness_current: true, ..*known };
        }
        has_risen
    }

    /// Records an unclean election. Returns the offset below which it cannot have lost a record.
    pub(crate) fn elected_uncleanly(
        &mut self,
        id: TopicPartition,
        epoch: LeaderEpoch,
        leader: Option<&Partition>,
    ) -> Offset {
        let known = self.0.entry(id).or_default();
        let kept = leader.map_or(Offset::ZERO, |leader| leader.high_watermark().offset);
        let kept = known.unclean.map_or(kept, |(_, agreed)| agreed.min(kept));
        *known = CommittedEnd { unclean: Some((epoch, kept)), ..CommittedEnd::default() };
        kept
    }

    /// Records that the leader of `epoch` may lack the committed records from `offset` on.
    pub(crate) fn lose_from(&mut self, id: TopicPartition, epoch: LeaderEpoch, offset: Offset) {
        let known = self.0.entry(id).or_default();
        let (witness, unclean) = (known.witness, Some((epoch, offset)));
        *known = CommittedEnd { offset, witness, unclean, ..CommittedEnd::default() };
    }

    /// `running` has the members whose disks can be seen. The others may have all records.
    pub(crate) fn check_disk_quorum<'a>(
        &self,
        id: TopicPartition,
        members: usize,
        running: impl Iterator<Item = Option<&'a Partition>>,
    ) -> Result<(), String> {
        let lacking = running.filter(|it| self.check(id, *it, Holding::Disk).is_err()).count();
        if lacking > 0 && 2 * lacking >= members {
            return Err(format!(
                "{lacking} of {members} disks lack some of the {} committed offsets",
                self.end(id)
            ));
        }
        Ok(())
    }

    pub(crate) fn check(
        &self,
        id: TopicPartition,
        replica: Option<&Partition>,
        holding: Holding,
    ) -> Result<(), String> {
        let Some(CommittedEnd { offset, epoch, witness, .. }) = self.0.get(&id) else {
            return Ok(());
        };
        let held = replica.map_or(Offset::ZERO, |replica| holding.end_of(replica));
        if held < *offset {
            return Err(format!(
                "has {held} of the {offset} offsets that node {witness} committed"
            ));
        }
        match (replica.and_then(|replica| epoch_before(replica, *offset)), *epoch) {
            (Some(own), Some(epoch)) if own != epoch => Err(format!(
                "its record before {offset} has epoch {own}, and node {witness} committed one of {epoch}"
            )),
            _ => Ok(()),
        }
    }
}
