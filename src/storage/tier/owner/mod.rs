//! Decides which of several clusters with one id may change a prefix: `docs/bucket-ownership.md`.
//!
//! The metadata and the object `owner` hold the same stamp, which a running cluster renews every few
//! seconds. A copy or a backup of its disks therefore has an outdated stamp. A copy of a stopped
//! cluster has the newest one, so the metadata also names the places of the brokers that may renew it.

mod doubt;
mod founding;
mod keeper;
mod place;
#[cfg(test)]
mod tests;
mod watch;

use core::fmt;
use core::time::Duration;

pub use self::doubt::OwnerDoubt;
pub use self::keeper::{KeeperStep, OwnerKeeper};
pub use self::place::BrokerPlace;
pub use self::watch::OwnerWatch;
use super::ClusterKeys;
use super::envelope::{self, DAMAGED};
use super::manifest::NUMBERS_BELOW;
use crate::prng::Prng;
use crate::types::Now;

const MAGIC: u64 = u64::from_le_bytes(*b"MILLOWNR");
/// The limits of the time between two renewals. A starting cluster waits twice that time.
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnerStamp {
    /// Random, and new at each founding, restore and claim.
    incarnation: u64,
    /// Rises with each renewal, from 1 on.
    counter: u64,
    /// Random, so that two copies of a cluster never arrive at the same stamp.
    token: u64,
}

impl OwnerStamp {
    /// The stamp that `bucket claim` writes for the cluster that has this one. It begins an
    /// incarnation, so that the former owner counts as replaced even if it is a copy of the new one.
    ///
    /// The low half of the incarnation is that of the token, by which the cluster recognizes its claim.
    /// The high half is `random`, because a stopped cluster and its copy have the same stamp.
    #[must_use]
    pub fn claimed(self, random: u32) -> Self {
        let incarnation = u64::from(random) << 32 | u64::from(self.token as u32);
        Self { incarnation, counter: self.counter + 1, token: self.incarnation }
    }

    /// Whether `bucket claim` has written this stamp for the cluster that has `own`.
    fn is_claim_for(self, own: Self) -> bool {
        self == own.claimed((self.incarnation >> 32) as u32)
    }

    /// Whether this stamp is such a claim, or a renewal of one.
    fn follows_claim_for(self, own: Self) -> bool {
        self.incarnation as u32 == own.token as u32
    }

    pub fn incarnation(self) -> u64 {
        self.incarnation
    }

    pub fn counter(self) -> u64 {
        self.counter
    }

    pub fn has_incarnation_of(self, other: Self) -> bool {
        self.incarnation == other.incarnation
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (incarnation, rest) = text.split_once('-')?;
        let (counter, token) = rest.split_once('-')?;
        let stamp = Self {
            incarnation: u64::from_str_radix(incarnation, 16).ok()?,
            counter: counter.parse().ok().filter(|it| *it < NUMBERS_BELOW)?,
            token: u64::from_str_radix(token, 16).ok()?,
        };
        (stamp.to_string() == text).then_some(stamp)
    }
}

impl fmt::Display for OwnerStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}-{:016x}", self.incarnation, self.counter, self.token)
    }
}

/// The stamps in the metadata. A stamp is committed there before it is written to the bucket, so the
/// owner's bucket has one of the two, whenever a crash comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnerStamps {
    pub current: OwnerStamp,
    /// This stamp has been in the bucket. `None` until the cluster has claimed the prefix.
    pub previous: Option<OwnerStamp>,
}

impl OwnerStamps {
    /// The stamps of a new incarnation.
    pub fn first(prng: &mut Prng) -> Self {
        let (incarnation, token) = (prng.next_u64(), prng.next_u64());
        Self { current: OwnerStamp { incarnation, counter: 1, token }, previous: None }
    }

    #[must_use]
    pub fn renewed(self, prng: &mut Prng) -> Self {
        let (counter, token) = (self.current.counter + 1, prng.next_u64());
        Self {
            current: OwnerStamp { counter, token, ..self.current },
            previous: Some(self.current),
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut all = text.split(' ').map(OwnerStamp::parse);
        Some(Self { current: all.next()??, previous: all.next().flatten() })
    }

    /// The highest counter that is known to have reached the bucket.
    fn written_counter(self) -> u64 {
        self.previous.map_or(0, |it| it.counter)
    }
}

impl fmt::Display for OwnerStamps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current)?;
        self.previous.map_or(Ok(()), |previous| write!(f, " {previous}"))
    }
}

/// The content of the object `owner`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BucketOwner {
    pub stamp: OwnerStamp,
    /// The time within which the writer renews the stamp, as long as it runs.
    pub period: Duration,
}

impl BucketOwner {
    /// The object that a command writes. No broker renews it yet, so its cluster need not wait.
    pub fn released(stamp: OwnerStamp) -> Self {
        Self { stamp, period: Duration::ZERO }
    }

    pub fn encode(self) -> Vec<u8> {
        let OwnerStamp { incarnation, counter, token } = self.stamp;
        let numbers = [incarnation, counter, token, self.period.as_millis() as u64];
        envelope::seal_as(11, MAGIC, numbers.map(u64::to_le_bytes).as_flattened())
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (numbers, _) = envelope::open(MAGIC, bytes)?.as_chunks();
        let [incarnation, counter, token, millis] =
            numbers.first_chunk().ok_or(DAMAGED)?.map(u64::from_le_bytes);
        let period = Duration::from_millis(millis).min(PERIOD_MAX);
        Ok(Self { stamp: OwnerStamp { incarnation, counter, token }, period })
    }
}

/// The state of the shard that the decisions about the owner depend on.
#[derive(Clone, Copy, Debug)]
pub struct OwnerFacts {
    pub now: Now,
    pub keys: ClusterKeys,
    /// `remote.log.manager.task.interval.ms`.
    pub interval: Duration,
    pub stamps: Option<OwnerStamps>,
    /// Set while the cluster has no stamp, and has nodes that know of no owner.
    pub is_upgrading: bool,
    /// Unset while the metadata may be out of date.
    pub has_session: bool,
    /// Set once all leaders of the cluster have found their logs to match their manifests.
    pub logs_match: bool,
    /// The time by which the metadata of a broker with a session may lag behind the controller's.
    pub lag_max: Duration,
    /// Set while a broker has a full disk, unless this broker needs a renewal. Renewals would use up
    /// the room that is reserved for the records of deletions.
    pub rests: bool,
    /// Set if the metadata has places of the owner's brokers, and this broker runs at none of them.
    /// It is new in its cluster, or part of a copy.
    pub is_elsewhere: bool,
}

impl OwnerFacts {
    pub fn period(&self) -> Duration {
        self.interval.clamp(PERIOD_MIN, PERIOD_MAX)
    }
}

/// A cluster counts as stopped if an object that it rewrites in each `interval` lasts this long.
pub fn silence_of_stopped(interval: Duration) -> Duration {
    2 * interval + Duration::from_secs(1)
}
