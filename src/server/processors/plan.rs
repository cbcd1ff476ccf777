//! Chooses processors for the shards and for all other threads, the *workers*. Performs no I/O.

use std::fmt;

use crate::config::ThreadSettings;
use crate::types::ColdSort as _;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Processor {
    pub(super) id: usize,
    /// The lowest id among the hyper-threads of its physical core.
    pub(super) core: usize,
    pub(super) numa_node: u16,
    /// The kernel never moves a thread to or from an isolated processor by itself.
    pub(super) is_isolated: bool,
}

#[derive(Debug)]
pub(super) struct CpuTopology {
    /// The processors of the process's affinity mask, in ascending order.
    pub(super) allowed: Vec<Processor>,
    pub(super) named_for_shards: Vec<Processor>,
    /// Set if a cgroup grants less time than the allowed processors have.
    pub(super) has_quota: bool,
}

#[derive(Clone, Debug)]
pub struct ThreadPlacement {
    /// The processors on which each shard may run.
    pub(crate) shards: Vec<Vec<usize>>,
    /// The NUMA node of each shard. Empty if the kernel may move shards between nodes.
    pub(crate) numa_nodes: Vec<u16>,
    pub(crate) workers: Vec<usize>,
    pub warning: Option<String>,
}

fn ids<'a>(processors: impl IntoIterator<Item = &'a Processor>) -> Vec<usize> {
    processors.into_iter().map(|it| it.id).collect()
}

/// Orders processors by their worth for shards: isolated ones first, then one hyper-thread of each
/// physical core, with the NUMA nodes taking turns. Low numbers come last, since the kernel does
/// more of its own work there.
fn best_first(processors: &[Processor]) -> Vec<Processor> {
    let class = |it: &Processor| {
        let siblings = processors.iter().filter(|other| other.core == it.core && other.id < it.id);
        (!it.is_isolated, siblings.count())
    };
    let classed: Vec<_> = processors.iter().map(|it| (class(it), *it)).collect();
    let mut ordered = classed.clone();
    ordered.sort_by_cached_key(|(class, it)| {
        let peers =
            classed.iter().filter(|(of, other)| (of, other.numa_node) == (class, it.numa_node));
        (*class, peers.filter(|(_, other)| other.id > it.id).count(), usize::MAX - it.id)
    });
    ordered.into_iter().map(|(_, it)| it).collect()
}

impl CpuTopology {
    pub(super) fn place(&self, shards: usize, settings: &ThreadSettings) -> ThreadPlacement {
        let mut free = self.allowed.clone();
        free.retain(|it| !settings.worker_cpus.contains(&it.id));
        // A container with a quota sees all processors, also those isolated for other programs.
        free.retain(|it| !(self.has_quota && it.is_isolated));
        let is_named = !self.named_for_shards.is_empty();
        let free = match free.is_empty() {
            _ if is_named => &self.named_for_shards,
            true => &self.allowed,
            false => &free,
        };
        let mut chosen = Vec::from_iter(best_first(free).into_iter().cycle().take(shards));
        chosen.cold_sort_by_key(|it| it.id);
        // Brokers that share a machine would all choose the same processors. A broker therefore
        // pins its shards only if it takes most of the machine.
        let takes_most = !self.has_quota && (free.len() / 2 + 1..=free.len()).contains(&shards);
        let is_exclusive = is_named || free.iter().any(|it| it.is_isolated);
        let is_pinned = is_exclusive || takes_most || shards == free.len();
        let count_on = |node| chosen.iter().filter(|it| it.numa_node == node).count();
        let keeps_nodes = is_pinned || free.iter().all(|it| count_on(it.numa_node) >= 2);
        let cpus_of = |own: &Processor| match is_pinned {
            true => vec![own.id],
            false => ids(free.iter().filter(|it| !keeps_nodes || it.numa_node == own.numa_node)),
        };
        let workers = match &settings.worker_cpus[..] {
            [] if is_exclusive => self.left_beside(&chosen),
            [] => ids(&self.allowed),
            named => named.to_vec(),
        };
        let is_isolated = |id: &usize| self.allowed.iter().any(|it| it.id == *id && it.is_isolated);
        let warning = (!workers.is_empty() && workers.iter().all(is_isolated)).then(|| {
            format!(
                "the threads besides the shards have only isolated processors ({}), so the kernel \
                 keeps them all on one: set worker.cpus to processors outside of isolcpus",
                cpu_list(&workers)
            )
        });
        ThreadPlacement {
            shards: (0..shards).map(|it| chosen.get(it).map(cpus_of).unwrap_or_default()).collect(),
            numa_nodes: chosen.iter().filter(|_| keeps_nodes).map(|it| it.numa_node).collect(),
            workers,
            warning,
        }
    }

