//! Fetch sessions (KIP-227): the broker caches a consumer's partitions, so that requests and
//! responses contain only changes.
//!
//! A session lives on the shard of its connection. A client that reconnects to another shard gets
//! FETCH_SESSION_ID_NOT_FOUND and creates a new session.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::prng::Prng;
use crate::types::{Instant, LeaderEpoch, Map, Offset, Principal, Uuid};

/// A session unused for this long may be evicted by any new session.
const IDLE: Duration = Duration::from_secs(120);
/// Memory limit for all sessions of a shard: about 250,000 partitions. Kafka limits only the number
/// of sessions.
const REMEMBERED_BYTES_MAX: usize = 64 << 20;
/// Memory per partition in a session, excluding the topic name.
const PARTITION_BYTES: usize = 256;
/// The epoch of a request that creates a session.
pub(super) const EPOCH_INITIAL: i32 = 0;
/// The epoch of a sessionless request, which also closes the session that it names.
pub(super) const EPOCH_FINAL: i32 = -1;

/// A topic as the client names it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum TopicKey {
    Name(Arc<str>),
    Id(Uuid),
}

/// The fetch parameters of one partition.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub topic: TopicKey,
    pub partition: i32,
    pub offset: Offset,
    pub bytes_max: u64,
    /// The leader's epoch as the client knows it.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the last record that the client has.
    pub last_fetched_epoch: LeaderEpoch,
}

/// The offsets last reported to the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Told {
    high_watermark: i64,
    log_start_offset: i64,
}

#[derive(Debug)]
struct Entry {
    wanted: Wanted,
    told: Option<Told>,
}

/// Memory that one partition of a session counts toward the limit. The topic name is counted for
/// every partition, although they share it, because a client may send a very long name of an
/// unknown topic.
fn remembered_bytes(topic: &TopicKey) -> usize {
    let name = match topic {
        TopicKey::Name(name) => name.len(),
        TopicKey::Id(_) => 0,
    };
    PARTITION_BYTES + name
}

#[derive(Debug)]
pub struct FetchSession {
    /// The only principal that may use the session. `None` without an authorizer.
    pub owner: Option<Principal>,
    epoch: i32,
    uses_ids: bool,
    /// Keyed by position in the response. Positions ascend and are never reused.
    entries: BTreeMap<u64, Entry>,
    places: Map<(TopicKey, i32), u64>,
    next_place: u64,
    bytes: usize,
    last_used: Instant,
}

impl FetchSession {
    fn new(uses_ids: bool, now: Instant) -> Self {
        let (entries, places) = (BTreeMap::new(), Map::default());
        Self {
            owner: None,
            epoch: 1,
            uses_ids,
            entries,
            places,
            next_place: 0,
            bytes: 0,
            last_used: now,
        }
    }

    fn set(&mut self, wanted: Wanted) {
        let key = (wanted.topic.clone(), wanted.partition);
        let known = self.places.get(&key).and_then(|place| self.entries.get_mut(place));
        match known {
            Some(entry) => entry.wanted = wanted,
            None => {
                self.bytes += remembered_bytes(&key.0);
                self.append(key, Entry { wanted, told: None });
            }
        }
    }

    fn append(&mut self, key: (TopicKey, i32), entry: Entry) {
        self.places.insert(key, self.next_place);
        self.entries.insert(self.next_place, entry);
        self.next_place += 1;
    }

    fn forget(&mut self, key: &(TopicKey, i32)) {
        if let Some(place) = self.places.remove(key) {
            self.entries.remove(&place);
            self.bytes -= remembered_bytes(&key.0);
        }
    }

    /// Iterates over the session's partitions in fetch order.
    pub fn wanted(&self) -> impl Iterator<Item = &Wanted> {
        self.entries.values().map(|entry| &entry.wanted)
    }

    /// Stores a partition's offsets. Returns `true` if they differ from those in the last response;
    /// the next response must then include the partition even if it has no records and no error.
    pub fn is_news(
        &mut self,
        topic: &TopicKey,
        partition: i32,
        high_watermark: i64,
        log_start_offset: i64,
    ) -> bool {
        let place = self.places.get(&(topic.clone(), partition));
        let Some(entry) = place.and_then(|place| self.entries.get_mut(place)) else { return true };
        let told = Told { high_watermark, log_start_offset };
        entry.told.replace(told) != Some(told)
    }

    /// Moves a partition that returned records to the end, so that no partition starves.
    pub fn move_to_end(&mut self, topic: &TopicKey, partition: i32) {
        let key = (topic.clone(), partition);
        let Some(place) = self.places.get(&key) else { return };
        if self.entries.len() > 1
            && let Some(entry) = self.entries.remove(place)
        {
            self.append(key, entry);
        }
    }
}

