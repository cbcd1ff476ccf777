//! Finds the end of a partition's uploaded records and the producers there, so that an empty log can
//! begin at that offset.

use super::pages::ManifestTask;
use super::{
    BucketDone, BucketOp, BucketResult, Manifest, ManifestDone, PartitionKeys, RemoteSegment,
    SegmentMeta,
};
use crate::partition::{Marker, Producers};
use crate::types::{LeaderEpoch, Now, Offset};

#[derive(Debug)]
pub struct UploadedEnd {
    pub offset: Offset,
    /// `None` if the bucket does not have them.
    pub producers: Option<Producers>,
    /// The markers that ended the open transactions of `producers`.
    pub markers: Vec<Marker>,
    /// The epoch of the last leader that has compared its log with the manifest.
    pub leader_epoch: LeaderEpoch,
}

#[derive(Debug)]
pub enum EndStep {
    Ask(BucketOp),
    /// `None` if the partition has no manifest. The error is a problem for the log.
    Done(Result<Option<UploadedEnd>, String>),
}

/// A lookup in progress. It makes one request at a time.
#[derive(Debug)]
pub struct EndLookup {
    keys: PartitionKeys,
    /// As in [`TierFacts`](super::TierFacts).
    incarnation: u64,
    activation: u64,
    /// Known once the manifest is read: its last segment and its leader epoch.
    last: Option<(RemoteSegment, LeaderEpoch)>,
}

impl EndLookup {
    pub fn begin(keys: PartitionKeys, incarnation: u64, activation: u64) -> (Self, BucketOp) {
        let op = ManifestTask::ReadRoot(1).on(&keys);
        (Self { keys, incarnation, activation, last: None }, op)
    }

    pub fn completed(&mut self, result: BucketResult, now: Now) -> EndStep {
        let Some((segment, leader_epoch)) = self.last else { return self.manifest_read(result) };
        let [_, key] = self.keys.segment(segment.name);
        if let Err(error) = &result {
            return EndStep::Done(Err(error.to_string()));
        }
        // The snapshot of a segment that was cut belongs to a later offset. A leader does without
        // the producers of a damaged object, rather than give up all uploaded records.
        let meta = SegmentMeta::of_result(result, &key, &segment).ok();
        let meta = meta.filter(|meta| meta.end_offset == segment.end_offset);
        let producers =
            meta.as_ref().and_then(|it| Producers::from_snapshot(&it.producer_snapshot, now));
        let open = producers.iter().flat_map(Producers::open_transactions);
        let markers = open.filter_map(|it| Some(meta.as_ref()?.marker(it))).collect();
        EndStep::Done(Ok(Some(UploadedEnd {
            offset: segment.end_offset,
            producers,
            markers,
            leader_epoch,
        })))
    }

    fn manifest_read(&mut self, result: BucketResult) -> EndStep {
        let done = match result {
            Ok(BucketDone::Manifest(done)) => *done,
            Ok(other) => unreachable!("{other:?} is not a manifest"),
            Err(error) => return EndStep::Done(Err(error.to_string())),
        };
        let ManifestDone::Read(Some((root, _))) = done else { return EndStep::Done(Ok(None)) };
        if root.has_ended(self.incarnation, self.activation) {
            return EndStep::Done(Ok(None));
        }
        let Manifest { segments, end, leader_epoch, is_closed, .. } = root;
        let Some(last) = segments.last().filter(|last| last.end_offset == end) else {
            let end =
                UploadedEnd { offset: end, producers: None, markers: Vec::new(), leader_epoch };
            return EndStep::Done(Ok((!is_closed).then_some(end)));
        };
        self.last = Some((*last, leader_epoch));
        let [_, key] = self.keys.segment(last.name);
        EndStep::Ask(BucketOp::Get { key })
    }
}
