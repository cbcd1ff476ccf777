//! Finds and locks the directories of a stopped node, of either program.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::files::Files;
use crate::cli::metadata_home::{MetadataHome, stored_node};
use crate::cli::node_layout::KAFKA_DEFAULT_DIRECTORY;
use crate::cli::serve::surroundings::Process;
use crate::cli::text::{property_in, read_properties};
use crate::cli::{CliError, node_layout, serve};
use crate::config::{BrokerSettings, Endpoint, Machine, Properties, SettingError, Sources};
use crate::migration::{
    Disk, NodeDirectories, Obstacle, ObstacleKind, Occupant, SettingValues, occupant,
};
use crate::store::META_PROPERTIES;

#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    /// The node's file of settings, or its data directory
    #[arg(conflicts_with_all = ["data", "config"])]
    path: Option<PathBuf>,
    /// The node's log directories, comma-separated
    #[arg(long, short, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The node's file of settings; --data wins over its log.dirs
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// What the command line says about a node.
pub(super) struct NodeSettings {
    pub(super) file: Option<Properties>,
    /// `None` without a file, or if Millstream rejects its settings.
    pub(super) resolved: Option<BrokerSettings>,
    pub(super) errors: Vec<SettingError>,
    pub(super) log_directories: Vec<String>,
    pub(super) for_metadata: Option<String>,
}

pub(super) struct StoppedDirectories {
    pub(super) directories: NodeDirectories,
    pub(super) home: Option<MetadataHome>,
    pub(super) occupant: Occupant,
    pub(super) files: Files,
    _locks: Vec<File>,
}

impl NodeArgs {
    pub(super) fn is_given(&self) -> bool {
        self.path.is_some() || self.data.is_some() || self.config.is_some()
    }

    /// The file of settings and the log directories, as far as they are given.
    pub(super) fn paths(&self) -> (Option<&Path>, Option<&Path>) {
        match self.path.as_deref() {
            Some(path) if path.is_file() => (Some(path), None),
            path => (self.config.as_deref(), path.or(self.data.as_deref())),
        }
    }

    pub(super) fn settings(&self) -> Result<NodeSettings, CliError> {
        let (file, data) = self.paths();
        let file = file.map(read_properties).transpose()?;
        let value = |name| property_in(file.as_ref()?, name).filter(|value| !value.is_empty());
        if data.is_none() && value("log.dirs").or(value("log.dir")).is_none() {
            bail!(
                "the file sets no log.dirs, so Kafka uses {KAFKA_DEFAULT_DIRECTORY} and Millstream \
                 ./millstream-data: set log.dirs to the node's directory"
            );
        }
        let data = data.map(|path| format!("log.dirs={}", path.display()));
        let overrides: Vec<&str> = data.iter().map(String::as_str).collect();
        let machine = Machine { memory_bytes: serve::memory_bytes(), cores: serve::cores() };
        let sources =
            Sources { file: file.as_ref(), overrides: &overrides, machine, strict: false };
        let (resolved, errors) = match BrokerSettings::resolve_in(&sources, &Process) {
            Ok(resolved) => (file.is_some().then_some(resolved.settings), Vec::new()),
            Err(errors) => (None, errors.0),
        };
        let for_metadata = match &resolved {
            Some(settings) => settings.metadata_log_directory().map(str::to_owned),
            None => value("metadata.log.dir").map(str::to_owned),
        };
        let log_directories = sources.log_directories(&Process);
        if log_directories.is_empty() {
            bail!("log.dirs names no directory");
        }
        Ok(NodeSettings { file, resolved, errors, log_directories, for_metadata })
    }
}

impl NodeSettings {
    /// The settings of the file, with variables replaced if Millstream accepts the file.
    pub(super) fn fixed(&self) -> SettingValues {
        let mut values = SettingValues::new();
        let written = self.file.iter().flat_map(Properties::counting);
        values.extend(written.map(|it| (it.name.clone(), it.value.clone())));
        values.extend(self.resolved.iter().flat_map(super::fixed_values));
        values.insert("log.dirs".to_owned(), self.log_directories.join(","));
        values
    }

    /// The first controller listener, or else Kafka's usual one.
    pub(super) fn controller_endpoint(&self) -> Endpoint {
        let cluster = self.resolved.as_ref().and_then(|settings| settings.cluster.as_ref());
        let own = cluster.and_then(|it| it.controller_listeners.first()?.advertised.clone());
        own.unwrap_or(Endpoint {
            name: "CONTROLLER".to_owned(),
            host: "localhost".to_owned(),
            port: 9093,
        })
    }

    pub(super) fn lock(&self) -> Result<Result<StoppedDirectories, Obstacle>, CliError> {
        let (root, _) = node_layout::split(&self.log_directories, self.for_metadata.as_deref());
        let root = node_layout::absolute(&root);
        let last_used = MetadataHome::last_used(&root).map(|home| home.path.to_string());
        let for_metadata = self.for_metadata.clone().or(last_used);
        let owner = |directory: &str| stored_node(&node_layout::absolute(directory));
        let stored = self.log_directories.iter().chain(&for_metadata).find_map(|path| owner(path));
        let stored = stored.ok_or_else(|| {
            failure!(
                "{root} has no {META_PROPERTIES}: it is not a log directory of Kafka or Millstream"
            )
        })?;
        let sets_id = self
            .file
            .iter()
            .flat_map(Properties::counting)
            .any(|it| ["node.id", "broker.id"].contains(&&*it.name));
        let node = self.resolved.as_ref().filter(|_| sets_id).map_or(stored, |it| it.node_id);
        let (directories, home) =
            match node_layout::directories(node, &self.log_directories, for_metadata.as_deref()) {
                Ok(found) => found,
                Err(obstacle) => return Ok(Err(obstacle)),
            };
        let separate = home.iter().map(|home| &home.path);
        let all = std::iter::once(&root).chain(&directories.others).chain(separate);
        let existing: Vec<_> = all.filter(|path| Path::new(&***path).is_dir()).collect();
        let files = Files::like(existing[0])?;
        let Some(_locks) =
            existing.iter().map(|path| files.try_lock(path)).collect::<Result<_, _>>()?
        else {
            let problem = format!("{root} is in use by a running node");
            return Ok(Err(Obstacle::new(
                ObstacleKind::InUse,
                problem,
                "stop the node with SIGTERM",
            )));
        };
        let occupant = occupant(Disk(&files), &directories);
        Ok(occupant.map(|occupant| StoppedDirectories {
            directories,
            home,
            occupant,
            files,
            _locks,
        }))
    }
}