/// The session fields of a fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionRequest {
    /// The session, 0 for none.
    pub id: i32,
    pub epoch: i32,
    /// Topics are named by id.
    pub uses_ids: bool,
}

/// The reason that a session cannot continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionError {
    /// This shard has no such session.
    NotFound,
    /// The request's epoch is not the expected one.
    Epoch,
    /// The request uses topic ids and the session uses names, or vice versa.
    TopicIds,
}

/// The kind of fetch response, with its session id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// The response contains every partition.
    Full(i32),
    /// The response contains only changed partitions.
    Incremental(i32),
}

/// The sessions of a shard.
#[derive(Debug)]
pub struct FetchSessions {
    sessions: Map<i32, FetchSession>,
    sessions_max: usize,
    /// The slots that only this shard may use.
    own_slots: usize,
    /// The slots from which all shards borrow.
    common_slots: usize,
    next_sweep: Instant,
    /// Total memory of all sessions.
    bytes: usize,
}

impl FetchSessions {
    /// The sessions of one of `shards`, which have `slots` together. Half of the slots are divided
    /// among the shards, because a shard can evict only its own sessions.
    pub fn one_of(shards: usize, slots: usize) -> Self {
        let own_slots = slots.div_ceil(2 * shards);
        let common_slots = slots.saturating_sub(own_slots * shards);
        let sessions_max = own_slots + common_slots;
        let (sessions, next_sweep) = (Map::default(), Instant::new(0));
        Self { sessions, sessions_max, own_slots, common_slots, next_sweep, bytes: 0 }
    }

    pub fn borrowed(&self) -> usize {
        self.sessions.len().saturating_sub(self.own_slots)
    }

    /// If no common slot is left, a borrower drops its idle sessions, which no other shard can evict.
    pub fn set_borrowed_by_others(&mut self, slots: usize, now: Instant) {
        self.sessions_max = self.own_slots + self.common_slots.saturating_sub(slots);
        if self.borrowed() > 0 && self.is_full() && now >= self.next_sweep {
            self.next_sweep = now.after(IDLE / 8);
            let idle = self.sessions.iter().filter(|(_, it)| now.since(it.last_used) > IDLE);
            for id in Vec::from_iter(idle.map(|(id, _)| *id)) {
                self.remove(id);
            }
        }
    }

    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    pub fn get_mut(&mut self, id: i32) -> Option<&mut FetchSession> {
        self.sessions.get_mut(&id)
    }

    /// Whether a session belongs to a principal other than `principal`.
    pub fn is_foreign(&self, id: i32, principal: &Principal) -> bool {
        let owner = self.sessions.get(&id).and_then(|session| session.owner.as_ref());
        owner.is_some_and(|owner| owner != principal)
    }

    /// Applies a fetch request: creates, updates or closes its session.
    ///
    /// # Errors
    /// Fails if the session is unknown, does not match the request, or exceeds the memory limit.
    pub fn request(
        &mut self,
        request: SessionRequest,
        wanted: &[Wanted],
        forgotten: &[(TopicKey, i32)],
        now: Instant,
        prng: &mut Prng,
    ) -> Result<Mode, SessionError> {
        let SessionRequest { id, epoch, uses_ids } = request;
        if epoch == EPOCH_FINAL {
            self.remove(id);
            return Ok(Mode::Full(0));
        }
        if epoch == EPOCH_INITIAL {
            self.remove(id);
            return Ok(Mode::Full(self.begin(uses_ids, wanted, now, prng)));
        }
        let session = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        if session.epoch != epoch {
            return Err(SessionError::Epoch);
        }
        if session.uses_ids != uses_ids {
            return Err(SessionError::TopicIds);
        }
        session.epoch = epoch.checked_add(1).unwrap_or(1);
        session.last_used = now;
        let before = session.bytes;
        wanted.iter().for_each(|wanted| session.set(wanted.clone()));
        forgotten.iter().for_each(|key| session.forget(key));
        self.bytes = self.bytes + session.bytes - before;
        if self.bytes > REMEMBERED_BYTES_MAX {
            // Drop the session. The client asks for a new one, or fetches without a session.
            self.remove(id);
            return Err(SessionError::NotFound);
        }
        Ok(Mode::Incremental(id))
    }

    fn remove(&mut self, id: i32) -> bool {
        self.take(id).is_some()
    }

    pub fn take(&mut self, id: i32) -> Option<FetchSession> {
        self.sessions.remove(&id).inspect(|session| self.bytes -= session.bytes)
    }

