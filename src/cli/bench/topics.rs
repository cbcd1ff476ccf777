//! Creates and deletes the topics of a benchmark.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use super::options::LoadOptions;
use crate::cli::CliError;
use crate::client::admin::{NewTopic, create_topic, delete_topic, exists_despite};
use crate::client::configs::{self, Resource};
use crate::client::{Cluster, Patience};
use crate::load::GeneratorPart;

/// The topics used by a run.
#[derive(Debug)]
pub(super) struct Topics {
    pub(super) names: Vec<String>,
    /// True if the topics were created for this run and are deleted afterwards.
    pub(super) is_ours: bool,
}

/// Creates temporary topics or, with `--topic`, any named topics that do not exist yet.
pub(super) fn prepare(
    cluster: &mut Cluster,
    load: &mut LoadOptions,
    remarks: &mut Vec<String>,
) -> Result<Topics, CliError> {
    let is_ours = load.named.is_empty();
    let names = if is_ours {
        // Generators in containers have the same process id.
        let run = format!(
            "{}-{:x}",
            std::process::id(),
            UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u32
        );
        let name = |index| format!("millstream-bench-{run}-{index}");
        (0..load.topic_count()).map(name).collect()
    } else {
        load.named.clone()
    };
    // The last value of a setting counts.
    load.settings = BTreeMap::from_iter(load.settings.clone()).into_iter().collect();
    let mut topics = Topics { names: Vec::new(), is_ours };
    for name in names {
        let new = NewTopic {
            name: &name,
            partitions: Some(load.partitions()),
            replication_factor: load.replication_factor,
            settings: &load.settings,
        };
        let partitions = match create_topic(cluster, &new) {
            Err(error) if !is_ours && exists_despite(cluster, &name, &error) => {
                compare_existing(cluster, &name, load, remarks)?
            }
            Err(error) => {
                topics.remove(cluster);
                return Err(error.into());
            }
            Ok(()) => load.partitions() as usize,
        };
        if partitions < load.part.of && load.consumes() {
            bail!("{name} needs a partition for each part, so that no latency spans two machines");
        } else if partitions < load.part.of {
            load.part = GeneratorPart::default();
        }
        let consumers =
            load.consumers.filter(|_| load.consumes() && load.share_consumers.is_none());
        if consumers
            .is_some_and(|it| it.div_ceil(load.topic_count()) > load.part.share_of(partitions))
        {
            remarks.push("a group has no more consumers than there are partitions".to_owned());
        }
        topics.names.push(name);
    }
    Ok(topics)
}

/// Names the options that an existing topic does not have. Returns its number of partitions.
fn compare_existing(
    cluster: &mut Cluster,
    name: &str,
    load: &LoadOptions,
    remarks: &mut Vec<String>,
) -> Result<usize, CliError> {
    // Another part may have created it a moment ago.
    let partitions =
        Patience::new(Duration::from_secs(5)).retry(|| cluster.topic(name, false))?.partitions;
    if ![0, partitions.len()].contains(&load.partition_weights.len()) {
        bail!(
            "partition-weights needs a number for each of the {} partitions of {name}",
            partitions.len()
        );
    }
    let mut compare = |option: &str, asked: Option<String>, actual: String| {
        if let Some(asked) = asked.filter(|it| *it != actual) {
            remarks.push(format!(
                "{option} {asked} is not applied: the topic {name} exists, and has {actual}"
            ));
        }
    };
    compare("--partitions", load.partitions.map(|it| it.to_string()), partitions.len().to_string());
    let replicas = partitions[0].replicas.len().to_string();
    compare("--replication-factor", load.replication_factor.map(|it| it.to_string()), replicas);
    if !load.settings.is_empty() {
        let actual =
            configs::describe(cluster, &Resource::Topic(name.to_owned())).unwrap_or_default();
        for (setting, value) in &load.settings {
            let actual =
                actual.iter().find(|it| it.name == *setting).and_then(|it| it.value.clone());
            compare(
                setting,
                Some(value.clone()),
                actual.unwrap_or_else(|| "no value that can be read".to_owned()),
            );
        }
    }
    Ok(partitions.len())
}

impl Topics {
    /// Deletes the topics if they are temporary.
    pub(super) fn remove(&self, cluster: &Cluster) {
        // A deletion is not retried, so it must not meet a connection from before a restart.
        let cluster = &mut cluster.apart();
        if self.is_ours {
            drop(cluster.brokers());
        }
        for name in self.names.iter().filter(|_| self.is_ours) {
            if let Err(error) = delete_topic(cluster, name) {
                eprintln!("millstream: {error}; delete it with `millstream topics delete {name}`");
            }
        }
    }
}
