//! Startup handling of the secondary log directories. The first log directory holds the
//! metadata and the claims on lanes.
//!
//! All directories are inspected before anything is written. If a secondary directory already
//! belongs to a broker, an empty first directory means an unmounted disk, not a new broker.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::{Boot, partition_named};
use crate::io::{
    DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileHandle, FileName,
};
use crate::log::LogDirectory;
use crate::metadata::{DirectoryState, Image};
use crate::node::temporary;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::store::{
    LOCK_FILE, META_BYTES_MAX, META_PROPERTIES, MetaProperties, REPLACED_MARKER, RESERVE_PREFIX,
    Sources, wal_id_named,
};
use crate::trace::Event;
use crate::types::{CollectTree as _, NodeId, Uuid};
use crate::wal::LANES_DIRECTORY;

/// Tags the disk requests for secondary log directories, to tell them from other startup requests.
pub const DIRECTORIES_DISK: u32 = 2;

/// A log directory and the names of its subdirectories at startup.
#[derive(Clone, Debug)]
pub struct FoundDirectory {
    pub directory: LogDirectory,
    pub names: BTreeSet<String>,
}

impl FoundDirectory {
    pub(super) fn new(index: usize, id: Uuid, path: &FileName, entries: &[DirectoryEntry]) -> Self {
        let directories = entries.iter().filter(|entry| entry.kind == EntryKind::Directory);
        Self {
            directory: LogDirectory { index, id, path: path.clone() },
            names: directories.map(|entry| entry.name.clone()).collect_tree(),
        }
    }
}

/// A secondary log directory.
#[derive(Debug)]
struct Place {
    path: FileName,
    /// The directory's entries, if it exists.
    entries: Option<Vec<DirectoryEntry>>,
    properties: Option<MetaProperties>,
    /// The directories of the lanes that earlier runs have left.
    lanes: Vec<FileName>,
    /// Set if this startup initializes the directory.
    is_new: bool,
    /// Id of the lost log directory that this directory replaces at the same path.
    replaces: Option<Uuid>,
    /// The error that makes the directory unusable.
    problem: Option<DiskError>,
    /// Disk operations left before the directory is usable.
    steps: VecDeque<DiskOp>,
    /// Held as long as the broker runs.
    lock: Option<FileHandle>,
}

/// All secondary log directories.
#[derive(Debug, Default)]
pub(super) struct Others {
    places: Vec<Place>,
    /// Number of disk requests in flight.
    busy: usize,
    /// State with which startup resumes once the directories are ready.
    rest: Option<(Arc<Image>, Sources)>,
}

impl Others {
    pub(super) fn new(paths: impl Iterator<Item = FileName>) -> Self {
        let place = |path| Place {
            path,
            entries: None,
            properties: None,
            lanes: Vec::new(),
            is_new: false,
            replaces: None,
            problem: None,
            steps: VecDeque::new(),
            lock: None,
        };
        Self { places: paths.map(place).collect(), ..Self::default() }
    }

    /// The path of any directory that has a `meta.properties`.
    pub(super) fn owned(&self) -> Option<&FileName> {
        self.places.iter().find(|place| place.properties.is_some()).map(|place| &place.path)
    }

    /// The id, path and entries of each directory that has a `meta.properties`.
    pub(super) fn readable(&self) -> impl Iterator<Item = (Uuid, &FileName, &[DirectoryEntry])> {
        self.places.iter().filter_map(|place| {
            Some((place.properties?.directory_id, &place.path, place.entries.as_deref()?))
        })
    }

    /// The path and the lanes of the directory with this id, if it is present and readable.
    pub(super) fn lanes_of(&self, id: Uuid) -> Option<(&FileName, &[FileName])> {
        let place = self.places.iter().find(|it| it.is(id) && it.problem.is_none())?;
        Some((&place.path, &place.lanes))
    }

    /// Takes a directory offline because its lanes cannot be read.
    pub(super) fn set_unreadable(&mut self, id: Uuid, error: DiskError) {
        self.places.iter_mut().filter(|it| it.is(id)).for_each(|it| it.set_unreadable(error));
    }

    /// The ids of lost directories, each with the directory that takes its place.
    pub(super) fn replacements(&self) -> Vec<(Uuid, DirectoryState)> {
        let replacement = |place: &Place| {
            let (id, path) = (place.properties?.directory_id, place.path.to_string());
            Some((place.replaces?, DirectoryState { id, path, is_online: true }))
        };
        self.places.iter().filter_map(replacement).collect()
    }

