//! Clients of share groups. They read the topics of all other clients.

mod auditor;
mod consumer;
mod holdings;
mod membership;
mod responses;
mod session;
mod setup;

use self::auditor::ShareAuditor;
use self::consumer::SimShareConsumer;
use super::Client;
use crate::model::Model;
use crate::prng::Prng;

const MILLISECOND: u64 = 1_000_000;

/// The clients of a run's share groups; none if it has no such group.
pub(crate) fn share_clients(model: &Model, prng: &mut Prng) -> Vec<Client> {
    let mut clients = Vec::new();
    for (index, group) in model.shares.groups.iter().enumerate() {
        for _ in 0..group.plan.consumers {
            let number = clients.len() as u32;
            clients.push(Client::scripted(SimShareConsumer::new(number, index, prng)));
        }
    }
    if !clients.is_empty() {
        clients.push(Client::scripted(ShareAuditor::default()));
    }
    clients
}
