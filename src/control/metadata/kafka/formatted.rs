//! Reads the file `bootstrap.checkpoint`, which Kafka's `storage format` writes.

use super::{CarriedRecord, WithheldRecord};
use crate::record::Batches;

/// Kafka's limit for a batch of metadata.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// The carried records of a bootstrap checkpoint, such as the credentials of `--add-scram`. A
/// standalone broker takes nothing else from the file. Returns `None` if the file is damaged, or
/// has a carried record in an unknown version.
pub fn formatted_carried_records(bytes: &[u8]) -> Option<Vec<CarriedRecord>> {
    let (mut batches, mut scratch) = (Batches::new(bytes), Vec::new());
    let (mut carried, mut has_footer) = (Vec::new(), false);
    for batch in &mut batches {
        batch.checksum_holds().then_some(())?;
        has_footer = batch.header().attributes.is_control();
        if has_footer {
            continue;
        }
        for record in batch.records(BATCH_BYTES_MAX, &mut scratch).ok()? {
            let value = record.ok()?.value?;
            if WithheldRecord::carried_kind(value).is_some() {
                carried.push(CarriedRecord::parse(value).ok()?);
            }
        }
    }
    (has_footer && batches.position() == bytes.len()).then_some(carried)
}
