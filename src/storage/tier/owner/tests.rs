use std::collections::BTreeMap;

use super::*;
use crate::tier::{
    BucketDone, BucketError, BucketOp, BucketResult, Heartbeat, ObjectVersion, Precondition,
};
use crate::types::{Instant, Timestamp, Uuid};

const KEYS: ClusterKeys = ClusterKeys(Uuid::ZERO);
const INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Default)]
struct World {
    objects: BTreeMap<String, Vec<u8>>,
    seconds: u64,
    is_away: bool,
    starts: u64,
}

/// A broker that is its own controller.
struct TestCluster {
    facts: OwnerFacts,
    watch: OwnerWatch,
    keeper: OwnerKeeper,
    has_ever_changed: bool,
}

fn version(bytes: &[u8]) -> ObjectVersion {
    ObjectVersion(format!("{bytes:?}"))
}

impl World {
    fn now(&self) -> Now {
        let timestamp = Timestamp::new(self.seconds as i64 * 1000);
        Now { instant: Instant::new(self.seconds * 1_000_000_000), timestamp, trusted: timestamp }
    }

    fn perform(&mut self, op: BucketOp) -> BucketResult {
        Ok(match op {
            _ if self.is_away => return Err(BucketError::Failed("away".to_owned())),
            BucketOp::Get { key } => {
                BucketDone::Object(self.objects.get(&key).map(|it| (it.clone(), version(it))))
            }
            BucketOp::Put { key, bytes, precondition } => {
                let present = self.objects.get(&key).map(|it| Precondition::Unchanged(version(it)));
                assert_eq!(precondition, present.unwrap_or(Precondition::Absent));
                self.objects.insert(key, bytes.clone());
                BucketDone::Written(version(&bytes))
            }
            BucketOp::List { folder } => {
                let names = self.objects.keys().filter_map(|it| it.strip_prefix(&folder));
                BucketDone::Names(names.map(str::to_owned).collect())
            }
            other => unreachable!("{other:?}"),
        })
    }

    fn start(&mut self, stamps: Option<OwnerStamps>) -> TestCluster {
        self.starts += 1;
        let facts = OwnerFacts {
            now: self.now(),
            keys: KEYS,
            interval: INTERVAL,
            stamps,
            is_upgrading: false,
            has_session: true,
            logs_match: true,
            lag_max: Duration::ZERO,
            rests: false,
            is_elsewhere: false,
        };
        let keeper = OwnerKeeper::new(Prng::new(self.starts), facts.now.instant);
        TestCluster { facts, watch: OwnerWatch::new(&facts), keeper, has_ever_changed: false }
    }

    /// Each cluster takes one step of its keeper in a second, so that a test can stop it between any two.
    fn run(&mut self, seconds: u64, clusters: &mut [&mut TestCluster]) {
        for _ in 0..seconds {
            self.seconds += 1;
            for TestCluster { facts, watch, keeper, has_ever_changed } in &mut *clusters {
                facts.now = self.now();
                let mut step = keeper.next(facts);
                while let Some(KeeperStep::Ask(op)) = step {
                    step = keeper.completed(self.perform(op), facts, |_| false);
                }
                if let Some(KeeperStep::Propose(stamps)) = step {
                    facts.stamps = OwnerStamps::parse(&stamps.to_string());
                }
                if let Some(op) = watch.next(facts) {
                    watch.completed(self.perform(op), facts);
                }
                *has_ever_changed |= watch.may_change(facts);
            }
        }
    }

    fn with_owner(seconds: u64) -> (Self, TestCluster) {
        let mut world = Self::default();
        let mut owner = world.start(None);
        world.run(seconds, &mut [&mut owner]);
        (world, owner)
    }

    fn beat(&mut self) {
        let heartbeat = Heartbeat { written_at: self.now().timestamp, interval: INTERVAL };
        self.objects.insert(KEYS.heartbeat(), heartbeat.encode());
    }
}

impl TestCluster {
    fn may_change(&self) -> bool {
        self.watch.may_change(&self.facts)
    }

    #[track_caller]
    fn assert_kept_out(&self, doubt: &OwnerDoubt) {
        if matches!(doubt, OwnerDoubt::Missing | OwnerDoubt::Unreadable(_)) {
            assert_eq!(self.watch.is_foreign(), None);
        }
        assert_eq!(self.watch.doubt().or(self.keeper.doubt()), Some(doubt));
        assert!(!self.has_ever_changed);
    }
}

