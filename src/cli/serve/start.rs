//! Resolves the command line and the configuration file into a broker's startup parameters.

use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::data::{has_data, is_of_node, is_standalone, node_id};
use super::lower_settings::LowerSettings;
use super::options::ServeOptions;
use super::surroundings::Process;
use super::{ServeArgs, ServeError, machine};
use crate::cli::node_layout::{self, KAFKA_DEFAULT_DIRECTORY};
use crate::config::{
    BrokerSettings, Listener, MAINTENANCE, Machine, Notice, Properties, RUNS_STANDALONE, Resolved,
    SecurityProtocol, SettingError, SettingErrors, Sources,
};
use crate::runtime::ThreadPlacement;
use crate::types::{ClusterId, Timestamp};

const NOT_ALONE: &str = "not started: with these settings a new node would serve as a cluster of its \
    own; if it is the first node of a new cluster, start it with --cluster";

/// The settings and other parameters with which a broker starts.
pub(in crate::cli) struct Start {
    pub(in crate::cli) settings: Arc<BrokerSettings>,
    pub(in crate::cli) notices: Vec<String>,
    /// The configured path of the log directory that holds the checkpoints.
    pub(super) root: String,
    /// The remaining log directories.
    pub(super) others: Vec<String>,
    pub(in crate::cli) cores: u16,
    /// Time at which a broker last ran on this data.
    pub(super) last_run: Option<Timestamp>,
    /// True if no broker has run on these directories before.
    is_new: bool,
}

impl Start {
    pub(in crate::cli) fn resolve(args: &ServeArgs) -> Result<Self, ServeError> {
        let file = args.config.as_ref().map(|path| {
            let name = path.display().to_string();
            let bytes = std::fs::read(path);
            let bytes = bytes.map_err(|error| ServeError::File(name.clone(), error))?;
            Ok::<_, ServeError>(Properties::parse_bytes(&name, &bytes)?)
        });
        let file = file.transpose()?;
        let machine = Machine { memory_bytes: machine::memory_bytes(), cores: machine::cores() };
        let sources = Sources { file: file.as_ref(), overrides: &[], machine, strict: args.strict };
        let options = ServeOptions { args, file: file.as_ref(), defaults: &[], stored_node: None };
        let LowerSettings { defaults, stored_node, notice } =
            LowerSettings::find(&options, &sources)?;
        let overrides = ServeOptions { defaults: &defaults, stored_node, ..options }.overrides()?;
        let overrides: Vec<&str> = overrides.iter().map(String::as_str).collect();
        let sources = Sources { overrides: &overrides, ..sources };
        let resolved = BrokerSettings::resolve_in(&sources, &Process);
        let kept = keep_standalone(&sources, &resolved).filter(|_| !args.asks_for_cluster());
        let (Resolved { mut settings, notices }, reason) = match kept {
            Some((standalone, reason)) => (standalone, Some(reason)),
            None => (resolved?, None),
        };
        let mut notices: Vec<String> =
            notices.iter().map(Notice::to_string).chain(notice).chain(reason).collect();
        refuse_static_maintenance(&settings)?;
        let (root, others) = split(&settings);
        let is_new = !settings.log_directories.iter().any(|path| has_data(Path::new(path)));
        if is_new {
            refuse_kafkas_default(&settings)?;
        }
        if is_new && !args.cluster {
            // With `--controller-listen` the user asks for a one-node cluster, so ignore settings
            // that hint at other nodes.
            let sign = || settings.sign_of_other_nodes().filter(|_| !args.asks_for_cluster());
            if let Some(sign) = settings.misspelt_quorum().or_else(sign) {
                return Err(not_alone(&notices, &sign));
            }
        }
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
        notices.extend(take_cluster_id(&mut settings, Path::new(&root)));
        let cores = match settings.cores {
            0 => ThreadPlacement::default_shards(machine::cores().into(), &settings.threads) as u16,
            cores => cores.try_into().unwrap_or(u16::MAX),
        };
        let last_run = last_written(Path::new(&root));
        Ok(Self { settings: Arc::new(settings), notices, root, others, cores, last_run, is_new })
    }

    pub(super) fn controller_listeners(&self) -> &[Listener] {
        self.settings.cluster.as_ref().map_or(&[], |cluster| &cluster.controller_listeners)
    }

    /// Switches a single-node cluster to standalone mode, unless its data already belongs to a
    /// cluster. Returns true if it switched.
    pub(super) fn fall_back_to_standalone(&mut self) -> bool {
        !self.settings.needs_other_nodes
            && !is_of_node(Path::new(&self.root))
            && Arc::make_mut(&mut self.settings).cluster.take().is_some()
    }

    /// Called after a fallback to standalone mode, caused by `reason`. Fails if the node is new and
    /// its settings suggest that it belongs to a cluster with other nodes.
    pub(super) fn refuse_solitude(&self, reason: &[String]) -> Result<(), ServeError> {
        let sign = self.settings.sign_of_other_nodes().filter(|_| self.is_new);
        sign.map_or(Ok(()), |sign| Err(not_alone(reason, &sign)))
    }

