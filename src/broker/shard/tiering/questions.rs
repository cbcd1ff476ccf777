//! The questions of clients about tiered partitions: their waits for the manifest, their time limits,
//! and those that the manifest answers. Each question is answered exactly once.

use core::time::Duration;

use super::{Recipient, TieringHost};
use crate::log::BatchRuns;
use crate::partition::Partition;
use crate::partitions::{Answer, AskError, FoundRecord, TierAsk, TierBoundary};
use crate::store::{Destination, Reply};
use crate::tier::{Manifest, SegmentSeek};
use crate::types::{Instant, Offset, TopicPartition};

/// The delay of a failed read's answer. Consumers retry at once, and would keep the bucket busy.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The kind of answer that a question's sender expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AnswerKind {
    Records,
    Runs,
    Found,
    Deleted,
}

#[derive(Debug)]
pub(super) struct TierQuestion {
    pub(super) id: TopicPartition,
    /// `None` while the reader has it.
    pub(super) ask: Option<TierAsk>,
    pub(super) reply: Reply,
    kind: AnswerKind,
    asked_at: Instant,
    until: Instant,
    has_waited: bool,
    has_failed: bool,
    /// A search by time has found nothing in the uploaded segments before this offset.
    pub(super) searched: Offset,
    /// The local log start offset at the last evaluation.
    pub(super) local_start: Offset,
}

impl TierQuestion {
    fn refusal(&self, error: AskError) -> Answer {
        match self.kind {
            // The writer of dead letters would take a storage error for lasting damage.
            AnswerKind::Records if self.reply.to == Destination::DeadLetters => {
                Answer::Read(Err(AskError::NotHere))
            }
            AnswerKind::Records | AnswerKind::Runs => Answer::Read(Err(error)),
            AnswerKind::Found => Answer::Found(Err(error)),
            AnswerKind::Deleted => Answer::Deleted(Err(error)),
        }
    }
}

