//! The bucket of a simulated cluster. Until the run winds down it is slow, refuses requests, loses
//! responses, applies requests long after they have timed out, and is away for seconds.

use super::{MILLISECOND, ShardPlace};
use crate::bucket::{CopiedFiles, SimBucket};
use crate::check::{stranger, tiered};
use crate::disks::Disks;
use crate::io::{DiskDone, DiskOp, FileName};
use crate::model::Model;
use crate::prng::Prng;
use crate::tier::{BucketDone, BucketError, BucketOp, BucketResult};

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
    renewed_at: u64,
    /// How often this world has read the owner's object of the prefix that is in use.
    pub(super) owner_reads: u64,
}

/// The cluster's folder, if the request reads or writes the object `name` in it.
fn folder_of<'a>(op: &'a BucketOp, name: &str) -> Option<&'a str> {
    let (BucketOp::Get { key } | BucketOp::Put { key, .. }) = op else { return None };
    key.strip_suffix(name)
}

fn copy_files(disks: &mut Disks, op: &BucketOp) -> CopiedFiles {
    let (log, snapshot) = match op {
        BucketOp::Upload(order) => (&order.log_file, Some(&order.snapshot_file)),
        BucketOp::Compare(order) => (&order.log_file, None),
        _ => return CopiedFiles::default(),
    };
    let mut read = |path: &FileName| match disks
        .attempt(DiskOp::ReadFile { path: path.clone(), bytes_max: u64::MAX })
    {
        Some(DiskDone::Bytes(bytes)) => Some(bytes),
        _ => None,
    };
    CopiedFiles { log: read(log).unwrap_or_default(), snapshot: snapshot.and_then(read) }
}

impl FaultyBucket {
    /// Decides a request's fate. Returns the resulting events, each with its delay.
    pub(super) fn ask(
        &mut self,
        now: u64,
        is_faulty: bool,
        prng: &mut Prng,
        disks: &mut Disks,
        (place, token): (ShardPlace, u64),
        op: Box<BucketOp>,
    ) -> Vec<(u64, BucketEvent)> {
        let files = copy_files(disks, &op);
        // These requests never pause. If they began outages, the bucket would rarely be up.
        let is_poll = ["/restored", "/owner"].iter().any(|name| folder_of(&op, name).is_some());
        if is_faulty && !is_poll && prng.below(300) == 0 {
            self.away_until = now + prng.below(3000 * MILLISECOND);
        }
        let dice = if is_faulty { prng.below(100) } else { u64::MAX };
        let nanos_max = if dice % 16 == 0 { 300 * MILLISECOND } else { 10 * MILLISECOND };
        let apply = |sender| BucketEvent::Apply(sender, op, files);
        let mut events = match dice {
            _ if dice < 4 || now < self.away_until => Vec::new(),
            4..7 => vec![(prng.below(MILLISECOND), apply(None))],
            7..10 => vec![(prng.below(LATE_NANOS_MAX), apply(None))],
            _ => return vec![(prng.below(nanos_max), apply(Some((place, token))))],
        };
        // A client's retry after a lost response meets its own write.
        let error =
            if dice == 4 { BucketError::Conflict } else { BucketError::Failed("a fault".into()) };
        let respond = BucketEvent::Respond(place, token, Box::new(Err(error)));
        events.push((prng.below(nanos_max), respond));
        events
    }

    /// Applies a request, and judges its effect on the objects.
    pub(super) fn apply(
        &mut self,
        now: u64,
        is_stranger: bool,
        model: &mut Model,
        op: BucketOp,
        files: CopiedFiles,
    ) -> BucketResult {
        let may_break_manifest = matches!(op, BucketOp::Put { .. } | BucketOp::Delete { .. })
            || matches!(&op, BucketOp::Manifest(it) if it.is_change());
        let is_of_owner = folder_of(&op, "/owner").is_some_and(|folder| {
            self.store.objects.borrow().keys().next().is_none_or(|it| it.starts_with(folder))
        });
        let is_judged = is_stranger && !matches!(op, BucketOp::Get { .. });
        let before = is_judged.then(|| stranger::versions(&self.store));
        let result = self.store.apply(op, files);
        if let Some(before) = before {
            model.judge("stranger", stranger::check_unchanged(&self.store, &before));
        }
        match result {
            Ok(BucketDone::Written(_)) if is_of_owner => {
                (self.renewals, self.renewed_at) = (self.renewals + 1, now);
            }
            Ok(_) => self.owner_reads += u64::from(is_of_owner),
            Err(_) => {}
        }
        if let Some(image) = model.image().filter(|_| may_break_manifest) {
            model.judge("tiered", tiered::check_named(&self.store, &image));
        }
        result
    }

    pub(super) fn is_renewed(&self, now: u64) -> bool {
        now <= self.renewed_at + RENEWED_WITHIN_NANOS
    }
}
