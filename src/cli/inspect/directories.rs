//! Finds all log directories of a broker, starting from the one that holds its metadata.

use std::collections::{BTreeMap, BTreeSet};

use super::contents::{META_PROPERTIES, properties_of};
use crate::cli::files;
use crate::cli::json::Json;
use crate::io::{EntryKind, FileName};
use crate::metadata::Image;
use crate::store::has_kafka_run;
use crate::types::Uuid;

const PROPERTIES_BYTES_MAX: u64 = 64 << 10;

/// A log directory that exists.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) path: FileName,
    /// Names of its subdirectories.
    pub(super) names: BTreeSet<String>,
    pub(super) has_kafka_run: bool,
}

/// The broker's log directories by id. Each entry holds the path, and the directory's listing or
/// `None` if the directory is missing.
#[derive(Debug, Default)]
pub(super) struct Directories(BTreeMap<Uuid, (FileName, Option<Directory>)>);

impl Directories {
    /// Reads the log directory at `root`, whose id is `own`, and the broker's other log
    /// directories, whose paths are recorded in the metadata.
    pub(super) fn of(root: &FileName, own: Uuid, image: Option<&Image>) -> Self {
        let mut all = BTreeMap::from([(own, (root.clone(), read(root)))]);
        let brokers = image.iter().flat_map(|image| image.brokers.values());
        // An empty path marks a directory of another node: skip those.
        for known in brokers.flat_map(|it| &it.log_directories).filter(|it| !it.path.is_empty()) {
            let path = FileName::new(&known.path);
            all.entry(known.id).or_insert_with(|| {
                let found = (id_of(&path) == Some(known.id)).then(|| read(&path)).flatten();
                (path, found)
            });
        }
        Self(all)
    }

    /// Returns the directory with this id, unless it is missing.
    pub(super) fn get(&self, id: Uuid) -> Option<&Directory> {
        self.0.get(&id)?.1.as_ref()
    }

    /// Returns the directories that exist.
    pub(super) fn found(&self) -> impl Iterator<Item = &Directory> {
        self.0.values().filter_map(|(_, found)| found.as_ref())
    }

    /// Returns the paths of the missing directories.
    pub(super) fn missing(&self) -> impl Iterator<Item = &FileName> {
        self.0.values().filter(|(_, found)| found.is_none()).map(|(path, _)| path)
    }

    pub(super) fn json(&self) -> Json {
        Json::list(self.0.iter().map(|(id, (path, found))| {
            Json::object([
                ("path", Json::text(path)),
                ("id", Json::text(id)),
                ("missing", Json::Bool(found.is_none())),
            ])
        }))
    }
}

fn id_of(path: &FileName) -> Option<Uuid> {
    let bytes = files::read_file(&path.join(META_PROPERTIES), PROPERTIES_BYTES_MAX).ok()?;
    let properties = properties_of(&bytes);
    properties.iter().find(|(name, _)| name == "directory.id")?.1.parse().ok()
}

fn read(path: &FileName) -> Option<Directory> {
    let entries = files::list(path).ok()?;
    let has_kafka_run = has_kafka_run(&entries);
    let directories = entries.into_iter().filter(|entry| entry.kind == EntryKind::Directory);
    let names = directories.map(|entry| entry.name).collect();
    Some(Directory { path: path.clone(), names, has_kafka_run })
}
