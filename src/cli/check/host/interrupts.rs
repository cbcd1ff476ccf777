//! Finds the interrupts of the node's disks and of the network cards.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::block::DirectoryDisks;
use super::{ProcessorSet, Tunable, children, name_of, numbers, text};

/// Parts of the names that drivers give to interrupts that carry no data.
const CONTROL_NAMES: [&str; 7] = ["-config", "-control", "-event", "async", "mgmnt", "misc", "mbx"];

pub(crate) struct QueueInterrupt {
    pub(crate) affinity: Tunable,
    /// The processors that receive the interrupt.
    pub(crate) processors: ProcessorSet,
    /// Newer kernels make the file read-only if they manage the affinity themselves.
    pub(crate) is_read_only: bool,
}

/// A disk controller or a network card.
pub(crate) struct InterruptSource {
    /// The name of its first disk or interface.
    pub(crate) name: String,
    pub(crate) is_network: bool,
    pub(crate) is_virtio: bool,
    pub(crate) numa_node: Option<u16>,
    /// Never empty.
    pub(crate) queues: Vec<QueueInterrupt>,
}

/// Takes every card whose link is not down, which includes the members of bonds, bridges and VLANs.
/// An interrupt that several devices share is listed with the first.
pub(super) fn sources(root: &Path, directories: &[DirectoryDisks]) -> Vec<InterruptSource> {
    let disks = directories.iter().flat_map(DirectoryDisks::disks);
    let disks = disks.map(|disk| (disk.path.clone(), false));
    let cards = children(&root.join("sys/class/net"))
        .into_iter()
        .filter(|card| text(&card.join("operstate")).is_some_and(|state| state != "down"))
        .filter_map(|card| Some((card.canonicalize().ok()?, true)));
    let (devices, mut seen) = (root.join("sys/devices"), BTreeSet::new());
    let source = |(path, is_network): (PathBuf, bool)| {
        let mut above = path.ancestors().take_while(|it| it.starts_with(&devices));
        let device = above.find(|it| it.join("msi_irqs").exists() || it.join("irq").exists())?;
        let unseen = interrupts_of(device).into_iter().filter(|number| seen.insert(*number));
        let queues: Vec<_> = unseen.filter_map(|number| queue(root, number)).collect();
        let numa_node = text(&device.join("numa_node")).and_then(|it| it.parse().ok());
        let name = name_of(&path);
        let is_virtio = path.ancestors().any(|it| name_of(it).starts_with("virtio"));
        (!queues.is_empty()).then_some(InterruptSource {
            name,
            is_network,
            is_virtio,
            numa_node,
            queues,
        })
    };
    disks.chain(cards).filter_map(source).collect()
}

fn interrupts_of(device: &Path) -> BTreeSet<u32> {
    let mut all: Vec<_> = children(&device.join("msi_irqs")).iter().map(|it| name_of(it)).collect();
    if all.is_empty() {
        all.extend(text(&device.join("irq")).filter(|number| number != "0"));
    }
    all.iter().filter_map(|number| number.parse().ok()).collect()
}

/// Returns `None` for an interrupt that is unused or carries no data.
fn queue(root: &Path, number: u32) -> Option<QueueInterrupt> {
    let directory = root.join(format!("proc/irq/{number}"));
    let is_control = |name: &str| {
        CONTROL_NAMES.iter().any(|part| name.contains(part))
            || (name.starts_with("nvme") && name.ends_with("q0"))
    };
    // Each handler has a directory with its name.
    if !children(&directory).iter().any(|it| it.is_dir() && !is_control(&name_of(it))) {
        return None;
    }
    let affinity = Tunable::read(directory.join("smp_affinity_list"))?;
    let allowed = numbers(&affinity.value);
    let effective = numbers(&text(&directory.join("effective_affinity_list")).unwrap_or_default());
    // After a change, the effective affinity may stay as it was until the next interrupt arrives.
    let is_current = !effective.is_empty() && effective.is_subset(&allowed);
    Some(QueueInterrupt {
        processors: if is_current { effective } else { allowed },
        is_read_only: affinity.path.metadata().ok()?.permissions().readonly(),
        affinity,
    })
}

pub(super) fn has_irqbalance(root: &Path) -> bool {
    let is_it =
        |process: &PathBuf| text(&process.join("comm")).is_some_and(|it| it == "irqbalance");
    if root.join("proc/1/comm").exists() {
        return children(&root.join("proc")).iter().any(is_it);
    }
    // `hidepid` hides the process. Its socket is weaker evidence, since that outlives a kill.
    !children(&root.join("run/irqbalance")).is_empty()
}