#[test]
fn the_owner_returns_after_a_crash_at_any_step() {
    for seconds in 0..30 {
        let (mut world, crashed) = World::with_owner(seconds);
        let mut owner = world.start(crashed.facts.stamps);
        world.run(20, &mut [&mut owner]);
        assert!(owner.may_change(), "after {seconds} s");
    }
}

#[test]
fn a_snapshot_of_a_running_owner_never_wins() {
    for seconds in 10..30 {
        let (mut world, mut owner) = World::with_owner(seconds);
        let mut copy = world.start(owner.facts.stamps);
        world.run(60, &mut [&mut copy, &mut owner]);
        assert!(owner.may_change(), "after {seconds} s");
        world.run(600, &mut [&mut copy]);
        copy.assert_kept_out(&OwnerDoubt::Behind);
    }
}

#[test]
fn one_of_two_copies_that_start_together_wins() {
    for seconds in 10..30 {
        let (mut world, stopped) = World::with_owner(seconds);
        let [mut one, mut other] = [stopped.facts.stamps; 2].map(|it| world.start(it));
        world.run(100, &mut [&mut one, &mut other]);
        assert_ne!(one.has_ever_changed, other.has_ever_changed, "after {seconds} s");
    }
}

#[test]
fn an_empty_cluster_needs_an_operator_and_then_replaces_the_owner() {
    let (mut world, mut lost) = World::with_owner(20);
    let mut empty = world.start(None);
    world.run(600, &mut [&mut empty]);
    empty.assert_kept_out(&OwnerDoubt::Foreign);
    let claim = BucketOwner::released(empty.facts.stamps.unwrap().current.claimed(7));
    world.objects.insert(KEYS.owner(), claim.encode());
    world.run(20, &mut [&mut lost, &mut empty]);
    assert!(empty.may_change() && !lost.may_change());
    assert_eq!(lost.watch.doubt(), Some(&OwnerDoubt::Replaced));
}

#[test]
fn the_claim_of_a_backup_replaces_the_original() {
    let (mut world, mut original) = World::with_owner(20);
    let stamps = original.facts.stamps;
    world.run(60, &mut [&mut original]);
    let claim = BucketOwner::released(stamps.unwrap().current.claimed(7));
    world.objects.insert(KEYS.owner(), claim.encode());
    let mut backup = world.start(stamps);
    world.run(40, &mut [&mut original, &mut backup]);
    assert!(backup.may_change());
    assert_eq!(original.watch.doubt(), Some(&OwnerDoubt::Replaced));
}

#[test]
fn renewals_rest_and_their_lack_is_reported_only_after_a_start() {
    let (mut world, mut owner) = World::with_owner(20);
    let (stamps, mut started) = (owner.facts.stamps, world.start(owner.facts.stamps));
    (owner.facts.rests, started.facts.has_session) = (true, false);
    world.run(600, &mut [&mut owner, &mut started]);
    assert_eq!(owner.facts.stamps, stamps);
    assert!(owner.may_change() && !owner.watch.lacks_renewal());
    assert!(!started.may_change() && started.watch.lacks_renewal());
}

#[test]
fn another_prefix_is_never_claimed() {
    let (mut world, mut owner) = World::with_owner(20);
    let earlier = world.objects.clone();
    world.run(20, &mut [&mut owner]);
    for (objects, doubt) in [
        (BTreeMap::new(), OwnerDoubt::Missing),
        (earlier, OwnerDoubt::OlderBucket),
        ([(KEYS.owner(), vec![0; 48])].into(), OwnerDoubt::Unreadable(DAMAGED.to_owned())),
    ] {
        world.objects.clone_from(&objects);
        let mut restarted = world.start(owner.facts.stamps);
        world.run(600, &mut [&mut restarted]);
        restarted.assert_kept_out(&doubt);
        assert_eq!(world.objects, objects);
    }
}

#[test]
fn the_permission_ends_while_the_bucket_is_away() {
    let (mut world, mut owner) = World::with_owner(20);
    world.is_away = true;
    world.run(silence_of_stopped(INTERVAL).as_secs(), &mut [&mut owner]);
    assert!(!owner.may_change());
    world.is_away = false;
    world.run(INTERVAL.as_secs(), &mut [&mut owner]);
    assert!(owner.may_change());
}

