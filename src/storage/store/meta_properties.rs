//! Kafka's `meta.properties`, which identifies the cluster and node that own a log directory.

use crate::io::FileName;
use crate::types::{ClusterId, NodeId, Uuid};

pub const META_PROPERTIES: &str = "meta.properties";
/// Size limit for the file; a larger file is invalid.
pub const META_BYTES_MAX: u64 = 64 << 10;

/// Versions of Kafka's file format that contain the required fields.
const VERSIONS: [&str; 2] = ["0", "1"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MetaProperties {
    pub cluster_id: ClusterId,
    /// The node's id, if the file has one.
    pub node: Option<NodeId>,
    pub directory_id: Uuid,
}

fn value_in<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut pairs = lines.filter_map(|line| line.split_once('='));
    pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

impl MetaProperties {
    /// Reads only the node's id. A broker that once ran with ZooKeeper keeps it as `broker.id`.
    pub fn node_in(bytes: &[u8]) -> Option<NodeId> {
        let text = String::from_utf8_lossy(bytes);
        let id = value_in(&text, "node.id").or_else(|| value_in(&text, "broker.id"))?;
        id.parse().ok().map(NodeId::new)
    }

    /// Parses the contents of `meta.properties`.
    ///
    /// # Errors
    ///
    /// Returns a description of the problem, worded to follow the file name.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(bytes);
        let value = |name: &str| value_in(&text, name);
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
                // Kafka escapes the padding of a base64 id.
                .and_then(|value| ClusterId::parse(&value.replace("\\=", "=")))
                .ok_or_else(|| invalid("cluster.id"))?,
            node: Self::node_in(bytes),
            directory_id: directory_id.ok_or_else(|| invalid("directory.id"))?,
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let Self { cluster_id, node, directory_id } = self;
        let node = node.map_or(String::new(), |node| format!("node.id={node}\n"));
        format!("version=1\ncluster.id={cluster_id}\n{node}directory.id={directory_id}\n")
            .into_bytes()
    }

    /// Checks that the directory at `path` belongs to node `own`.
    ///
    /// # Errors
    ///
    /// Returns a message that names the actual owner and the remedy.
    pub fn check_node(&self, path: &FileName, own: NodeId) -> Result<(), String> {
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
        let padded = format!("cluster.id=ciWo7IWazngRchmPES6q5A\\=\\=\n{kafkas}");
        let padded = MetaProperties::parse(padded.as_bytes()).unwrap();
        assert_eq!(padded.cluster_id.as_str(), "ciWo7IWazngRchmPES6q5A==");
        let later = kafkas.replace("version=1", "version=2");
        assert!(MetaProperties::parse(later.as_bytes()).unwrap_err().starts_with("has version 2,"));
    }
}
