//! Quota settings.

use core::time::Duration;

use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// The sliding windows over which client usage is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaSettings {
    /// Number of windows retained, including the current one.
    pub windows: u32,
    /// Length of one window.
    pub window: Duration,
    /// Number of windows for the quota on partition creations and deletions.
    pub mutation_windows: u32,
    /// Length of one window for that quota.
    pub mutation_window: Duration,
}

pub(super) fn read(reader: &Reader<'_>) -> Result<QuotaSettings, SettingError> {
    let seconds = |name| Ok(Duration::from_secs(reader.whole::<u32>(name)?.into()));
    Ok(QuotaSettings {
        windows: reader.whole("quota.window.num")?,
        window: seconds("quota.window.size.seconds")?,
        mutation_windows: reader.whole("controller.quota.window.num")?,
        mutation_window: seconds("controller.quota.window.size.seconds")?,
    })
}
