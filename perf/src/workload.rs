//! Workload definitions, read from TOML files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use millstream::client::Cluster;
use millstream::client::admin::{NewTopic, create_topic};
use serde::Deserialize;
use toml::{Table, Value};

use crate::Result;
use crate::disk::DiskModel;
use crate::fault::DiskFault;
use crate::turn::Generator;

/// A file of `perf/workloads/`. Loads are options of `millstream bench`, or a program of
/// `src/groups/` with its options.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Workload {
    /// The file's stem, followed by the variant's name if there is one.
    #[serde(skip)]
    pub(crate) name: String,
    /// The question that the workload answers.
    pub(crate) asks: String,
    /// The load that is measured.
    pub(crate) load: String,
    /// The `--rate` of the load and of the bare writer.
    rate: Option<String>,
    /// If set, the rate rises twice by this factor.
    pub(crate) burst: Option<f64>,
    /// The brokers to compare unless the command line names others.
    #[serde(default = "brokers")]
    pub(crate) peers: Vec<String>,
    /// Topics to create first. Both `load` and `beside` use all of them, unless they name a topic.
    #[serde(default)]
    pub(crate) topics: Vec<Topics>,
    /// Loads that run to completion before the measured one.
    #[serde(default)]
    pub(crate) before: Vec<String>,
    /// If set, the broker is restarted after the `before` loads, with a cold page cache.
    #[serde(default)]
    pub(crate) restart: Option<End>,
    /// A background load that runs at the same time and is not measured.
    #[serde(default)]
    pub(crate) beside: Option<String>,
    /// The number of groups that commit offsets of the first topic meanwhile, and are measured.
    pub(crate) committers: Option<u32>,
    /// Keeps the files of the topics named `old` out of the page cache.
    #[serde(default)]
    pub(crate) cold: bool,
    /// A topic that moves between the broker's first two log directories, back and forth.
    #[serde(default)]
    pub(crate) moves: Option<String>,
    /// Settings of the brokers.
    #[serde(default)]
    pub(crate) settings: Vec<String>,
    /// Whether clients connect by TLS.
    #[serde(default)]
    pub(crate) tls: bool,
    /// Measured seconds, unless the command line overrides them.
    #[serde(default)]
    pub(crate) seconds: Option<u64>,
    /// Number of objects that the load creates. If set, the broker's memory per object is reported.
    #[serde(default)]
    pub(crate) each: Option<u64>,
    /// If set, the turn fails when memory grows or clients give up on a request.
    #[serde(default)]
    pub(crate) steady: bool,
    /// Seconds of load before the measured ones, unless the command line overrides them.
    pub(crate) warm_up: Option<u64>,
    /// If set, each log directory is a disk of its own in memory.
    pub(crate) disk: Option<DiskModel>,
    pub(crate) fault: Option<DiskFault>,
    /// Overrides `--generator`.
    pub(crate) generator: Option<Generator>,
    /// The options with which `limit:write-once` writes a like load.
    pub(crate) bare_writer: Option<String>,
}

fn brokers() -> Vec<String> {
    ["millstream", "kafka"].map(str::to_owned).into()
}

/// Several topics with the same configuration.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Topics {
    /// Prefix of the topic names.
    name: String,
    count: usize,
    pub(crate) partitions: i32,
    /// The number of the log directory that gets all partitions, from 1.
    pub(crate) directory: Option<usize>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

impl Workload {
    fn with_rate(mut self) -> Self {
        if let Some(rate) = &self.rate {
            let options = [&mut self.load].into_iter().chain(&mut self.bare_writer);
            options.for_each(|it| *it += &format!(" --rate {rate}"));
        }
        if let (Some(factor), Some(options)) = (self.burst, &mut self.bare_writer) {
            *options += &format!(" --burst {factor}");
        }
        self
    }

