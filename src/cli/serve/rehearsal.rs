//! Tries the steps at which a start can fail, and changes no file. A takeover and `migrate check`
//! both run it, because Kafka cannot open the directories after a takeover.

use std::io;
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::thread;

use super::start::Start;
use super::{ServeArgs, data, listeners, machine, memory, schema_registry, shards};
use crate::cli::migrate::{fixed_values, ownership};
use crate::cli::units;
use crate::config::{BrokerSettings, Properties};
use crate::membership::{EnforcementGap, dropped_authorizer};
use crate::metadata::Image;
use crate::migration::{NodeDirectories, NodeLayers, Objections, Obstacle, ObstacleKind};
use crate::runtime::{Drivers, Refusal, Security, ThreadPlacement};
use crate::store::{META_PROPERTIES, WAL_DIRECTORY};
use crate::tier::ClusterKeys;
use crate::types::ClusterId;

/// The threads that a node needs besides two for each core.
const SHARED_THREADS: usize = 16;
/// The threads of the pools and the client in `millstream_bucket`, besides one for two cores.
const BUCKET_THREADS: usize = 88;
/// The descriptors that a node needs before any client connects.
const SHARED_DESCRIPTORS: usize = 96;
const DESCRIPTORS_PER_CORE: usize = 8;

/// The objections to a start with the file `config`. A stopped node has `directories`, and its
/// metadata is `cluster` if that could be read.
pub(in crate::cli) fn of_file(
    (config, data): (&Path, Option<&Path>),
    directories: Option<&NodeDirectories>,
    cluster: Option<&Image>,
) -> Objections {
    let data = data.map(|path| path.display().to_string());
    let args = ServeArgs { config: Some(config.to_owned()), data, ..ServeArgs::default() };
    let start = match Start::resolve(&args) {
        Ok(start) => start,
        Err(error) => {
            let obstacles = vec![of_setting(error.to_string())];
            return Objections { obstacles, warnings: Vec::new() };
        }
    };
    machine::raise_descriptor_limit();
    let mut found = rehearse(&start, directories, cluster);
    if cluster.is_some() && start.settings.cluster.is_none() {
        found.obstacles.push(of_setting("the file names no controller for this node".to_owned()));
    }
    if let Some(Err(error)) = directories.map(|_| listeners::try_all(&start)) {
        let cure = "free that address, or correct the setting listeners";
        found.obstacles.push(Obstacle::new(ObstacleKind::Machine, error.to_string(), cure));
    }
    if let Some(Err(error)) = directories.map(|_| schema_registry::bind(&start.settings)) {
        found.obstacles.push(of_setting(error.to_string()));
    }
    // Root may run the check, but it can read files that the node's user cannot.
    found.warnings.extend(ownership::start_as_root(&start.all_directories()));
    found
}

/// The objections to a start, except those to its ports and to the content of its directories.
pub(super) fn rehearse(
    start: &Start,
    directories: Option<&NodeDirectories>,
    cluster: Option<&Image>,
) -> Objections {
    let (settings, mut found) = (&*start.settings, Objections::default());
    let layers = NodeLayers::new(settings.node_id, fixed_values(settings), cluster);
    found.judge_node(&layers);
    for topic in cluster.iter().flat_map(|it| it.topics()) {
        found.judge_topic(&topic.name, &topic.settings);
    }
    let altered = || settings.altered_fitting(&layers.for_all, &layers.for_this);
    let secured = load_security(settings.clone()).and_then(|()| load_security(altered()));
    found.obstacles.extend(secured.err().map(of_setting));
    found.obstacles.extend(cluster.and_then(|it| unknown_acls(settings, it)));
    let standalone = cluster.filter(|_| settings.cluster.is_none());
    let dropped = standalone.and_then(|it| dropped_authorizer(it, &settings.security));
    found.obstacles.extend(dropped.map(|it| of_setting(it.to_owned())));
    found.obstacles.extend(try_bucket(start).err());
    let for_bucket = BUCKET_THREADS + usize::from(start.cores / 2);
    let threads = SHARED_THREADS + settings.tiering.as_ref().map_or(0, |_| for_bucket);
    found.obstacles.extend(ThreadPlacement::check(&settings.threads).err().map(of_setting));
    if let Err(error) = try_kernel(start, threads) {
        let Refusal { cause, remedy } = Refusal::of(&error);
        found.obstacles.push(Obstacle::new(ObstacleKind::Machine, cause, remedy));
    }
    found.obstacles.extend(low_file_size_limit(settings));
    if let Some(lack) = memory::lack(start) {
        found.obstacles.push(Obstacle::new(ObstacleKind::Machine, lack.problem, lack.cure));
    }
    if let Some(directories) = directories {
        found.obstacles.extend(ownership::unwritable(directories));
        found.obstacles.extend(lack_of_space(start));
    }
    found
}

