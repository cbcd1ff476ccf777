//! Tracks which broker addresses have ever responded to this controller.
//!
//! A refused connection proves that a broker has stopped only if its address responded before. An
//! address that is firewalled, or that resolves to a different machine on this node, refuses even
//! while the broker runs. Standby controllers probe too, because one of them takes over if the
//! failing broker is also the active controller.

use core::time::Duration;
use std::collections::BTreeMap;

use super::ProbeResult;
use crate::config::ClusterSettings;
use crate::metadata::{Broker, Image};
use crate::trace::Event;
use crate::types::{Address, Instant, NodeId};

/// First token of this module's probes. The active controller's probes use lower tokens.
const FIRST_TOKEN: u64 = 1 << 63;
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Number of failed probes (about 25 s) after which a broker is reported as unreachable.
const FAILURES_REPORTED: u32 = 9;

/// The addresses at which a controller probes a broker.
pub(super) fn probed_addresses(broker: &Broker, settings: &ClusterSettings) -> Vec<Address> {
    // Prefer the inter-broker listener: a client listener may advertise `localhost`, for example.
    let named = broker.endpoint(&settings.inter_broker_listener);
    let named = named.filter(|_| settings.knows_inter_broker_listener);
    let endpoints = named.map_or(&broker.endpoints[..], core::slice::from_ref);
    endpoints.iter().map(|it| Address { host: it.host.clone(), port: it.port }).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Trial {
    DueAt(Instant),
    InFlight(u64),
    /// The broker is fenced and might not be running, so it is not probed.
    Suspended,
    Answered,
}

#[derive(Debug)]
struct KnownAddress {
    address: Address,
    trial: Trial,
    failures: u32,
}

/// Probes each address of each unfenced broker until the address responds once. Performs no I/O.
#[derive(Debug, Default)]
pub struct Reachability {
    brokers: BTreeMap<NodeId, Vec<KnownAddress>>,
    /// Log index of the metadata image that `brokers` was last updated from.
    index: u64,
    tokens_used: u64,
}

impl Reachability {
    /// Whether a token is from [`Self::due_probes`].
    pub fn owns(token: u64) -> bool {
        token >= FIRST_TOKEN
    }

    /// Updates the tracked brokers from the committed image, skipping this node's own broker.
    pub fn follow(&mut self, now: Instant, image: &Image, own: NodeId, settings: &ClusterSettings) {
        if core::mem::replace(&mut self.index, image.at.index) == image.at.index {
            return;
        }
        self.brokers.retain(|id, _| image.brokers.contains_key(id));
        for broker in image.brokers.values().filter(|it| it.id != own) {
            let known = self.brokers.entry(broker.id).or_default();
            let addresses = probed_addresses(broker, settings);
            known.retain(|it| addresses.contains(&it.address));
            for address in addresses {
                if known.iter().all(|it| it.address != address) {
                    known.push(KnownAddress { address, trial: Trial::Suspended, failures: 0 });
                }
            }
            for it in known {
                match it.trial {
                    Trial::Suspended if !broker.is_fenced => {
                        (it.trial, it.failures) = (Trial::DueAt(now), 0);
                    }
                    Trial::DueAt(_) if broker.is_fenced => it.trial = Trial::Suspended,
                    _ => {}
                }
            }
        }
    }

    /// The addresses to probe now, each with the token for [`Self::probed`].
    pub fn due_probes(&mut self, now: Instant) -> Vec<(u64, Address)> {
        let mut probes = Vec::new();
        for known in self.brokers.values_mut().flatten() {
            if matches!(known.trial, Trial::DueAt(due) if due <= now) {
                let token = FIRST_TOKEN + self.tokens_used;
                (known.trial, self.tokens_used) = (Trial::InFlight(token), self.tokens_used + 1);
                probes.push((token, known.address.clone()));
            }
        }
        probes
    }

    /// Records a probe's result. Returns a one-time warning if an unfenced broker responds at none
    /// of its addresses.
    pub fn probed(&mut self, now: Instant, token: u64, result: ProbeResult) -> Option<Event> {
        let is_meant = |known: &KnownAddress| known.trial == Trial::InFlight(token);
        let (id, addresses) = self.brokers.iter_mut().find(|(_, it)| it.iter().any(is_meant))?;
        let is_reached = addresses.iter().any(|it| it.trial == Trial::Answered);
        let known = addresses.iter_mut().find(|it| is_meant(it))?;
        if result == ProbeResult::Answered {
            known.trial = Trial::Answered;
            return None;
        }
        let pause = FIRST_PAUSE * (1 << known.failures.min(16));
        known.trial = Trial::DueAt(now.after(pause.min(PAUSE_MAX)));
        known.failures = known.failures.saturating_add(1);
        // Make the next `follow` rescan: the broker may have been fenced while the probe was in
        // flight.
        self.index = 0;
        (known.failures == FAILURES_REPORTED && !is_reached).then(|| {
            Event::ClusterProblem(format!(
                "this controller cannot reach broker {id} at {}, so it would notice the end of that \
                 broker only after broker.session.timeout.ms: check the broker's advertised.listeners \
                 and the firewall",
                known.address
            ))
        })
    }

    pub fn has_answered(&self, address: &Address) -> bool {
        let mut all = self.brokers.values().flatten();
        all.any(|it| it.trial == Trial::Answered && it.address == *address)
    }

    pub fn deadline(&self) -> Option<Instant> {
        let due = self.brokers.values().flatten().filter_map(|known| match known.trial {
            Trial::DueAt(due) => Some(due),
            _ => None,
        });
        due.min()
    }
}
