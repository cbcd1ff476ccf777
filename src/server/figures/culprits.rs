//! The node and the log directory that delayed a request, as all views name them.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::metrics::{Blame, DelayCause};
use crate::types::{NodeId, Uuid};

/// A log directory. Other nodes know only its id.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryPath {
    pub node: i32,
    pub id: String,
    pub path: String,
}

impl DirectoryPath {
    pub(crate) fn new(node: NodeId, id: Uuid, path: &impl ToString) -> Self {
        Self { node: node.get(), id: id.to_string(), path: path.to_string() }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Culprit {
    pub cause: String,
    /// `None` if the client caused the delay, or the node is unknown.
    pub node: Option<i32>,
    /// Empty if no log directory is involved, or the metadata does not name it.
    pub directory_id: String,
    /// The path of that directory. Empty until [`Culprit::locate`] finds it.
    pub log_directory: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CulpritCount {
    pub culprit: Culprit,
    pub requests: u64,
}

impl Culprit {
    pub(crate) fn new(Blame { cause, node, directory }: Blame, known: &[DirectoryPath]) -> Self {
        // Kafka reserves the lowest ids for unassigned and lost replicas.
        let is_named = directory.halves().0 != 0;
        let mut culprit = Self {
            cause: cause.name().to_owned(),
            node: node.map(NodeId::get),
            directory_id: if is_named { directory.to_string() } else { String::new() },
            log_directory: String::new(),
        };
        culprit.locate(known);
        culprit
    }

    fn is_by(&self, cause: DelayCause) -> bool {
        self.cause == cause.name()
    }

    /// Compares without the path, which only some nodes know.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.cause, self.node, &self.directory_id)
            == (&other.cause, other.node, &other.directory_id)
    }

    /// Sets the path, if the log directory is among `known`.
    pub fn locate(&mut self, known: &[DirectoryPath]) {
        let is_any = self.directory_id.is_empty() && self.is_by(DelayCause::Replication);
        let mut found = known
            .iter()
            .filter(|it| Some(it.node) == self.node && (is_any || it.id == self.directory_id));
        if let (Some(only), None) = (found.next(), found.next()) {
            self.log_directory.clone_from(&only.path);
        }
    }
}

impl fmt::Display for Culprit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(out, "node {node}")?,
            None if self.is_by(DelayCause::Replication) => out.write_str("a follower")?,
            None => out.write_str("the client")?,
        }
        match [&self.log_directory, &self.directory_id].into_iter().find(|it| !it.is_empty()) {
            Some(name) => write!(out, ", log directory {}", name.escape_debug()),
            None => Ok(()),
        }
    }
}
