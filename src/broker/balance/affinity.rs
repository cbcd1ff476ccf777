//! Chooses a connection's shard: the shard that owns most of its traffic, or else the shard that
//! accepted it.

use super::planner::PRESSURE_GAP;
use super::{BalanceConfig, ShardLoad};
use crate::types::{Instant, ShardId};

/// A shard whose pressure (see `ShardLoad::pressure`) is at most this accepts connections from
/// other shards. A busier shard accepts a connection only if its pressure is at most
/// `EQUAL_PRESSURE` above that of the connection's current shard.
const OPEN_PRESSURE: u32 = 600;
const EQUAL_PRESSURE: u32 = 100;
/// Limits the delay between two moves of a connection to 2^7 measurement intervals.
const DOUBLINGS_MAX: u8 = 7;

/// Finds the shard that owns the partitions of most of a connection's requests, in constant space
/// (Boyer and Moore's majority vote).
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardVotes {
    candidate: ShardId,
    /// The candidate's votes that other votes have not cancelled; a lower bound on its vote count.
    lead: u32,
    total: u32,
}

impl ShardVotes {
    #[inline]
    pub fn count(&mut self, shard: ShardId) {
        self.add(Self { candidate: shard, lead: 1, total: 1 });
    }

    #[inline]
    fn add(&mut self, other: Self) {
        self.total = self.total.saturating_add(other.total);
        if self.candidate == other.candidate {
            self.lead = self.lead.saturating_add(other.lead);
        } else {
            self.candidate = if other.lead > self.lead { other.candidate } else { self.candidate };
            self.lead = self.lead.abs_diff(other.lead);
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.total == 0
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Affinity {
    home: ShardId,
    votes: ShardVotes,
    since: Instant,
    /// Number of the connection's recent moves, halved whenever partitions change shards. Each move
    /// doubles the delay before the next move, so that the connection does not keep changing shards
    /// when its producer rotates through partitions.
    moves: u8,
    placement_changes: u64,
    /// Id of the fetch session that moves with the connection, or 0 if there is none.
    pub fetch_session: i32,
    /// Set if the current shard had no room for the fetch session.
    pub has_lost_session: bool,
}

impl Affinity {
    pub fn new(home: ShardId, now: Instant) -> Self {
        let votes = ShardVotes::default();
        Self {
            home,
            votes,
            since: now,
            moves: 0,
            placement_changes: 0,
            fetch_session: 0,
            has_lost_session: false,
        }
    }

    pub fn home(&self) -> ShardId {
        self.home
    }

    /// Adds the votes of one request. Returns `true` if it is time to call [`Affinity::judge`].
    #[inline]
    pub fn count(
        &mut self,
        now: Instant,
        votes: ShardVotes,
        placement_changes: u64,
        config: &BalanceConfig,
    ) -> bool {
        if std::mem::replace(&mut self.placement_changes, placement_changes) != placement_changes {
            (self.votes, self.since, self.moves) = (ShardVotes::default(), now, self.moves / 2);
        }
        self.votes.add(votes);
        self.votes.total >= config.votes_min.into()
            && now >= self.since.after(config.interval * (1 << self.moves))
    }

    /// Returns the shard that the connection should move to, or `None` if it should stay on its
    /// current shard, `own`. Resets the votes. If `may_visit` is false, the connection may only
    /// return to its home shard, the shard that accepted it.
    pub fn judge(
        &mut self,
        now: Instant,
        own: ShardId,
        loads: &[ShardLoad],
        may_visit: bool,
    ) -> Option<ShardId> {
        let ShardVotes { candidate, lead, total } = std::mem::take(&mut self.votes);
        self.since = now;
        let load = |shard: ShardId| loads.get(shard.index()).copied().unwrap_or_default();
        let (here, there, home) = (load(own), load(candidate), load(self.home));
        let target = if candidate == own && lead >= total / 4 {
            // If this shard is overloaded, return to the home shard. Otherwise the owner of a busy
            // partition would also do the network I/O for all its clients.
            let is_heavy = here.is_hot && home.pressure() + PRESSURE_GAP <= here.pressure();
            if is_heavy || here.lacks_memory || self.has_lost_session { self.home } else { own }
        } else if lead >= total / 2 && self.is_welcome(&there, &here) {
            candidate
        } else {
            self.home
        };
        let target = Some(target).filter(|it| *it != own && (may_visit || *it == self.home));
        self.has_lost_session &= target.is_none();
        self.moves = (self.moves + u8::from(target.is_some())).min(DOUBLINGS_MAX);
        target
    }

    fn is_welcome(&self, there: &ShardLoad, here: &ShardLoad) -> bool {
        let is_full = there.has_enough_connections
            || there.lacks_memory
            || self.fetch_session != 0 && there.has_enough_sessions;
        let pressure_max = OPEN_PRESSURE.max(here.pressure() + EQUAL_PRESSURE);
        !is_full && (there.is_gathering || there.pressure() <= pressure_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOME: u16 = 0;

    fn cpu(cpu: u32, is_hot: bool) -> ShardLoad {
        ShardLoad { cpu, is_hot, ..ShardLoad::default() }
    }

    /// Simulates one request per millisecond for a minute, and returns the target of each move.
    fn moves(mut own: u16, owner_at: impl Fn(u64) -> u16, loads: &[ShardLoad]) -> Vec<u16> {
        let mut affinity = Affinity::new(ShardId::new(HOME), Instant::new(0));
        let moves = (0..60_000).filter_map(|millis| {
            let (now, mut votes) = (Instant::new(millis * 1_000_000), ShardVotes::default());
            votes.count(ShardId::new(owner_at(millis)));
            affinity.count(now, votes, 0, &BalanceConfig::default()).then_some(())?;
            own = affinity.judge(now, ShardId::new(own), loads, true)?.get();
            Some(own)
        });
        moves.collect()
    }

    #[test]
    fn a_connection_goes_to_the_owner_of_most_of_its_traffic_and_else_home() {
        assert_eq!(moves(HOME, |millis| if millis % 5 == 0 { 1 } else { 2 }, &[]), [2]);
        assert_eq!(moves(HOME, |millis| (millis % 3) as u16, &[]), []);
        assert_eq!(moves(1, |millis| (millis % 3) as u16, &[]), [HOME]);
    }

    #[test]
    fn a_busy_or_full_shard_takes_no_connections_and_a_hot_one_sends_them_home() {
        let idle = ShardLoad::default();
        let full = ShardLoad { has_enough_connections: true, ..idle };
        let short = ShardLoad { lacks_memory: true, ..idle };
        for load in [cpu(700, false), full, short] {
            assert_eq!(moves(HOME, |_| 1, &[idle, load]), [], "{load:?}");
        }
        assert_eq!(moves(1, |_| 1, &[idle, cpu(900, true)]), [HOME]);
        assert_eq!(moves(1, |_| 1, &[idle, short]), [HOME]);
        let gathering = ShardLoad { is_gathering: true, ..cpu(800, false) };
        assert_eq!(moves(HOME, |_| 1, &[idle, gathering]), [1]);
        assert_eq!(moves(HOME, |_| 1, &[cpu(900, true); 2]), [1], "an exchange between equals");
    }

    #[test]
    fn a_connection_does_not_chase_a_producer_that_changes_partitions() {
        let moves = moves(HOME, |millis| (millis / 500 % 2) as u16, &[]);
        assert!((1..10).contains(&moves.len()), "{moves:?}");
    }
}
