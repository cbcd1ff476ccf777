//! A shard's knowledge of the sources: their brokers, the calls in flight, and recent failures.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::PartName;
use crate::config::{BrokerSettings, MirrorSource};
use crate::peers::Lane;
use crate::protocol::messages::metadata::MetadataResponse;
use crate::protocol::{ApiKey, CallFailure, CallResult};
use crate::types::{Address, Instant, NodeId};

/// A failure is reported for this long, unless its address answers again.
const FAILURE_LASTS: Duration = Duration::from_secs(45);
/// Further brokers of a source are ignored.
const BROKERS_MAX: usize = 2048;
const HOST_BYTES_MAX: usize = 255;

#[derive(Debug)]
pub(super) struct SourceLink {
    id: u32,
    pub(super) source: Arc<MirrorSource>,
    pub(super) brokers: BTreeMap<NodeId, Address>,
    /// Selects one of the addresses.
    turn: usize,
    failures: BTreeMap<Address, (Instant, CallFailure)>,
}

impl SourceLink {
    pub(super) fn lane(&self, part: PartName, number: u8) -> Lane {
        Lane::Source { link: self.id, part: part as u8, number }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.source.bootstrap.iter().chain(self.brokers.values())
    }

    pub(super) fn any_address(&self) -> Option<&Address> {
        self.addresses().nth(self.turn.checked_rem(self.addresses().count())?)
    }

    fn learn(&mut self, metadata: &MetadataResponse<'_>) {
        let mut brokers = BTreeMap::new();
        brokers.extend(metadata.brokers.iter().take(BROKERS_MAX).filter_map(|it| {
            let is_name = (1..=HOST_BYTES_MAX).contains(&it.host.len())
                && it.host.bytes().all(|it| it.is_ascii_graphic());
            let port = u16::try_from(it.port).ok().filter(|_| is_name)?;
            Some((NodeId::new(it.node_id), Address { host: it.host.to_owned(), port }))
        }));
        // A broker that is starting lists none.
        match brokers.is_empty() {
            true => self.turn += 1,
            false => self.brokers = brokers,
        }
    }
}

#[derive(Debug)]
pub(super) struct SentCall {
    pub(super) part: PartName,
    pub(super) token: u64,
    pub(super) lane: Lane,
    pub(super) to: Address,
    pub(super) api: ApiKey,
}

#[derive(Debug, Default)]
pub(super) struct SourceLinks {
    by_mirror: BTreeMap<Arc<str>, SourceLink>,
    last_id: u32,
    calls: BTreeMap<u64, SentCall>,
    last_token: u64,
}

pub(super) fn failure_text(to: &Address, failure: CallFailure) -> String {
    let cause: &dyn core::fmt::Display = match &failure {
        CallFailure::WrongNode => &"another cluster answers there",
        CallFailure::NotAdmitted => {
            &"the TLS handshake or the SASL login failed: the broker's log has the cause, and \
              `millstream mirror resume --source-config` replaces the credentials"
        }
        other => other,
    };
    format!("cannot reach the source at {to}: {cause}")
}

impl SourceLinks {
    pub(super) fn get(&self, mirror: &str) -> Option<&SourceLink> {
        self.by_mirror.get(mirror)
    }

    /// Follows the settings. Returns the ids of the links that are gone.
    pub(super) fn renew(&mut self, settings: &BrokerSettings) -> Vec<u32> {
        let mut outdated = Vec::new();
        self.by_mirror.retain(|name, link| {
            let is_current = settings.mirrors.get(name).is_some_and(|it| it.source == link.source);
            outdated.extend((!is_current).then_some(link.id));
            is_current
        });
        for (name, mirror) in &settings.mirrors {
            self.by_mirror.entry(name.clone()).or_insert_with(|| {
                self.last_id += 1;
                let (brokers, failures, source) =
                    (BTreeMap::new(), BTreeMap::new(), mirror.source.clone());
                SourceLink { id: self.last_id, source, brokers, turn: 0, failures }
            });
        }
        outdated
    }

    pub(super) fn sent(&mut self, call: SentCall) -> u64 {
        self.last_token += 1;
        self.calls.insert(self.last_token, call);
        self.last_token
    }

    /// Returns the call, and a line for the log if it has failed.
    pub(super) fn ended(
        &mut self,
        now: Instant,
        token: u64,
        result: CallResult<'_>,
    ) -> Option<(SentCall, Option<String>)> {
        let call = self.calls.remove(&token)?;
        let is_used =
            |it: &&mut SourceLink| matches!(call.lane, Lane::Source { link, .. } if link == it.id);
        let Some(link) = self.by_mirror.values_mut().find(is_used) else {
            return Some((call, None));
        };
        link.failures.retain(|at, (since, _)| *at != call.to && now.since(*since) < FAILURE_LASTS);
        let failure = match result {
            Ok(response) => {
                if call.api == ApiKey::Metadata {
                    link.learn(&response.decode().unwrap_or_default());
                }
                return Some((call, None));
            }
            Err(failure) => failure,
        };
        link.turn += usize::from(link.any_address() == Some(&call.to));
        link.failures.insert(call.to.clone(), (now, failure));
        let problem = format!("mirror {}: {}", link.source.mirror, failure_text(&call.to, failure));
        Some((call, Some(problem)))
    }

    pub(super) fn problems(&self, now: Instant, mirror: &str) -> Vec<String> {
        let failures = self.get(mirror).into_iter().flat_map(|it| &it.failures);
        let recent = failures.filter(|(_, (since, _))| now.since(*since) < FAILURE_LASTS);
        recent.map(|(to, (_, failure))| failure_text(to, *failure)).collect()
    }
}
