//! A write-ahead log without room grows or refuses appends. It never lets them wait without end.

use super::*;

const FULL: Outcome = Outcome::Answered(Err(AppendError::StorageFull));

impl World {
    fn pass(&mut self, seconds: u32, free_bytes: u64) {
        (0..seconds).for_each(|_| self.look_at_the_device(free_bytes));
    }

    /// Logs entries while there is room for their `urgency`.
    fn fill_log(&mut self, urgency: Urgency) {
        let meta = EntryMeta::without_partition(EntryKind::Metadata);
        while self.first_lane().wal_mut().has_room(4 * KIB, urgency) {
            self.first_lane().wal_mut().append(&meta, &[], &[7; 4 * KIB], urgency);
            self.settle();
        }
    }

    /// The number of log lines so far that have `words`.
    fn lines_with(&mut self, words: &str) -> usize {
        let has_words = |event: &&StoreEvent| match event {
            StoreEvent::Log(Event::ClusterProblem(text) | Event::Cluster(text)) => {
                text.contains(words)
            }
            _ => false,
        };
        self.store.events().iter().filter(has_words).count()
    }

    fn counts_as_full(&self) -> bool {
        self.store.refusing_directories(self.now.instant).next().is_some()
    }
}

/// A log of more than twice its limit whose reserve is used up, as by rounds on a full disk. The
/// partition needs its oldest file until its partial block is copied.
fn exhausted() -> (World, u32) {
    let mut world = World::new();
    world.store.config.sync_bytes = ALWAYS_LOGGED;
    let slot = world.add_partition();
    assert_eq!(world.append(slot, 0), Outcome::Pending);
    world.settle();
    assert!(!world.first_lane().wal_mut().has_room(WAL_BYTES_MAX as usize, Urgency::Ordinary));
    world.fill_log(Urgency::MakesRoom);
    assert!(world.store.wal().total_bytes() > 2 * WAL_BYTES_MAX);
    (world, slot)
}

#[test]
fn a_log_of_any_size_grows_to_free_a_file_and_gives_the_extra_files_back() {
    let (mut world, slot) = exhausted();
    let bytes = world.store.wal().total_bytes();
    world.store.set_metadata_generation(None);
    assert_eq!(world.append(slot, 1), Outcome::NoRoom);
    world.pass(5, TOTAL_BYTES);
    assert_eq!(world.append(slot, 1), Outcome::Pending);
    assert_eq!(world.lines_with("has grown beyond its limit"), 1);
    world.pass(5, TOTAL_BYTES);
    assert!(world.store.wal().total_bytes() <= bytes);
    let files = world.disk.lengths.clone();
    world.pass(5, TOTAL_BYTES);
    assert_eq!(world.disk.lengths, files, "no file comes and goes");
}

#[test]
fn a_log_that_has_no_space_to_grow_refuses_appends_until_it_has() {
    // Enough for appends, too little for another file of the log.
    const LITTLE: u64 = 2 << 20;
    let (mut world, slot) = exhausted();
    world.pass(1, LITTLE);
    assert!(!world.counts_as_full());
    world.store.set_metadata_generation(None);
    assert_eq!(world.append(slot, 1), Outcome::NoRoom);
    for _ in 0..3 {
        world.pass(1, LITTLE);
        assert_eq!(world.append(slot, 1), FULL);
        assert!(world.counts_as_full());
    }
    assert_eq!(world.lines_with("are refused"), 1);
    world.pass(5, TOTAL_BYTES);
    assert_eq!(world.append(slot, 1), Outcome::Pending);
    assert_eq!((world.lines_with("has room again"), world.counts_as_full()), (1, false));
}

/// Growth would not help here, and the next start could not replay the log within its memory.
#[test]
fn a_full_log_whose_oldest_file_stays_needed_refuses_appends_after_a_while() {
    let mut world = World::new();
    world.store.config.sync_bytes = ALWAYS_LOGGED;
    let slot = world.add_partition();
    world.fill_log(Urgency::Ordinary);
    let bytes = world.store.wal().total_bytes();
    for seconds in [20, 15] {
        assert_eq!(world.append_of(9, slot, 0, &[7; 4 * KIB]), Outcome::NoRoom);
        world.pass(seconds, TOTAL_BYTES);
    }
    assert_eq!(world.append_of(9, slot, 0, &[7; 4 * KIB]), FULL);
    assert_eq!((world.lines_with("are refused"), world.counts_as_full()), (1, true));
    world.store.set_metadata_generation(None);
    world.pass(2, TOTAL_BYTES);
    assert_eq!(world.append_of(9, slot, 0, &[7; 4 * KIB]), Outcome::Pending);
    assert_eq!(world.store.wal().total_bytes(), bytes);
}

#[test]
fn a_batch_that_is_larger_than_the_room_that_is_left_is_refused_too() {
    const LARGE: &[u8] = &[7; 40 * KIB];
    let mut world = World::new();
    world.store.config.sync_bytes = ALWAYS_LOGGED;
    let slot = world.add_partition();
    let meta = EntryMeta::without_partition(EntryKind::Metadata);
    while world.first_lane().wal_mut().has_room(LARGE.len(), Urgency::Ordinary) {
        world.first_lane().wal_mut().append(&meta, &[], &[7; 4 * KIB], Urgency::Ordinary);
        world.settle();
    }
    assert!(world.first_lane().wal_mut().has_room(4 * KIB, Urgency::Ordinary));
    let (header, body) = world.batch_of(9, 0, LARGE);
    let (batch, reply) = (
        Batch { header: &header, body: &body, log_append_time: None },
        Reply::to_request(ShardId::FIRST, 0, 0),
    );
    assert_eq!(
        world.store.append(
            slot,
            &AppendRequest::kept(AppendClass::Ordinary, batch, &body, reply),
            world.now
        ),
        Outcome::NoRoom
    );
    let is_refusal =
        |it: &StoreEvent| matches!(it, StoreEvent::Appended(_, Err(AppendError::StorageFull)));
    for (seconds, is_refused) in [(20, false), (15, true)] {
        // One checkpoint follows the other while an append is queued, so the store never rests.
        for _ in 0..seconds * 100 {
            world.now.instant = world.now.instant.after(Duration::from_millis(10));
            world.turn();
        }
        assert_eq!(world.store.events().iter().any(is_refusal), is_refused);
    }
    world.pass(5, TOTAL_BYTES);
    assert_eq!(world.append_of(9, slot, 0, LARGE), FULL, "its retry");
    world.store.set_metadata_generation(None);
    world.pass(2, TOTAL_BYTES);
    assert_eq!(world.append_of(9, slot, 0, LARGE), Outcome::Pending);
}