    /// Operations that remove the `replaced` markers, so that a stale marker cannot apply to a
    /// later loss.
    pub(super) fn marker_removals(&self) -> Vec<DiskOp> {
        let marked =
            self.places.iter().filter(|it| it.has(REPLACED_MARKER) && it.problem.is_none());
        let steps = |Place { path, .. }: &Place| {
            let marker = path.join(REPLACED_MARKER);
            [DiskOp::Remove { path: marker }, DiskOp::SyncDirectory { path: path.clone() }]
        };
        marked.flat_map(steps).collect()
    }

    /// Looks for a new disk with a `replaced` marker at the path of `lost`, and records it as the
    /// replacement. Returns whether such a disk was found. After an interrupted startup the new
    /// disk may already have a directory id, but that id is not in `known`.
    fn replace(&mut self, lost: &DirectoryState, known: &[DirectoryState]) -> bool {
        let is_known = |it: MetaProperties| known.iter().any(|known| known.id == it.directory_id);
        let place = self.places.iter_mut().find(|place| {
            *place.path == *lost.path
                && place.has(REPLACED_MARKER)
                && place.problem.is_none()
                && place.replaces.is_none()
                && !place.properties.is_some_and(is_known)
        });
        place.map(|place| place.replaces = Some(lost.id)).is_some()
    }

    /// Checks that all directories belong to this node and cluster, and have distinct ids.
    pub(super) fn check(&self, first: MetaProperties, node: NodeId) -> Result<(), String> {
        let mut ids = BTreeSet::from([first.directory_id]);
        let found = self.places.iter().filter_map(|place| Some((&place.path, place.properties?)));
        for (path, found) in found {
            found.check_node(path, node)?;
            if found.cluster_id != first.cluster_id {
                return Err(format!(
                    "{path} belongs to the cluster {}, the first log directory to {}: use another \
                     directory",
                    found.cluster_id, first.cluster_id
                ));
            }
            if !ids.insert(found.directory_id) {
                return Err(format!(
                    "{path} has the directory.id of another log directory: one is a copy of the \
                     other; leave one of them out"
                ));
            }
        }
        Ok(())
    }

    /// Removes the missing log directory at `path` from the list, if it is configured. Returns a
    /// message that tells the operator what is wrong.
    fn take_missing(&mut self, path: &str) -> String {
        let is_there = |place: &mut Place| place.properties.is_none() && &*place.path == path;
        let problem = match self.places.extract_if(.., is_there).next() {
            None => return "it is not named in log.dirs any more".to_owned(),
            Some(Place { problem: Some(error), .. }) => error.to_string(),
            Some(Place { entries: None, .. }) => "it is missing: mount its disk".to_owned(),
            Some(_) => format!("it has no {META_PROPERTIES}: mount its disk"),
        };
        with_replacement_step(&problem, path)
    }
}

pub(crate) fn with_replacement_step(problem: &str, path: &str) -> String {
    format!(
        "{problem}. If a new, empty disk takes its place, run `touch {path}/{REPLACED_MARKER}` and \
         restart the broker"
    )
}

impl Place {
    fn has(&self, name: &str) -> bool {
        self.entries.iter().flatten().any(|entry| entry.name == name)
    }

    fn is(&self, id: Uuid) -> bool {
        self.properties.is_some_and(|properties| properties.directory_id == id)
    }

    /// Also hides the directory's partitions, which cannot be judged without their lanes.
    fn set_unreadable(&mut self, error: DiskError) {
        (self.problem, self.entries) = (Some(error), None);
    }

