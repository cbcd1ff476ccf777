//! Where logs are.

use crate::io::FileName;
use crate::types::Uuid;

/// One of the broker's log directories, `log.dirs`, which is there in this life. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDirectory {
    /// Its place among them; the first has the write-ahead logs and the metadata too.
    pub index: usize,
    /// Its id, from its `meta.properties`.
    pub id: Uuid,
    pub path: FileName,
}

#[cfg(test)]
impl LogDirectory {
    /// The only one of a broker.
    pub(crate) fn only(path: &str) -> Self {
        Self { index: 0, id: Uuid::ZERO, path: FileName::new(path) }
    }
}
