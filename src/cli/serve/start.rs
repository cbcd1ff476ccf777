//! What a broker is started with: the settings, and what of them only matters at the start.

use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::options::ServeOptions;
use super::surroundings::Process;
use super::{ServeArgs, ServeError, machine};
use crate::config::{
    BrokerSettings, Listener, Machine, Notice, Properties, Resolved, SettingErrors, Sources,
};
use crate::consensus::METADATA_DIRECTORY;
use crate::types::{ClusterId, Timestamp};

/// Only the directories of cluster nodes have these.
const NODE_FILES: [&str; 2] = [METADATA_DIRECTORY, "metadata-committed-offset"];

/// What a broker is started with.
pub(super) struct Start {
    pub(super) settings: Arc<BrokerSettings>,
    pub(super) notices: Vec<String>,
    /// The log directory that has the write-ahead logs, as it was given.
    pub(super) root: String,
    /// The others.
    pub(super) others: Vec<String>,
    pub(super) cores: u16,
    /// When a broker last ran on this data.
    pub(super) last_run: Option<Timestamp>,
}

impl Start {
    pub(super) fn resolve(args: &ServeArgs) -> Result<Self, ServeError> {
        let file = args.config.as_ref().map(|path| {
            let name = path.display().to_string();
            let bytes = std::fs::read(path);
            let bytes = bytes.map_err(|error| ServeError::File(name.clone(), error))?;
            Ok::<_, ServeError>(Properties::parse_bytes(&name, &bytes)?)
        });
        let file = file.transpose()?;
        let overrides = ServeOptions { args, file: file.as_ref() }.overrides()?;
        let overrides: Vec<&str> = overrides.iter().map(String::as_str).collect();
        let machine = Machine { memory_bytes: machine::memory_bytes(), cores: machine::cores() };
        let sources =
            Sources { file: file.as_ref(), overrides: &overrides, machine, strict: args.strict };
        let resolved = BrokerSettings::resolve_in(&sources, &Process);
        let kept = keep_standalone(&sources, &resolved).filter(|_| !args.asks_for_cluster());
        let (Resolved { mut settings, notices }, reason) = match kept {
            Some((standalone, reason)) => (standalone, Some(reason)),
            None => (resolved?, None),
        };
        let mut notices: Vec<String> =
            notices.iter().map(Notice::to_string).chain(reason).collect();
        let (root, others) = split(&settings.log_directories);
        settings.needs_other_nodes |= args.asks_for_cluster();
        if settings.needs_other_nodes && settings.cluster.is_none() {
            notices.push("not started: these settings do not make a cluster node".to_owned());
            return Err(ServeError::Request(notices.join("\n")));
        }
        if !args.join.is_empty() && is_standalone(Path::new(&root)) {
            return Err(ServeError::Request(format!(
                "{root} has the data of a standalone broker, which cannot join another cluster: make \
                 it the first node with --cluster, or choose an empty directory with --data DIR"
            )));
        }
        crate::runtime::Claim::check_metadata_log(&settings, &root).map_err(ServeError::Request)?;
        notices.extend(take_cluster_id(&mut settings, Path::new(&root)));
        let cores = match settings.cores {
            0 => machine::cores(),
            cores => cores.try_into().unwrap_or(u16::MAX),
        };
        let last_run = last_written(Path::new(&root));
        Ok(Self { settings: Arc::new(settings), notices, root, others, cores, last_run })
    }

    pub(super) fn controller_listeners(&self) -> &[Listener] {
        self.settings.cluster.as_ref().map_or(&[], |cluster| &cluster.controller_listeners)
    }

    /// Turns a cluster of one node into a standalone broker, unless its data is that of a cluster.
    pub(super) fn fall_back_to_standalone(&mut self) -> bool {
        !self.settings.needs_other_nodes
            && !is_of_node(Path::new(&self.root))
            && Arc::make_mut(&mut self.settings).cluster.take().is_some()
    }

