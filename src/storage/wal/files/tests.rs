use super::*;
use crate::io::{AnsweringDisk, DiskRequest};

const KIB: u64 = 1 << 10;
const LIMITS: WalLimits = WalLimits {
    bytes_max: 1024 * KIB,
    first_file_bytes: 64 * KIB,
    file_bytes_max: 256 * KIB,
    commit_bytes_max: 8 << 10,
};
const COMMIT: u64 = 8 * KIB;

struct World {
    files: Files,
    disk: AnsweringDisk,
    /// The bytes of the largest commit.
    wanted: u64,
    zeroed_bytes: u64,
}

impl World {
    fn new() -> Self {
        let files = Files::new(FileName::new("wal"), &LIMITS);
        Self { files, disk: AnsweringDisk::new(1 << 40), wanted: COMMIT, zeroed_bytes: 0 }
    }

    /// Prepares all wanted files. Returns the sizes of the files on disk.
    fn prepare(&mut self) -> Vec<u64> {
        let mut requests = Vec::new();
        self.files.prepare(self.wanted, &mut DiskQueue::new(0, &mut requests));
        while let Some(DiskRequest { token, op, .. }) = requests.pop() {
            if let DiskOp::Write { bytes, .. } = &op {
                self.zeroed_bytes += bytes.len() as u64;
            }
            let (kind, answer) = (Token::from_number(token).kind(), self.disk.answer(op));
            let mut queue = DiskQueue::new(0, &mut requests);
            if self.files.prepared(kind, answer, &mut queue).unwrap() {
                self.files.prepare_more(self.wanted, &mut queue);
            }
        }
        self.disk.lengths.values().copied().collect()
    }

    /// Commits until there is no more room. Returns the bytes used.
    fn fill(&mut self) -> u64 {
        self.fill_with(COMMIT)
    }

    fn fill_with(&mut self, commit_bytes: u64) -> u64 {
        let mut bytes = 0;
        while self.files.has_place(commit_bytes, Urgency::Ordinary) {
            let place = self.files.reserve(commit_bytes, Urgency::Ordinary).unwrap();
            self.files.seal(place, place.reserved);
            bytes += place.reserved;
        }
        bytes
    }
}

#[test]
fn files_take_a_part_of_what_the_device_can_spare_and_none_of_its_last() {
    let mut world = World::new();
    world.prepare();
    world.fill();
    world.files.set_spare(400 * KIB);
    assert_eq!(world.prepare(), [64 * KIB; 4], "a quarter of what is left");
    assert!(!world.files.is_starved());

    let mut world = World::new();
    world.files.set_spare(64 * KIB);
    assert_eq!(world.prepare(), [64 * KIB], "the first, whatever there is, and no other");
    assert!(world.files.is_starved());
    world.files.set_spare(127 * KIB);
    assert_eq!(world.prepare(), [64 * KIB; 2], "as large as the first at least");
    assert!(!world.files.is_starved(), "the third file is not needed yet");
}

#[test]
fn the_first_appends_need_no_new_file_and_later_files_grow_up_to_the_limit() {
    let mut world = World::new();
    assert_eq!(world.prepare(), [64 * KIB; 3]);
    let place = world.files.reserve(COMMIT, Urgency::Ordinary).unwrap();
    world.files.seal(place, place.reserved);
    assert_eq!(world.prepare(), [64 * KIB; 3]);
    while world.fill() > 0 {
        world.prepare();
    }
    assert_eq!(world.prepare()[3..], [128, 192, 256, 256].map(|kib| kib * KIB));

    let limits = WalLimits { bytes_max: FIRST_FILES_MIN * LIMITS.first_file_bytes, ..LIMITS };
    let mut world = World { files: Files::new(FileName::new("wal"), &limits), ..World::new() };
    world.prepare();
    world.fill();
    assert_eq!(world.prepare(), [64 * KIB; 4]);
}

#[test]
fn a_lower_limit_removes_free_files_and_their_names_are_not_used_again() {
    let (mut world, mut requests) = (World::new(), Vec::new());
    let grow = |world: &mut World| while !world.prepare().is_empty() && world.fill() > 0 {};
    let mut resize = |world: &mut World, kib: u64| {
        world.files.resize(kib * KIB, COMMIT, &mut DiskQueue::new(0, &mut requests)) / KIB
    };
    grow(&mut world);
    assert_eq!(resize(&mut world, 512), 1024, "the files are in use");
    assert!(world.files.is_oversized);
    world.files.recycle(world.files.newest_generation());
    assert_eq!([512; 4].map(|kib| resize(&mut world, kib)), [768, 576, 512, 512]);
    assert_eq!(resize(&mut world, 2048), 2048);
    assert_eq!((requests.len(), world.files.total_bytes()), (3, 448 * KIB));
    grow(&mut world);
    assert!((1792..=2048).contains(&(world.files.total_bytes() / KIB)));
    assert_eq!(world.prepare().len(), world.files.file_count() + 3);
}

