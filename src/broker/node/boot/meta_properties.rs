//! Kafka's `meta.properties`: whose a log directory is.

use crate::io::FileName;
use crate::types::{ClusterId, NodeId, Uuid};

/// The file's name.
pub(super) const META_PROPERTIES: &str = "meta.properties";
/// A longer one is none.
pub(super) const META_BYTES_MAX: u64 = 64 << 10;

/// Kafka's versions of the file that have what is needed here.
const VERSIONS: [&str; 2] = ["0", "1"];

/// What it says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MetaProperties {
    pub(super) cluster_id: ClusterId,
    /// The broker, if it is named.
    pub(super) node: Option<NodeId>,
    pub(super) directory_id: Uuid,
}

impl MetaProperties {
    /// What a file says.
    ///
    /// # Errors
    /// What is wrong with it, to stand behind its name.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(bytes);
        let value = |name: &str| {
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            let mut pairs = lines.filter_map(|line| line.split_once('='));
            pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
        };
        if let Some(version) = value("version").filter(|version| !VERSIONS.contains(version)) {
            return Err(format!(
                "has version {version}, and this release reads versions 0 and 1: start the release \
                 that wrote it, or a later one"
            ));
        }
        let invalid = |name: &str| format!("has no valid {name}: restore it from a copy");
        let directory_id = value("directory.id").and_then(|value| value.parse().ok());
        Ok(Self {
            cluster_id: value("cluster.id")
                .and_then(ClusterId::parse)
                .ok_or_else(|| invalid("cluster.id"))?,
            node: value("node.id").and_then(|value| value.parse().ok()).map(NodeId::new),
            directory_id: directory_id.ok_or_else(|| invalid("directory.id"))?,
        })
    }

    /// The file's content.
    pub(super) fn encode(&self) -> Vec<u8> {
        let Self { cluster_id, node, directory_id } = self;
        let node = node.map_or(String::new(), |node| format!("node.id={node}\n"));
        format!("version=1\ncluster.id={cluster_id}\n{node}directory.id={directory_id}\n")
            .into_bytes()
    }

    /// Whether the directory at `path` is the broker's, whose id is `own`.
    ///
    /// # Errors
    /// Whose it is, and what to do.
    pub(super) fn check_node(&self, path: &FileName, own: NodeId) -> Result<(), String> {
        if self.node == Some(own) {
            return Ok(());
        }
        let theirs = self.node.map_or("none".to_owned(), |node| node.to_string());
        Err(format!(
            "{path} belongs to node.id {theirs}, this broker has node.id {own}: use another \
             directory, or set node.id"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_back_ours_and_kafkas() {
        let id = |low| Uuid::from_halves(7, low);
        let (cluster_id, directory_id) = (id(1).into(), id(2));
        let properties = MetaProperties { cluster_id, node: Some(NodeId::new(3)), directory_id };
        assert_eq!(MetaProperties::parse(&properties.encode()), Ok(properties));
        let kafkas = format!("#\n#Thu Dec 17\nnode.id=3\ndirectory.id={}\nversion=1\n", id(2));
        assert!(
            MetaProperties::parse(kafkas.as_bytes()).unwrap_err().contains("no valid cluster.id")
        );
        let kafkas = format!("{kafkas}cluster.id={}\n", id(1));
        assert_eq!(MetaProperties::parse(kafkas.as_bytes()), Ok(properties));
        let later = kafkas.replace("version=1", "version=2");
        assert!(MetaProperties::parse(later.as_bytes()).unwrap_err().starts_with("has version 2,"));
    }
}
