//! The settings that mark a topic as a mirror's copy.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{MirrorState, Settings, with_prefix};
use crate::types::{CollectTree as _, LeaderEpoch, Offset, ProducerId, Timestamp, Uuid};

/// A list of partitions continues in `NAME.1`, `NAME.2` and so on after this size. No value then
/// exceeds the protocol's limit, and an addition rewrites only the last piece.
const PIECE_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum StopCause {
    OtherCluster,
    Recreated,
    Missing,
    Truncated,
    Diverged,
    /// The source's log start has passed the end of the copy.
    Overtaken,
    Compacted,
    OldFormat,
    Damaged,
}

impl StopCause {
    pub const ALL: [Self; 9] = [
        Self::OtherCluster,
        Self::Recreated,
        Self::Missing,
        Self::Truncated,
        Self::Diverged,
        Self::Overtaken,
        Self::Compacted,
        Self::OldFormat,
        Self::Damaged,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::OtherCluster => "other-cluster",
            Self::Recreated => "recreated",
            Self::Missing => "missing",
            Self::Truncated => "truncated",
            Self::Diverged => "diverged",
            Self::Overtaken => "overtaken",
            Self::Compacted => "compacted",
            Self::OldFormat => "old-format",
            Self::Damaged => "damaged",
        }
    }

    /// An unknown cause of a later release still stops its partition.
    pub fn from_name(name: &str) -> Self {
        Self::ALL.into_iter().find(|it| it.name() == name).unwrap_or(Self::Diverged)
    }
}

/// The reason why a partition is no longer copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorStop {
    pub cause: StopCause,
    /// The log end offset of the copy.
    pub at: Offset,
    /// The source's log start or log end offset, or -1.
    pub source: Offset,
}

impl MirrorStop {
    /// The partition's item in [`TopicMirror::STOPPED`].
    pub fn item(self, partition: i32) -> String {
        format!("{partition}:{}:{}:{}", self.cause.name(), self.at, self.source)
    }

    fn from_item(item: &str) -> Option<(i32, Self)> {
        let mut fields = item.split(':');
        let partition = fields.next()?.parse().ok()?;
        let cause = StopCause::from_name(fields.next().unwrap_or_default());
        let mut offset = || Offset::new(fields.next().and_then(|it| it.parse().ok()).unwrap_or(-1));
        Some((partition, Self { cause, at: offset(), source: offset() }))
    }
}

impl fmt::Display for MirrorStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, at, source } = *self;
        match cause {
            StopCause::OtherCluster => {
                f.write_str("another cluster answers at the source's address")
            }
            StopCause::Recreated => f.write_str("the source's topic was deleted and recreated"),
            StopCause::Missing => f.write_str("the partition is missing at the source"),
            StopCause::Truncated if source < Offset::ZERO => {
                write!(f, "the source's log was truncated: it ends before offset {at}")
            }
            StopCause::Truncated => write!(
                f,
                "the source's log was truncated: it ends at offset {source}, and the copy at {at}"
            ),
            StopCause::Diverged => {
                write!(
                    f,
                    "the source has diverged: its records before offset {at} differ from the copy"
                )
            }
            StopCause::Overtaken => write!(
                f,
                "the source deleted the offsets {at} to {} before they were copied",
                source.get().saturating_sub(1)
            ),
            StopCause::Compacted => write!(
                f,
                "the source compacted its log after offset {at} while the copy lagged for longer \
                 than delete.retention.ms, so tombstones or transaction markers may be lost"
            ),
            StopCause::OldFormat => write!(
                f,
                "the source's records at offset {at} have message format 0 or 1, which cannot be copied"
            ),
            StopCause::Damaged => write!(f, "the source sent a damaged batch at offset {at}"),
        }
    }
}

/// The reset that has ended a partition's copy. A log that has this epoch at this offset has the
/// reset there, since one leader writes each offset once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CopyEnd {
    /// The epoch in which the reset was appended.
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
}

impl CopyEnd {
    /// The partition's item in [`TopicMirror::COPY_ENDS`].
    pub fn item(self, partition: i32) -> String {
        format!("{partition}:{}:{}", self.leader_epoch, self.offset)
    }

