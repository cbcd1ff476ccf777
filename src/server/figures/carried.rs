//! Carries the counts of latency objectives over a clean restart. They are sums over all cores, so
//! the next run may have any number of cores.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;

use millstream_base::formats::{UnknownVersion, VERSION, is_readable};
use serde::{Deserialize, Serialize};

use super::ObjectiveWindow;
use super::history::{Carried, CarriedCounts};
use crate::io::FileName;
use crate::record::crc32c;
use crate::store::OBJECTIVE_COUNTS;

const TARGET: &str = "millstream::runtime::figures";

#[derive(Serialize, Deserialize)]
struct SavedObjective {
    topic: Option<String>,
    objective: String,
    total: ObjectiveWindow,
    slices: Vec<(i64, ObjectiveWindow)>,
}

/// The format version, JSON, and the CRC-32C of both. The numbers have four little-endian bytes.
fn encode(carried: &Carried) -> Vec<u8> {
    let saved = carried.iter().map(|((topic, objective), counts)| SavedObjective {
        topic: topic.as_deref().map(str::to_owned),
        objective: objective.to_string(),
        total: counts.total.clone(),
        slices: counts.slices.clone(),
    });
    let mut bytes = VERSION.to_le_bytes().to_vec();
    serde_json::to_writer(&mut bytes, &Vec::from_iter(saved)).expect("numbers and texts");
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

/// `None` if the bytes are damaged.
fn decode(bytes: &[u8]) -> Option<Result<Carried, UnknownVersion>> {
    let (covered, _) =
        bytes.split_last_chunk().filter(|(it, crc)| crc32c(it).to_le_bytes() == **crc)?;
    let (version, json) = covered.split_first_chunk()?;
    let version = u32::from_le_bytes(*version);
    if !is_readable(version) {
        return Some(Err(UnknownVersion(version)));
    }
    let saved: Vec<SavedObjective> = serde_json::from_slice(json).ok()?;
    let entries = saved.into_iter().map(|SavedObjective { topic, objective, total, slices }| {
        ((topic.map(Into::into), objective.into()), CarriedCounts { total, slices })
    });
    Some(Ok(entries.collect()))
}

/// The file in the first log directory. It has only figures, so its loss stops no broker.
#[derive(Debug)]
pub(crate) struct CountsFile(PathBuf);

impl CountsFile {
    pub(crate) fn new(root: &FileName) -> Self {
        Self(root.join(OBJECTIVE_COUNTS).to_string().into())
    }

    /// Fails only if a later release wrote the file.
    pub(crate) fn load(&self) -> Result<Carried, String> {
        match fs::read(&self.0).map(|bytes| decode(&bytes)) {
            Ok(Some(decoded)) => return decoded.map_err(|it| format!("{} {it}", self.0.display())),
            Ok(None) => self.warn("it is damaged"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => self.warn(error),
        }
        Ok(Carried::new())
    }

    /// Call once the broker serves. After a crash, the file would set the counters back.
    pub(crate) fn remove(&self) {
        let _ = fs::remove_file(&self.0);
    }

    pub(crate) fn save(&self, carried: &Carried) {
        if !carried.is_empty()
            && let Err(error) = self.write(&encode(carried))
        {
            self.warn(error);
            self.remove();
        }
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut file = File::create(&self.0)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        self.0.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    }

    fn warn(&self, problem: impl std::fmt::Display) {
        let path = self.0.display();
        tracing::warn!(target: TARGET, "{path}: {problem}; the counts of latency objectives begin again");
    }
}