    /// The log directories, for people.
    pub(super) fn directories(&self) -> String {
        let full = |path: &String| {
            let path = std::fs::canonicalize(path).unwrap_or_else(|_| path.into());
            path.display().to_string()
        };
        let all = iter::once(&self.root).chain(&self.others);
        all.map(full).collect::<Vec<_>>().join(", ")
    }
}

/// Earlier releases ignored the settings for a cluster. If those cannot make a standalone broker the first
/// node of one, it runs on as before. Returns its settings and a notice.
fn keep_standalone(
    sources: &Sources<'_>,
    resolved: &Result<Resolved, SettingErrors>,
) -> Option<(Resolved, String)> {
    let reason = match resolved {
        Ok(it) if it.settings.cluster.as_ref()?.is_controller => return None,
        Ok(_) => "its data can only found a cluster, which takes the controller role".to_owned(),
        Err(errors) => errors.to_string(),
    };
    let alone = [
        "process.roles=broker",
        "controller.quorum.voters=",
        "controller.quorum.bootstrap.servers=",
    ];
    let overrides = &[sources.overrides, &alone].concat();
    let mut kept = BrokerSettings::resolve_in(&Sources { overrides, ..*sources }, &Process).ok()?;
    kept.notices.retain(|notice| !alone.iter().any(|set| notice.to_string().contains(set)));
    let (root, _) = split(&kept.settings.log_directories);
    is_standalone(Path::new(&root))
        .then(|| (kept, format!("this broker stays standalone: {reason}")))
}

fn is_of_node(root: &Path) -> bool {
    NODE_FILES.iter().any(|name| root.join(name).exists())
}

fn is_standalone(root: &Path) -> bool {
    let mut files = std::fs::read_dir(root.join("metadata")).into_iter().flatten().flatten();
    !is_of_node(root)
        && files.any(|file| file.path().extension().is_some_and(|it| it == "snapshot"))
}

/// Reads `CLUSTER_ID`, as Kafka's container image does. Returns a notice if it is malformed.
fn take_cluster_id(settings: &mut BrokerSettings, root: &Path) -> Option<String> {
    let text = std::env::var("CLUSTER_ID").ok().filter(|text| !text.is_empty())?;
    // Earlier releases ignored the variable, so the data of a single node may have another id.
    let keeps_id = !settings.needs_other_nodes && root.join("meta.properties").exists();
    let cluster = settings.cluster.as_mut().filter(|_| !keeps_id)?;
    cluster.cluster_id = ClusterId::parse(&text);
    let expected = ClusterId::EXPECTED;
    cluster
        .cluster_id
        .is_none()
        .then(|| format!("CLUSTER_ID={text:?} is ignored: expected {expected}"))
}

/// The log directory with the write-ahead logs, wherever it stands among them, and the others. A new
/// broker has them beside its metadata log, or else in the first.
fn split(directories: &[String]) -> (String, Vec<String>) {
    let has_logs = |path: &&String| Path::new(path).join("wal").is_dir();
    let has_metadata_log = |path: &&String| Path::new(path).join(METADATA_DIRECTORY).is_dir();
    let root = directories.iter().find(has_logs);
    let root = root.or_else(|| directories.iter().find(has_metadata_log)).or(directories.first());
    let root = root.expect("a broker has a directory").clone();
    let others = directories.iter().filter(|path| **path != root).cloned().collect();
    (root, others)
}

/// When anything but records was last written to a log directory: checkpoints, metadata and the marker of
/// a clean stop lie at its top and in the folders of the logs.
fn last_written(root: &Path) -> Option<Timestamp> {
    let files = |folder: &Path| {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<Vec<PathBuf>>()
    };
    let logs = files(&root.join("wal"));
    let inside = logs.iter().flat_map(|log| files(log)).collect::<Vec<_>>();
    let all = [files(root), files(&root.join("metadata")), logs, inside].concat();
    let times = all.iter().filter_map(|path| {
        let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let since = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        i64::try_from(since.as_millis()).ok()
    });
    times.max().map(Timestamp::new)
}