    fn from_item(item: &str) -> Option<(i32, Self)> {
        let mut fields = item.split(':');
        let partition = fields.next()?.parse().ok()?;
        let leader_epoch = LeaderEpoch::new(fields.next()?.parse().ok()?);
        Some((partition, Self { leader_epoch, offset: Offset::new(fields.next()?.parse().ok()?) }))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicMirror {
    pub name: Arc<str>,
    /// Zero if the source has no topic ids.
    pub source_topic: Uuid,
    pub state: MirrorState,
    /// The start of the copy. After the switch, the time of the switch.
    pub since: Timestamp,
    pub stopped: BTreeMap<i32, MirrorStop>,
    pub wants_recopy: bool,
    /// The partitions that have reported their reset in the running switch.
    pub reset: BTreeSet<i32>,
    /// The resets of the last switch, by partition. An earlier release reports none.
    pub copy_ends: BTreeMap<i32, CopyEnd>,
    /// The id of the `_schemas` here, if it has the source's schemas without being this mirror's copy.
    pub schemas_topic: Option<Uuid>,
    /// Orders two sites that have copied the topic from each other: the higher count belongs to the
    /// one that became the copy last. `None` before a reverse has finished, and after a cancelled one.
    pub switches: Option<u32>,
}

impl TopicMirror {
    pub const NAME: &str = "mirror.name";
    pub const SOURCE_TOPIC: &str = "mirror.source.topic.id";
    pub const STATE: &str = "mirror.state";
    pub const SINCE: &str = "mirror.since.ms";
    pub const STOPPED: &str = "mirror.stopped";
    pub const RESET: &str = "mirror.reset";
    pub const RECOPY: &str = "mirror.recopy";
    pub const SWITCHES: &str = "mirror.switches";
    pub const FIRST_PRODUCER: &str = "mirror.first.producer.id";
    pub const COPY_ENDS: &str = "mirror.copy.ends";
    pub const SCHEMAS_TOPIC: &str = "mirror.schemas.topic.id";

    /// Reads a topic's own settings. `None` for an ordinary topic.
    pub fn read(settings: &Settings) -> Option<Self> {
        let state = Self::state_of(settings)?;
        let text = |name: &str| settings.get(name).map_or("", |it| it.trim());
        let items = |list| with_prefix(settings, list).flat_map(|(_, piece)| piece.split(','));
        Some(Self {
            name: text(Self::NAME).into(),
            source_topic: text(Self::SOURCE_TOPIC).parse().unwrap_or(Uuid::ZERO),
            state,
            since: Timestamp::new(text(Self::SINCE).parse().unwrap_or(0)),
            stopped: items(Self::STOPPED).filter_map(MirrorStop::from_item).collect_tree(),
            wants_recopy: text(Self::RECOPY) == "true",
            reset: items(Self::RESET).filter_map(|it| it.parse::<i32>().ok()).collect_tree(),
            copy_ends: items(Self::COPY_ENDS).filter_map(CopyEnd::from_item).collect_tree(),
            schemas_topic: text(Self::SCHEMAS_TOPIC).parse().ok(),
            switches: text(Self::SWITCHES).parse().ok(),
        })
    }

    /// Reads only the state. An unknown one counts as paused, which keeps the topic read-only.
    pub fn state_of(settings: &Settings) -> Option<MirrorState> {
        settings.get(Self::NAME)?;
        Some(
            settings.get(Self::STATE).and_then(|it| it.parse().ok()).unwrap_or(MirrorState::Paused),
        )
    }

    /// The lowest id that a new producer may get. A switch sets it above the ids in the copy.
    pub fn first_producer(settings: &Settings) -> ProducerId {
        ProducerId::new(
            settings.get(Self::FIRST_PRODUCER).and_then(|it| it.parse().ok()).unwrap_or(0),
        )
    }

    /// Whether a topic with these settings is a mirror's, and not switched.
    pub fn is_mirrored(settings: &Settings) -> bool {
        Self::state_of(settings).is_some_and(|it| it != MirrorState::Switched)
    }

    /// Whether the controller knows that the partition's reset is committed.
    pub fn has_reset(&self, partition: i32) -> bool {
        self.state == MirrorState::Switched || self.reset.contains(&partition)
    }

    /// The name of the list if `setting` continues one, and otherwise `setting`.
    pub fn base_name(setting: &str) -> &str {
        match setting.rsplit_once('.') {
            Some((list @ (Self::STOPPED | Self::RESET | Self::COPY_ENDS), piece))
                if piece.parse::<u32>().is_ok() =>
            {
                list
            }
            _ => setting,
        }
    }

    /// Adds an item to the list [`Self::STOPPED`], [`Self::RESET`] or [`Self::COPY_ENDS`].
    pub fn append(settings: &mut Settings, list: &str, item: &str) {
        let name = |index| if index == 0 { list.to_owned() } else { format!("{list}.{index}") };
        let pieces = with_prefix(settings, list).count();
        match settings.get_mut(&name(pieces.saturating_sub(1))).filter(|it| it.len() < PIECE_BYTES)
        {
            Some(last) => last.extend([",", item]),
            None => _ = settings.insert(name(pieces), item.to_owned()),
        }
    }

    /// Removes settings, with all pieces of those that are lists.
    pub fn remove(settings: &mut Settings, names: &[&str]) {
        settings.retain(|name, _| !names.contains(&Self::base_name(name)));
    }
}
