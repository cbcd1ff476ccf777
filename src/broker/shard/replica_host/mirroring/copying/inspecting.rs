//! Reads the batches of copies, from memory, a disk or the bucket.

use std::collections::VecDeque;
use std::sync::Arc;

use slab::Slab;

use super::super::MIRROR_DISK;
use super::MirrorContext;
use crate::io::{DiskDone, DiskOp, DiskQueue, DiskResult};
use crate::log::Part;
use crate::mirror::copy::{BatchComparison, Inspection, SourceBatches};
use crate::partitions::{Answer, Ask, Job};
use crate::record::{BatchHeader, HEADER_BYTES};
use crate::store::Owner;
use crate::types::{Offset, TopicPartition};

/// Limits on the inspections in flight, and on those that one turn begins.
const RUNNING_MAX: usize = 16;
const BEGUN_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct InspectionOrder {
    pub(super) mirror: Arc<str>,
    pub(super) token: u64,
    pub(super) id: TopicPartition,
    pub(super) offset: Offset,
    /// Without the source's batches, only the header is read.
    pub(super) theirs: Option<SourceBatches>,
}

#[derive(Debug)]
struct RunningInspection {
    order: InspectionOrder,
    parts: VecDeque<Part>,
    bytes: Vec<u8>,
}

impl RunningInspection {
    /// The bytes that are wanted of the next part.
    fn wanted(&self) -> Option<usize> {
        let most = if self.order.theirs.is_some() { usize::MAX } else { HEADER_BYTES };
        let missing = Some(most - self.bytes.len()).filter(|it| *it > 0)?;
        Some(missing.min(self.parts.front()?.len() as usize))
    }
}

#[derive(Debug, Default)]
pub(super) struct Inspector {
    queued: VecDeque<InspectionOrder>,
    running: Slab<RunningInspection>,
    /// The key of the only comparison in flight. It holds two decompressed batches.
    comparing: Option<usize>,
    results: VecDeque<(InspectionOrder, Inspection)>,
}

impl Inspector {
    pub(super) fn queue(&mut self, order: InspectionOrder) {
        self.queued.push_back(order);
    }

    pub(super) fn next_result(&mut self) -> Option<(InspectionOrder, Inspection)> {
        self.results.pop_front()
    }

    fn may_begin(&self) -> bool {
        self.queued.front().is_some_and(|it| it.theirs.is_none() || self.comparing.is_none())
            && self.running.len() < RUNNING_MAX
    }

    pub(super) fn has_work(&self) -> bool {
        self.may_begin() || !self.results.is_empty()
    }

    pub(super) fn begin_reads(&mut self, ctx: &mut MirrorContext<'_>) {
        while self.may_begin() && self.results.len() < BEGUN_MAX {
            let order = self.queued.pop_front().expect("it may begin");
            let bytes_max = order.theirs.as_ref().map_or(1, SourceBatches::local_bytes_max);
            let ask = Ask::own_read(order.offset, bytes_max as u64, true, false);
            let (id, compares) = (order.id, order.theirs.is_some());
            let key = self.running.insert(RunningInspection {
                order,
                parts: VecDeque::new(),
                bytes: Vec::new(),
            });
            self.comparing = self.comparing.or(compares.then_some(key));
            let reply = ctx.reply(key as u64);
            if let Some(answer) = ctx.service.at(ctx.now, ctx.view).ask(id, ask, reply) {
                self.found(ctx, key, answer);
            }
        }
    }

    pub(super) fn found(&mut self, ctx: &mut MirrorContext<'_>, key: usize, answer: Answer) {
        match answer {
            Answer::Read(Ok(read)) if !read.parts.is_empty() => {
                self.running[key].parts.extend(read.parts);
                self.gather(ctx, key);
            }
            _ => self.fail(key),
        }
    }

    pub(super) fn file_read(
        &mut self,
        ctx: &mut MirrorContext<'_>,
        key: usize,
        result: DiskResult,
    ) {
        let running = &mut self.running[key];
        match result {
            Ok(DiskDone::Read(bytes)) if Some(bytes.len()) == running.wanted() => {
                running.bytes.extend_from_slice(&bytes);
                running.parts.pop_front();
                self.gather(ctx, key);
            }
            _ => self.fail(key),
        }
    }

    pub(super) fn compared(&mut self, key: usize, comparison: BatchComparison) {
        self.end(key, Inspection::Compared(comparison));
    }

    fn gather(&mut self, ctx: &mut MirrorContext<'_>, key: usize) {
        let running = &mut self.running[key];
        while let Some(len) = running.wanted() {
            match &running.parts[0] {
                Part::Memory(range) => running.bytes.extend_from_slice(&range[..len]),
                Part::File { file, position, .. } => {
                    let op = DiskOp::Read { file: file.clone(), position: *position, len };
                    let owner = Owner::Outside(MIRROR_DISK).encode();
                    return DiskQueue::new(owner, &mut ctx.effects.disk_requests)
                        .push(key as u32, op);
                }
            }
            running.parts.pop_front();
        }
        let ours = core::mem::take(&mut running.bytes);
        match running.order.theirs.take() {
            Some(theirs) => {
                let job =
                    Job::compare_batches(running.order.id, ctx.reply(key as u64), ours, theirs);
                ctx.service.outbound().jobs.push(job);
            }
            None => self.end(
                key,
                BatchHeader::decode(&ours).map_or(Inspection::Unreadable(None), Inspection::Header),
            ),
        }
    }

    fn fail(&mut self, key: usize) {
        let theirs = self.running[key].order.theirs.take();
        self.end(key, Inspection::Unreadable(theirs));
    }

    fn end(&mut self, key: usize, result: Inspection) {
        self.comparing.take_if(|it| *it == key);
        self.results.push_back((self.running.remove(key).order, result));
    }
}