    /// Whether the workload is only a load on a new broker, without preparation or background work.
    pub(crate) fn is_plain(&self) -> bool {
        let is_alone = self.beside.is_none() && self.before.is_empty() && self.restart.is_none();
        is_alone
            && self.disk.is_none()
            && self.burst.is_none()
            && self.moves.is_none()
            && self.topics.is_empty()
            && self.settings.is_empty()
    }
}

impl Topics {
    pub(crate) fn names(&self) -> Vec<String> {
        (0..self.count).map(|number| format!("{}-{number}", self.name)).collect()
    }

    /// Creates the topics and returns their names.
    pub(crate) fn create(&self, cluster: &mut Cluster) -> Result<Vec<String>> {
        let names = self.names();
        let settings: Vec<(String, String)> = self.settings.clone().into_iter().collect();
        for name in &names {
            let (partitions, settings) = (Some(self.partitions), &settings[..]);
            let topic = NewTopic { name, partitions, replication_factor: None, settings };
            create_topic(cluster, &topic)?;
        }
        Ok(names)
    }
}

/// How a broker is stopped for a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum End {
    /// Gracefully, by SIGTERM.
    Stop,
    /// By SIGKILL.
    Kill,
}

/// Finds workloads. A file's name or path selects all its variants; NAME-VARIANT selects one.
pub(crate) fn find(text: &str) -> Result<Vec<Workload>> {
    let directory = crate::definitions().join("workloads");
    let file = |name: &str| directory.join(format!("{name}.toml"));
    if Path::new(text).is_file() {
        return read(Path::new(text));
    }
    if file(text).is_file() {
        return read(&file(text));
    }
    // Both the name and the variant may contain hyphens.
    let stems = text.match_indices('-').map(|(at, _)| file(&text[..at]));
    let mut found = Vec::new();
    for path in stems.filter(|path| path.is_file()) {
        found.extend(read(&path)?.into_iter().filter(|it| it.name == text));
    }
    if found.is_empty() {
        let mut names = Vec::new();
        for entry in fs::read_dir(&directory)? {
            names
                .push(entry?.path().file_stem().unwrap_or_default().to_string_lossy().into_owned());
        }
        names.sort();
        return Err(format!("no workload {text}: there are {}", names.join(", ")).into());
    }
    Ok(found)
}

fn read(path: &Path) -> Result<Vec<Workload>> {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let all = parse(&stem, &fs::read_to_string(path)?)
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(all.into_iter().map(Workload::with_rate).collect())
}

/// A variant is a text that is added to the load, or a table that overrides keys.
fn parse(stem: &str, text: &str) -> Result<Vec<Workload>> {
    let mut keys: Table = toml::from_str(text)?;
    let Some(variants) = keys.remove("variants") else {
        return Ok(vec![Workload { name: stem.to_owned(), ..keys.try_into()? }]);
    };
    let variant = |(name, change): (String, Value)| {
        let (mut keys, mut options) = (keys.clone(), String::new());
        match change {
            Value::String(added) => options = added,
            other => merge(&mut keys, other.try_into()?),
        }
        let workload: Workload = keys.try_into()?;
        let load = format!("{} {options}", workload.load);
        Ok(Workload { name: format!("{stem}-{name}"), load, ..workload })
    };
    variants.try_into::<Table>()?.into_iter().map(variant).collect()
}

fn merge(keys: &mut Table, overrides: Table) {
    for (key, value) in overrides {
        match (keys.get_mut(&key), value) {
            (Some(Value::Table(inner)), Value::Table(overrides)) => merge(inner, overrides),
            (_, value) => drop(keys.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_variant_is_found_by_its_name() {
        let files = fs::read_dir(crate::definitions().join("workloads")).unwrap();
        let all: Vec<Workload> =
            files.flat_map(|file| read(&file.unwrap().path()).unwrap()).collect();
        assert!(all.len() > 30);
        for workload in all {
            let found = find(&workload.name).unwrap();
            assert_eq!(found.len(), 1, "{}", workload.name);
            assert_eq!(found[0].load, workload.load);
        }
        assert!(find("produce-nothing").is_err());
    }
}