    /// Records a result of the inspection and returns the next disk operation, if any.
    fn looked(&mut self, done: DiskDone) -> Result<Option<DiskOp>, String> {
        let lanes = self.path.join(LANES_DIRECTORY);
        match done {
            DiskDone::Listed(entries) if self.properties.is_some() => {
                let found = entries.iter().filter(|entry| wal_id_named(&entry.name).is_some());
                self.lanes = found.map(|entry| lanes.join(&entry.name)).collect();
                Ok(None)
            }
            DiskDone::Listed(entries) => {
                self.entries = Some(entries);
                let path = self.path.join(META_PROPERTIES);
                let read = DiskOp::ReadFile { path, bytes_max: META_BYTES_MAX };
                Ok(self.has(META_PROPERTIES).then_some(read))
            }
            DiskDone::Bytes(bytes) => {
                let properties = MetaProperties::parse(&bytes);
                let words = |problem| format!("{}/{META_PROPERTIES} {problem}", self.path);
                self.properties = Some(properties.map_err(words)?);
                Ok(self.has(LANES_DIRECTORY).then_some(DiskOp::List { path: lanes }))
            }
            done => unreachable!("a look at a directory was answered by {done:?}"),
        }
    }

    /// Plans the operations that make the directory usable. A new directory gets `properties`.
    ///
    /// # Errors
    ///
    /// Fails if the directory has partitions but no `meta.properties`.
    fn prepare(&mut self, properties: MetaProperties) -> Result<(), String> {
        let (path, lock) = (self.path.clone(), DiskOp::Lock { path: self.path.join(LOCK_FILE) });
        self.is_new = self.properties.is_none();
        if !self.is_new {
            self.steps.push_back(lock);
            // Files that reserve disk space are created only after the directory is synced. If
            // there is none, an earlier startup may have crashed before that sync, so repeat it.
            if !self.entries.iter().flatten().any(|entry| entry.name.starts_with(RESERVE_PREFIX)) {
                self.sync_names();
            }
            return Ok(());
        }
        let is_partition = |entry: &&DirectoryEntry| partition_named(&entry.name).is_some();
        if let Some(DirectoryEntry { name, .. }) = self.entries.iter().flatten().find(is_partition)
        {
            return Err(format!(
                "{path} has the directory {name} of a partition, but no {META_PROPERTIES}: it cannot \
                 be told whose it is; put the file back, or use an empty directory"
            ));
        }
        self.properties = Some(properties);
        if self.entries.is_none() {
            let parents = std::iter::successors(Some(path.clone()), FileName::parent);
            parents.for_each(|path| self.steps.push_front(DiskOp::CreateDirectory { path }));
        }
        let (to, from) = (path.join(META_PROPERTIES), path.join(&temporary(META_PROPERTIES)));
        self.steps.extend([
            lock,
            DiskOp::WriteFile { path: from.clone(), bytes: properties.encode() },
            DiskOp::Rename { from, to },
        ]);
        self.sync_names();
        Ok(())
    }

    fn sync_names(&mut self) {
        let paths = std::iter::once(self.path.clone()).chain(self.path.parent());
        self.steps.extend(paths.map(|path| DiskOp::SyncDirectory { path }));
    }

    /// Records the result of a disk operation and returns the next operation, if any.
    fn prepared(&mut self, done: DiskDone) -> Option<DiskOp> {
        if let DiskDone::Opened { file, .. } = done {
            self.lock = Some(file);
        }
        self.steps.pop_front()
    }

    /// Handles a disk error in this directory. Normally the directory goes offline. Startup fails
    /// instead if the directory is new, replaces a lost one, or is locked by another process.
    fn refused(&mut self, error: DiskError) -> Result<(), String> {
        if self.is_new || self.replaces.is_some() || error == DiskError::InUse {
            return Err(self.cannot_be_used(error));
        }
        self.problem = Some(error);
        Ok(())
    }

    fn cannot_be_used(&self, error: DiskError) -> String {
        format!("the log directory {} cannot be used: {error}", self.path)
    }
}

impl Boot {
    fn ask_about(&mut self, index: usize, op: DiskOp) {
        self.others.busy += 1;
        let token = u32::try_from(index).expect("few");
        self.ask_disk(DIRECTORIES_DISK, token, op);
    }

    /// Inspects the secondary log directories, then the first one.
    pub fn begin(&mut self) {
        let paths: Vec<FileName> = self.others.places.iter().map(|it| it.path.clone()).collect();
        for (index, path) in paths.into_iter().enumerate() {
            self.ask_about(index, DiskOp::List { path });
        }
        if self.others.busy == 0 {
            self.look_at_root();
        }
    }

