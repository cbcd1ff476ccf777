//! A topic's settings for tiered storage, and Kafka's rules for changing them (KIP-405, KIP-950).

use core::time::Duration;
use std::collections::BTreeMap;

use super::error::SettingError;
use super::reader::Reader;
use super::topic::{CleanupSettings, TopicSettings};

/// The setting that turns tiering on for a topic.
pub const TIERED_TOPIC: &str = "remote.storage.enable";
/// The value of a local limit that stands for the topic's total limit.
const AS_TOTAL: i64 = -2;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TierMode {
    #[default]
    Off,
    Uploading,
    /// Uploaded segments are read and expire, but no more are uploaded.
    ReadOnly,
    /// Tiering is off, and uploaded segments are deleted.
    Deleting,
}

impl TierMode {
    /// Whether the log continues in the bucket.
    #[inline]
    pub fn is_on(self) -> bool {
        matches!(self, Self::Uploading | Self::ReadOnly)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicTiering {
    pub mode: TierMode,
    /// As configured: -1 is no limit, and -2 the total limit.
    local_millis: i64,
    local_bytes: i64,
    /// As configured: `None` is the local limit.
    lag: CopyLag,
}

/// The delay of uploads. A segment is due once it reaches either limit; `None` is never reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyLag {
    /// The age of the segment's newest record.
    pub age: Option<Duration>,
    /// The size of the log after the segment.
    pub bytes: Option<u64>,
}

/// Whether a topic's own settings turn tiering on.
pub fn asks_for_tiering(overrides: &BTreeMap<String, String>) -> bool {
    overrides.get(TIERED_TOPIC).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

impl TopicTiering {
    pub(super) fn read(reader: &Reader<'_>) -> Result<Self, SettingError> {
        let mode = match reader.boolean(TIERED_TOPIC)? {
            true if reader.boolean("remote.log.copy.disable")? => TierMode::ReadOnly,
            true => TierMode::Uploading,
            false if reader.boolean("remote.log.delete.on.disable")? => TierMode::Deleting,
            false => TierMode::Off,
        };
        let local_millis = reader.whole("local.retention.ms")?;
        let lag = CopyLag {
            age: reader.millis_or_none("remote.copy.lag.ms")?,
            bytes: reader.whole_or_none("remote.copy.lag.bytes")?,
        };
        Ok(Self { mode, local_millis, local_bytes: reader.whole("local.retention.bytes")?, lag })
    }

    /// The delay of uploads, if there is one. A segment cannot expire before its upload, so the
    /// local retention caps a broker's larger default.
    pub fn copy_lag(&self, total: CleanupSettings) -> Option<CopyLag> {
        let local = self.local_cleanup(CleanupSettings { delete: true, ..total });
        let age = self.lag.age.into_iter().chain(local.retention).min();
        let bytes = self.lag.bytes.into_iter().chain(local.retention_bytes).min();
        let delays = age != Some(Duration::ZERO) && bytes != Some(0);
        (delays && self.mode == TierMode::Uploading).then_some(CopyLag { age, bytes })
    }

    /// Checks the lags among a topic's `own` settings. A broker's default is capped instead.
    ///
    /// # Errors
    ///
    /// A lag exceeds the local retention.
    pub fn check_lag(
        &self,
        total: CleanupSettings,
        own: &BTreeMap<String, String>,
    ) -> Result<(), String> {
        let local = self.local_cleanup(CleanupSettings { delete: true, ..total });
        let ages = [self.lag.age, local.retention].map(|age| age.map(|it| it.as_millis()));
        let sizes = [self.lag.bytes, local.retention_bytes].map(|bytes| bytes.map(u128::from));
        [("ms", ages), ("bytes", sizes)].into_iter().try_for_each(|(unit, pair)| match pair {
            [Some(lag), Some(kept)]
                if lag > kept && own.contains_key(&format!("remote.copy.lag.{unit}")) =>
            {
                Err(format!(
                    "remote.copy.lag.{unit} is {lag}, and must not be more than \
                 local.retention.{unit}, which comes to {kept}"
                ))
            }
            _ => Ok(()),
        })
    }

    /// The cleanup of a tiered topic's local segments. A broker's default policy never makes such a
    /// topic compacted.
    pub fn local_cleanup(&self, total: CleanupSettings) -> CleanupSettings {
        let limit = |local: i64| (local != AS_TOTAL).then(|| u64::try_from(local).ok());
        let age = limit(self.local_millis).map(|millis| millis.map(Duration::from_millis));
        let bytes = limit(self.local_bytes);
        CleanupSettings {
            delete: true,
            compact: false,
            retention: age.unwrap_or(total.retention.filter(|_| total.delete)),
            retention_bytes: bytes.unwrap_or(total.retention_bytes.filter(|_| total.delete)),
            ..total
        }
    }

    fn check_limit(&self, unit: &str, local: i64, total: Option<u128>) -> Result<(), String> {
        let own = u128::try_from(local).ok();
        let shown = total.map_or("-1".to_owned(), |total| total.to_string());
        if local == AS_TOTAL || own == total {
            Ok(())
        } else if self.mode == TierMode::ReadOnly {
            Err(format!(
                "with remote.log.copy.disable=true, local.retention.{unit} must be -2 or equal \
                 retention.{unit}, which is {shown}"
            ))
        } else if total.is_some() && own.is_none_or(|own| Some(own) > total) {
            Err(format!(
                "local.retention.{unit} is {local}, and must not be more than retention.{unit}, \
                 which is {shown}"
            ))
        } else {
            Ok(())
        }
    }
}

impl TopicSettings {
    /// Checks the settings that a topic is about to get. Stored settings are not checked again: a
    /// conflict with a broker's later defaults must not turn tiering off.
    ///
    /// # Errors
    ///
    /// The reason for `INVALID_CONFIG`.
    pub fn check_tiering(&self, was_tiered: bool) -> Result<(), String> {
        let (tiering, cleanup) = (&self.tiering, &self.cleanup);
        match tiering.mode {
            TierMode::Off if was_tiered => Err(format!(
                "{TIERED_TOPIC} cannot be turned off alone: add remote.log.delete.on.disable=true \
                 to delete the uploaded records, or set remote.log.copy.disable=true to keep them \
                 and stop uploads"
            )),
            TierMode::Off | TierMode::Deleting => Ok(()),
            _ if cleanup.compact => Err(format!(
                "a compacted topic cannot be tiered: {TIERED_TOPIC}=true needs cleanup.policy=delete"
            )),
            _ => {
                let age = cleanup.retention.map(|age| age.as_millis());
                tiering.check_limit("ms", tiering.local_millis, age)?;
                let bytes = cleanup.retention_bytes.map(u128::from);
                tiering.check_limit("bytes", tiering.local_bytes, bytes)
            }
        }
    }
}
