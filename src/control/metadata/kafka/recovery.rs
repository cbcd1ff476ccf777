//! Builds the metadata with which a cluster continues after it has lost the majority of its
//! controllers.

use crate::metadata::{ELIGIBLE_LEADERS_VERSION, Image, NO_LEADER, PartitionState};
use crate::types::{LeaderEpoch, NodeId, ProducerId};

/// The amount by which a quorum recovery raises leader and partition epochs. It must exceed any
/// epoch increase in the lost metadata, because replicas and clients ignore a leader whose epoch is
/// lower than one they have seen.
const EPOCH_LEAP: i32 = 1 << 20;
/// The number of producer ids that a quorum recovery skips, so that no id allocated in the lost
/// metadata is handed out again.
const PRODUCER_ID_LEAP: i64 = 1 << 32;

impl PartitionState {
    /// The replicas that have all committed records, assuming that this state is current.
    pub fn complete_replicas(&self) -> Vec<NodeId> {
        let is_complete = |replica: &NodeId| {
            self.in_sync_replicas.contains(replica) || self.eligible_leaders.contains(replica)
        };
        self.replicas.iter().copied().filter(is_complete).collect()
    }

    /// Leaves the partition without a leader until a replica with all committed records returns
    /// with its disk. The lost nodes must not stay in the ISR: they would be fenced last, remain as
    /// the only candidates, and later be elected with empty disks.
    fn await_survivors(&mut self, survivor: NodeId, tracks_eligible: bool) {
        let mut complete = self.complete_replicas();
        let fallbacks = self.last_known_eligible.iter().chain(&complete);
        let mut known = [survivor, self.leader].into_iter().filter(|it| complete.contains(it));
        let last = Vec::from_iter(known.next().or(fallbacks.copied().next()));
        if tracks_eligible {
            complete.sort_unstable();
            (self.eligible_leaders, self.last_known_eligible) = (complete, last);
            self.in_sync_replicas.clear();
        } else {
            self.in_sync_replicas = last;
        }
        self.leader = NO_LEADER;
        self.leader_epoch = LeaderEpoch::new(self.leader_epoch.get().saturating_add(EPOCH_LEAP));
        self.partition_epoch = self.partition_epoch.saturating_add(EPOCH_LEAP);
    }
}

impl Image {
    /// Returns the records of the first snapshot after the quorum is recovered from the node
    /// `survivor`. All brokers are fenced, and no partition has a leader.
    pub fn recovery_records(&self, survivor: NodeId) -> Vec<Vec<u8>> {
        let mut image = self.clone();
        let tracks_eligible = self.feature_level(ELIGIBLE_LEADERS_VERSION) > 0;
        for broker in image.brokers.values_mut() {
            broker.is_fenced = true;
        }
        for (id, _) in self.topics().flat_map(|topic| topic.states()) {
            let state = image.partition_mut(id).expect("the copy has the same partitions");
            state.await_survivors(survivor, tracks_eligible);
            // A replica may have fallen behind after the end of the surviving metadata.
            state.doubt_all_replicas();
        }
        let next = self.next_producer_id.get().saturating_add(PRODUCER_ID_LEAP);
        image.next_producer_id = ProducerId::new(next);
        image.forget_producer_jumps();
        image.kafka_records()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Loader, METADATA_VERSION};
    use crate::types::{Offset, Uuid};

    fn nodes(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    #[test]
    fn all_other_replicas_are_witnesses_after_a_recovery() {
        let (mut image, id) = Image::with_one_partition();
        image.features.insert(METADATA_VERSION.to_owned(), 30);
        image.features.insert(ELIGIBLE_LEADERS_VERSION.to_owned(), 1);
        let state = image.partition_mut(id).unwrap();
        (state.replicas, state.in_sync_replicas) = (nodes(&[1, 2, 3]), nodes(&[1, 2, 3]));
        state.directories = vec![Uuid::ZERO; 3];
        let mut loader = Loader::new(Uuid::ZERO);
        loader.apply(Offset::new(1), 1, &image.recovery_records(NodeId::new(2))).unwrap();
        assert_eq!(loader.image().partition(id).unwrap().witnesses(), nodes(&[1, 3]));
    }

    #[test]
    fn partitions_wait_for_a_complete_replica_and_prefer_the_survivor() {
        // Each case: in-sync and eligible replicas before; eligible and last known ones after.
        let cases: [[&[i32]; 4]; 4] = [
            [&[1, 2, 3], &[], &[1, 2, 3], &[3]],
            [&[2], &[3], &[2, 3], &[3]],
            [&[1, 2], &[], &[1, 2], &[2]],
            [&[], &[1], &[1], &[1]],
        ];
        for [in_sync, eligible, complete, last] in cases {
            let before = PartitionState {
                replicas: nodes(&[2, 3, 1]),
                in_sync_replicas: nodes(in_sync),
                eligible_leaders: nodes(eligible),
                leader: if in_sync.is_empty() { NO_LEADER } else { NodeId::new(2) },
                ..PartitionState::default()
            };
            let (mut state, mut without_eligible) = (before.clone(), before.clone());
            state.await_survivors(NodeId::new(3), true);
            assert_eq!((state.leader, state.in_sync_replicas), (NO_LEADER, Vec::new()));
            assert_eq!(state.eligible_leaders, nodes(complete));
            assert_eq!(state.last_known_eligible, nodes(last));
            assert!(state.leader_epoch.get() > before.leader_epoch.get() + 1000);
            without_eligible.await_survivors(NodeId::new(3), false);
            assert_eq!(without_eligible.in_sync_replicas, nodes(last));
        }
    }
}
