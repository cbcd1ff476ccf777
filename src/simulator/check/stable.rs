//! The last stable offset never decreases and never exceeds the high watermark, and
//! `read_committed` fetches stop at it. For the exception, see [`StableBounds::certain`].

use crate::model::Key;
use crate::protocol::messages::fetch::PartitionData;
use crate::transactions::TransactionModel;

/// The highest last stable offsets that clients have seen of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StableBounds {
    reported: i64,
    /// Counts only the responses of replicas whose deleted records were all known to be stable.
    ///
    /// A replica that was copied after a deletion does not know a transaction that is open below the
    /// log start, and has a higher last stable offset than the others. Kafka does the same: in
    /// `ProducerStateManager`, `onLogStartOffsetIncremented` keeps open transactions, and
    /// `truncateFullyAndStartAt` forgets them.
    certain: i64,
}

impl StableBounds {
    /// The lowest last stable offset that a later response may have.
    pub(crate) fn lowest(self, data: &PartitionData<'_>, has_replicas: bool) -> i64 {
        let is_at_start = data.last_stable_offset == data.log_start_offset;
        if has_replicas && is_at_start { self.certain } else { self.reported }
    }

    fn raise(&mut self, data: &PartitionData<'_>) {
        let (start, stable) = (data.log_start_offset, data.last_stable_offset);
        // A power cut may move the log start back and expose an open transaction, so a last stable
        // offset at the log start is not a bound.
        if stable > start {
            self.reported = self.reported.max(stable);
            if start <= self.certain {
                self.certain = self.certain.max(stable);
            }
        }
    }
}

/// Checks a fetch response whose batches end at `read_to`. `known` is the last stable offset that
/// was known when the request was sent.
pub(crate) fn check(
    model: &mut TransactionModel,
    key: Key,
    data: &PartitionData<'_>,
    known: i64,
    read_to: i64,
) -> Result<(), String> {
    let (stable, end) = (data.last_stable_offset, data.high_watermark);
    if !(known..=end).contains(&stable) {
        return Err(format!("{key:?} is stable up to {stable}, expected {known} to {end}"));
    }
    if read_to > stable {
        return Err(format!("{key:?} is stable up to {stable}, and shows records up to {read_to}"));
    }
    model.stable.entry(key).or_default().raise(data);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(log_start_offset: i64, last_stable_offset: i64) -> PartitionData<'static> {
        PartitionData { log_start_offset, last_stable_offset, ..Default::default() }
    }

    #[test]
    fn only_a_deletion_of_unstable_records_excuses_a_return_to_the_log_start() {
        let mut bounds = StableBounds::default();
        bounds.raise(&response(0, 10));
        bounds.raise(&response(10, 20));
        assert_eq!(bounds.lowest(&response(10, 10), true), 20);

        bounds.raise(&response(25, 30));
        assert_eq!(bounds.lowest(&response(25, 25), true), 20);
        assert_eq!(bounds.lowest(&response(25, 26), true), 30);
        assert_eq!(bounds.lowest(&response(25, 25), false), 30);
    }
}
