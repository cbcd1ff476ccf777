//! Creates and deletes the topics of a benchmark.

use super::options::LoadOptions;
use crate::cli::CliError;
use crate::client::Cluster;
use crate::client::admin::{NewTopic, create_topic, delete_topic, exists_despite};

/// The topics used by a run.
#[derive(Debug)]
pub(super) struct Topics {
    pub(super) names: Vec<String>,
    /// True if the topics were created for this run and are deleted afterwards.
    is_ours: bool,
}

/// Creates temporary topics or, with `--topic`, any named topics that do not exist yet.
pub(super) fn prepare(cluster: &mut Cluster, load: &LoadOptions) -> Result<Topics, CliError> {
    let is_ours = load.named.is_empty();
    let names = if is_ours {
        let run = std::process::id();
        let name = |index| format!("millstream-bench-{run}-{index}");
        (0..load.topics.unwrap_or(1).max(1)).map(name).collect()
    } else {
        load.named.clone()
    };
    let mut topics = Topics { names: Vec::new(), is_ours };
    for name in names {
        let new = NewTopic {
            name: &name,
            partitions: Some(load.partitions()),
            replication_factor: load.replication_factor,
            settings: &load.settings,
        };
        match create_topic(cluster, &new) {
            Err(error) if !is_ours && exists_despite(cluster, &name, &error) => {}
            Err(error) => {
                topics.remove(cluster);
                return Err(error.into());
            }
            Ok(()) => {}
        }
        topics.names.push(name);
    }
    Ok(topics)
}

impl Topics {
    /// Deletes the topics if they are temporary.
    pub(super) fn remove(&self, cluster: &mut Cluster) {
        for name in self.names.iter().filter(|_| self.is_ours) {
            if let Err(error) = delete_topic(cluster, name) {
                eprintln!("millstream: {error}; delete it with `millstream topics delete {name}`");
            }
        }
    }
}
