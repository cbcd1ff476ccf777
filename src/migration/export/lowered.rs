//! Hides the feature levels that a cluster has given up. Kafka's controller replays the metadata log
//! from its latest snapshot, and exits at a level that it lacks, even if a later record lowers it.

use crate::consensus::SurvivingLog;
use crate::disk::Change;
use crate::io::FileName;
use crate::metadata::Loader;
use crate::types::ClusterId;

/// Plans a snapshot of the log in `directory`, if a level was lowered since its latest snapshot.
pub(super) fn plan_snapshot(
    log: &SurvivingLog,
    directory: &FileName,
    cluster: ClusterId,
) -> Result<Vec<Change>, String> {
    let (mut loader, records) = (Loader::new(cluster), log.records());
    let (mut levels, mut last_lowering) = (loader.image().features.clone(), None);
    for (index, record) in records.chunks(1).enumerate() {
        loader.apply(log.end(), log.epoch(), record)?;
        let image = loader.image();
        if image.features != levels {
            if levels.iter().any(|(name, level)| image.feature_level(name) < *level) {
                last_lowering = Some(index);
            }
            levels.clone_from(&image.features);
        }
    }
    let Some(last_lowering) = last_lowering else { return Ok(Vec::new()) };
    let (mut loader, committed) = (Loader::new(cluster), log.committed_records());
    loader.apply(log.end(), log.epoch(), &committed)?;
    let (name, bytes) = log
        .committed_snapshot(loader.image().kafka_records())
        .filter(|_| last_lowering < committed.len() && !loader.is_in_transaction())
        .ok_or("the downgrade of a feature is not known to be committed")?;
    Ok(vec![Change::Replace(directory.join(&name), bytes)])
}
