//! Log directories.

use crate::io::FileName;
use crate::types::Uuid;

/// One of the broker's `log.dirs` that is available in this run. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDirectory {
    /// Position among the log directories. The first also holds the checkpoints and the
    /// metadata.
    pub index: usize,
    /// The directory id from `meta.properties`.
    pub id: Uuid,
    pub path: FileName,
}

#[cfg(test)]
impl LogDirectory {
    /// The directory of a broker that has only one.
    pub(crate) fn only(path: &str) -> Self {
        Self { index: 0, id: Uuid::ZERO, path: FileName::new(path) }
    }
}