    pub fn directory_answered(&mut self, prng: &mut Prng, token: u32, result: DiskResult) {
        let (index, others) = (token as usize, &mut self.others);
        others.busy -= 1;
        let is_looking = others.rest.is_none();
        let place = &mut others.places[index];
        let next = match result {
            Err(DiskError::NotFound) if is_looking => Ok(None),
            Err(error) if is_looking && place.properties.is_some() => {
                place.set_unreadable(error);
                Ok(None)
            }
            Err(error) => place.refused(error).map(|()| None),
            Ok(done) if is_looking => place.looked(done),
            Ok(done) => Ok(place.prepared(done)),
        };
        match next {
            Ok(Some(op)) => self.ask_about(index, op),
            Ok(None) if self.others.busy > 0 => {}
            Ok(None) if is_looking => self.look_at_root(),
            Ok(None) => self.directories_ready(prng),
            Err(reason) => self.fail(reason),
        }
    }

    pub(super) fn first_properties(&self) -> MetaProperties {
        let node = Some(self.node);
        MetaProperties { cluster_id: self.cluster_id, node, directory_id: self.directory_id }
    }

    /// Classifies the directories as known, new or missing, using the restored metadata. A missing
    /// directory is not recreated: its partitions stay offline until it returns.
    pub fn settle_directories(&mut self, prng: &mut Prng, image: Arc<Image>, sources: Sources) {
        let (first, node) = (self.first_properties(), self.node);
        let counts = image.partitions_by_directory();
        let known = image.brokers.get(&node).map_or(&[][..], |broker| &broker.log_directories);
        for directory in known.iter().filter(|it| it.id != first.directory_id) {
            let mut found = self.others.places.iter().filter_map(|place| place.properties);
            let is_found = found.any(|found| found.directory_id == directory.id);
            let is_missing = !is_found && !planted(Bug::MakeMissingDirectory);
            let mut places = self.others.places.iter();
            let is_broken = places.any(|it| it.problem.is_some() && *it.path == *directory.path);
            // A directory without partitions may be dropped or recreated.
            let partitions = counts.get(&directory.id).copied().unwrap_or(0);
            if !is_missing || (partitions == 0 && !is_broken) {
                continue;
            }
            if self.others.replace(directory, known) {
                continue;
            }
            let problem = self.others.take_missing(&directory.path);
            self.offline.push(DirectoryState { is_online: false, ..directory.clone() });
            self.tell_offline(&directory.path, partitions, problem);
        }
        for index in 0..self.others.places.len() {
            let directory_id = Uuid::from_random(|| prng.next_u64());
            let place = &mut self.others.places[index];
            // Refuse to start if a directory's id cannot be read: it could hold anyone's data.
            let unknown = place.problem.filter(|_| place.properties.is_none());
            let prepared = match unknown {
                Some(error) => Err(place.cannot_be_used(error)),
                None => place.prepare(MetaProperties { directory_id, ..first }),
            };
            if let Err(problem) = prepared {
                return self.fail(problem);
            }
        }
        self.others.rest = Some((image, sources));
        for index in 0..self.others.places.len() {
            let first = self.others.places[index].steps.pop_front();
            self.ask_about(index, first.expect("each is locked at least"));
        }
        if self.others.busy == 0 {
            self.directories_ready(prng);
        }
    }

    fn directories_ready(&mut self, prng: &mut Prng) {
        let root = self.root.clone();
        let (image, sources) = self.others.rest.take().expect("the start waits");
        let mut directories = vec![FoundDirectory::new(0, self.directory_id, &root, &self.entries)];
        let mut problems = Vec::new();
        for place in &self.others.places {
            let id = place.properties.expect("it has its id by now").directory_id;
            if let Some(error) = place.problem {
                let path = place.path.to_string();
                problems.push((id, path.clone(), error));
                self.offline.push(DirectoryState { id, path, is_online: false });
                continue;
            }
            let entries = place.entries.as_deref().unwrap_or_default();
            directories.push(FoundDirectory::new(directories.len(), id, &place.path, entries));
        }
        self.directories = directories;
        let counts = image.partitions_by_directory();
        for (id, path, error) in problems {
            self.tell_offline(&path, counts.get(&id).copied().unwrap_or(0), error.to_string());
        }
        self.amend_image(prng, image, sources);
    }

    fn tell_offline(&mut self, directory: &str, partitions: usize, problem: String) {
        let directory = directory.to_owned();
        let event = Event::DirectoryOffline { directory, partitions, problem };
        self.log(event);
    }
}
