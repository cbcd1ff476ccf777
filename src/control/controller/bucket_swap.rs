//! Changes the cluster's state about its bucket, for a broker that knows the present state.

use crate::metadata::{
    BUCKET_DELETED, BUCKET_FULL, BUCKET_MATCHED, BUCKET_NEW, BUCKET_OWNER, BUCKET_PLACE, Image,
    MetadataRecord,
};
use crate::types::NodeId;

const VALUE_BYTES_MAX: usize = 128;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketSwap {
    pub name: String,
    /// Nothing changes unless the setting has this value.
    pub expected: Option<String>,
    /// An empty value removes the setting.
    pub value: String,
}

impl BucketSwap {
    pub(super) fn decide(&self, image: &Image, sender: NodeId) -> Option<MetadataRecord> {
        let Self { name, expected, value } = self;
        let is_of_sender = |prefix: &&str| *name == format!("{prefix}{sender}");
        // Only the controller creates the settings about topics.
        let is_of_topic = |prefix: &&str| name.starts_with(prefix) && expected.is_some();
        let is_valid = value.len() <= VALUE_BYTES_MAX
            && ((name == BUCKET_OWNER && !value.is_empty())
                || [BUCKET_MATCHED, BUCKET_FULL, BUCKET_PLACE].iter().any(is_of_sender)
                || [BUCKET_DELETED, BUCKET_NEW].iter().any(is_of_topic));
        let record = || match value.is_empty() {
            true => MetadataRecord::bucket_setting_removal(name),
            false => MetadataRecord::bucket_setting(name, value.clone()),
        };
        (is_valid && image.bucket_setting(name) == expected.as_deref()).then(record)
    }
}
