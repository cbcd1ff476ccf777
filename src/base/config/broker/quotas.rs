//! How what clients use is measured.

use core::time::Duration;

use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// How what clients use is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaSettings {
    /// Windows that are remembered, the current one included.
    pub windows: u32,
    /// The length of each.
    pub window: Duration,
    /// The same for partitions created and deleted.
    pub mutation_windows: u32,
    /// The same.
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
