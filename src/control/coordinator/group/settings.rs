use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::{
    ClassicGroups, ConsumerGroups, GroupSettings, OffsetSettings, ShareGroups, StreamsGroups,
};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    pub classic: ClassicGroups,
    pub consumer: Arc<ConsumerGroups>,
    pub streams: StreamsGroups,
    pub share: ShareGroups,
    /// Settings that can be overridden per group.
    pub groups: SettingsOfGroups,
    pub offsets: OffsetSettings,
}

/// The broker's default group settings, and the per-group overrides.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingsOfGroups {
    /// The settings of groups without an entry in `own`.
    pub defaults: GroupSettings,
    /// The settings of groups that have overrides, by group id.
    pub own: Arc<BTreeMap<String, GroupSettings>>,
}

impl Settings {
    pub(super) fn of(&self, group: &str) -> &GroupSettings {
        self.groups.own.get(group).unwrap_or(&self.groups.defaults)
    }
}
