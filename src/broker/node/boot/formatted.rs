//! Takes the credentials of Kafka's `storage format --add-scram` into a new standalone broker. In a
//! cluster, the first controller does that.

use super::{Boot, BootRequest, KAFKA_BOOTSTRAP, SNAPSHOT_BYTES_MAX};
use crate::io::{DiskDone, DiskOp, DiskResult};
use crate::metadata::{MetadataRecord, formatted_carried_records};

impl Boot {
    /// Reads the bootstrap checkpoint if the journal may still be empty, and then goes on to the
    /// write-ahead logs. Later runs ignore the file, or a deleted user would return.
    pub(super) fn read_formatted(&mut self) {
        let has_entries = self.image.as_ref().is_some_and(|image| image.at.index > 0);
        if self.is_member || has_entries || !self.has(KAFKA_BOOTSTRAP) {
            return self.booted();
        }
        let (path, bytes_max) = (self.root.join(KAFKA_BOOTSTRAP), SNAPSHOT_BYTES_MAX);
        self.ask_outside(BootRequest::ReadFormatted, DiskOp::ReadFile { path, bytes_max });
    }

    pub(super) fn formatted_read(&mut self, result: DiskResult) {
        let path = self.root.join(KAFKA_BOOTSTRAP);
        let records = match result {
            Ok(DiskDone::Bytes(bytes)) => formatted_carried_records(&bytes),
            Ok(other) => unreachable!("a read was answered by {other:?}"),
            Err(error) => return self.fail(format_args!("{path} cannot be read: {error}")),
        };
        let Some(records) = records else {
            return self.fail(format_args!(
                "{path} is damaged or of a later Kafka, and it may hold the first credentials: \
                 format the directory again, or delete the file to start without them"
            ));
        };
        self.formatted = records;
        self.booted();
    }

    /// The records that the first entry of a standalone broker's journal must have.
    pub fn formatted_records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.formatted.iter().cloned().map(MetadataRecord::Carried)
    }
}
