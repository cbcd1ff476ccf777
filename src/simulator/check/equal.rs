//! The replicas of a partition hold the same batches, byte for byte, except that each replica
//! deletes and compacts on its own schedule.

use std::collections::BTreeMap;

use crate::record::Batches;
use crate::types::NodeId;

/// Compares the replicas of one partition. Each entry of `replicas` holds a replica's node, log
/// start offset and batches.
pub(crate) fn check(replicas: &[(NodeId, i64, Vec<u8>)], is_compacted: bool) -> Result<(), String> {
    let start = replicas.iter().map(|(_, start, _)| *start).max().unwrap_or(0);
    let mut copies = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (node, _, bytes) in replicas {
        for batch in Batches::new(bytes).filter(|it| it.header().next_offset().get() > start) {
            copies.entry(batch.header().base_offset).or_default().insert(*node, batch);
        }
    }
    for (offset, copies) in copies {
        if !is_compacted && copies.len() < replicas.len() {
            return Err(format!("only the nodes {:?} have a batch at {offset}", copies.keys()));
        }
        for ((one, first), (other, second)) in copies.iter().zip(copies.iter().skip(1)) {
            let headers = [first.header(), second.header()];
            let origins = headers.map(|it| (it.leader_epoch, it.producer_id, it.next_offset()));
            let shapes = headers.map(|it| (it.record_count, it.attributes));
            // Compacted batches may differ between replicas: compaction removes records, and writes
            // a delete horizon (the expiry time of tombstones) into the header.
            let is_rewritten = is_compacted
                && (shapes[0] != shapes[1]
                    || headers[0].attributes.has_delete_horizon()
                    || headers[0].record_count <= headers[0].last_offset_delta);
            if origins[0] != origins[1] || (!is_rewritten && first.bytes() != second.bytes()) {
                return Err(format!("nodes {one} and {other} differ at {offset}: {headers:?}"));
            }
        }
    }
    Ok(())
}
