//! The transactional clients of a run, and the end of their transactions.

use super::World;
use crate::prng::Prng;
use crate::sim::check::ends;
use crate::sim::client::{
    Client, CommittedReader, Courier, ProducerRole, Script, ScriptedClient, TransactionWriter,
};
use crate::sim::report::Violation;
use crate::sim::settings::loses_memory;

const IDS: [&str; 4] = ["copier", "anna", "bert", "cleo"];

impl World {
    pub(super) fn make_transactional_clients(&mut self) {
        let mut prng = Prng::new(self.config.seed ^ 0x7c11);
        self.model.transactions.loses_memory = loses_memory(self.config.seed);
        for id in &IDS[..2 + prng.below(3) as usize] {
            self.model.transactions.id(id);
            for is_rival in [false, true] {
                if !is_rival || prng.percent(40) {
                    let role = ProducerRole { id, copies: *id == IDS[0], is_rival };
                    let client = self.clients.len() as u32;
                    self.add_script(TransactionWriter::new(client, role, &mut prng));
                }
            }
        }
        self.add_script(Courier::default());
        self.add_script(CommittedReader::default());
    }

    fn add_script(&mut self, script: impl Script + 'static) {
        self.add_client(Client::Scripted(ScriptedClient::new(Box::new(script))));
    }

    /// Notices when all transactions have ended, `calm_nanos` after the last fault.
    pub(super) fn await_transactions(&mut self, calm_nanos: u64) -> Result<(), Violation> {
        let known = &self.model.transactions;
        if known.ids.is_empty() || known.have_ended || !self.is_serving() {
            return Ok(());
        }
        let is_late = calm_nanos > ends::WITHIN_NANOS;
        let writes = |client: &Client| matches!(client, Client::Scripted(it) if it.may_write());
        let is_quiet = known.delayed.is_empty() && !self.clients.iter().any(writes);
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
