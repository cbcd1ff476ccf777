//! Creates the transactional clients of a run, and waits for their transactions to end.

use super::World;
use crate::check::ends;
use crate::client::{Client, transactional_clients};
use crate::prng::Prng;
use crate::report::Violation;
use crate::settings::loses_memory;

impl World {
    pub(super) fn make_transactional_clients(&mut self) {
        let mut prng = Prng::new(self.config.plan.seed ^ 0x7c11);
        self.model.transactions.loses_memory = loses_memory(self.config.plan);
        for client in transactional_clients(&mut self.model, self.clients.len() as u32, &mut prng) {
            self.add_client(client);
        }
    }

    /// Notes when all transactions have ended, and fails if that takes too long. `calm_nanos` is
    /// the time since the last fault.
    pub(super) fn await_transactions(&mut self, calm_nanos: u64) -> Result<(), Violation> {
        let known = &self.model.transactions;
        if known.ids.is_empty() || known.have_ended || !self.is_serving() {
            return Ok(());
        }
        let is_late = calm_nanos > ends::WITHIN_NANOS;
        let is_quiet = known.delayed.is_empty() && !self.clients.iter().any(Client::may_transact);
        if !is_quiet && !is_late {
            return Ok(());
        }
        let mut shards = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten());
        match shards.try_for_each(ends::check) {
            Ok(()) => self.model.transactions.have_ended = is_quiet,
            Err(what) if is_late => return Err(Violation::of("ends")(what)),
            Err(_) => {}
        }
        Ok(())
    }
}
