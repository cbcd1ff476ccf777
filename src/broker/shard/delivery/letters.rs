//! Hands the records in the state `Archiving` to the dead letter topic (KIP-1191).

use super::DeliveryHost;
use crate::coordinator::share::ShareKey;
use crate::partitions::delivery::DeadRange;

impl DeliveryHost<'_> {
    pub(super) fn hand_over(&mut self, key: &ShareKey, range: DeadRange) {
        self.archived(key, range.first, range.last);
    }

    pub(super) fn forget_letters(&mut self, _key: &ShareKey) {}
}
