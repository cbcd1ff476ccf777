//! A client that sends one request at a time, with pauses, until the run winds down.

use core::fmt::Debug;
use core::ops::Range;

use super::scripted::{ResponseFrame, Round};
use super::{Stream, View, Wants};

pub(crate) trait Chore: Debug {
    /// Sends exactly one request.
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round);

    /// Handles the response. Fails if no correct broker could have sent that response.
    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String>;

    /// The pause after a response.
    fn rest_nanos(&self) -> Range<u64>;

    fn disconnected(&mut self) {}
}

#[derive(Debug)]
pub(crate) struct PeriodicClient {
    chore: Box<dyn Chore>,
    /// `None` without a connection.
    round: Option<Round>,
    sent: u64,
}

impl PeriodicClient {
    pub(crate) fn new(chore: impl Chore + 'static) -> Box<Self> {
        Box::new(Self { chore: Box::new(chore), round: None, sent: 0 })
    }

    pub(super) fn is_done(&self) -> bool {
        self.round.as_ref().is_none_or(|round| round.pending.is_empty())
    }

    pub(super) fn connected(&mut self, view: &View<'_>) -> Wants {
        self.round = Some(Round { stream: Stream::new(view.now), ..Round::default() });
        Wants { wake_after: Some(1_000_000), ..Wants::default() }
    }

    pub(super) fn disconnected(&mut self) {
        self.round = None;
        self.chore.disconnected();
    }

    pub(super) fn received(&mut self, view: &mut View<'_>, bytes: &[u8]) -> Wants {
        let Some(round) = &mut self.round else { return Wants::default() };
        let result = round.receive(self.sent, view.now, bytes, |it| self.chore.answered(view, it));
        result.unwrap_or_else(|violation| view.model.violated(violation));
        let Range { start, end } = self.chore.rest_nanos();
        Wants { wake_after: Some(start + view.prng.below(end - start)), ..Wants::default() }
    }

    pub(super) fn woken(&mut self, view: &mut View<'_>) -> Wants {
        let Some(round) = &mut self.round else { return Wants::default() };
        if !round.pending.is_empty() {
            round.wants.disconnect = round.stream.is_silent(view.now);
        } else if !view.winding_down {
            self.sent = view.now;
            self.chore.ask(view, round);
        }
        Wants { wake_after: Some(20_000_000), ..std::mem::take(&mut round.wants) }
    }
}
