//! Judges where the interrupts of each device arrive. A placement that works stays as it is.

use std::collections::BTreeMap;

use super::{KernelChange, TuningAdvice, TuningArea, set};
use crate::cli::check::host::interrupts::InterruptSource;
use crate::cli::check::host::{HostFacts, HostProcessors, ProcessorSet};
use crate::cli::units;
use crate::types::ColdSort as _;

const AREA: TuningArea = TuningArea::Interrupts;

pub(super) fn advise(host: &HostFacts) -> Vec<TuningAdvice> {
    let processors = &host.processors;
    // The number of queues on each processor. It puts the cards of a bond on different processors.
    let mut load = BTreeMap::new();
    let staying = host.interrupts.iter().filter(|it| problem(it, processors).is_none());
    for queue in staying.filter(|it| !is_managed(it)).flat_map(|it| &it.queues) {
        queue.processors.iter().for_each(|it| *load.entry(*it).or_default() += 1);
    }
    let mut advice = Vec::new();
    for source in &host.interrupts {
        let queues = units::count(source.queues.len() as u64, "queue");
        let used = units::count(used(source).len() as u64, "processor");
        let found = format!("{} has {queues} on {used}", source.name);
        advice.push(match problem(source, processors) {
            _ if is_managed(source) => AREA.good(format!("{found}, placed by the kernel")),
            None => AREA.good(found),
            // irqbalance would overwrite a new placement within seconds.
            Some(problem) if host.has_irqbalance => AREA.manual(
                format!("{found}, placed by irqbalance: {problem}"),
                "if this lasts under load, `systemctl disable --now irqbalance` and run \
                 `millstream tune`",
            ),
            Some(problem) => {
                AREA.tunable(format!("{found}: {problem}"), spread(source, processors, &mut load))
            }
        });
    }
    if !host.interrupts.iter().any(|source| source.is_network) {
        advice.push(AREA.unknown("no network card with interrupts is visible"));
    }
    advice
}

/// The kernel ties each queue of a multi-queue disk to the processors that submit to it, and refuses
/// changes. Older kernels do not show that in the file's mode.
fn is_managed(source: &InterruptSource) -> bool {
    let is_multi_queue =
        source.queues.len() > 1 || source.name.starts_with("nvme") || source.is_virtio;
    (!source.is_network && is_multi_queue) || source.queues.iter().any(|it| it.is_read_only)
}

fn used(source: &InterruptSource) -> ProcessorSet {
    source.queues.iter().flat_map(|queue| &queue.processors).copied().collect()
}

/// The processors that are not isolated: those of the device's NUMA node, if it has any.
fn targets(source: &InterruptSource, processors: &HostProcessors) -> ProcessorSet {
    let usable = &processors.online - &processors.isolated;
    let node = source.numa_node.and_then(|node| processors.nodes.get(&node));
    node.map(|node| node & &usable).filter(|local| !local.is_empty()).unwrap_or(usable)
}

fn problem(source: &InterruptSource, processors: &HostProcessors) -> Option<&'static str> {
    let (used, targets) = (used(source), targets(source, processors));
    let possible = source.queues.len().min(targets.len());
    // Half is enough: drivers pair a receive queue with a send queue, or leave out hyper-threads.
    let is_crowded =
        used.len() * 2 < possible || (used.len() == 1 && possible > 1 && source.queues.len() > 2);
    if targets.is_empty() {
        None
    } else if !used.is_disjoint(&processors.isolated) {
        Some("it interrupts isolated processors")
    } else if is_crowded {
        Some("too few processors do all of its work")
    } else if used.is_disjoint(&targets) {
        Some("its interrupts all go to another NUMA node")
    } else {
        None
    }
}

/// Deals the queues out to the processors, starting with the least loaded and with whole cores.
fn spread(
    source: &InterruptSource,
    processors: &HostProcessors,
    load: &mut BTreeMap<u16, usize>,
) -> Vec<KernelChange> {
    let mut targets = Vec::from_iter(targets(source, processors));
    targets.cold_sort_by_key(|it| (load.get(it).copied(), processors.siblings.contains(it)));
    let changes = source.queues.iter().zip(targets.iter().cycle()).map(|(queue, processor)| {
        *load.entry(*processor).or_default() += 1;
        set(&queue.affinity, processor)
    });
    changes.filter(|change| change.from != change.to).collect()
}
