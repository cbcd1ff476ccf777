//! The appends that each role accepts, and when they are acknowledged.

use super::*;
use crate::partition::LeaderTerms;
use crate::types::LeaderEpoch;

const ACKS_ALL: Acks = Acks::All;
const ACKS_ONE: Acks = Acks::Leader;

fn leader(terms: LeaderTerms) -> World {
    let mut world = World::new();
    world.store.join_cluster();
    world.store.set_session(Instant::new(u64::MAX));
    let slot = world.add_partition();
    world.store.lead(slot, terms, Offset::ZERO);
    world
}

impl World {
    /// Appends and commits a batch. Returns the responses received so far.
    fn produce(&mut self, acks: Acks, sequence: i32) -> Vec<Result<i64, AppendError>> {
        let (header, body) = self.batch_of(9, sequence, b"value");
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let reply = Reply { acks, ..Reply::to_request(ShardId::FIRST, 0, 0) };
        if let Outcome::Answered(answer) = self.store.append(
            0,
            &AppendRequest::borrowed(AppendClass::Ordinary, batch, Some(reply)),
            self.now,
        ) {
            return vec![Err(answer.unwrap_err())];
        }
        self.acknowledgements()
    }

    fn acknowledgements(&mut self) -> Vec<Result<i64, AppendError>> {
        self.settle();
        let answers = self.store.events().drain(..).filter_map(|event| match event {
            StoreEvent::Appended(_, answer) => Some(answer.map(|it| it.base_offset.get())),
            _ => None,
        });
        answers.collect()
    }
}

#[test]
fn only_acks_all_waits_for_followers_and_only_while_the_partition_is_led() {
    let mut world = leader(LeaderTerms::default());
    assert_eq!(world.produce(ACKS_ONE, 0), [Ok(0)]);
    assert_eq!(world.produce(ACKS_ALL, 1), []);
    assert_eq!(world.produce(ACKS_ALL, 2), []);
    world.store.lead(0, LeaderTerms::default(), Offset::new(2));
    assert_eq!(world.acknowledgements(), [Ok(1)]);
    world.store.resign(0, world.now);
    assert_eq!(world.acknowledgements(), [Err(AppendError::NotHere)]);
    assert_eq!(world.produce(ACKS_ONE, 3), [Err(AppendError::NotHere)]);
}

#[test]
fn too_few_in_sync_replicas_refuse_only_acks_all() {
    let mut world = leader(LeaderTerms { lacks_in_sync: true, ..LeaderTerms::default() });
    assert_eq!(world.produce(ACKS_ALL, 0), [Err(AppendError::NotEnoughReplicas)]);
    assert_eq!(world.produce(ACKS_ONE, 0), [Ok(0)]);
}

#[test]
fn a_handover_refuses_acks_one_for_longer_than_acks_all() {
    use crate::partition::HandoverBar::{AllAppends, LeaderOnlyAppends};
    for bar in [AllAppends, LeaderOnlyAppends] {
        let mut world = leader(LeaderTerms { handover: Some(bar), ..LeaderTerms::default() });
        assert_eq!(world.produce(ACKS_ONE, 0), [Err(AppendError::NotHere)]);
        assert_eq!(world.produce(ACKS_ALL, 0).is_empty(), bar == LeaderOnlyAppends);
    }
}

#[test]
fn without_a_session_a_leader_accepts_acks_one_whenever_it_accepts_acks_all() {
    let sound = LeaderTerms::default();
    for terms in [
        sound,
        LeaderTerms { needs_session: true, ..sound },
        LeaderTerms { is_stranded: true, ..sound },
        LeaderTerms { lacks_in_sync: true, ..sound },
    ] {
        for item in [ACKS_ONE, ACKS_ALL] {
            let mut world = leader(terms);
            world.store.set_session(world.now.instant);
            let is_refused = world.produce(item, 0).iter().any(Result::is_err);
            assert_eq!(is_refused, terms != sound, "{terms:?}");
            assert_eq!(world.store.partition(0).end().offset.get(), i64::from(!is_refused));
        }
    }
}