    /// The log directories and `metadata.log.dir`.
    pub(super) fn all_directories(&self) -> Vec<&str> {
        let logs = self.settings.log_directories.iter().map(String::as_str);
        logs.chain(self.settings.metadata_log_directory()).collect()
    }

    /// Formats the log directories for display.
    pub(super) fn directories(&self) -> String {
        let full = |path: &String| {
            let path = std::fs::canonicalize(path).unwrap_or_else(|_| path.into());
            path.display().to_string()
        };
        let all = iter::once(&self.root).chain(&self.others);
        all.map(full).collect::<Vec<_>>().join(", ")
    }
}

/// Returns standalone settings and a notice if the data belongs to a standalone broker whose
/// cluster settings are invalid or lack the controller role. Earlier releases ignored those
/// settings, so such a broker must still start after an upgrade.
fn keep_standalone(
    sources: &Sources<'_>,
    resolved: &Result<Resolved, SettingErrors>,
) -> Option<(Resolved, String)> {
    let reason = match resolved {
        Ok(it)
            if it.settings.cluster.is_some()
                && it.settings.security.to_controllers.protocol != SecurityProtocol::Plaintext =>
        {
            return keep_without_controller(it);
        }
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
    let (root, _) = split(&kept.settings);
    is_standalone(Path::new(&root))
        .then(|| (kept, format!("this broker stays standalone: {reason}")))
}

/// Earlier releases ran a single node standalone if its controller listener had TLS or SASL.
fn keep_without_controller(resolved: &Resolved) -> Option<(Resolved, String)> {
    let mut kept = resolved.clone();
    kept.settings.cluster = None;
    let (root, _) = split(&kept.settings);
    let reason = "this broker stays standalone: start it once with --cluster to open its controller listener";
    (!kept.settings.needs_other_nodes && is_standalone(Path::new(&root)))
        .then(|| (kept, reason.to_owned()))
}

/// Fails if Kafka has run with these settings in its own default directory. The node would otherwise
/// take its place without its data.
fn refuse_kafkas_default(settings: &BrokerSettings) -> Result<(), ServeError> {
    let is_default = !settings.is_set("log.dirs") && !settings.is_set("log.dir");
    let owner = || node_id(&[KAFKA_DEFAULT_DIRECTORY.to_owned()]);
    if !is_default || !settings.is_set("process.roles") || owner() != Some(settings.node_id.get()) {
        return Ok(());
    }
    Err(ServeError::Request(format!(
        "log.dirs is not set, and Kafka's default {KAFKA_DEFAULT_DIRECTORY} has the data of this \
         node: set log.dirs to that directory to take it over, or to another one to start empty"
    )))
}

fn not_alone(notices: &[String], sign: &SettingError) -> ServeError {
    let notices = notices.iter().map(|it| it.trim_end_matches(RUNS_STANDALONE).to_owned());
    let lines: Vec<String> = notices.chain([sign.to_string(), NOT_ALONE.to_owned()]).collect();
    ServeError::Request(lines.join("\n"))
}

/// The controller reads the setting from the metadata, so it would not see a value of the file.
fn refuse_static_maintenance(settings: &BrokerSettings) -> Result<(), ServeError> {
    if !settings.operation.is_in_maintenance {
        return Ok(());
    }
    Err(ServeError::Request(format!(
        "{MAINTENANCE} cannot be set at the start: remove it, and run `millstream cluster \
         maintenance NODE on`"
    )))
}

/// Takes the cluster id from the environment variable `CLUSTER_ID`, as Kafka's container image
/// does. Returns a notice if the value is malformed.
fn take_cluster_id(settings: &mut BrokerSettings, root: &Path) -> Option<String> {
    let text = std::env::var("CLUSTER_ID").ok().filter(|text| !text.is_empty())?;
    // A single node with data keeps its stored id: earlier releases ignored the variable.
    let keeps_id = !settings.needs_other_nodes && root.join("meta.properties").exists();
    let cluster = settings.cluster.as_mut().filter(|_| !keeps_id)?;
    cluster.cluster_id = ClusterId::parse(&text);
    let expected = ClusterId::EXPECTED;
    cluster
        .cluster_id
        .is_none()
        .then(|| format!("CLUSTER_ID={text:?} is ignored: expected {expected}"))
}

fn split(settings: &BrokerSettings) -> (String, Vec<String>) {
    let for_metadata = settings.metadata_log_directory().filter(|_| settings.cluster.is_some());
    node_layout::split(&settings.log_directories, for_metadata)
}

/// Estimates when a broker last ran: the latest modification time of the files in `root` and in its
/// `metadata` and `wal` directories. These include checkpoints, metadata and the clean shutdown
/// marker, but no segments.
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