#[test]
fn a_broker_whose_metadata_lags_is_not_taken_for_a_copy() {
    let (mut world, mut owner) = World::with_owner(20);
    let (mut member, mut history) = (world.start(owner.facts.stamps), vec![owner.facts.stamps; 8]);
    for second in 0..600 {
        member.facts.stamps = history[second];
        world.run(1, &mut [&mut owner, &mut member]);
        history.push(owner.facts.stamps);
        assert_eq!(member.watch.doubt(), None);
    }
    assert!(member.may_change());
}

#[test]
fn a_released_prefix_is_claimed_only_on_evidence() {
    let mut world = World::default();
    let mut copy = world.start(None);
    for _ in 0..5 {
        world.beat();
        world.run(INTERVAL.as_secs(), &mut [&mut copy]);
    }
    world.run(600, &mut [&mut copy]);
    copy.assert_kept_out(&OwnerDoubt::LiveHeartbeat);

    let (mut upgraded, topic) = (world.start(None), Uuid::from_random(|| 7));
    upgraded.facts.logs_match = false;
    world.run(600, &mut [&mut upgraded]);
    upgraded.assert_kept_out(&OwnerDoubt::Unmatched);
    upgraded.facts.logs_match = true;
    world.objects.insert(KEYS.topic(topic), Vec::new());
    world.run(600, &mut [&mut upgraded]);
    upgraded.assert_kept_out(&OwnerDoubt::UnknownTopic(topic));
    world.objects.insert(format!("{}{topic}", KEYS.deleted()), Vec::new());
    world.run(20, &mut [&mut upgraded]);
    assert!(upgraded.may_change());
}

#[test]
fn a_cluster_with_earlier_nodes_changes_only_a_prefix_without_an_owner() {
    for seconds in [0, 20] {
        let (mut world, _) = World::with_owner(seconds);
        let (before, mut mixed) = (world.objects.clone(), world.start(None));
        mixed.facts.is_upgrading = true;
        world.run(600, &mut [&mut mixed]);
        assert_eq!((mixed.has_ever_changed, world.objects), (before.is_empty(), before));
    }
}

#[test]
fn a_copy_of_a_stopped_owner_needs_a_claim() {
    for seconds in 10..30 {
        let (mut world, stopped) = World::with_owner(seconds);
        let (before, mut copy) = (world.objects.clone(), world.start(stopped.facts.stamps));
        copy.facts.is_elsewhere = true;
        world.run(600, &mut [&mut copy]);
        assert!(copy.watch.is_stranded(&copy.facts) && !copy.has_ever_changed);
        assert_eq!(world.objects, before);
        let claim = BucketOwner::released(copy.facts.stamps.unwrap().current.claimed(7));
        world.objects.insert(KEYS.owner(), claim.encode());
        world.run(20, &mut [&mut copy]);
        assert!(copy.may_change(), "after {seconds} s");
    }
}

#[test]
fn a_place_is_a_directory_at_an_address() {
    let place = |born, inode, path: &str, host: &str, port| {
        let endpoint = crate::config::Endpoint { name: String::new(), host: host.to_owned(), port };
        BrokerPlace::new(born, inode, path.as_bytes(), &endpoint)
    };
    let earlier = BrokerPlace::parse(&place(5, 7, "/data", "a", 9092).to_string()).unwrap();
    for (now, continues, case) in [
        (place(5, 7, "/data", "a", 9092), true, "a restart"),
        (place(5, 7, "/data", "a", 9093), true, "a new port"),
        (place(5, 7, "/renamed", "a", 9092), true, "a new path"),
        (place(5, 8, "/data", "a", 9092), true, "inodes that are numbered anew"),
        (place(0, 7, "/data", "a", 9092), true, "no birth time"),
        (place(6, 7, "/data", "a", 9092), false, "a copy that got a free inode"),
        (place(0, 8, "/data", "a", 9092), false, "a copy without a birth time"),
        (place(5, 7, "/data", "b", 9092), false, "a cloned machine"),
        (place(5, 7, "/snapshot", "a", 9093), false, "a mounted snapshot"),
    ] {
        assert_eq!(now.continues(earlier), continues, "{case}");
    }
    let local = place(5, 7, "/data", "localhost", 9092);
    assert!(earlier.continues(local) && !local.continues(earlier));
    let named = |born, host, id| place(born, 7, "/data", host, 9092).on_host(id);
    let starts = [named(5, "b", "x"), named(5, "a", "y"), named(6, "a", "x")];
    assert_eq!(starts.map(|now| now.continues(named(5, "a", "x"))), [true, false, false]);
}
