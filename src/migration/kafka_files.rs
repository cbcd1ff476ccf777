//! The files in which Kafka keeps the state of all partitions of one log directory.

use core::fmt::Write as _;
use std::collections::BTreeMap;

use crate::types::{BrokerEpoch, Offset};

/// For each partition, the offset before which Kafka has synced its segments.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
pub(crate) const LOG_START_OFFSETS: &str = "log-start-offset-checkpoint";
pub(crate) const FIRST_DIRTY_OFFSETS: &str = "cleaner-offset-checkpoint";
/// Exists after a clean stop, and holds the broker's epoch.
pub(crate) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";
pub(crate) const ALL: [&str; 5] =
    [CLEAN_SHUTDOWN, RECOVERY_POINTS, HIGH_WATERMARKS, LOG_START_OFFSETS, FIRST_DIRTY_OFFSETS];

pub(crate) const UNKNOWN_EPOCH: BrokerEpoch = BrokerEpoch::new(-1);

/// The content of an offset checkpoint file: an offset for each topic name and partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct OffsetCheckpoint(BTreeMap<(String, i32), Offset>);

impl OffsetCheckpoint {
    /// Returns `None` if the file is damaged. Kafka creates the file empty.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut checkpoint = Self::default();
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        let Some(version) = lines.next() else { return Some(checkpoint) };
        let count: usize = lines.next().filter(|_| version == "0")?.parse().ok()?;
        for line in lines {
            let mut fields = line.split_whitespace();
            let (topic, partition) = (fields.next()?, fields.next()?.parse().ok()?);
            let offset = fields.next()?.parse().ok().filter(|it| (0..1 << 62).contains(it))?;
            checkpoint.set(topic, partition, Offset::new(offset));
        }
        (checkpoint.0.len() == count).then_some(checkpoint)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut text = format!("0\n{}\n", self.0.len());
        for ((topic, partition), offset) in &self.0 {
            writeln!(text, "{topic} {partition} {offset}").expect("writing to a string");
        }
        text.into_bytes()
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<Offset> {
        self.0.get(&(topic.to_owned(), partition)).copied()
    }

    pub(crate) fn set(&mut self, topic: &str, partition: i32, offset: Offset) {
        self.0.insert((topic.to_owned(), partition), offset);
    }
}

/// The broker epoch in a [`CLEAN_SHUTDOWN`] file. Before Kafka 3.7 the file was empty.
pub(crate) fn stopped_epoch(bytes: &[u8]) -> Option<BrokerEpoch> {
    let (_, rest) = str::from_utf8(bytes).ok()?.split_once("\"brokerEpoch\"")?;
    let value = rest.trim_start().strip_prefix(':')?.split([',', '}']).next()?;
    value.trim().parse().ok().filter(|epoch| *epoch >= 0).map(BrokerEpoch::new)
}

pub(crate) fn clean_shutdown(epoch: BrokerEpoch) -> Vec<u8> {
    format!("{{\"version\":0,\"brokerEpoch\":{}}}", epoch.max(UNKNOWN_EPOCH)).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_read_back_and_one_that_lacks_lines_is_damaged() {
        let text = "0\n2\norders 0 17\norders 11 0\n";
        let checkpoint = OffsetCheckpoint::parse(text.as_bytes()).unwrap();
        assert_eq!(checkpoint.get("orders", 0), Some(Offset::new(17)));
        assert_eq!(checkpoint.encode(), text.as_bytes());
        assert_eq!(OffsetCheckpoint::parse(b""), Some(OffsetCheckpoint::default()));
        for damaged in ["0\n2\norders 0 17\n", "1\n0\n", "0\n1\norders 0 -2\n", "\0\0\0\0"] {
            assert_eq!(OffsetCheckpoint::parse(damaged.as_bytes()), None, "{damaged:?}");
        }
    }

    #[test]
    fn only_a_real_broker_epoch_counts() {
        let epoch = BrokerEpoch::new(4711);
        assert_eq!(stopped_epoch(&clean_shutdown(epoch)), Some(epoch));
        assert_eq!(stopped_epoch(b"{\"brokerEpoch\": 4711, \"version\": 0}"), Some(epoch));
        assert_eq!(stopped_epoch(&clean_shutdown(BrokerEpoch::new(-2))), None);
        assert_eq!(stopped_epoch(b""), None);
    }
}
