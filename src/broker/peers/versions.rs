//! The API versions that another node serves.

use core::ops::RangeInclusive;
use std::sync::Arc;

use crate::protocol::ApiKey;

/// A peer's versions by API key, from its ApiVersions response. Cheap to clone and to compare with
/// a clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServedVersions(Arc<Vec<(i16, RangeInclusive<i16>)>>);

impl FromIterator<(i16, RangeInclusive<i16>)> for ServedVersions {
    fn from_iter<I: IntoIterator<Item = (i16, RangeInclusive<i16>)>>(apis: I) -> Self {
        Self(Arc::new(apis.into_iter().collect()))
    }
}

impl ServedVersions {
    pub fn of(&self, api: ApiKey) -> Option<&RangeInclusive<i16>> {
        self.0.iter().find(|(key, _)| *key == api.key()).map(|(_, versions)| versions)
    }

    /// The versions in `own` that the peer serves too; `None` if there are none.
    pub fn shared(&self, api: ApiKey, own: &RangeInclusive<i16>) -> Option<RangeInclusive<i16>> {
        let theirs = self.of(api)?;
        let shared = *own.start().max(theirs.start())..=*own.end().min(theirs.end());
        (!shared.is_empty()).then_some(shared)
    }
}
