//! Prepares the directories before the shards open them: takes Kafka's over, and settles where the
//! metadata log is. The first log directory is already locked.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use super::ServeError;
use super::greeting::Voice;
use super::start::Start;
use crate::cli::files::Files;
use crate::cli::metadata_home::MetadataHome;
use crate::cli::migrate::{import_options, list_obstacles};
use crate::cli::{CliError, node_layout, units};
use crate::migration::{
    Disk, ImportPlan, ImportSummary, NodeDirectories, Obstacle, Occupant, finish_handover, occupant,
};
use crate::prng::Prng;
use crate::runtime::restrict_existing;
use crate::types::{NodeId, Uuid};

/// `metadata.log.dir`, locked while the node runs.
pub(super) struct HeldHome {
    home: MetadataHome,
    files: Files,
    node: NodeId,
    _lock: File,
}

impl HeldHome {
    /// Call once the node serves. A failure is harmless, because the next start repeats the step.
    pub(super) fn complete(&self, voice: Voice) {
        if let Err(error) = self.home.complete(self.files, self.node) {
            voice.notice(&error.to_string());
        }
    }
}

fn refused(obstacles: impl Into<Vec<Obstacle>>) -> CliError {
    let list = list_obstacles(&obstacles.into());
    CliError::Message(format!(
        "the directories cannot be opened. Nothing was changed.\n{}",
        list.trim_end()
    ))
}

pub(super) fn prepare(start: &mut Start, voice: Voice) -> Result<Option<HeldHome>, ServeError> {
    open(start, voice).map_err(|error| ServeError::Request(error.to_string()))
}

fn open(start: &mut Start, voice: Voice) -> Result<Option<HeldHome>, CliError> {
    let settings = Arc::clone(&start.settings);
    let (node, configured) = (settings.node_id, settings.metadata_log_directory());
    let files = Files::like(&start.root)?;
    let (directories, home) = match &settings.cluster {
        Some(_) => node_layout::directories(node, &settings.log_directories, configured)
            .map_err(refused)?,
        None => {
            let root = node_layout::absolute(&start.root);
            let others = start.others.iter().map(|path| node_layout::absolute(path)).collect();
            (NodeDirectories { node, metadata: root.clone(), root, others }, None)
        }
    };
    let is_kafkas = occupant(Disk(&files), &directories).map_err(refused)? == Occupant::Kafka;
    let Some(cluster) = &settings.cluster else {
        if is_kafkas {
            return Err(CliError::Message(format!(
                "{} belongs to a node of Apache Kafka, which has a controller: start it with that \
                 node's settings, as in `millstream serve --config server.properties`. Nothing was \
                 changed",
                directories.root
            )));
        }
        return finish(files, &directories).map(|()| None);
    };
    if let Some(path) = configured.filter(|it| !node_layout::is_same(it, &directories.metadata)) {
        let root = &directories.root;
        voice.notice(&format!(
            "metadata.log.dir={path} is not used: this node has its metadata log in {root}"
        ));
    }
    let held = home.map(|home| {
        home.check(node, cluster.is_broker, is_kafkas).map_err(refused)?;
        std::fs::create_dir_all(&*home.path).map_err(|error| CliError::io(&home.path, &error))?;
        Ok::<_, CliError>(HeldHome { _lock: files.lock(&home.path)?, home, files, node })
    });
    let (held, begun) = (held.transpose()?, Instant::now());
    // The first shard locks these directories again.
    let others = directories.others.iter().filter(|it| is_kafkas && Path::new(&***it).is_dir());
    let _locks = others.map(|path| files.lock(path)).collect::<Result<Vec<_>, _>>()?;
    let options = import_options(settings.topic_defaults.cleanup.compact, false);
    let plan = is_kafkas.then(|| ImportPlan::read(&Files::ReadOnly, &directories, options));
    let plan = plan.transpose().map_err(refused)?;
    if let Some(HeldHome { home, .. }) = &held {
        let mut prng = Prng::new(!options.seed);
        home.adopt(files, node, Uuid::from_random(|| prng.next_u64()))?;
        restrict_existing(Path::new(&*home.path));
    }
    match plan {
        Some(plan) => report(plan.execute(&files).map_err(interrupted)?, begun),
        None => finish(files, &directories)?,
    }
    if let Some(HeldHome { home, .. }) = &held {
        let id = home.directory_id().expect("it was adopted");
        let cluster = Arc::make_mut(&mut start.settings).cluster.as_mut().expect("checked above");
        cluster.metadata_log_home = Some((home.path.to_string(), id));
    }
    Ok(held)
}

fn finish(files: Files, directories: &NodeDirectories) -> Result<(), CliError> {
    finish_handover(Disk(&files), directories).map_err(interrupted)
}

fn interrupted(obstacle: Obstacle) -> CliError {
    CliError::Message(format!("{obstacle}. The next start goes on from here"))
}

fn report(summary: ImportSummary, begun: Instant) {
    let ImportSummary { replicas, segment_bytes, was_clean, torn_bytes } = summary;
    tracing::info!(
        replicas,
        size = %units::bytes(segment_bytes),
        clean_stop = was_clean,
        torn_bytes,
        took = %units::duration(begun.elapsed()),
        "took over Kafka's log directories; `millstream migrate export` hands them back"
    );
}
