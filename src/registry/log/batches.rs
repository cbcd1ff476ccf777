//! Converts between the registry's records and record batches.

use std::time::SystemTime;

use super::{LogError, LogPosition, LogRecord};
use crate::catalog::SWITCH_KEY;
use crate::metadata::SCHEMAS_TOPIC;
use crate::record::{BatchBuilder, BatchOptions, Batches, NewRecord, is_producer_reset};
use crate::types::{LeaderEpoch, Timestamp};

/// Limit on the decompressed records of one batch.
const SECTION_BYTES_MAX: usize = 128 << 20;
/// A read ends with the batch that brings its decompressed records to this size.
const READ_BYTES: usize = 8 << 20;

pub(super) fn encode(records: &[LogRecord], leader_epoch: i32) -> Result<Vec<u8>, LogError> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let timestamp = Timestamp::new(now.as_millis() as i64);
    let leader_epoch = LeaderEpoch::new(leader_epoch);
    let mut builder = BatchBuilder::new(BatchOptions { leader_epoch, ..Default::default() });
    for LogRecord { key, value } in records {
        let record = NewRecord { timestamp, key: Some(key), value: value.as_deref(), headers: &[] };
        builder.append(&record).map_err(|_| LogError::TooLarge)?;
    }
    let mut batch = Vec::new();
    builder.finish(&mut batch).map_err(|_| LogError::TooLarge)?;
    Ok(batch)
}

/// Decodes the fetched records from `position` on, and advances it. Damage is never skipped, since
/// the ids in a skipped batch would be given again.
pub(super) fn decode(bytes: &[u8], position: &mut LogPosition) -> Result<Vec<LogRecord>, LogError> {
    let damaged = |offset: i64| {
        LogError::Failed(format!(
            "the batch at offset {offset} of {SCHEMAS_TOPIC} is damaged, too large or in an old \
             message format"
        ))
    };
    if !bytes.is_empty() && Batches::new(bytes).next().is_none() {
        return Err(damaged(position.offset));
    }
    let (mut records, mut scratch, mut total_bytes) = (Vec::new(), Vec::new(), 0);
    for batch in Batches::new(bytes) {
        let (header, from) = (batch.header(), position.offset);
        if !batch.checksum_holds() {
            return Err(damaged(from));
        }
        if is_producer_reset(header) && header.next_offset().get() > from {
            records.push(LogRecord { key: SWITCH_KEY.to_vec(), value: None });
        }
        // Compaction leaves empty batches, which have nothing to decompress.
        let all = (header.record_count > 0).then(|| batch.records(SECTION_BYTES_MAX, &mut scratch));
        for record in all.transpose().map_err(|_| damaged(from))?.into_iter().flatten() {
            let record = record.map_err(|_| damaged(from))?;
            let is_wanted = record.offset.get() >= from && !header.attributes.is_control();
            if let Some(key) = record.key.filter(|_| is_wanted) {
                total_bytes += key.len() + record.value.map_or(0, <[u8]>::len);
                records.push(LogRecord { key: key.to_vec(), value: record.value.map(Vec::from) });
            }
        }
        if header.next_offset().get() > from {
            position.offset = header.next_offset().get();
            position.last_epoch = Some(header.leader_epoch.get());
        }
        if total_bytes >= READ_BYTES {
            break;
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Offset;

    #[test]
    fn gaps_are_passed_and_damage_is_not() {
        let records = [b"a", b"b"].map(|key| LogRecord { key: key.to_vec(), value: None });
        let mut bytes = encode(&records, 0).unwrap();
        let mut emptied =
            BatchBuilder::new(BatchOptions { base_offset: Offset::new(7), ..Default::default() });
        emptied.extend_to(Offset::new(9)).unwrap();
        emptied.finish(&mut bytes).unwrap();
        let mut position = LogPosition { offset: 1, ..Default::default() };
        assert_eq!(decode(&bytes, &mut position).unwrap(), records[1..]);
        assert_eq!(position.offset, 10);
        bytes[65] ^= 1;
        assert!(matches!(decode(&bytes, &mut LogPosition::default()), Err(LogError::Failed(_))));
    }
}
