//! The bucket of a simulated cluster. Until the run winds down it is slow, refuses requests, loses
//! responses, applies requests long after they have timed out, and is away for seconds.

use super::layout::node_index;
use super::{ClusterEvent, ClusterWorld, MILLISECOND, ShardPlace};
use crate::bucket::{CopiedFiles, SimBucket};
use crate::check::{partitions_in, stranger, tiered, uploading};
use crate::io::{DiskDone, DiskOp, FileName};
use crate::metadata::Image;
use crate::prng::Prng;
use crate::shard::Input;
use crate::tier::{BucketDone, BucketError, BucketOp, BucketResult, ClusterKeys};

/// How long after its timeout a request may take effect.
const LATE_NANOS_MAX: u64 = 600 * MILLISECOND;
const RENEWED_WITHIN_NANOS: u64 = 200 * MILLISECOND;

pub(super) fn settings(seed: u64) -> Vec<String> {
    let mut prng = Prng::new(seed ^ 0x71e3);
    vec![
        "remote.log.storage.system.enable=true".to_owned(),
        "remote.log.storage.url=file:///bucket".to_owned(),
        "remote.log.manager.task.interval.ms=100".to_owned(),
        "remote.fetch.max.wait.ms=100".to_owned(),
        "remote.list.offsets.request.timeout.ms=800".to_owned(),
        format!("remote.log.reader.max.pending.tasks={}", 1 << prng.below(5)),
        format!("remote.log.upload.interval.max.ms={}", 200 << prng.below(6)),
        format!("log.local.retention.bytes={}", prng.below(3) * 8000),
    ]
}

#[derive(Debug)]
pub(super) enum BucketEvent {
    /// A request takes effect. Its sender gets the result, unless the response is lost.
    Apply(Option<(ShardPlace, u64)>, Box<BucketOp>, CopiedFiles),
    Respond(ShardPlace, u64, Box<BucketResult>),
}

#[derive(Debug, Default)]
pub(super) struct FaultyBucket {
    pub(super) store: SimBucket,
    away_until: u64,
    /// How often this world has written the owner's object, and when it last did.
    pub(super) renewals: u64,
    pub(super) renewed_at: u64,
    /// How often this world has read the owner's object of the prefix that is in use.
    pub(super) owner_reads: u64,
}

/// The cluster's folder, if the request reads or writes the object `name` in it.
fn folder_of<'a>(op: &'a BucketOp, name: &str) -> Option<&'a str> {
    let (BucketOp::Get { key } | BucketOp::Put { key, .. }) = op else { return None };
    key.strip_suffix(name)
}

impl ClusterWorld<'_> {
    pub(super) fn ask_bucket(&mut self, place: ShardPlace, token: u64, op: Box<BucketOp>) {
        let files = self.copy_files(place.node, &op);
        let is_faulty = !self.winding_down;
        // These requests never pause. If they began outages, the bucket would rarely be up.
        let is_poll = ["/restored", "/owner"].iter().any(|name| folder_of(&op, name).is_some());
        if is_faulty && !is_poll && self.prng.below(300) == 0 {
            self.bucket.away_until = self.now + self.prng.below(3000 * MILLISECOND);
        }
        let dice = if is_faulty { self.prng.below(100) } else { u64::MAX };
        let nanos_max = if dice % 16 == 0 { 300 * MILLISECOND } else { 10 * MILLISECOND };
        let apply = |sender| ClusterEvent::Bucket(BucketEvent::Apply(sender, op, files));
        match dice {
            _ if self.now < self.bucket.away_until => {}
            0..4 => {}
            4..7 => self.within(MILLISECOND, apply(None)),
            7..10 => self.within(LATE_NANOS_MAX, apply(None)),
            _ => return self.within(nanos_max, apply(Some((place, token)))),
        }
        // A client's retry after a lost response meets its own write.
        let error =
            if dice == 4 { BucketError::Conflict } else { BucketError::Failed("a fault".into()) };
        self.within(
            nanos_max,
            ClusterEvent::Bucket(BucketEvent::Respond(place, token, Box::new(Err(error)))),
        );
    }

    /// Call only when all replicas have caught up.
    pub(super) fn check_uploading(&self, image: &Image) -> Result<(), String> {
        for (id, state) in partitions_in(image) {
            let leader = node_index(state.leader).and_then(|it| self.nodes[it].replica(id));
            let keys = ClusterKeys(image.cluster_id.digest());
            uploading::check_leader(&self.bucket.store, keys, leader.expect("it has caught up"))
                .map_err(|what| format!("{} {what}", self.name_of(id)))?;
        }
        match self.layout.is_tiered && self.now > self.bucket.renewed_at + RENEWED_WITHIN_NANOS {
            true => Err("no broker renews the owner's object".to_owned()),
            false => Ok(()),
        }
    }

    fn copy_files(&mut self, node: usize, op: &BucketOp) -> CopiedFiles {
        let BucketOp::Upload(order) = op else { return CopiedFiles::default() };
        let mut read = |path: &FileName| match self.nodes[node]
            .disks
            .attempt(DiskOp::ReadFile { path: path.clone(), bytes_max: u64::MAX })
        {
            Some(DiskDone::Bytes(bytes)) => Some(bytes),
            _ => None,
        };
        CopiedFiles {
            log: read(&order.log_file).unwrap_or_default(),
            snapshot: read(&order.snapshot_file),
        }
    }

    pub(super) fn bucket_event(&mut self, event: BucketEvent) {
        let (sender, op, files) = match event {
            BucketEvent::Apply(sender, op, files) => (sender, *op, files),
            BucketEvent::Respond(place, token, result) => {
                return self.give(place, Input::Bucket { token, result });
            }
        };
        let may_break_manifest = matches!(op, BucketOp::Put { .. } | BucketOp::Delete { .. })
            || matches!(&op, BucketOp::Manifest(it) if it.is_change());
        let is_of_owner = folder_of(&op, "/owner").is_some_and(|folder| {
            self.bucket.store.objects.borrow().keys().next().is_none_or(|it| it.starts_with(folder))
        });
        let is_judged = self.as_stranger.is_some() && !matches!(op, BucketOp::Get { .. });
        let before = is_judged.then(|| stranger::versions(&self.bucket.store));
        let result = self.bucket.store.apply(op, files);
        if let Some(before) = before {
            self.model.judge("stranger", stranger::check_unchanged(&self.bucket.store, &before));
        }
        match result {
            Ok(BucketDone::Written(_)) if is_of_owner => {
                (self.bucket.renewals, self.bucket.renewed_at) =
                    (self.bucket.renewals + 1, self.now);
            }
            Ok(_) => self.bucket.owner_reads += u64::from(is_of_owner),
            Err(_) => {}
        }
        self.report.cluster.uploads += u64::from(matches!(result, Ok(BucketDone::Uploaded(_))));
        self.report.cluster.remote_reads += u64::from(matches!(result, Ok(BucketDone::Parts(_))));
        if let Some(image) = self.model.image().filter(|_| may_break_manifest) {
            self.model.judge("tiered", tiered::check_named(&self.bucket.store, &image));
        }
        if let Some((place, token)) = sender {
            let respond = BucketEvent::Respond(place, token, Box::new(result));
            self.within(5 * MILLISECOND, ClusterEvent::Bucket(respond));
        }
    }
}