    pub fn is_full(&self) -> bool {
        self.sessions.len() >= self.sessions_max
    }

    /// Adopts the session of a connection that moved from another shard. Returns `false` if there
    /// is no room; the client then creates a new session.
    pub fn adopt(&mut self, id: i32, session: FetchSession) -> bool {
        let fits = !self.is_full()
            && self.bytes + session.bytes <= REMEMBERED_BYTES_MAX
            && !self.sessions.contains_key(&id);
        if fits {
            self.bytes += session.bytes;
            self.sessions.insert(id, session);
        }
        fits
    }

    /// Creates a session and returns its id, or 0 if there is no room.
    fn begin(&mut self, uses_ids: bool, wanted: &[Wanted], now: Instant, prng: &mut Prng) -> i32 {
        if wanted.is_empty() {
            return 0;
        }
        let mut session = FetchSession::new(uses_ids, now);
        wanted.iter().for_each(|wanted| session.set(wanted.clone()));
        if !self.make_room(&session, now) {
            return 0;
        }
        loop {
            let id = (prng.next_u64() >> 33) as i32;
            if id != 0 && !self.sessions.contains_key(&id) {
                self.bytes += session.bytes;
                self.sessions.insert(id, session);
                return id;
            }
        }
    }

    /// Evicts sessions until `new` fits, and returns whether it does. If there are too many
    /// sessions, evicts an idle one, or else one with fewer partitions than `new`, as Kafka does.
    /// If memory is short, evicts only idle sessions, so that one client cannot evict all others.
    fn make_room(&mut self, new: &FetchSession, now: Instant) -> bool {
        while self.bytes + new.bytes > REMEMBERED_BYTES_MAX {
            let idle = |session: &FetchSession| now.since(session.last_used) > IDLE;
            let idle = self.sessions.iter().filter(|(_, session)| idle(session));
            let Some(id) = idle.map(|(id, _)| *id).min() else { return false };
            self.remove(id);
        }
        if self.sessions.len() < self.sessions_max {
            return true;
        }
        let key =
            |(id, session): (&i32, &FetchSession)| (session.last_used, session.entries.len(), *id);
        let Some((last_used, _, oldest)) = self.sessions.iter().map(key).min() else {
            return false;
        };
        let mut gives_way = (now.since(last_used) > IDLE).then_some(oldest);
        if gives_way.is_none() {
            let size_of = |(id, session): (&i32, &FetchSession)| (session.entries.len(), *id);
            let smallest = self.sessions.iter().map(size_of).min();
            gives_way =
                smallest.filter(|(entries, _)| *entries < new.entries.len()).map(|(_, id)| id);
        }
        gives_way.is_some_and(|id| self.remove(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(partition: i32, offset: i64) -> Wanted {
        Wanted {
            topic: TopicKey::Name("t".into()),
            partition,
            offset: Offset::new(offset),
            bytes_max: 100,
            current_leader_epoch: LeaderEpoch::UNKNOWN,
            last_fetched_epoch: LeaderEpoch::UNKNOWN,
        }
    }

    fn request(id: i32, epoch: i32) -> SessionRequest {
        SessionRequest { id, epoch, uses_ids: false }
    }

    struct World {
        sessions: FetchSessions,
        prng: Prng,
        now: u64,
    }

    impl World {
        fn new(sessions_max: usize) -> Self {
            Self { sessions: FetchSessions::one_of(1, sessions_max), prng: Prng::new(1), now: 0 }
        }

        fn ask(
            &mut self,
            request: SessionRequest,
            wanted: &[Wanted],
        ) -> Result<Mode, SessionError> {
            let now = Instant::new(self.now * 1_000_000_000);
            self.sessions.request(request, wanted, &[], now, &mut self.prng)
        }

        fn begin(&mut self, partitions: i32) -> i32 {
            let all: Vec<Wanted> = (0..partitions).map(|index| wanted(index, 0)).collect();
            match self.ask(request(0, 0), &all) {
                Ok(Mode::Full(id)) => id,
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_session_goes_on_only_with_its_next_epoch() {
        let mut world = World::new(10);
        let id = world.begin(3);
        assert_ne!(id, 0);
        assert_eq!(world.ask(request(id, 2), &[]), Err(SessionError::Epoch));
        assert_eq!(world.ask(request(id, 1), &[wanted(1, 50)]), Ok(Mode::Incremental(id)));
        let offsets: Vec<i64> = world
            .sessions
            .get_mut(id)
            .unwrap()
            .wanted()
            .map(|wanted| wanted.offset.get())
            .collect();
        assert_eq!(offsets, [0, 50, 0]);
        assert_eq!(world.ask(request(id + 1, 1), &[]), Err(SessionError::NotFound));
        let other_way = SessionRequest { uses_ids: true, ..request(id, 2) };
        assert_eq!(world.ask(other_way, &[]), Err(SessionError::TopicIds));
        assert_eq!(world.ask(request(id, -1), &[]), Ok(Mode::Full(0)));
        assert!(world.sessions.is_empty());
    }

    #[test]
    fn only_news_is_told_again() {
        let mut world = World::new(10);
        let id = world.begin(1);
        let session = world.sessions.get_mut(id).unwrap();
        let topic = TopicKey::Name("t".into());
        assert!(session.is_news(&topic, 0, 5, 0));
        assert!(!session.is_news(&topic, 0, 5, 0));
        assert!(session.is_news(&topic, 0, 6, 0));
        assert!(session.is_news(&topic, 0, 6, 1));
    }

    #[test]
    fn partitions_that_brought_records_go_to_the_end() {
        let mut world = World::new(10);
        let id = world.begin(4);
        let session = world.sessions.get_mut(id).unwrap();
        let topic = TopicKey::Name("t".into());
        session.move_to_end(&topic, 0);
        session.move_to_end(&topic, 1);
        let order: Vec<i32> = session.wanted().map(|wanted| wanted.partition).collect();
        assert_eq!(order, [2, 3, 0, 1]);
        session.forget(&(topic, 3));
        let order: Vec<i32> = session.wanted().map(|wanted| wanted.partition).collect();
        assert_eq!(order, [2, 0, 1]);
    }

    #[test]
    fn a_change_of_a_large_session_costs_as_much_as_it_changes() {
        let mut world = World::new(10);
        let id = world.begin(10_000);
        let session = world.sessions.get_mut(id).unwrap();
        let topic = TopicKey::Name("t".into());
        let start = std::time::Instant::now();
        (0..300_000).for_each(|turn| session.move_to_end(&topic, 9_999 - turn % 10_000));
        for partition in 0..9_999 {
            session.move_to_end(&topic, partition);
            session.forget(&(topic.clone(), partition));
        }
        // Linear-time operations would take billions of steps, which is a hang.
        assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
        let left: Vec<i32> = session.wanted().map(|wanted| wanted.partition).collect();
        assert_eq!((left, session.bytes), (vec![9_999], PARTITION_BYTES + 1));
    }

    #[test]
    fn what_sessions_remember_is_bounded() {
        let mut world = World::new(10_000);
        let each = 20_000;
        let fit = REMEMBERED_BYTES_MAX / (each as usize * (PARTITION_BYTES + 1));
        let first = world.begin(each);
        assert_ne!(first, 0);
        (1..fit).for_each(|_| assert_ne!(world.begin(each), 0));
        assert_eq!(world.begin(each), 0, "there is no memory for another one");
        // An existing session cannot grow either.
        let more: Vec<Wanted> = (each..2 * each).map(|index| wanted(index, 0)).collect();
        assert_eq!(world.ask(request(first, 1), &more), Err(SessionError::NotFound));
        assert_ne!(world.begin(each), 0, "it has given way");
        world.now = 1000;
        assert_ne!(world.begin(each), 0, "idle ones give way");
        let sum: usize = world.sessions.sessions.values().map(|session| session.bytes).sum();
        assert!(sum == world.sessions.bytes && sum <= REMEMBERED_BYTES_MAX);
    }

    #[test]
    fn idle_sessions_give_way_then_smaller_ones() {
        let mut world = World::new(2);
        let (large, small) = (world.begin(5), world.begin(2));
        assert_eq!(world.begin(2), 0);
        world.now = 1;
        assert_ne!(world.begin(3), 0);
        assert!(world.sessions.get_mut(small).is_none());
        world.now = 1000;
        assert_ne!(world.begin(1), 0);
        assert!(world.sessions.get_mut(large).is_none());
    }

    #[test]
    fn a_shard_borrows_the_slots_that_the_others_leave() {
        for (by_others, expected) in [(0, 496), (400, 96), (600, 8)] {
            let mut world = World { sessions: FetchSessions::one_of(64, 1000), ..World::new(0) };
            world.sessions.set_borrowed_by_others(by_others, Instant::new(0));
            while !world.sessions.is_full() {
                world.begin(1);
            }
            assert_eq!((world.sessions.len(), world.sessions.borrowed()), (expected, expected - 8));
            for (age, borrowed) in [(IDLE, expected - 8), (IDLE * 2, 0)] {
                world.sessions.set_borrowed_by_others(by_others, Instant::new(0).after(age));
                assert_eq!(world.sessions.borrowed(), borrowed);
            }
        }
    }
}
