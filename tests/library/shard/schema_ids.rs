//! Batches with a schema id that the shard does not know yet.

use millstream::protocol::ErrorCode;
use millstream::record::{BatchOptions, Producer, SubjectIndex};
use millstream::types::{ProducerEpoch, ProducerId};

use super::world::{World, produce_values};

fn subjects(ids: &[i32]) -> SubjectIndex {
    let mut index = SubjectIndex::default();
    index.set("one-value".into(), &Vec::from_iter(ids.iter().map(|id| (*id, [0; 16]))));
    index
}

fn produce(base_sequence: i32, id: u8) -> Vec<u8> {
    let producer = Producer { id: ProducerId::new(1), epoch: ProducerEpoch::new(0), base_sequence };
    produce_values(BatchOptions { producer, ..Default::default() }, &[0, 0, 0, 0, id], 1)
}

#[test]
fn an_id_is_refused_for_good_only_after_the_registry_has_caught_up() {
    let errors = |world: &World| Vec::from_iter(world.shard().metrics().errors());
    let mut world = World::validating(subjects(&[1]));
    let unknown_then_known = [produce(0, 2), produce(1, 1)].concat();
    // The second batch must not overtake the first one's retry.
    world.request(&unknown_then_known);
    let retries = (ErrorCode::NotEnoughReplicas.code(), 2);
    assert_eq!(errors(&world), [retries]);

    world.registered = Some(subjects(&[1, 2]));
    world.request(&unknown_then_known);
    assert_eq!(errors(&world), [retries]);
    world.request(&produce(2, 3));
    assert_eq!(errors(&world), [retries, (ErrorCode::InvalidRecord.code(), 1)]);
}
