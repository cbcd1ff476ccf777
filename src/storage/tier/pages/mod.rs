//! The immutable pages that hold a manifest's older segments. `docs/manifests.md` has the layout.
//!
//! A shard never sees a page. It sends a [`ManifestOp`], which makes its requests on one of the
//! bucket's threads and returns a small result.

mod cache;
mod page;
mod rebuild;
mod walk;
mod write;

use core::ops::Range;
use std::collections::BTreeSet;

pub use self::cache::{PageCache, PageLookup};
pub use self::page::{Page, PageName, PagedSegments};
pub use self::walk::SegmentSeek;
use self::walk::{PageError, PageFolder};
pub(super) use self::write::{Expiry, ManifestWrite, PageRelease, WrittenManifest};
use super::{
    BucketError, BucketOp, FolderSurvey, Manifest, ObjectStore, ObjectVersion, PartitionKeys,
    RemoteSegment, SegmentName,
};
use crate::types::Offset;

/// A request that may read or write several objects of one manifest.
#[derive(Debug)]
pub struct ManifestOp {
    pub keys: PartitionKeys,
    task: ManifestTask,
}

#[derive(Debug)]
pub(super) enum ManifestTask {
    /// Reads the root. A flat manifest with more segments than this comes back without the older ones.
    ReadRoot(usize),
    ReadWhole,
    Write(ManifestWrite),
    Seek(PagedSegments, SegmentSeek),
    Largest(PagedSegments, Range<Offset>),
    Survey(Manifest),
    /// Deletes the released objects, except for these segments.
    Release(PageRelease, BTreeSet<SegmentName>),
}

#[derive(Debug)]
pub enum ManifestDone {
    Read(Option<(Manifest, ObjectVersion)>),
    Written(WrittenManifest),
    /// The first matching segments. Empty if the pages have none.
    Found(Vec<RemoteSegment>),
    /// The request has met a missing or damaged page, which the text names.
    Broken(String),
    Surveyed(FolderSurvey),
    Released,
}

/// The cost of a [`ManifestOp`], by which the driver limits how many run at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ManifestWork {
    /// Reads the root, which is small unless it is flat.
    Root,
    /// Reads a few pages for a client.
    Lookup,
    /// Has a few pages in memory at a time.
    Change,
    /// May have all segments in memory.
    Whole,
    /// Has all segments and the folder's listing in memory.
    Survey,
}

impl ManifestTask {
    pub(super) fn on(self, keys: &PartitionKeys) -> BucketOp {
        BucketOp::Manifest(Box::new(ManifestOp { keys: keys.clone(), task: self }))
    }
}

impl ManifestOp {
    /// Whether it writes or deletes objects.
    pub fn is_change(&self) -> bool {
        matches!(self.task, ManifestTask::Write(_) | ManifestTask::Release(..))
    }

    /// Names the kind of request, so that only a success of the same kind ends a failure.
    pub fn action(&self) -> &'static str {
        match self.task {
            ManifestTask::ReadRoot(_) | ManifestTask::ReadWhole => "get",
            ManifestTask::Write(_) => "put",
            ManifestTask::Seek(..) | ManifestTask::Largest(..) => "seek",
            ManifestTask::Survey(_) => "survey",
            ManifestTask::Release(..) => "delete",
        }
    }

    pub fn work(&self) -> ManifestWork {
        match &self.task {
            ManifestTask::Seek(paged, _) | ManifestTask::Largest(paged, _) if !paged.is_in_root => {
                ManifestWork::Lookup
            }
            ManifestTask::Write(write) if !write.needs_whole() => ManifestWork::Change,
            ManifestTask::Write(write) if write.checks_pages => ManifestWork::Survey,
            ManifestTask::Release(..) => ManifestWork::Change,
            ManifestTask::Survey(_) => ManifestWork::Survey,
            ManifestTask::ReadRoot(_) => ManifestWork::Root,
            _ => ManifestWork::Whole,
        }
    }

    pub(super) fn run(self, store: &dyn ObjectStore) -> Result<ManifestDone, BucketError> {
        match self.attempt(store) {
            Ok(done) => Ok(done),
            Err(PageError::Broken(problem)) => Ok(ManifestDone::Broken(problem)),
            Err(PageError::Store(error)) => Err(error),
        }
    }

    fn attempt(self, store: &dyn ObjectStore) -> Result<ManifestDone, PageError> {
        let folder = PageFolder { store, keys: &self.keys };
        Ok(match self.task {
            ManifestTask::ReadRoot(max) => {
                ManifestDone::Read(folder.root()?.map(|(it, version)| (it.folded(max), version)))
            }
            ManifestTask::ReadWhole => ManifestDone::Read(Manifest::load(store, &self.keys)?),
            ManifestTask::Write(write) => ManifestDone::Written(write.run(folder)?),
            ManifestTask::Seek(paged, seek) => ManifestDone::Found(folder.seek(&paged, seek)?),
            ManifestTask::Largest(paged, offsets) => {
                ManifestDone::Found(folder.largest(&paged, offsets)?)
            }
            ManifestTask::Survey(root) => {
                let listing = store.list(&self.keys.folder())?;
                let content = folder.content(&root)?;
                ManifestDone::Surveyed(match content.lost.is_empty() {
                    true => {
                        FolderSurvey::of_paged(&listing, root, &content.segments, &content.pages)
                    }
                    false => FolderSurvey::new(&listing, &root),
                })
            }
            ManifestTask::Release(release, kept) => {
                release.run(folder, &kept)?;
                ManifestDone::Released
            }
        })
    }
}

impl Manifest {
    /// Reads a manifest with all its segments, as [`Manifest::whole`] does.
    ///
    /// # Errors
    ///
    /// The store fails, or the root is damaged.
    pub fn load(
        store: &dyn ObjectStore,
        keys: &PartitionKeys,
    ) -> Result<Option<(Self, ObjectVersion)>, BucketError> {
        let root = PageFolder { store, keys }.root()?;
        root.map(|(root, version)| Ok((root.whole(store, keys)?, version))).transpose()
    }

    /// Returns the manifest with all its segments in `segments`. The entries of a missing or damaged
    /// page are rebuilt from the folder. Nothing is written.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn whole(self, store: &dyn ObjectStore, keys: &PartitionKeys) -> Result<Self, BucketError> {
        let folder = PageFolder { store, keys };
        let content = folder.content(&self)?;
        rebuild::join(folder, self, content)
    }

    /// The keys of the pages that must stay, including those that are missing.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn page_keys(
        &self,
        store: &dyn ObjectStore,
        keys: &PartitionKeys,
    ) -> Result<Vec<String>, BucketError> {
        Ok(PageFolder { store, keys }.content(self)?.pages.iter().map(|it| it.key(keys)).collect())
    }

    /// The segments that end at or before this offset are in pages.
    pub(super) fn paged_end(&self) -> Offset {
        self.paged.map_or(Offset::ZERO, |it| it.newest.end)
    }

    /// Drops the older segments of a long flat manifest from memory. Its object serves as their page.
    fn folded(mut self, segments_max: usize) -> Self {
        if self.paged.is_none()
            && self.segments.len() > segments_max
            && let [older @ .., newest] = &self.segments[..]
            && let Some(last) = older.last()
        {
            let name = PageName { end: last.end_offset, id: self.id_as_page() };
            self.paged = Some(PagedSegments { is_in_root: true, ..PagedSegments::of(name, older) });
            self.segments = vec![*newest];
        }
        self
    }

    fn id_as_page(&self) -> u64 {
        self.number ^ self.writer
    }
}

#[cfg(test)]
mod tests;