    /// The best processors for workers: not isolated, and then without a shard.
    fn left_beside(&self, shards: &[Processor]) -> Vec<usize> {
        let rank = |it: &Processor| (it.is_isolated, shards.contains(it));
        let best = self.allowed.iter().map(rank).min();
        ids(self.allowed.iter().filter(|it| Some(rank(it)) == best))
    }
}

/// Formats ascending ids in the kernel's notation.
pub(super) fn cpu_list(ids: &[usize]) -> String {
    let range = |run: &[usize]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    ids.chunk_by(|one, next| one + 1 == *next).map(range).collect::<Vec<_>>().join(",")
}

impl fmt::Display for ThreadPlacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = self.shards.concat();
        all.sort_unstable();
        all.dedup();
        let how = match self.shards.iter().map(Vec::len).max() {
            Some(1) => "pinned to",
            Some(most) if most < all.len() => "kept in their NUMA nodes on",
            _ => "on",
        };
        write!(f, "shards {how} {}, other threads on {}", cpu_list(&all), cpu_list(&self.workers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{DriverSetting, parse_cpus};

    /// Two sockets of four cores. Processors 8 to 15 are the second hyper-threads.
    fn placed(shards: usize, lists: [&str; 4], has_quota: bool) -> ThreadPlacement {
        let [allowed, isolated, shard_cpus, worker_cpus] = lists.map(|it| parse_cpus(it).unwrap());
        let processor = |&id: &usize| Processor {
            id,
            core: id % 8,
            numa_node: (id % 8 / 4) as u16,
            is_isolated: isolated.contains(&id),
        };
        let [allowed, named_for_shards] =
            [&allowed, &shard_cpus].map(|it| it.iter().map(processor).collect());
        let settings = ThreadSettings { driver: DriverSetting::Auto, shard_cpus, worker_cpus };
        CpuTopology { allowed, named_for_shards, has_quota }.place(shards, &settings)
    }

    #[test]
    fn shards_take_isolated_processors_then_whole_cores_evenly_from_the_numa_nodes() {
        for (shards, lists, expected) in [
            (16, ["0-15", "", "", ""], "pinned to 0-15, other threads on 0-15"),
            (10, ["0-15", "", "", ""], "pinned to 0-7,11,15, other threads on 0-15"),
            (8, ["0-15", "", "", ""], "kept in their NUMA nodes on 0-15, other threads on 0-15"),
            (3, ["0-15", "", "", ""], "on 0-15, other threads on 0-15"),
            (64, ["0-1", "", "", ""], "on 0-1, other threads on 0-1"),
            (2, ["0-7", "1-3", "", ""], "pinned to 2-3, other threads on 0,4-7"),
            (4, ["0-3", "1-3", "", ""], "pinned to 0-3, other threads on 0"),
            (2, ["0-3", "4-7", "5,7", ""], "pinned to 5,7, other threads on 0-3"),
            (2, ["0-3", "", "1-2", ""], "pinned to 1-2, other threads on 0,3"),
            (6, ["0-7", "", "", "3,7"], "pinned to 0-2,4-6, other threads on 3,7"),
        ] {
            let placement = placed(shards, lists, false);
            assert_eq!(placement.to_string(), format!("shards {expected}"));
            assert_eq!((placement.shards.len(), placement.warning), (shards, None));
        }
    }

    #[test]
    fn shards_under_a_quota_keep_only_their_numa_node() {
        let placement = placed(6, ["0-7", "", "", ""], true);
        assert_eq!(placement.numa_nodes, [0, 0, 0, 1, 1, 1]);
        assert_eq!(placement.shards[2..4], [[0, 1, 2, 3], [4, 5, 6, 7]]);
        assert_eq!(placed(1, ["0-3", "2-3", "", ""], true).shards, [[0, 1]]);
    }

    #[test]
    fn workers_on_isolated_processors_cause_a_warning() {
        let placement = placed(2, ["1-3", "1-3", "", ""], false);
        assert_eq!(placement.to_string(), "shards pinned to 2-3, other threads on 1");
        assert!(placement.warning.unwrap().contains("worker.cpus"));
    }
}
