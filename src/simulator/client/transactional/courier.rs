//! A client that delivers other clients' requests late and on another connection, as a network may
//! after the sender has given up on them. It accepts any response; the other clients detect if a
//! late request does harm (KIP-890).

use super::MILLISECOND;
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};

#[derive(Debug, Default)]
pub(crate) struct Courier {
    is_sending: bool,
}

/// Queues the request that `write` sends, for late delivery by the `Courier` client.
pub(super) fn delay(view: &mut View<'_>, write: impl FnOnce(&mut Round)) {
    let nanos_max = [1, 3 * MILLISECOND, 20 * MILLISECOND][view.prng.below(3) as usize];
    let arrival = view.now + view.prng.below(nanos_max);
    view.model.transactions.delayed.push((arrival, Round::record(write)));
    view.model.transactions.counts.delayed += 1;
}

impl Script for Courier {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.is_sending = false;
        let delayed = &mut view.model.transactions.delayed;
        for (_, request) in delayed.extract_if(.., |(arrival, _)| *arrival <= view.now) {
            round.send_recorded(&request);
            self.is_sending = true;
        }
        round.rest_nanos = if view.winding_down { 20 * MILLISECOND } else { MILLISECOND / 2 };
    }

    fn answered(&mut self, _: &mut View<'_>, _: &ResponseFrame<'_>) -> Result<(), String> {
        Ok(())
    }

    fn is_done(&self) -> bool {
        !self.is_sending
    }
}
