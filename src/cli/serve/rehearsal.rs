//! Tries the steps at which a start can fail, and changes no file. A takeover and `migrate check`
//! both run it, because Kafka cannot open the directories after a takeover.

use std::io;
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::thread;

use super::start::Start;
use super::{ServeArgs, data, listeners, machine, shards};
use crate::cli::migrate::{fixed_values, ownership};
use crate::cli::units;
use crate::config::BrokerSettings;
use crate::metadata::Image;
use crate::migration::{NodeDirectories, NodeLayers, Objections, Obstacle, ObstacleKind};
use crate::runtime::{Refusal, Ring, Security};

/// The threads that a node needs besides two for each core.
const SHARED_THREADS: usize = 16;
/// The descriptors that a node needs before any client connects.
const SHARED_DESCRIPTORS: usize = 32;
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
    let bucket = settings.tiering.as_ref().map(|it| millstream_bucket::open_store(&it.location));
    let problems = secured.err().into_iter().chain(bucket.and_then(Result::err));
    found.obstacles.extend(problems.map(of_setting));
    if let Err(error) = try_kernel(start.cores.into()) {
        let Refusal { cause, remedy } = Refusal::of(&error);
        found.obstacles.push(Obstacle::new(ObstacleKind::Machine, cause, remedy));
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

/// Holds the rings, descriptors and threads of a node at the same time.
fn try_kernel(cores: usize) -> io::Result<()> {
    let _rings = (0..cores).map(|_| Ring::<()>::one_of(cores)).collect::<io::Result<Vec<_>>>()?;
    let descriptors = 0..SHARED_DESCRIPTORS + DESCRIPTORS_PER_CORE * cores;
    let descriptors = descriptors.map(|_| rustix::io::fcntl_dupfd_cloexec(io::stderr(), 0));
    let _descriptors = descriptors.collect::<Result<Vec<_>, _>>()?;
    let gate = RwLock::new(());
    thread::scope(|scope| {
        let _closed = gate.write();
        (0..SHARED_THREADS + 2 * cores).try_for_each(|_| {
            thread::Builder::new().spawn_scoped(scope, || drop(gate.read())).map(drop)
        })
    })
}

fn lack_of_space(start: &Start) -> Option<Obstacle> {
    let space = rustix::fs::statvfs(&start.root).ok().filter(|it| it.f_blocks > 0)?;
    let (free, needed) =
        (space.f_bavail.saturating_mul(space.f_frsize), shards::first_bytes(start));
    (free < needed).then(|| {
        let (root, free, needed) = (&start.root, units::bytes(free), units::bytes(needed));
        let problem = format!("{root} has {free} free, and the write-ahead logs need {needed}");
        Obstacle::new(ObstacleKind::Disk, problem, "free some space on that disk")
    })
}
