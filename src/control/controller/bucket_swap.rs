//! Changes the cluster's state about its bucket, for a broker that knows the present state.

use crate::metadata::{
    BUCKET_FULL, BUCKET_MATCHED, BUCKET_OWNER, BUCKET_PLACE, Image, MetadataRecord,
};
use crate::types::NodeId;

const VALUE_BYTES_MAX: usize = 128;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketSwap {
    pub name: String,
    /// Nothing changes unless the setting has this value.
    pub expected: Option<String>,
    pub value: String,
}

impl BucketSwap {
    pub(super) fn decide(&self, image: &Image, sender: NodeId) -> Option<MetadataRecord> {
        let is_valid = self.value.len() <= VALUE_BYTES_MAX
            && (self.name == BUCKET_OWNER
                || [BUCKET_MATCHED, BUCKET_FULL, BUCKET_PLACE]
                    .iter()
                    .any(|it| self.name == format!("{it}{sender}")));
        (is_valid && image.bucket_setting(&self.name) == self.expected.as_deref())
            .then(|| MetadataRecord::bucket_setting(&self.name, self.value.clone()))
    }
}
