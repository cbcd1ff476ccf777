//! An object store in memory. `cluster/tiering.rs` adds its delays and faults.

use core::cell::{Cell, RefCell};
use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

use crate::io::MemoryRange;
use crate::log::Part;
use crate::tier::{
    BucketDone, BucketError, BucketOp, BucketResult, MANIFEST, Manifest, ObjectStore,
    ObjectVersion, ObjectWriter, PartitionKeys, Precondition, RangeRead, SegmentName,
    SegmentSource, perform, upload,
};
use crate::types::Offset;

#[derive(Debug, Default)]
pub(super) struct SimBucket {
    pub(super) objects: RefCell<BTreeMap<String, (Vec<u8>, ObjectVersion)>>,
    /// The highest end that each manifest ever had, by its key.
    pub(super) highest_ends: RefCell<BTreeMap<String, Offset>>,
    /// The segments that were unnamed when a leader set them aside. An earlier leader's deletion of
    /// them may still arrive.
    pub(super) found_unnamed: RefCell<BTreeSet<SegmentName>>,
    /// The pages of the manifests that were put back. A cut may have deleted them, and the leader
    /// then rebuilds them.
    pub(super) old_pages: RefCell<BTreeSet<String>>,
    writes: Cell<u64>,
}

/// The local files of an upload, as they were when it began.
#[derive(Debug, Default)]
pub(super) struct CopiedFiles {
    pub(super) log: Vec<u8>,
    pub(super) snapshot: Option<Vec<u8>>,
}

impl SegmentSource for CopiedFiles {
    fn read(&mut self, range: Range<u64>, out: &mut Vec<u8>) -> Result<(), String> {
        let bytes = self.log.get(range.start as usize..range.end as usize).ok_or("too short")?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    fn snapshot(&mut self) -> Option<Vec<u8>> {
        self.snapshot.take()
    }
}

impl SimBucket {
    pub(super) fn apply(&self, op: BucketOp, mut files: CopiedFiles) -> BucketResult {
        match op {
            BucketOp::Upload(order) => {
                upload(self, &mut files, &order).map(|it| BucketDone::Uploaded(Box::new(it)))
            }
            BucketOp::Read(read) => self.read(&read),
            BucketOp::Compare(order) => {
                let read = |range: Range<u64>| {
                    files.log.get(range.start as usize..range.end as usize).map(<[u8]>::to_vec)
                };
                order.run(self, &[], read).map(BucketDone::Compared)
            }
            other => perform(self, other),
        }
    }

    fn read(&self, read: &RangeRead) -> BucketResult {
        let mut chunks = Vec::new();
        read.object.download(self, 0..read.object.crcs.len(), &mut |_, chunk| chunks.push(chunk));
        let whole =
            MemoryRange::from_vec(chunks.into_iter().collect::<Result<Vec<_>, _>>()?.concat());
        let mut ranges =
            read.ranges.iter().map(|it| whole.slice(it.start as usize..it.end as usize));
        Ok(match read.is_for_search {
            true => BucketDone::Bytes(ranges.next().expect("a search has one range")),
            false => BucketDone::Parts(
                ranges.map(|it| [Part::Memory(it)].into_iter().collect()).collect(),
            ),
        })
    }

    /// The manifest with the segments of its pages.
    pub(super) fn manifest(&self, key: &str) -> Option<Manifest> {
        let keys = PartitionKeys::parse(key.strip_suffix(MANIFEST)?)?;
        Some(self.root(key)?.whole(self, &keys).expect("the store does not fail"))
    }

    pub(super) fn root(&self, key: &str) -> Option<Manifest> {
        Some(Manifest::decode(&self.objects.borrow().get(key)?.0).expect("nothing damages it"))
    }
}

impl ObjectStore for SimBucket {
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        Ok(self.objects.borrow().get(key).cloned())
    }

    fn stream(
        &self,
        key: &str,
        Range { start, end }: Range<u64>,
        take: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError> {
        let objects = self.objects.borrow();
        Ok(objects
            .get(key)
            .map(|(all, _)| take(all[start as usize..end as usize].into()))
            .is_some())
    }

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        precondition: Precondition,
    ) -> Result<ObjectVersion, BucketError> {
        let current = self.objects.borrow().get(key).map(|(_, version)| version.clone());
        let holding = current.map_or(Precondition::Absent, Precondition::Unchanged);
        if precondition != Precondition::None && precondition != holding {
            return Err(BucketError::Conflict);
        }
        let before = self.manifest(key);
        self.writes.set(self.writes.get() + 1);
        let version = ObjectVersion(self.writes.get().to_string());
        self.objects.borrow_mut().insert(key.to_owned(), (bytes, version.clone()));
        if let Some(manifest) = key.ends_with(MANIFEST).then(|| self.root(key)).flatten() {
            let named = before.unwrap_or_default().names();
            let aside = manifest.set_aside.iter().map(|it| it.name);
            self.found_unnamed.borrow_mut().extend(aside.filter(|it| !named.contains(it)));
            let mut ends = self.highest_ends.borrow_mut();
            let end = ends.entry(key.to_owned()).or_default();
            *end = manifest.end.max(*end);
        }
        Ok(version)
    }

    fn create(&self, key: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError> {
        Ok(Box::new(SimWriter { bucket: self, key: key.to_owned(), bytes: Vec::new() }))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, BucketError> {
        let objects = self.objects.borrow();
        let below = objects.keys().filter_map(|key| key.strip_prefix(folder));
        let names: BTreeSet<_> = below.filter_map(|key| key.split_inclusive('/').next()).collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        self.objects.borrow_mut().retain(|key, _| !keys.contains(key));
        Ok(())
    }
}

struct SimWriter<'a> {
    bucket: &'a SimBucket,
    key: String,
    bytes: Vec<u8>,
}

impl ObjectWriter for SimWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BucketError> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), BucketError> {
        self.bucket.put(&self.key, self.bytes, Precondition::None).map(drop)
    }
}