#[test]
fn a_frugal_log_makes_its_second_file_only_when_the_first_is_full() {
    let mut world = World::new();
    world.files.is_frugal = true;
    assert_eq!(world.prepare(), [64 * KIB]);
    while world.files.reserve(COMMIT, Urgency::MakesRoom).is_some() {}
    assert!(world.prepare().len() > 1);
}

#[test]
fn new_files_are_filled_with_zeros_only_while_commits_are_small() {
    let limits = WalLimits {
        bytes_max: 1 << 30,
        first_file_bytes: 1 << 20,
        file_bytes_max: 2 << 20,
        commit_bytes_max: 256 << 10,
    };
    let mut world = World { files: Files::new(FileName::new("wal"), &limits), ..World::new() };
    let mut length: u64 = world.prepare().iter().sum();
    assert_eq!(world.zeroed_bytes, length);
    for (commit, is_zeroed) in [(4, true), (20, false), (128, false), (12, true), (8, false)] {
        world.files.skips_zeros = commit == 8;
        world.fill_with(commit * KIB);
        // A single large commit changes nothing. It takes the reserve, as carried blocks do.
        let place = world.files.reserve(256 * KIB, Urgency::MakesRoom).unwrap();
        world.files.seal(place, place.reserved);
        world.zeroed_bytes = 0;
        let added = world.prepare().iter().sum::<u64>() - length;
        length += added;
        assert!(added > 0);
        assert_eq!(world.zeroed_bytes, if is_zeroed { added } else { 0 }, "{commit} KiB");
    }
}

#[test]
fn files_are_as_long_as_what_is_written_to_them() {
    let limits = WalLimits {
        first_file_bytes: ZEROS_BYTES_MAX + BLOCK_BYTES as u64,
        file_bytes_max: 3 * ZEROS_BYTES_MAX + 7 * BLOCK_BYTES as u64,
        bytes_max: 100 * ZEROS_BYTES_MAX,
        ..LIMITS
    };
    let files = Files::new(FileName::new("wal"), &limits);
    let mut world = World { files, ..World::new() };
    world.prepare();
    world.fill_with(BLOCK_BYTES as u64);
    assert_eq!(world.prepare(), [2, 2, 2, 4].map(|steps| steps * ZEROS_BYTES_MAX));
}

#[test]
fn commits_larger_than_any_file_are_given_room_once() {
    let files = Files::new(FileName::new("wal"), &WalLimits { bytes_max: 400 * KIB, ..LIMITS });
    let mut world = World { files, ..World::new() };
    world.prepare();
    world.fill();
    assert_eq!(world.prepare(), [64, 64, 64, 128].map(|kib| kib * KIB));
    for commit in [200 * KIB, 220 * KIB, 240 * KIB] {
        world.wanted = commit;
        assert_eq!(world.prepare()[4..], [256 * KIB; 2]);
    }
}

#[test]
fn appends_leave_room_for_what_earlier_lives_left_until_that_is_drained() {
    let mut world = World::new();
    world.prepare();
    world.files.set_earlier_bytes(LIMITS.bytes_max - 32 * KIB);
    let filled = world.fill();
    assert!(filled > 16 * KIB && filled <= 32 * KIB, "{filled}");
    assert!(world.files.has_place(COMMIT, Urgency::MakesRoom));
    world.files.set_earlier_bytes(0);
    assert!(world.files.has_place(COMMIT, Urgency::Ordinary));
    world.files.set_earlier_bytes(LIMITS.bytes_max + 1);
    assert!(!world.files.has_place(COMMIT, Urgency::Ordinary));
}

#[test]
fn a_log_far_above_its_limit_grows_until_it_has_room_for_the_partial_blocks() {
    let mut world = World { wanted: 2 * LIMITS.bytes_max, ..World::new() };
    world.prepare();
    let place = world.files.reserve(world.wanted, Urgency::Ordinary).unwrap();
    world.files.seal(place, place.reserved);
    world.files.set_carried_bytes(200 * KIB);
    let before = world.files.total_bytes();
    world.prepare();
    assert!(world.files.has_place(world.wanted, Urgency::Ordinary));
    assert_eq!(world.files.total_bytes() - before, LIMITS.file_bytes_max);
}
