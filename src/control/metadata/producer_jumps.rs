//! Keeps the jump of producer ids at a mirror's switch apart from the leap of a restore.
//!
//! Ids come in steps of 2^30, of which a running cluster never uses half. A restore begins at the
//! start of a later step than its backup's, and that id is its fence. A switch may have to jump to
//! any step, and no backup need have seen it. So:
//!
//! - A jump lands in the upper half of a step, where no restored cluster begins. The place there
//!   follows from the step before any jump, so a restored cluster that repeats the switch lands
//!   elsewhere than the lost one.
//! - The id from before the first jump is stored, and only that id is compared with a fence.

use super::{Image, MetadataRecord};
use crate::types::ProducerId;

/// A restore's fence is a multiple of this (`tier/backup/signs.rs`).
pub(crate) const PRODUCER_ID_STEP: i64 = 1 << 30;
/// The number of places in the upper half of a step.
const LANDINGS: i64 = 256;
/// A setting of the bucket's state, which no backup has.
const BEFORE_JUMP: &str = "millstream.producer.id.before.jump";

impl Image {
    /// The id that tells a restored or recovered cluster from the one that it has replaced.
    pub fn producer_id_before_jumps(&self) -> ProducerId {
        let stored = self.bucket_setting(BEFORE_JUMP).and_then(|text| text.parse().ok());
        stored.map_or(self.next_producer_id, ProducerId::new)
    }

    /// The records after which the cluster hands out no id below `first`.
    pub(crate) fn skip_producer_ids(&self, first: ProducerId) -> Vec<MetadataRecord> {
        let [own, step] = [self.next_producer_id, first].map(|id| id.get() / PRODUCER_ID_STEP);
        if step <= own {
            let is_raised = first > self.next_producer_id;
            return Vec::from_iter(
                is_raised.then_some(MetadataRecord::ProducerIds { next: first }),
            );
        }
        let half = PRODUCER_ID_STEP / 2;
        let before = self.producer_id_before_jumps().get();
        let place = before / PRODUCER_ID_STEP % LANDINGS;
        let landing = (step + 1) * PRODUCER_ID_STEP + half + place * (half / LANDINGS);
        vec![
            MetadataRecord::bucket_setting(BEFORE_JUMP, before.to_string()),
            MetadataRecord::ProducerIds { next: ProducerId::new(landing) },
        ]
    }

    /// Lets a recovery's leap count, since it has to pass the id of the cluster's own backups.
    pub(super) fn forget_producer_jumps(&mut self) {
        if self.bucket_setting(BEFORE_JUMP).is_some() {
            let removal = MetadataRecord::bucket_setting_removal(BEFORE_JUMP);
            self.apply_record(&removal).expect("a setting can be removed");
        }
    }
}
