//! The features of a run. Each feature is drawn by its own generator, so any two meet in some seed
//! unless [`EXCLUSIONS`] keeps them apart.

use core::fmt;

use self::Feature::*;
use self::RunKind::{Cluster, Mirrored, Replicated, Single};
use crate::prng::Prng;
use crate::record::crc32c;
use crate::size::RunSize;

/// The world that a seed simulates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RunKind {
    /// A standalone broker.
    Single,
    /// One broker, for which the simulator plays the other replicas.
    Replicated,
    Cluster,
    /// Two or three clusters, each of which mirrors the one before it.
    Mirrored,
}

impl RunKind {
    pub const ALL: [Self; 4] = [Single, Replicated, Cluster, Mirrored];
    /// The number of seeds of each kind with one broker. The other kinds have longer ranges.
    pub const SEEDS: u64 = 1_000_000;

    pub fn first_seed(self) -> u64 {
        [0, 1, 2, 2000][self as usize] * Self::SEEDS + 1
    }

    /// The pairs of features that a run of this kind can have.
    pub fn allowed_pairs(self) -> impl Iterator<Item = (Feature, Feature)> {
        let plain = Plan::plain(self.first_seed());
        let all = Feature::all().filter(|it| it.percent(self) > 0).fold(plain, Plan::with);
        all.pairs().filter(move |(one, other)| plain.with(*one).with(*other).can_be_completed())
    }
}

macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident $name:literal $percents:expr,)*) => {
        /// A part of the product, or a kind of trouble, that a run may have.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        const FEATURES: &[(Feature, &str, [u64; 4])] = &[$(($feature, $name, $percents)),*];
    };
}

// The name, and the chance in percent for each `RunKind` before exclusions. A world in which the
// feature does not exist has 0.
features! {
    Transactions "transactions" [35, 35, 35, 50],
    /// Members of consumer groups.
    Groups "groups" [40, 40, 40, 20],
    ShareGroups "share-groups" [20, 20, 25, 0],
    /// An authorizer and secured listeners.
    Security "security" [15, 15, 20, 0],
    /// `ack.durability=memory`.
    MemoryAcks "memory-acks" [10, 10, 25, 0],
    Retention "retention" [20, 20, 20, 15],
    /// A client sends DeleteRecords.
    Deletion "deletion" [30, 30, 30, 40],
    Compaction "compaction" [45, 45, 40, 40],
    TombstoneExpiry "tombstone-expiry" [40, 40, 40, 35],
    /// Partitions forget idle producers quickly.
    ProducerExpiry "producer-expiry" [20, 20, 0, 0],
    /// The topics have a `compression.type`.
    Recompression "recompression" [20, 20, 20, 0],
    SeveralDisks "several-disks" [40, 40, 25, 20],
    CopyOnWrite "copy-on-write" [20, 20, 0, 0],
    /// The wall clock jumps by a month after each start. Clusters have a fault for clocks instead.
    ClockJumps "clock-jumps" [20, 20, 0, 0],
    /// Partitions and connections change shards. Simulated replicas would not follow them.
    Transfers "transfers" [50, 0, 50, 50],
    UncleanElections "unclean-elections" [0, 0, 20, 40],
    VoterChanges "voter-changes" [0, 0, 30, 0],
    /// A node begins as a standalone broker.
    Growth "growth" [0, 0, 15, 0],
    /// Stalling disks, corrupt sectors and frequent scrubbing.
    WornDisks "worn-disks" [0, 0, 35, 0],
    /// A disk stays slow or hung until its replicas have given way.
    SlowReplicas "slow-replicas" [0, 0, 15, 0],
    Racks "racks" [0, 0, 20, 0],
    /// `replica.balancing=bytes`.
    ReplicaBalancing "replica-balancing" [0, 0, 15, 0],
    Tiering "tiering" [0, 0, 30, 20],
    /// The name server fails or misleads, and nodes change their addresses.
    NameTroubles "name-troubles" [0, 0, 35, 0],
    /// Earlier versions of manifests are put back.
    OldManifests "old-manifests" [0, 0, 35, 0],
    /// A cluster starts from a backup of all disks that is behind the bucket.
    OldDisks "old-disks" [0, 0, 30, 0],
    /// A fresh copy of the cluster, or an empty cluster with its id, uses the same prefix.
    SecondCluster "second-cluster" [0, 0, 45, 0],
    /// One of several disks hangs or is very slow, under load.
    HungDisk "hung-disk" [40, 0, 0, 0],
    /// Each start cuts the earlier write-ahead logs, as it does on a full disk.
    TightStarts "tight-starts" [20, 20, 15, 0],
    /// Busy shards borrow memory and log space from the others.
    Borrowing "borrowing" [70, 70, 70, 50],
    /// A follower's shards share one or two connections to each leader.
    SharedConnections "shared-connections" [0, 0, 60, 0],
    /// A third cluster mirrors the target.
    Chain "chain" [0, 0, 0, 25],
    StandaloneTarget "standalone-target" [0, 0, 0, 25],
    /// Mirrored topics are switched while faults hit.
    Failover "failover" [0, 0, 0, 60],
    /// The mirror also takes the topic that the source keeps deleting and creating.
    RecreatedSource "recreated-source" [0, 0, 0, 35],
    /// An empty cluster takes the addresses of the source.
    WipedSource "wiped-source" [0, 0, 0, 15],
    /// Some producers send no timestamps, and transactional ones reuse the sequence numbers of
    /// aborted batches.
    CarelessProducers "careless-producers" [25, 25, 25, 0],
    /// Consumers freeze or crawl in the middle of their responses.
    SlowReaders "slow-readers" [25, 0, 0, 0],
    /// The real `mirror promote` runs while faults hit, and a group's offsets also fall.
    Promotion "promotion" [0, 0, 0, 60],
    /// The same with `mirror reverse`.
    Reversal "reversal" [0, 0, 0, 70],
    /// The default `ack.durability=quorum`, which the operator turns off and on, and disks that keep pausing.
    DiskQuorum "disk-quorum" [0, 0, 60, 35],
}

