//! Silent corruption of disk sectors. The cluster can tolerate the loss of only one copy of the
//! data, so no further fault is injected until the damaged node has recovered.

use super::ending::Expectation;
use super::layout::node_id;
use super::nodes::Crash;
use super::{ClusterWorld, MILLISECOND};
use crate::client::TOPICS;
use crate::log::{FileKind, file_name};
use crate::model::Cleanup;
use crate::prng::Prng;

/// Path fragments of the files that are read at startup.
const READ_AT_START: [&str; 5] =
    ["/wal/", "/lanes/", "/metadata/", "/__cluster_metadata-0/", ".index"];

impl ClusterWorld<'_> {
    /// Damages a segment of a running node. Does nothing in runs with retention, deletion,
    /// compaction or several log directories: a repair needs identical batches on other replicas,
    /// and the damaged file must stay in place.
    pub(super) fn rot_segment(&mut self, index: usize, prng: &mut Prng) {
        let is_stable =
            self.layout.cleanup == Cleanup::Nothing && self.layout.directories.len() == 1;
        let (node, mut sealed) = (&mut self.nodes[index], Vec::new());
        for partition in node.shards().flat_map(|shard| shard.store().partitions()) {
            let (log, end) = (&partition.log, partition.high_watermark().offset);
            let end = log.segment_of(end).min(Some(log.synced().segment_base_offset));
            if is_stable && TOPICS.iter().any(|topic| log.directory().contains(topic)) {
                let bases = log.segment_bases().filter(|base| Some(*base) < end);
                sealed.extend(bases.map(|it| log.directory().join(&file_name(it, FileKind::Log))));
            }
        }
        let is_meant = |path: &str| sealed.iter().any(|other| **other == *path);
        let Some(rot) = node.disks.disk(0).rot_sector(is_meant, prng) else {
            return self.plan_next_fault();
        };
        self.tell(|_| format!("  {} rots", rot.path));
        self.model.cluster.get_or_insert_default().has_rotten_segments = true;
        self.report.cluster.rotten_segments += 1;
        self.seen.rotten_segment = Some((index, rot));
        self.expect(Expectation::Health, 0);
    }

    /// Crashes a node and corrupts a file that its startup reads. If the damage is in the file's
    /// last write, the node mistakes it for a torn write and may lose records without noticing.
    pub(super) fn rot_file(&mut self, index: usize, crash: Crash, prng: &mut Prng) {
        self.crash(index, crash);
        let part = READ_AT_START[prng.below(READ_AT_START.len() as u64) as usize];
        let rot = self.nodes[index].disks.disk(0).rot_sector(|path| path.contains(part), prng);
        self.tell(|_| format!("  {:?} rots", rot.as_ref().map(|rot| &rot.path)));
        (self.seen.unknown_loss, self.seen.may_refuse_start) = (Some(index), Some(index));
        self.expect(Expectation::Health, crash.down_nanos);
    }

    /// Empties a node's disks, as an operator does after startup has reported damage.
    pub(super) fn empty_damaged_node(&mut self, index: usize) {
        self.tell(|_| format!("node {} is emptied", node_id(index)));
        self.crash(index, Crash { cuts_power: false, down_nanos: 100 * MILLISECOND });
        let prng = &mut self.prng.fork();
        self.replace_disks(index, false, prng);
    }
}
