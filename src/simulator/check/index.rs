//! The aborted transactions that fetches list are exactly those that end with an abort marker in the
//! log. Readers begin at random offsets, and read every log from its start when the run ends.

use std::collections::BTreeMap;

/// For each producer: the offset of the first batch read since the producer's last marker, and
/// whether the aborted-transaction index hid that batch.
#[derive(Debug, Default)]
pub(crate) struct AwaitedMarkers(BTreeMap<i64, (i64, bool)>);

impl AwaitedMarkers {
    pub(crate) fn batch(
        &mut self,
        producer: i64,
        offset: i64,
        is_hidden: bool,
    ) -> Result<(), String> {
        let (first, was_hidden) = *self.0.entry(producer).or_insert((offset, is_hidden));
        if was_hidden != is_hidden {
            return Err(format!("no marker between {first} and {offset}, and only one is aborted"));
        }
        Ok(())
    }

    pub(crate) fn marker(
        &mut self,
        producer: i64,
        offset: i64,
        committed: bool,
    ) -> Result<(), String> {
        match self.0.remove(&producer) {
            Some((first, is_hidden)) if is_hidden == committed => Err(format!(
                "the index contradicts the marker at {offset} for the batch at {first}"
            )),
            _ => Ok(()),
        }
    }

    /// Call when the reader has reached the high watermark: no batch may still await its marker.
    pub(crate) fn check_end(&self) -> Result<(), String> {
        match self.0.values().next() {
            Some((first, _)) => Err(format!("the batch at {first} is stable and has no marker")),
            None => Ok(()),
        }
    }
}
