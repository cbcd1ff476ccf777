//! One round: its calls and questions in flight, and its findings.

use core::fmt::Display;
use core::mem::take;
use std::collections::{BTreeMap, BTreeSet};

use crate::controller::MirrorChange;
use crate::coordinator::group;
use crate::protocol::{Call, CallResult, ErrorCode, Response};
use crate::types::{Address, Instant, Offset, TopicPartition};

const NOTES_MAX: usize = 32;
const NOTE_CHARACTERS_MAX: usize = 600;

/// An output with a token gets exactly one [`SyncAnswer`].
#[derive(Debug)]
pub enum SyncOutput {
    Call {
        to: Address,
        call: Call,
        token: u32,
    },
    /// Find the high watermark of a partition of this cluster.
    AskEnd {
        id: TopicPartition,
        token: u32,
    },
    AskGroups {
        id: TopicPartition,
        request: Box<group::Request>,
        token: u32,
    },
    Change(MirrorChange),
    CreateOffsetsTopic,
    Problem(String),
}

#[derive(Debug)]
pub enum SyncAnswer<'a> {
    Source(CallResult<'a>),
    End(Result<Offset, ErrorCode>),
    Groups(Box<group::Response>),
}

/// Sentences for the operator, of bounded number and length.
#[derive(Debug, Default)]
struct RoundNotes {
    lines: BTreeSet<String>,
    further: usize,
}

impl RoundNotes {
    fn add(&mut self, note: &dyn Display) {
        match self.lines.len() < NOTES_MAX {
            true => {
                _ = self.lines.insert(note.to_string().chars().take(NOTE_CHARACTERS_MAX).collect())
            }
            false => self.further += 1,
        }
    }

    fn into_lines(self) -> Vec<String> {
        let further = (self.further > 0).then(|| format!("{} more are not listed", self.further));
        self.lines.into_iter().chain(further).collect()
    }
}

#[derive(Debug)]
pub struct SyncRound<W> {
    pub(in crate::mirror) began: Instant,
    /// At the end of the round, the copy has all that the source had at this time.
    pub(super) copied_until: Option<Instant>,
    pub(super) has_failed: bool,
    skipped: RoundNotes,
    problems: RoundNotes,
    waits: BTreeMap<u32, W>,
    last_token: u32,
    outputs: Vec<SyncOutput>,
}

impl<W> Default for SyncRound<W> {
    fn default() -> Self {
        let (began, copied_until, has_failed, skipped, problems) = Default::default();
        let (waits, last_token, outputs) = Default::default();
        Self { began, copied_until, has_failed, skipped, problems, waits, last_token, outputs }
    }
}

impl<W> SyncRound<W> {
    pub(super) fn begin(&mut self, now: Instant) {
        let last_token = self.last_token;
        *self = Self { began: now, copied_until: Some(now), last_token, ..Self::default() };
    }

    pub(super) fn abandon(&mut self) {
        self.waits.clear();
    }

    pub(super) fn take_wait(&mut self, token: u32) -> Option<W> {
        self.waits.remove(&token)
    }

    pub(super) fn take_outputs(&mut self) -> Vec<SyncOutput> {
        take(&mut self.outputs)
    }

    /// The notes about skipped items, and the problems.
    pub(super) fn take_notes(&mut self) -> (Vec<String>, Vec<String>) {
        (take(&mut self.skipped).into_lines(), take(&mut self.problems).into_lines())
    }

    pub fn in_flight(&self) -> usize {
        self.waits.len()
    }

    pub fn push(&mut self, output: SyncOutput) {
        self.outputs.push(output);
    }

    pub fn ask(&mut self, wait: W, output: impl FnOnce(u32) -> SyncOutput) {
        self.last_token = self.last_token.wrapping_add(1);
        self.waits.insert(self.last_token, wait);
        self.push(output(self.last_token));
    }

    pub fn call(&mut self, to: &Address, call: Call, wait: W) {
        self.ask(wait, |token| SyncOutput::Call { to: to.clone(), call, token });
    }

    /// Names an item that is left out on purpose. The round can still be complete.
    pub fn skip(&mut self, note: impl Display) {
        self.skipped.add(&note);
    }

    /// Records that an item's copy is current only as of `known`. An early retry would not help.
    pub fn hold_back(&mut self, known: Option<Instant>, reason: impl Display) {
        self.copied_until = self.copied_until.min(known);
        self.problems.add(&reason);
    }

    /// Marks the round as incomplete. It goes on with its other items.
    pub fn fail(&mut self, problem: impl Display) {
        self.fail_silently();
        self.problems.add(&problem);
    }

    pub fn fail_silently(&mut self) {
        (self.copied_until, self.has_failed) = (None, true);
    }

    /// Fails the round unless the call has a valid response. The host reports failed calls.
    pub fn decoded<'a, M: Response<'a>>(&mut self, result: CallResult<'a>) -> Option<M> {
        let decoded = result.map_err(|_| self.fail_silently()).ok()?.decode();
        decoded
            .map_err(|it| self.fail(format_args!("the source's {} is malformed: {it}", M::NAME)))
            .ok()
    }
}