#[test]
fn a_new_leader_waits_a_while_for_a_producers_first_batch() {
    for (seconds, next_sequence) in [(0, 0), (5, 1)] {
        let mut world = leader(LeaderTerms::default());
        assert_eq!(world.produce(ACKS_ONE, 1), [Err(AppendError::AwaitsEarlierBatch)]);
        world.now.instant = world.now.instant.after(Duration::from_secs(seconds));
        assert_eq!(world.produce(ACKS_ONE, next_sequence), [Ok(0)]);
    }
}

#[test]
fn a_leader_without_a_session_sends_a_producer_elsewhere_instead_of_refusing_its_sequence() {
    let mut world = leader(LeaderTerms::default());
    assert_eq!(world.produce(ACKS_ONE, 0), [Ok(0)]);
    assert_eq!(world.produce(ACKS_ALL, 7), [Err(AppendError::OutOfOrder)]);
    world.store.set_session(world.now.instant);
    assert_eq!(world.produce(ACKS_ALL, 7), [Err(AppendError::NotHere)]);
}

#[test]
fn a_batch_behind_any_retriable_refusal_gets_a_retriable_error() {
    let troubles: [fn(&mut World); 5] = [
        |it| it.look_at_the_device(0),
        |it| it.store.resign(0, it.now),
        |it| {
            let terms = LeaderTerms { lacks_in_sync: true, ..LeaderTerms::default() };
            it.store.lead(0, terms, Offset::ZERO);
        },
        |it| {
            let terms = LeaderTerms { is_stranded: true, ..LeaderTerms::default() };
            it.store.lead(0, terms, Offset::ZERO);
        },
        |it| {
            let terms = LeaderTerms { needs_session: true, ..LeaderTerms::default() };
            it.store.lead(0, terms, Offset::ZERO);
            it.store.set_session(it.now.instant);
        },
    ];
    for trouble in troubles {
        let mut world = leader(LeaderTerms::default());
        assert_eq!(world.produce(ACKS_ONE, 0), [Ok(0)]);
        trouble(&mut world);
        let refusal = world.produce(ACKS_ALL, 1);
        assert!(refusal[0].is_err());
        assert_eq!(world.produce(ACKS_ALL, 2), refusal);
        world.look_at_the_device(1 << 30);
        world.store.set_session(Instant::new(u64::MAX));
        world.store.lead(0, LeaderTerms::default(), Offset::ZERO);
        assert_eq!(world.produce(ACKS_ALL, 3), [Err(AppendError::AwaitsEarlierBatch)]);
        for sequence in 1..=3 {
            assert_eq!(world.produce(ACKS_ONE, sequence), [Ok(sequence.into())]);
        }
        assert_eq!(world.produce(ACKS_ALL, 5), [Err(AppendError::OutOfOrder)]);
    }
}

#[test]
fn a_new_leader_waits_a_while_for_a_batch_that_its_predecessor_may_have_refused() {
    for is_resent in [true, false] {
        let mut world = leader(LeaderTerms::default());
        assert_eq!(world.produce(ACKS_ONE, 0), [Ok(0)]);
        let (epoch_start, elected_at) = (Offset::new(1), world.now.instant);
        let terms = LeaderTerms { epoch_start, elected_at, ..LeaderTerms::default() };
        world.store.set_leader_epoch(0, LeaderEpoch::new(2));
        world.store.lead(0, terms, epoch_start);
        // An idle producer learns of the election late.
        world.now.instant = elected_at.after(Duration::from_secs(60));
        assert_eq!(world.produce(ACKS_ONE, 2), [Err(AppendError::AwaitsEarlierBatch)]);
        if is_resent {
            assert_eq!([1, 2].map(|it| world.produce(ACKS_ONE, it)), [[Ok(1)], [Ok(2)]]);
        } else {
            world.now.instant = world.now.instant.after(Duration::from_secs(5));
        }
        assert_eq!(world.produce(ACKS_ONE, 4), [Err(AppendError::OutOfOrder)]);
    }
}