fn of_setting(problem: String) -> Obstacle {
    Obstacle::new(ObstacleKind::Setting, problem, "correct that setting, or the file that it names")
}

fn unknown_acls(settings: &BrokerSettings, cluster: &Image) -> Option<Obstacle> {
    let gap = EnforcementGap::of(cluster, settings.security.authorizer.as_ref())?;
    let is_broker = settings.cluster.as_ref().is_none_or(|it| it.is_broker);
    (gap == EnforcementGap::UnknownRestrictions && is_broker).then(|| {
        let problem = "the cluster has ACLs with codes that this release does not know";
        Obstacle::new(ObstacleKind::Release, problem, "use a later release of Millstream")
    })
}

fn try_bucket(start: &Start) -> Result<(), Obstacle> {
    let (settings, root) = (&*start.settings, Path::new(&start.root));
    let Some(tiering) = &settings.tiering else { return Ok(()) };
    millstream_bucket::open_store(&tiering.location).map_err(of_setting)?;
    // A node that Millstream has run needs no probe, and may have no right to write to its bucket.
    if root.join(WAL_DIRECTORY).exists() {
        return Ok(());
    }
    // Kafka before 3.7 writes no directory.id. The import reports a file that cannot be used.
    let bytes = std::fs::read(root.join(META_PROPERTIES)).unwrap_or_default();
    let file = Properties::parse_bytes(META_PROPERTIES, &bytes);
    let id = file.iter().flat_map(Properties::counting).find(|it| it.name == "cluster.id");
    let Some(id) = id.and_then(|it| ClusterId::parse(it.value.trim())) else { return Ok(()) };
    let (folder, node) = (ClusterKeys(id.digest()).folder(), settings.node_id.get());
    millstream_bucket::try_store(&tiering.location, folder, node).map_err(|problem| {
        Obstacle::new(
            ObstacleKind::Setting,
            format!("remote.log.storage.url cannot be used: {problem}"),
            "correct the store or its settings, or set remote.log.storage.system.enable=false",
        )
    })
}

fn load_security(mut settings: BrokerSettings) -> Result<(), String> {
    // Opening the audit log would create it, perhaps for another user than the node's.
    if let Some(path) = settings.security.audit.file.take().filter(|_| settings.security.is_used) {
        let has_parent = Path::new(&path).with_file_name(".").is_dir();
        if !has_parent || Path::new(&path).is_dir() || !data::is_writable(&path) {
            return Err(format!("audit.log.file={path} cannot be written"));
        }
    }
    Security::start(&Arc::new(settings)).map(drop).map_err(|error| error.0)
}

/// Holds the drivers, descriptors and threads of a node at the same time.
fn try_kernel(start: &Start, shared_threads: usize) -> io::Result<()> {
    let (cores, devices) = (usize::from(start.cores), start.all_directories().len());
    let drivers = Drivers::new(start.settings.threads.driver, cores, devices);
    let _open = (0..cores).map(|_| drivers.open::<()>()).collect::<io::Result<Vec<_>>>()?;
    let descriptors = 0..SHARED_DESCRIPTORS + DESCRIPTORS_PER_CORE * cores;
    let descriptors = descriptors.map(|_| rustix::io::fcntl_dupfd_cloexec(io::stderr(), 0));
    let _descriptors = descriptors.collect::<Result<Vec<_>, _>>()?;
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let _closed = gate.write();
        (0..shared_threads + 2 * cores).try_for_each(|_| {
            thread::Builder::new().spawn_scoped(scope, || drop(gate.read())).map(drop)
        })
    })
}

/// The kernel kills a process that writes beyond this limit.
fn low_file_size_limit(settings: &BrokerSettings) -> Option<Obstacle> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Fsize).current?;
    (limit < settings.storage.wal_file_bytes_max).then(|| {
        let problem = format!("files are limited to {}, below wal.file.bytes", units::bytes(limit));
        Obstacle::new(
            ObstacleKind::Machine,
            problem,
            "raise ulimit -f, or LimitFSIZE under systemd",
        )
    })
}

fn lack_of_space(start: &Start) -> Option<Obstacle> {
    let (free, needed) = (shards::free_bytes(start)?, shards::first_bytes(start));
    (free < needed).then(|| {
        let (root, free, needed) = (&start.root, units::bytes(free), units::bytes(needed));
        let problem = format!("{root} has {free} free, and the write-ahead logs need {needed}");
        Obstacle::new(ObstacleKind::Disk, problem, "free some space on that disk")
    })
}