/// Features that no run of `kinds` has all together, except a run that also has `unless`.
struct Exclusion {
    features: &'static [Feature],
    unless: Option<Feature>,
    kinds: &'static [RunKind],
    reason: &'static str,
}

const fn never(features: &'static [Feature], reason: &'static str) -> Exclusion {
    Exclusion { features, unless: None, kinds: &RunKind::ALL, reason }
}

impl Exclusion {
    const fn unless(self, feature: Feature) -> Self {
        Self { unless: Some(feature), ..self }
    }

    const fn only_in(self, kinds: &'static [RunKind]) -> Self {
        Self { kinds, ..self }
    }
}

const NEEDS_WHOLE_LOGS: &str = "the model compares whole logs to find a divergence";
const ONE_SWITCH: &str = "a topic is switched once";
const NEEDS_SOURCE: &str = "the command rightly refuses a source that has lost what was copied";
const NO_STOP_BACK: &str = "the model knows no cause for a stop of the way back";

const EXCLUSIONS: &[Exclusion] = &[
    never(&[TombstoneExpiry], "only compaction removes tombstones").unless(Compaction),
    never(&[ProducerExpiry], "the retries of a forgotten plain producer are duplicates")
        .unless(Transactions),
    never(&[Tiering, Compaction], "the broker refuses to tier a compacted topic, as Kafka does"),
    never(&[OldManifests], "the mistake needs a bucket").unless(Tiering),
    never(&[OldDisks], "the mistake needs a bucket").unless(Tiering),
    never(&[SecondCluster], "the mistake needs a bucket").unless(Tiering),
    never(&[Retention, Deletion], "the model has one cause for the moves of a log's start"),
    never(&[Retention, Compaction], "the model does not tell expired from compacted records"),
    never(&[TombstoneExpiry, Deletion], "the model does not tell expired from deleted tombstones"),
    never(&[Groups, Retention], "a group must process every record"),
    never(&[Groups, Deletion], "a group must process every record"),
    never(&[Groups, MemoryAcks, Transactions], "the power cuts of such a run lose plain commits")
        .only_in(&[Single, Replicated]),
    never(&[ShareGroups, MemoryAcks], "a group's state would outlive lost records")
        .unless(Transactions)
        .only_in(&[Cluster]),
    never(&[UncleanElections, Transactions], "a lost record breaks its transaction"),
    never(&[UncleanElections, Groups], "committed offsets would outlive lost records"),
    never(&[UncleanElections, ShareGroups], "a group's state would outlive lost records"),
    never(&[UncleanElections, Deletion], "the deleting client would name lost offsets"),
    never(&[UncleanElections, MemoryAcks], "the model has one cause for lost records"),
    never(&[UncleanElections, Compaction], NEEDS_WHOLE_LOGS).only_in(&[Mirrored]),
    never(&[UncleanElections, Retention], NEEDS_WHOLE_LOGS).only_in(&[Mirrored]),
    never(&[UncleanElections, Tiering], NEEDS_WHOLE_LOGS).only_in(&[Mirrored]),
    never(&[DiskQuorum, MemoryAcks], "both are values of one setting"),
    never(&[DiskQuorum, UncleanElections], "such topics wait for all in-sync disks"),
    never(&[SlowReaders, Security], "the model of access knows only its own clients"),
    never(&[HungDisk], "another disk must be healthy").unless(SeveralDisks),
    never(&[HungDisk, MemoryAcks, Transactions], "the power cuts of such a run lose plain records"),
    never(&[Promotion, UncleanElections], NEEDS_SOURCE),
    never(&[Promotion, RecreatedSource], NEEDS_SOURCE),
    never(&[Promotion, WipedSource], NEEDS_SOURCE),
    never(&[Reversal, UncleanElections], NEEDS_SOURCE),
    never(&[Reversal, RecreatedSource], NEEDS_SOURCE),
    never(&[Reversal, WipedSource], NEEDS_SOURCE),
    never(&[Reversal, Retention], NO_STOP_BACK),
    never(&[Reversal, TombstoneExpiry], NO_STOP_BACK),
    never(&[Reversal, Chain], "such a run ends with both of its sites at once"),
    never(&[Promotion, Failover], ONE_SWITCH),
    never(&[Reversal, Failover], ONE_SWITCH),
    never(&[Promotion, Reversal], ONE_SWITCH),
];

