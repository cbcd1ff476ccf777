//! Work that this process repeats while a load is measured: evicting files and moving partitions.

use std::fs::{self, File};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use millstream::client::Cluster;
use millstream::client::log_directories::{LogDirectory, begin_move, describe};
use rustix::fs::{Advice, fadvise};

use crate::Result;
use crate::site::Site;
use crate::workload::Workload;

/// Path fragment that identifies the partitions whose data must stay out of the page cache.
const OLD: &str = "/old-";
/// Time between evictions. A fast consumer reads a few hundred megabytes in that time.
const INTERVAL: Duration = Duration::from_millis(300);
const MOVE_PATIENCE: Duration = Duration::from_secs(60);

/// Runs `work` while another thread does the evictions and moves that the workload asks for.
pub(crate) fn during<T>(
    workload: &Workload,
    site: &Site,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    if !workload.cold && workload.moves.is_none() {
        return work();
    }
    let (end, ended) = channel::<()>();
    let repeat = move || -> Result<()> {
        let mut cluster = Cluster::new(&site.nodes[0].address)?;
        while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if workload.cold {
                // The first reader would bring the files into the page cache for the next one. They
                // are not synced, since a flush of the device would delay the measured commits.
                forget(&site.directory, OLD);
            }
            if let Some(topic) = &workload.moves {
                keep_moving(&mut cluster, topic)?;
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let repeating = scope.spawn(move || repeat().map_err(|error| error.to_string()));
        let done = work();
        drop(end);
        repeating.join().expect("the background work does not panic")?;
        done
    })
}

/// Moves the topic's partitions to the other log directory, unless a move is still in progress.
fn keep_moving(cluster: &mut Cluster, topic: &str) -> Result<()> {
    let directories = describe(cluster, |_, _| ())?;
    let [first, second, ..] = &directories[..] else {
        return Err("moving partitions needs a peer with two log directories".into());
    };
    let mut replicas = first.replicas.iter().chain(&second.replicas);
    if replicas.any(|replica| replica.is_future) {
        return Ok(());
    }
    for (from, to) in [(first, second), (second, first)] {
        let replicas = from.replicas.iter().filter(|replica| replica.topic == topic);
        let partitions: Vec<i32> = replicas.map(|replica| replica.partition).collect();
        if !partitions.is_empty() {
            begin_move(cluster, from.node, (topic, &partitions), &to.path)?;
        }
    }
    Ok(())
}

/// Moves the topics that have a `directory` there, and waits until they have arrived.
pub(crate) fn place_topics(workload: &Workload, site: &Site) -> Result<()> {
    let (node, begun) = (&site.nodes[0], Instant::now());
    for topics in &workload.topics {
        let Some(number) = topics.directory else { continue };
        let (path, mut cluster) = (node.log_dir(number)?, Cluster::new(&node.address)?);
        let (names, partitions) = (topics.names(), Vec::from_iter(0..topics.partitions));
        let id = *cluster.brokers()?.keys().next().ok_or("the cluster has no broker")?;
        for name in &names {
            begin_move(&mut cluster, id, (name, &partitions), path)?;
        }
        let has_strays = |it: &LogDirectory| {
            it.path != path && it.replicas.iter().any(|replica| names.contains(&replica.topic))
        };
        while describe(&mut cluster, |_, _| ())?.iter().any(has_strays) {
            if begun.elapsed() > MOVE_PATIENCE {
                return Err(format!("the topics do not move to {path}").into());
            }
            thread::sleep(INTERVAL);
        }
    }
    Ok(())
}

/// Evicts all files from the page cache, so that they are read from the device.
pub(crate) fn forget_all(directory: &Path) {
    rustix::fs::sync();
    forget(directory, "");
}

/// Evicts the clean pages of the files with `part` in their paths. Errors are ignored, since a
/// running broker removes files and directories at any time.
fn forget(directory: &Path, part: &str) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            forget(&path, part);
        } else if path.to_string_lossy().contains(part)
            && let Ok(file) = File::open(path)
        {
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
    }
}