impl TieringHost<'_> {
    pub(super) fn asked(&mut self, id: TopicPartition, ask: TierAsk, reply: Reply) {
        let (fetch, lookup) = (self.settings.fetch_wait_max, self.settings.lookup_wait_max);
        let (kind, wait) = match ask {
            TierAsk::Read { .. } if reply.to == Destination::Request => {
                (AnswerKind::Records, fetch)
            }
            TierAsk::Read { .. } => (AnswerKind::Records, lookup),
            TierAsk::Runs(_) => (AnswerKind::Runs, fetch),
            // Monitoring does not wait for the manifest.
            TierAsk::At(_) => (AnswerKind::Found, Duration::ZERO),
            TierAsk::Find(_) | TierAsk::Boundary(_) => (AnswerKind::Found, lookup),
            TierAsk::Delete(_) => (AnswerKind::Deleted, lookup),
        };
        let (key, asked_at) = (self.tiering.next_number(), self.now.instant);
        let question = TierQuestion {
            id,
            ask: Some(ask),
            reply,
            kind,
            asked_at,
            until: asked_at.after(wait),
            has_waited: false,
            has_failed: false,
            searched: Offset::ZERO,
            local_start: Offset::ZERO,
        };
        self.tiering.questions_due.insert((question.until, key));
        self.tiering.questions.insert(key, question);
        self.evaluate(key);
    }

    /// Ends a question. Without an answer, the partition service sends one.
    pub(super) fn answer(&mut self, key: u64, answer: Option<Answer>) {
        let question = self.tiering.questions.remove(&key).expect("it is open");
        self.tiering.questions_due.remove(&(question.until, key));
        self.tiering.answers.extend(answer.map(|answer| (question.reply, answer)));
    }

    pub(super) fn refuse(&mut self, key: u64, error: AskError) {
        self.answer(key, Some(self.tiering.questions[&key].refusal(error)));
    }

    /// Refuses a question with a retriable error after a short delay.
    pub(super) fn fail(&mut self, key: u64) {
        let question = self.tiering.questions.get_mut(&key).expect("it is open");
        self.tiering.questions_due.remove(&(question.until, key));
        question.until = question.until.min(self.now.instant.after(FAILURE_DELAY));
        question.has_failed = true;
        self.tiering.questions_due.insert((question.until, key));
    }

    /// Answers a question whose time is up. A fetch gets no records: the download goes on, and the
    /// next fetch finds them in the cache.
    pub(super) fn give_up(&mut self, key: u64) {
        let TierQuestion { id, kind, reply, has_failed, .. } = self.tiering.questions[&key];
        self.tiering.read_queue.expire(key);
        if let Some(hosted) = self.tiering.leaders.get_mut(&id) {
            hosted.parked.retain(|parked| *parked != key);
        }
        let answer = match (self.served_slot(id).filter(|_| !has_failed), kind) {
            (Some(slot), AnswerKind::Records) if reply.to == Destination::Request => {
                self.service.at(self.now, self.view).nothing_read(slot)
            }
            (Some(_), AnswerKind::Runs) => Answer::Runs(Box::<BatchRuns>::default()),
            _ => self.tiering.questions[&key].refusal(AskError::Storage),
        };
        self.answer(key, Some(answer));
        self.run_reader();
    }

    /// The slot of a partition that is still tiered, and whose clients this shard serves.
    pub(super) fn served_slot(&self, id: TopicPartition) -> Option<u32> {
        let store = self.service.store();
        let is_served =
            |slot: &u32| store.leads(*slot) && store.partition(*slot).settings.tiering.is_on();
        self.hosted_slot(id).filter(is_served)
    }

    /// Takes a question's next step. It may have been answered meanwhile.
    pub(super) fn evaluate(&mut self, key: u64) {
        let Some(id) = self.tiering.questions.get(&key).map(|it| it.id) else { return };
        let Some(slot) = self.served_slot(id) else { return self.refuse(key, AskError::NotHere) };
        let (partition, tiering) = (self.service.partition(slot), &mut *self.tiering);
        let machine = &mut tiering.leaders.get_mut(&id).expect("it is served").machine;
        let question = tiering.questions.get_mut(&key).expect("it is open");
        question.local_start = partition.log.start_offset();
        // A manifest that ends before the local log may be out of date.
        let manifest = machine.manifest().filter(|it| it.end >= question.local_start);
        let found = match (question.ask.as_ref().expect("it is not being read"), manifest) {
            (&TierAsk::Delete(offset), _) => {
                if machine.claimed_manifest().is_none_or(|it| it.start < offset) {
                    machine.delete_before(offset);
                    return self.park(key);
                }
                return self.ask_log(Recipient::Question(key), |partitions, reply| {
                    partitions.delete_locally(slot, Some(offset), reply)
                });
            }
            (&TierAsk::Find(target), _) if partition.log_start() == question.local_start => {
                return self.search_locally(key, slot, target);
            }
            (_, None) => return self.park(key),
            (&TierAsk::Boundary(boundary), Some(it)) => find_boundary(partition, it, boundary),
            (&TierAsk::At(offset), Some(manifest)) => {
                let found = match tiering.pages.find(id, manifest, SegmentSeek::after(offset)) {
                    Ok(found) => found,
                    Err(lookup) => {
                        // Without this wait, a consumer far behind would show no lag in time.
                        tiering.questions_due.remove(&(question.until, key));
                        question.until = question.asked_at.after(self.settings.fetch_wait_max);
                        tiering.questions_due.insert((question.until, key));
                        return self.await_pages(key, lookup);
                    }
                };
                found.map(|segment| FoundRecord {
                    timestamp: segment.first_timestamp.known().unwrap_or(segment.uploaded_at),
                    ..FoundRecord::at(offset, None)
                })
            }
            (TierAsk::Read { .. } | TierAsk::Runs(_) | TierAsk::Find(_), Some(_)) => {
                return self.read(key, slot);
            }
        };
        self.answer(key, Some(Answer::Found(Ok(found))));
    }

    /// Lets a question wait for a change of the manifest.
    fn park(&mut self, key: u64) {
        let question = self.tiering.questions.get_mut(&key).expect("it is open");
        let (id, asked_at, has_waited) = (question.id, question.asked_at, &mut question.has_waited);
        let hosted = self.tiering.leaders.get_mut(&id).expect("it is served");
        if hosted.machine.has_failed_since(asked_at) || hosted.machine.is_fenced() {
            return self.fail(key);
        }
        hosted.parked.push(key);
        // Only once, or a leader without a session would never rest.
        if !core::mem::replace(has_waited, true) {
            self.hurry_leader(id);
        }
    }

    pub(super) fn locally_answered(&mut self, key: u64, answer: Answer) {
        let Some(id) = self.tiering.questions.get(&key).map(|it| it.id) else { return };
        let Some(slot) = self.served_slot(id) else { return self.refuse(key, AskError::NotHere) };
        let answer = match (answer, &self.tiering.questions[&key].ask) {
            // The manifest already had this start. In a new epoch, the leader may not have read it again.
            (Answer::Deleted(Ok(_)), &Some(TierAsk::Delete(offset))) => {
                Answer::Deleted(Ok(self.service.partition(slot).log_start().max(offset)))
            }
            (Answer::Found(Ok(found)), _) => return self.locally_found(key, slot, found),
            (other, _) => other,
        };
        self.answer(key, Some(answer));
    }
}

fn find_boundary(
    partition: &Partition,
    manifest: &Manifest,
    boundary: TierBoundary,
) -> Option<FoundRecord> {
    let offset = match boundary {
        TierBoundary::LogStart => partition.log_start(),
        TierBoundary::LocalLogStart => partition.log.start_offset(),
        TierBoundary::LastUploaded => manifest.segments.last()?.end_offset.plus(-1),
        TierBoundary::FirstPendingUpload => manifest.end,
    };
    let epoch = partition.epochs.epoch_at(offset).or_else(|| manifest.epochs.epoch_at(offset));
    Some(FoundRecord::at(offset, epoch))
}
