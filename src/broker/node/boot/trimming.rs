//! Makes room for this run's write-ahead logs on a full device, by cutting from the earlier logs
//! all bytes that no replay needs. A log with a free file yields room for a new log.
//!
//! A replay gives the same result before and after each cut. The cuts therefore need neither an
//! order nor a sync, and a failed one only frees less.

use std::sync::Arc;

use super::{Boot, BootOutput, BootRequest};
use crate::io::{DiskDone, DiskOp, DiskResult, FileName, OpenMode};
use crate::metadata::Image;
use crate::store::Sources;

#[derive(Debug, Default)]
pub(super) struct Trimming {
    /// Files and their new lengths. The last one is being cut.
    pub(super) files: Vec<(FileName, u64)>,
    /// State with which startup resumes.
    rest: Option<(Arc<Image>, Sources)>,
}

impl Boot {
    /// Call once all checks have passed.
    pub(super) fn trim_logs(&mut self, image: Arc<Image>, sources: Sources) {
        self.trimming.rest = Some((image, sources));
        self.trim_next();
    }

    fn trim_next(&mut self) {
        if let Some((path, _)) = self.trimming.files.last() {
            let open = DiskOp::Open { path: path.clone(), mode: OpenMode::Buffered, create: false };
            return self.ask_outside(BootRequest::Trim, open);
        }
        let (image, sources) = self.trimming.rest.take().expect("trimming has begun");
        self.outputs.push_back(BootOutput::Surveyed { image, sources: Box::new(sources) });
    }

    pub(super) fn trim_answered(&mut self, result: DiskResult) {
        let &(_, len) = self.trimming.files.last().expect("it was asked for");
        if let Ok(DiskDone::Opened { file, .. }) = result {
            return self.ask_outside(BootRequest::Trim, DiskOp::SetLength { file, len });
        }
        self.trimming.files.pop();
        self.trim_next();
    }
}
