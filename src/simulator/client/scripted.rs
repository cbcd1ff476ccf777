//! A client that works in rounds: it sends some requests, and waits for all their responses. A lost
//! connection ends the round, and the script decides what to send again.

use core::fmt::Debug;
use std::collections::VecDeque;

use super::{Stream, View, Visit, Wants, response};
use crate::protocol::{Request, Response};
use crate::security::Entrance;
use crate::types::NodeId;

/// How often a waiting client checks whether its connection is silent.
const CHECK_NANOS: u64 = 500_000_000;

pub(crate) trait Script: Debug {
    /// Sends the requests of a new round. The next round starts only after all their responses have
    /// arrived, or the connection is lost.
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round);

    /// Handles a response. Fails if no correct broker could have sent that response.
    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String>;

    /// Called when the connection is lost.
    fn disconnected(&mut self, _view: &mut View<'_>) {}

    /// The broker for the current round, if the script chooses it. Otherwise a cluster routes each
    /// request by its content.
    fn addressee(&self) -> Option<NodeId> {
        None
    }

    fn is_done(&self) -> bool;

    /// Whether the client may still write to a partition.
    fn may_write(&self) -> bool {
        !self.is_done()
    }

    /// The listener and the certificate's user of a client that sends all requests to one node.
    fn credentials(&self) -> Option<(Entrance, &'static str)> {
        None
    }

    /// Tells such a client about its new connection, before the first round.
    fn arrived(&mut self, _visit: Visit) {}
}

/// A round: requests that a scripted client sends together, and whose responses it awaits before it
/// sends more.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub(super) stream: Stream,
    pub(super) wants: Wants,
    /// For each pending request: its index in the round, its API version and its correlation id.
    pub(super) pending: VecDeque<(usize, i16, i32)>,
    /// Minimum time from the start of this round to the start of the next.
    pub(super) rest_nanos: u64,
}

impl Round {
    pub(super) fn send<'a>(&mut self, version: i16, request: &impl Request<'a>) {
        let correlation = self.stream.send(&mut self.wants, version, request);
        self.pending.push_back((self.pending.len(), version, correlation));
    }

    /// Closes the connection. The round must have no request.
    pub(super) fn hang_up(&mut self) {
        self.wants.disconnect = true;
    }

    /// Returns the bytes of the single request that `write` sends, so that [`Round::send_recorded`]
    /// can send it later.
    pub(super) fn record(write: impl FnOnce(&mut Self)) -> Vec<u8> {
        let mut round = Self::default();
        write(&mut round);
        round.wants.bytes
    }

    /// Sends a request whose response will not be decoded.
    pub(super) fn send_recorded(&mut self, bytes: &[u8]) {
        self.wants.bytes.extend_from_slice(bytes);
        self.pending.push_back((self.pending.len(), 0, 0));
    }

    /// Passes each complete response to `answered`, up to the first violation.
    pub(super) fn receive(
        &mut self,
        sent: u64,
        now: u64,
        bytes: &[u8],
        mut answered: impl FnMut(&ResponseFrame<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        self.stream.receive(now, bytes);
        while let Some(bytes) = &self.stream.frame() {
            let (place, version, correlation) =
                self.pending.pop_front().ok_or("a response to no request")?;
            answered(&ResponseFrame { place, sent, version, correlation, bytes })?;
        }
        Ok(())
    }
}

pub(crate) struct ResponseFrame<'a> {
    /// The index of this response's request among the requests that were sent together.
    pub(super) place: usize,
    /// When the request was sent.
    pub(super) sent: u64,
    version: i16,
    correlation: i32,
    bytes: &'a [u8],
}

impl<'a> ResponseFrame<'a> {
    pub(super) fn decode<M: Response<'a>>(&self) -> Result<M, String> {
        response(self.bytes, self.version, self.correlation)
    }
}

#[derive(Debug)]
pub(crate) struct ScriptedClient {
    pub(super) script: Box<dyn Script>,
    round: Box<Round>,
    began: u64,
}

impl ScriptedClient {
    pub(crate) fn new(script: Box<dyn Script>) -> Self {
        Self { script, round: Box::default(), began: 0 }
    }

    pub(super) fn is_done(&self) -> bool {
        self.script.is_done()
    }

    pub(crate) fn may_write(&self) -> bool {
        self.script.may_write()
    }

    pub(super) fn disconnected(&mut self, view: &mut View<'_>) {
        self.script.disconnected(view);
        *self.round = Round { rest_nanos: self.round.rest_nanos, ..Round::default() };
    }

    pub(super) fn received(&mut self, view: &mut View<'_>, bytes: &[u8]) -> Wants {
        match self.round.receive(self.began, view.now, bytes, |it| self.script.answered(view, it)) {
            Ok(()) => self.work(view),
            Err(violation) => {
                view.model.violated(violation);
                Wants::default()
            }
        }
    }

    pub(super) fn work(&mut self, view: &mut View<'_>) -> Wants {
        let round = &mut *self.round;
        while round.pending.is_empty() && view.now >= self.began + round.rest_nanos {
            (self.began, round.stream.heard, round.rest_nanos) = (view.now, view.now, 0);
            self.script.ask(view, round);
        }
        let mut wants = std::mem::take(&mut round.wants);
        if round.pending.is_empty() {
            wants.wake_after = Some(self.began + round.rest_nanos - view.now);
        } else {
            wants.disconnect = round.stream.is_silent(view.now);
            wants.wake_after = Some(CHECK_NANOS);
        }
        wants
    }
}