impl Feature {
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        FEATURES.iter().map(|it| it.0)
    }

    pub fn name(self) -> &'static str {
        FEATURES[self as usize].1
    }

    /// # Errors
    ///
    /// Lists the features if none has this name.
    pub fn named(name: &str) -> Result<Self, String> {
        Self::all().find(|it| it.name() == name).ok_or_else(|| {
            let names: Vec<_> = Self::all().map(Self::name).collect();
            format!("no feature is called {name}; there are {}", names.join(", "))
        })
    }

    fn percent(self, kind: RunKind) -> u64 {
        FEATURES[self as usize].2[kind as usize]
    }

    fn generator(self, seed: u64) -> Prng {
        Prng::new(seed ^ u64::from(crc32c(self.name().as_bytes())) << 32)
    }
}

/// A seed and its features, which together determine a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    pub seed: u64,
    features: u64,
    pub(crate) size: Option<RunSize>,
}

/// The text for a plan without features.
const NONE: &str = "none";

impl Plan {
    pub(crate) fn plain(seed: u64) -> Self {
        Self { seed, features: 0, size: None }
    }

    /// Draws the features of a seed. Of features that exclude each other, a random one is dropped.
    pub fn draw(seed: u64) -> Self {
        let plain = Self::plain(seed);
        let is_drawn = |it: &Feature| it.generator(seed).percent(it.percent(plain.kind()));
        let mut plan = Feature::all().filter(is_drawn).fold(plain, Self::with);
        while let Some(broken) = plan.broken_exclusion() {
            let dropped = broken.features.iter().min_by_key(|it| it.generator(!seed).next_u64());
            plan.features &= !(1 << *dropped.expect("an exclusion has features") as u64);
        }
        plan
    }

    /// The plan with exactly the features in a list such as `groups,tiering`.
    ///
    /// # Errors
    ///
    /// Says why no run can have these features.
    pub fn parse(seed: u64, features: &str) -> Result<Self, String> {
        let mut plan = Self::plain(seed);
        for name in features.split(',').filter(|name| *name != NONE) {
            let feature = Feature::named(name)?;
            if feature.percent(plan.kind()) == 0 {
                return Err(format!("a run of the kind {:?} cannot have {name}", plan.kind()));
            }
            plan = plan.with(feature);
        }
        match plan.broken_exclusion() {
            Some(it) => Err(format!("{:?} is excluded: {}", it.features, it.reason)),
            None => Ok(plan),
        }
    }

    /// The plan with this size, or with the size that its seed draws.
    ///
    /// # Errors
    ///
    /// Says why the run cannot have the size.
    pub fn sized(self, size: Option<RunSize>) -> Result<Self, String> {
        match size.map(|it| it.brokers) {
            Some(2..) if self.kind() < Cluster => {
                Err(format!("only seeds from {} on have several brokers", Cluster.first_seed()))
            }
            Some(brokers) if brokers < 3 && self.has(ReplicaBalancing) => {
                Err("replica-balancing needs three brokers".to_owned())
            }
            _ => Ok(Self { size, ..self }),
        }
    }

