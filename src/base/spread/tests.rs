use super::*;
use crate::prng::Prng;

#[derive(Default)]
struct Brokers {
    count: i32,
    racks: BTreeMap<i32, String>,
    room_bytes: BTreeMap<i32, u64>,
    spreading_bytes_max: BTreeMap<i32, u64>,
}

impl Brokers {
    fn new(count: i32, racks: i32) -> Self {
        let racks = (0..count).filter_map(|it| Some((it, it.checked_rem(racks)?.to_string())));
        Self { count, racks: racks.collect(), ..Self::default() }
    }

    /// Returns the number of new replicas, and whether the brokers are even. Checks that the racks
    /// hold, and that a second plan is empty.
    fn balance(&self, duty: Duty, all: &mut [WeighedReplicas]) -> (usize, bool) {
        let Self { racks, room_bytes, spreading_bytes_max, .. } = self;
        let terms = SpreadTerms {
            duty,
            racks,
            room_bytes,
            spreading_bytes_max,
            is_sample: false,
            steps_max: usize::MAX,
        };
        let (fixed, before) = (|| (0..self.count).map(|it| (it, 0)).collect(), all.to_vec());
        terms.even_out(fixed(), all);
        let mut again = all.to_vec();
        terms.even_out(fixed(), &mut again);
        assert!(again == all, "the second plan is not empty");
        let mates = |it: &[i32]| it.iter().map(|node| rack_mates(racks, *node, it)).sum::<usize>();
        let copies = before.iter().zip(&*all).map(|(old, new)| {
            assert!(mates(&new.nodes) <= mates(&old.nodes) && (!old.is_pinned || old == new));
            new.nodes.iter().filter(|it| !old.nodes.contains(it)).count()
        });
        (copies.sum(), is_within(&terms.totals(fixed(), all), TOLERANCE_DIVISOR))
    }

    fn counts(&self, all: &[WeighedReplicas]) -> Vec<usize> {
        let mut counts = vec![0; self.count as usize];
        all.iter().flat_map(|it| &it.nodes).for_each(|node| counts[*node as usize] += 1);
        counts
    }

    fn assert_spread_within_racks(&self, all: &[WeighedReplicas], racks: usize) {
        for topic in all.chunk_by(|one, other| one.topic == other.topic) {
            let counts = self.counts(topic);
            for rack in (0..racks).map(|first| counts.iter().skip(first).step_by(racks)) {
                assert!(rack.clone().max().unwrap() - rack.min().unwrap() <= 1, "{counts:?}");
            }
        }
    }
}

/// Topics of `size` partitions, placed round-robin.
fn striped(
    (topics, size): (usize, usize),
    (brokers, factor): (usize, usize),
    mut weight: impl FnMut(usize) -> u64,
) -> Vec<WeighedReplicas> {
    let partition = |at| WeighedReplicas {
        topic: at / size,
        weight: weight(at),
        nodes: (at..at + factor).map(|it| (it % brokers) as i32).collect(),
        ..WeighedReplicas::default()
    };
    (0..topics * size).map(partition).collect()
}

#[test]
fn a_new_broker_gets_its_part_of_each_topic_and_nothing_else_moves() {
    let brokers = Brokers::new(4, 0);
    let mut all = striped((4, 12), (3, 1), |at| [0, 100, 102, 900][at / 12]);
    assert_eq!(brokers.balance(Duty::Replica, &mut all), (12, true));
    assert!(all.chunks(12).all(|topic| brokers.counts(topic) == [3; 4]));
}

#[test]
fn topics_are_spread_although_the_brokers_weigh_the_same() {
    for (duty, factor) in [(Duty::Replica, 1), (Duty::Leadership, 2)] {
        let mut all = striped((2, 4), (2, factor), |_| 5);
        all.sort_by_key(|it| it.nodes[0]);
        all.iter_mut().for_each(|it| it.topic = it.nodes[0] as usize);
        Brokers::new(2, 0).balance(duty, &mut all);
        assert!(all.chunks(4).all(|it| it.iter().filter(|it| it.nodes[0] == 0).count() == 2));
    }
}

#[test]
fn many_small_exchanges_even_out_a_topic_that_is_spread() {
    let mut all = striped((1, 2000), (2, 1), |at| [30, 10][at % 2]);
    let (copies, is_even) = Brokers::new(2, 0).balance(Duty::Replica, &mut all);
    assert!(is_even && copies <= 1000, "{copies}");
}

#[test]
fn a_full_broker_gives_without_taking_and_pinned_partitions_count() {
    let brokers = Brokers { room_bytes: [(0, 0)].into(), ..Brokers::new(2, 0) };
    let mut all = striped((1, 6), (2, 1), |at| [30, 10][at % 2]);
    assert_eq!(brokers.balance(Duty::Replica, &mut all), (1, true));
    let mut all = striped((1, 6), (1, 1), |_| 1);
    all[..3].iter_mut().for_each(|it| it.is_pinned = true);
    assert_eq!(Brokers::new(2, 0).balance(Duty::Replica, &mut all), (3, true));
}

#[test]
fn random_clusters_come_to_rest_with_their_topics_spread() {
    for seed in 0..300 {
        let mut prng = Prng::new(seed);
        let [topics, size, old, new, factor, racks] =
            [8, 30, 5, 4, 3, 4].map(|limit| prng.below(limit) as usize);
        let weight = |_| 1 + prng.below(50).pow(seed as u32 % 4);
        let mut all = striped((1 + topics, 1 + size), (3 + old, 1 + factor), weight);
        let brokers = Brokers::new((3 + old + new) as i32, racks as i32);
        brokers.balance(Duty::Replica, &mut all);
        brokers.balance(Duty::Leadership, &mut all);
        brokers.assert_spread_within_racks(&all, racks.max(1));
    }
}

#[test]
fn a_hundred_thousand_partitions_need_hardly_more_copies_than_the_new_brokers_hold() {
    for shape in [(1, 100_000), (1_000, 100)] {
        let (mut prng, brokers) = (Prng::new(1), Brokers::new(15, 3));
        let mut all = striped(shape, (12, 3), |_| 1 + prng.below(1000));
        let (copies, is_even) = brokers.balance(Duty::Replica, &mut all);
        assert!(is_even && copies <= 63_000, "{copies}");
        brokers.assert_spread_within_racks(&all, 3);
    }
}

#[test]
fn spreading_does_not_refill_a_broker_that_has_given_replicas_away() {
    let on = |node, topic, weight| WeighedReplicas {
        topic,
        weight,
        size_bytes: weight,
        is_pinned: false,
        nodes: vec![node],
    };
    let mut all = [vec![on(0, 0, 505)], vec![on(0, 1, 10); 15], vec![on(1, 1, 10); 65]].concat();
    let brokers = Brokers { spreading_bytes_max: [(0, 700)].into(), ..Brokers::new(2, 0) };
    assert_eq!(brokers.balance(Duty::Replica, &mut all).0, 4);
}
