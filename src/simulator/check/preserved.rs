//! A mirror never destroys its copy. It deletes only records that the source has deleted, and
//! replaces a topic only on request. The property `complete` rules out truncations.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::config::MirrorState;
use crate::metadata::Image;
use crate::mirrors::{LogHistory, mirrored_topics};

/// Holds until the switch.
pub(crate) fn check_start(copy: &LogHistory, source: &LogHistory) -> Result<(), String> {
    match copy.start > source.start {
        true => Err(format!("begins at {}, and its source at {}", copy.start, source.start)),
        false => Ok(()),
    }
}

/// Returns the number of replaced topics. The operator has asked for a recopy of the `released` ones,
/// but that must not delete a topic whose switch has begun.
pub(crate) fn check_topics(
    before: &Image,
    image: &Image,
    released: &BTreeSet<Arc<str>>,
) -> Result<u64, String> {
    let mut gone = mirrored_topics(before).filter(|(it, _)| image.topic(it.id).is_none());
    gone.try_fold(0, |count, (topic, mirror)| {
        match released.contains(&topic.name)
            && !matches!(mirror.state, MirrorState::Switching | MirrorState::Switched)
        {
            true => Ok(count + 1),
            false => Err(format!("the copy of {} is deleted", topic.name)),
        }
    })
}
