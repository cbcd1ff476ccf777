//! Holds final refusals back until this coordinator has proved that it still leads.
//!
//! A deposed coordinator lacks the epochs and partitions that its successor has granted, so it would
//! refuse a correct producer with a fatal error. The proof is a record that is appended after the
//! refusal and commits, which no record of a deposed leader does.

use std::collections::VecDeque;

use super::TransactionError::{self, Fenced, InvalidState, NotAdded, UnknownProducer};
use super::entry::COMMIT_WAIT;
use super::{TransactionEffect, TransactionMetadata, TransactionResponse};
use crate::coordinator::{AppendId, ReplyId};
use crate::metadata::{Image, TRANSACTIONS_TOPIC};
use crate::planted::{Bug, planted};
use crate::types::Instant;

/// At most one proof is in flight, so one id suffices.
pub(super) const PROOF: AppendId = AppendId(u64::MAX);

#[derive(Debug)]
struct HeldRefusal {
    reply: ReplyId,
    error: TransactionError,
    until: Instant,
    /// Whether the proof in flight was appended after this refusal.
    is_covered: bool,
}

#[derive(Debug, Default)]
pub(super) struct HeldRefusals {
    held: VecDeque<HeldRefusal>,
    is_proving: bool,
}

/// A single replica has no successor: a new replica has to fetch from it first.
fn may_be_deposed(image: &Image) -> bool {
    let topic = image.topic_named(TRANSACTIONS_TOPIC).filter(|_| !planted(Bug::RefuseWhileDeposed));
    topic.is_some_and(|topic| topic.partitions.iter().any(|it| it.replicas.len() > 1))
}

impl HeldRefusals {
    /// Takes the refusals that depend on the coordinator's state out of `out[from..]`.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        image: &Image,
        out: &mut Vec<TransactionEffect>,
        from: usize,
    ) {
        let taken = out.extract_if(from.., |effect| match *effect {
            TransactionEffect::Respond { reply, response: TransactionResponse::Refused(error) }
                if matches!(error, Fenced | InvalidState | NotAdded | UnknownProducer)
                    && may_be_deposed(image) =>
            {
                let until = now.after(COMMIT_WAIT);
                self.held.push_back(HeldRefusal { reply, error, until, is_covered: false });
                true
            }
            _ => false,
        });
        taken.for_each(drop);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.held.front().map(|it| if self.is_proving { it.until } else { Instant::new(0) })
    }

    pub(super) fn tick(&mut self, now: Instant, out: &mut Vec<TransactionEffect>) {
        while let Some(late) = self.held.pop_front_if(|it| it.until <= now) {
            out.push(TransactionEffect::refusal(late.reply, TransactionError::Unavailable));
        }
        if !self.is_proving && !self.held.is_empty() {
            self.is_proving = true;
            self.held.iter_mut().for_each(|it| it.is_covered = true);
            // No producer can have the empty id, so its tombstone changes nothing, in Kafka either.
            let record = TransactionMetadata::dead().record("", 0);
            out.push(TransactionEffect::Append { id: PROOF, record, is_decision: false });
        }
    }

    /// Ends the proof. If it has failed, its retriable error replaces the refusals.
    pub(super) fn proved(
        &mut self,
        result: Result<(), TransactionError>,
        out: &mut Vec<TransactionEffect>,
    ) {
        self.is_proving = false;
        while let Some(it) = self.held.pop_front_if(|it| it.is_covered) {
            out.push(TransactionEffect::refusal(it.reply, result.err().unwrap_or(it.error)));
        }
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = ReplyId> {
        self.held.iter().map(|it| it.reply)
    }
}
