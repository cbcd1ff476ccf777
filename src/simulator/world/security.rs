//! Connects the model of a secured run to the single broker.

use super::World;
use crate::broker::LISTENER;
use crate::client::secured_clients;
use crate::model::AccessCheck;
use crate::plan::{Feature, Plan};
use crate::security::{self, AccessHistory, SASL_LISTENER, SASL_PORT, allows_everyone};

/// Empty unless the run is secured.
pub(super) fn settings(plan: Plan) -> Vec<String> {
    let listeners = format!("listeners={LISTENER}://sim:9092,{SASL_LISTENER}://sim:{SASL_PORT}");
    let all = security::settings(plan.seed, 1).into_iter().chain([listeners]);
    all.filter(|_| plan.has(Feature::Security)).collect()
}

impl World {
    pub(super) fn secure(&mut self) {
        self.model.access = Some(AccessHistory::new(allows_everyone(self.config.plan.seed)));
        secured_clients(false, true).into_iter().for_each(|client| self.add_client(client));
    }

    pub(super) fn show_access(&mut self, shard: u16, show: AccessCheck) {
        let Some(shard) = self.broker.as_mut().and_then(|it| it.shard(shard)) else { return };
        self.model.show_access(0, shard, self.now, show);
    }
}
