use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::{ClassicGroups, ConsumerGroups, GroupSettings, OffsetSettings, StreamsGroups};

/// The settings for groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Of groups of the classic protocol.
    pub classic: ClassicGroups,
    /// Of groups of the consumer protocol.
    pub consumer: Arc<ConsumerGroups>,
    pub streams: StreamsGroups,
    /// What may differ from group to group.
    pub groups: SettingsOfGroups,
    /// Of committed offsets.
    pub offsets: OffsetSettings,
}

/// What the broker says, and groups that have settings of their own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingsOfGroups {
    /// For all others.
    pub defaults: GroupSettings,
    /// By the group's name.
    pub own: Arc<BTreeMap<String, GroupSettings>>,
}

impl Settings {
    pub(super) fn of(&self, group: &str) -> &GroupSettings {
        self.groups.own.get(group).unwrap_or(&self.groups.defaults)
    }
}
