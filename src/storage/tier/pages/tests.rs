//! A manifest with pages must behave like the flat one with the same segments.

use core::cell::{Cell, RefCell};
use core::ops::Range;
use core::time::Duration;
use std::collections::BTreeMap;

use super::*;
use crate::log::RetentionLimits;
use crate::prng::Prng;
use crate::record::crc32c;
use crate::tier::leader::leftovers::Leftovers;
use crate::tier::{BucketDone, ClusterKeys, ObjectWriter, Precondition, SegmentMeta, perform};
use crate::types::{Instant, LeaderEpoch, Timestamp, TopicPartition, Uuid};

#[derive(Clone, Default)]
struct MemoryStore {
    objects: RefCell<BTreeMap<String, Vec<u8>>>,
    written_bytes: Cell<usize>,
    reads: Cell<usize>,
}

fn version_of(bytes: &[u8]) -> ObjectVersion {
    ObjectVersion(crc32c(bytes).to_string())
}

impl ObjectStore for MemoryStore {
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        self.reads.update(|it| it + 1);
        Ok(self.objects.borrow().get(key).map(|it| (it.clone(), version_of(it))))
    }

    fn stream(
        &self,
        key: &str,
        _: Range<u64>,
        _: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError> {
        panic!("{key} is not part of a manifest")
    }

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        _: Precondition,
    ) -> Result<ObjectVersion, BucketError> {
        self.written_bytes.update(|it| it + bytes.len());
        let version = version_of(&bytes);
        let replaced = self.objects.borrow_mut().insert(key.to_owned(), bytes);
        assert!(replaced.is_none() || key == keys().manifest(), "{key} is immutable");
        Ok(version)
    }

    fn create(&self, key: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError> {
        panic!("{key} is not part of a manifest")
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, BucketError> {
        Ok(self.objects.borrow().keys().map(|key| key[folder.len()..].to_owned()).collect())
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        keys.iter().for_each(|key| _ = self.objects.borrow_mut().remove(key));
        Ok(())
    }
}

fn keys() -> PartitionKeys {
    ClusterKeys(Uuid::ZERO).partition(TopicPartition::default())
}

/// A partition's folder, with the root that a leader holds and the flat manifest that it stands for.
#[derive(Clone, Default)]
struct Twins {
    store: MemoryStore,
    root: Manifest,
    flat: Manifest,
    page_entries: Option<usize>,
}

impl Twins {
    /// Writes the manifest after each of `count` segments of ten offsets.
    fn grown(page_entries: Option<usize>, count: i64) -> Self {
        let mut it = Self { page_entries, ..Self::default() };
        (0..count).for_each(|time| it.append(time).write(None, false));
        it
    }

    fn upload(&self, base: i64, epoch: i32, time: i64) -> RemoteSegment {
        let (base_offset, end_offset) = (Offset::new(base), Offset::new(base + 10));
        let name = SegmentName { base_offset, leader_epoch: LeaderEpoch::new(epoch), random: 7 };
        let meta = SegmentMeta {
            base_offset,
            end_offset,
            bytes: 100,
            chunk_bytes: 100,
            chunk_crcs: vec![0],
            indexes: [Vec::new(), [&time.to_be_bytes()[..], &[0, 0, 0, 9]].concat()],
            aborted: Vec::new(),
            producer_snapshot: Vec::new(),
            epochs: Default::default(),
        };
        self.store.objects.borrow_mut().extend(keys().segment(name).map(|it| (it, meta.encode())));
        SegmentMeta::describe(&meta.encode(), name, Timestamp::new(0)).unwrap().0
    }

    fn append(&mut self, time: i64) -> &mut Self {
        let segment = self.upload(self.flat.end.get(), 2, time);
        for it in [&mut self.root, &mut self.flat] {
            it.segments.push(segment);
            (it.end, it.leader_epoch) = (segment.end_offset, segment.name.leader_epoch);
        }
        self
    }

    fn run(&self, op: BucketOp) -> ManifestDone {
        let BucketDone::Manifest(done) = perform(&self.store, op).unwrap() else { panic!() };
        *done
    }

    fn write(&mut self, expiry: Option<Expiry>, checks_pages: bool) {
        let version = self.store.get(&keys().manifest()).unwrap().map(|(_, version)| version);
        self.flat.number += 1;
        let write = ManifestTask::Write(ManifestWrite {
            next: Manifest { number: self.flat.number, ..self.root.clone() },
            precondition: version.map_or(Precondition::Absent, Precondition::Unchanged),
            page_entries: self.page_entries,
            expiry,
            checks_pages,
            random: self.flat.number,
        });
        let ManifestDone::Written(written) = self.run(write.on(&keys())) else { panic!() };
        self.root = written.root;
        if let Some(release) = written.release {
            self.run(ManifestTask::Release(release, self.root.names()).on(&keys()));
        }
    }

    fn expire(&mut self, wanted_start: Offset, limits: &RetentionLimits, now: Timestamp) {
        // A trim may remove a young segment that has kept expired ones after it.
        self.flat.raise_start(wanted_start.min(self.root.paged_end()));
        let start = self.flat.expired(limits, 0, now);
        self.flat.raise_start(start.min(self.root.paged_end()));
        let retention = self.root.retention(limits, 0, now);
        self.write(Some(Expiry { wanted_start, retention }), false);
    }

    fn whole(&self) -> Manifest {
        Manifest::load(&self.store, &keys()).unwrap().unwrap().0
    }

    fn find(&self, cache: &mut PageCache, seek: SegmentSeek) -> Option<RemoteSegment> {
        self.ask(cache, |it| it.find(TopicPartition::default(), &self.root, seek))
    }

    fn ask<T>(
        &self,
        cache: &mut PageCache,
        ask: impl Fn(&PageCache) -> Result<T, PageLookup>,
    ) -> T {
        if let Err(lookup) = ask(cache) {
            let done = self.run(lookup.request(&keys(), &self.root));
            let ManifestDone::Found(found) = done else { panic!("{done:?}") };
            cache.completed(lookup, Some(found));
        }
        ask(cache).unwrap()
    }

    fn sweep(&self) -> Leftovers {
        let done = self.run(ManifestTask::Survey(self.root.clone()).on(&keys()));
        let ManifestDone::Surveyed(mut survey) = done else { panic!() };
        while let Some(op) = survey.request(&keys()) {
            survey.answered(perform(&self.store, op).unwrap(), Timestamp::new(0));
        }
        Leftovers::sort(&survey, &self.root, self.root.end, Instant::new(0))
    }

    fn pages(&self) -> Vec<String> {
        self.root.page_keys(&self.store, &keys()).unwrap()
    }

    fn format_version(&self) -> u8 {
        self.store.objects.borrow()[&keys().manifest()][4]
    }
}

#[test]
fn ten_times_the_segments_cost_at_most_twelve_times_the_bytes_and_few_reads() {
    let all = [100, 1000, 10_000].map(|count| Twins::grown(Some(16), count));
    let bytes = all.each_ref().map(|it| it.store.written_bytes.get());
    println!("{bytes:?}");
    assert!(bytes.is_sorted_by(|a, b| *b <= 12 * a), "{bytes:?}");
    let it = &all[2];
    for offset in (0..100_000).step_by(997).map(Offset::new) {
        it.store.reads.set(0);
        it.find(&mut PageCache::default(), SegmentSeek::after(offset));
        assert!(it.store.reads.take() <= 3, "{offset}");
    }
    assert_eq!(it.whole(), it.flat);
    assert!(it.store.reads.get() <= 10_000 / 256 + 16);
}

#[test]
fn lookups_retention_and_trims_agree_with_a_flat_manifest_and_leave_no_object() {
    for seed in 0..12 {
        let (mut prng, cache) = (Prng::new(seed), &mut PageCache::default());
        let mut it = Twins::grown(Some(2 + seed as usize % 3), 1);
        let mut below = |limit: i64| prng.below(limit as u64) as i64;
        for now in 0..100 {
            let count = if below(20) == 0 { below(40) } else { 1 };
            (0..count).for_each(|_| _ = it.append(now + below(30)));
            it.write(None, false);
            if below(10) == 0 {
                let age_max = Some(Duration::from_millis(below(200) as u64));
                let limits = RetentionLimits { age_max, bytes_max: Some(below(50_000) as u64) };
                it.expire(it.flat.start.plus(below(100)), &limits, Timestamp::new(now));
            }
            assert_eq!(it.whole(), it.flat, "seed {seed}");
            assert_eq!(it.root.bytes(), it.flat.bytes(), "seed {seed}");
            for end in [it.flat.end, Offset::new(below(it.flat.end.get()))] {
                let [paged, flat] = [&it.root, &it.flat].map(|root| {
                    it.ask(cache, |it| it.largest_before(TopicPartition::default(), root, end))
                });
                assert_eq!(paged, flat, "seed {seed}");
            }
            for since in [None, None, Some(Timestamp::new(below(now + 30)))] {
                let seek = SegmentSeek::since(since, Offset::new(below(it.flat.end.get())));
                assert_eq!(it.find(cache, seek), seek.first_in(&it.flat.segments), "seed {seed}");
            }
            let named = 1 + 2 * it.flat.segments.len() + it.pages().len();
            assert_eq!(it.store.objects.borrow().len(), named, "seed {seed}");
        }
    }
}

#[test]
fn a_flat_manifest_keeps_version_10_is_read_without_being_held_and_converts_both_ways() {
    let mut it = Twins::grown(None, 50);
    assert_eq!(it.format_version(), 10);
    let read = it.run(ManifestTask::ReadRoot(9).on(&keys()));
    let ManifestDone::Read(Some((root, _))) = read else { panic!() };
    assert_eq!(root.segments.len(), 1);
    it.root = root;
    let found = it.find(&mut PageCache::default(), SegmentSeek::after(Offset::new(75)));
    assert_eq!(found, Some(it.flat.segments[7]));
    for (page_entries, version) in [(Some(3), 11), (None, 10)] {
        it.page_entries = page_entries;
        it.write(None, false);
        assert_eq!((it.format_version(), &it.whole()), (version, &it.flat));
    }
    assert_eq!(it.sweep().garbage_pages.len(), 6);
}

#[test]
fn an_earlier_root_needs_no_page_that_a_sweep_deletes() {
    let mut it = Twins::grown(Some(3), 8);
    let earlier = it.pages();
    (8..40).for_each(|time| it.append(time).write(None, false));
    assert!(earlier.iter().all(|key| it.pages().contains(key)));
    assert!(!it.sweep().has_due_garbage(Instant::new(0)));
}

#[test]
fn a_missing_or_damaged_page_stops_the_sweep_and_is_rebuilt() {
    // The log has a cut at 45, a hole from 55 to 70, and uploads of two other leaders.
    let mut intact = Twins::grown(None, 6);
    intact.flat.cut(Offset::new(45));
    intact.append(6).flat.end = Offset::new(70);
    (intact.root, intact.page_entries) = (intact.flat.clone(), Some(2));
    (7..20).for_each(|time| intact.append(time).write(None, false));
    let (others, mut needed) = ([3, 1].map(|epoch| intact.upload(20, epoch, 2)), 0);
    for (index, key) in intact.pages().into_iter().enumerate() {
        let mut it = intact.clone();
        match index % 2 {
            0 => it.store.delete(&[key]).unwrap(),
            _ => it.store.objects.borrow_mut().get_mut(&key).unwrap()[40] ^= 1,
        }
        let content = PageFolder { store: &it.store, keys: &keys() }.content(&it.root).unwrap();
        let is_doubtful = content.lost.iter().any(|(lost, _)| lost.contains(&Offset::new(20)));
        it.flat.set_aside.extend(others[1..].iter().filter(|_| is_doubtful));
        needed += content.lost.len();
        assert_eq!(it.sweep().has_due_garbage(Instant::new(0)), content.lost.is_empty());
        assert_eq!(it.whole(), it.flat);
        it.write(None, true);
        assert_eq!(it.whole(), it.flat);
        let (swept, expected) = (it.sweep(), usize::from(!is_doubtful));
        assert_eq!((swept.garbage.len(), &swept.unique[..]), (expected, &others[..1]));
    }
    assert!(needed >= 4, "{needed}");
}

#[test]
fn segments_that_are_lost_with_their_page_are_not_skipped_and_can_come_back() {
    let mut it = Twins::grown(Some(2), 10);
    let lost = it.flat.segments[2..5].to_vec();
    lost.iter().for_each(|segment| it.store.delete(&keys().segment(segment.name)).unwrap());
    it.store.delete(&it.pages()).unwrap();
    it.append(10).write(None, true);
    let found = it.find(&mut PageCache::default(), SegmentSeek::after(Offset::new(35)));
    assert!(found.unwrap().is_placeholder());
    assert_eq!(found.unwrap().largest_timestamp.get(), 7, "the largest in the lost pages");
    let returned = it.upload(30, 2, 3);
    assert_eq!((it.sweep().garbage.len(), it.sweep().unique), (0, vec![returned]));
    let mut whole = it.whole();
    assert!([1, 0, 2].into_iter().all(|at| whole.bring_back(&lost[at])));
    assert_eq!(whole, it.flat);
}

#[test]
fn the_cache_and_its_lookups_in_flight_are_bounded() {
    let (it, mut cache) = (Twins::grown(Some(2), 3), PageCache::default());
    let find = |cache: &PageCache, number: usize| {
        let id = TopicPartition { topic: Uuid::from_halves(7, number as u64), ..<_>::default() };
        cache.find(id, &it.root, SegmentSeek::after(Offset::ZERO))
    };
    let all = Vec::from_iter((0..=cache::LOOKUPS_MAX).map(|it| find(&cache, it).unwrap_err()));
    assert_eq!(all.iter().filter_map(|it| cache.wait(*it, 1)).count(), cache::LOOKUPS_MAX);
    assert_eq!(cache.wait(all[0], 2), Some(false));
    all.iter().for_each(|lookup| _ = cache.completed(*lookup, Some(it.flat.segments.clone())));
    assert_eq!([0, 1].map(|number| find(&cache, number).is_ok()), [false, true]);
}

#[test]
fn a_page_that_is_empty_or_links_to_itself_is_refused() {
    let it = Twins::grown(Some(3), 7);
    let name = it.root.paged.unwrap().newest;
    let mut page = PageFolder { store: &it.store, keys: &keys() }.page(name).unwrap();
    page.earlier[0].name = name;
    assert!([page, Page::default()].iter().all(|it| Page::decode(&it.encode()).is_err()));
}
