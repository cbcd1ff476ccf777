//! After the faults, the cluster uploads all closed segments without an operator's help.

use crate::bucket::SimBucket;
use crate::partition::Partition;
use crate::tier::ClusterKeys;

pub(crate) fn check_leader(
    bucket: &SimBucket,
    keys: ClusterKeys,
    leader: &Partition,
) -> Result<(), String> {
    if !leader.settings.tiering.is_on() {
        return Ok(());
    }
    let end = bucket.root(&keys.partition(leader.id).manifest()).ok_or("has no manifest")?.end;
    match leader.tier.extent.uploaded_end {
        known if known != end => Err(format!("is uploaded to {end}, but its leader says {known}")),
        _ if leader.log.sealed_after(end).is_some() => Err(format!("is not uploaded after {end}")),
        _ => Ok(()),
    }
}