    pub fn kind(self) -> RunKind {
        RunKind::ALL.into_iter().rfind(|it| it.first_seed() <= self.seed).unwrap_or(Single)
    }

    pub fn has(self, feature: Feature) -> bool {
        self.features & 1 << feature as u64 != 0
    }

    pub fn pairs(self) -> impl Iterator<Item = (Feature, Feature)> {
        let own = Feature::all().filter(move |it| self.has(*it));
        own.clone().flat_map(move |one| {
            own.clone().filter(move |other| one < *other).map(move |other| (one, other))
        })
    }

    /// The features in the form that [`Self::parse`] reads.
    pub fn feature_list(self) -> String {
        let names: Vec<_> = Feature::all().filter(|it| self.has(*it)).map(Feature::name).collect();
        if names.is_empty() { NONE.to_owned() } else { names.join(",") }
    }

    /// The generator for the details of one feature.
    pub(crate) fn details(self, salt: u64) -> Prng {
        let mut prng = Prng::new(self.seed ^ salt);
        skip_number(&mut prng);
        prng
    }

    /// The plan for one cluster of a mirrored run. A target has no cleanup policy of its own, so it
    /// depends on the copied settings.
    pub(crate) fn of_site(self, site: usize) -> Self {
        let seed = self.seed + ((site as u64) << 48);
        let is_kept = |feature: &Feature| match feature {
            StandaloneTarget => site == 1,
            SeveralDisks | Transfers | Borrowing => true,
            Tiering => feature.generator(!seed).percent(70),
            DiskQuorum => site == 0 || feature.generator(!seed).percent(70),
            _ => site == 0,
        };
        let kept = Feature::all().filter(|it| self.has(*it)).filter(is_kept);
        kept.fold(Self { seed, features: 0, ..self }, Self::with)
    }

    fn with(self, feature: Feature) -> Self {
        Self { features: self.features | 1 << feature as u64, ..self }
    }

    fn broken_exclusion(self) -> Option<&'static Exclusion> {
        EXCLUSIONS.iter().find(|it| {
            it.kinds.contains(&self.kind())
                && it.features.iter().all(|feature| self.has(*feature))
                && !it.unless.is_some_and(|feature| self.has(feature))
        })
    }

    /// Whether the plan is allowed, or becomes so with further features.
    fn can_be_completed(self) -> bool {
        let completes = |feature| self.with(feature).can_be_completed();
        self.broken_exclusion().is_none_or(|it| it.unless.is_some_and(completes))
    }
}

/// The options of `tests/simulate` that repeat the run.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--seed {} --features {}", self.seed, self.feature_list())?;
        self.size.map_or(Ok(()), |size| write!(f, " --size {size}"))
    }
}

/// Leaves a number unused. The kept cases of tests/simulation depend on the position of each draw.
pub(crate) fn skip_number(prng: &mut Prng) {
    prng.next_u64();
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn plans(kind: RunKind) -> impl Iterator<Item = Plan> {
        (kind.first_seed()..).take(3000).map(Plan::draw)
    }

    #[test]
    fn seeds_have_all_allowed_pairs_and_no_other() {
        for kind in RunKind::ALL {
            let drawn: BTreeSet<_> = plans(kind).flat_map(Plan::pairs).collect();
            assert_eq!(drawn, kind.allowed_pairs().collect(), "{kind:?}");
        }
    }

    #[test]
    fn features_without_exclusions_are_independent() {
        let count = plans(Cluster).filter(|it| it.has(Security) && it.has(Transfers)).count();
        let expected = 3000 * Security.percent(Cluster) * Transfers.percent(Cluster) / 10_000;
        assert!(expected.abs_diff(count as u64) < expected / 5, "{count}, not {expected}");
    }

    #[test]
    fn a_printed_plan_is_read_back_and_an_impossible_one_is_refused() {
        for plan in RunKind::ALL.into_iter().flat_map(plans) {
            assert_eq!(Plan::parse(plan.seed, &plan.feature_list()), Ok(plan));
        }
        let refusal = |kind: RunKind, list| Plan::parse(kind.first_seed(), list).unwrap_err();
        assert!(refusal(Cluster, "tiering,compaction").contains("a compacted topic"));
        assert!(refusal(Single, "tiering").contains("cannot have tiering"));
        assert!(refusal(Single, "tier").contains("no feature is called tier"));
    }
}
