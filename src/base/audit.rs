//! The events of the audit log, and the bounded buffer in which a shard counts them.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::acl::{AclOperation, AclResource};
use crate::types::{Instant, Requester};

/// How long equal events are counted before they are written as one line.
const PERIOD: Duration = Duration::from_secs(1);
/// Limit on distinct events of one kind per shard and period. Each kind has its own share, so a
/// flood of failed logins or denials cannot push out a change.
const EVENTS_MAX: usize = 2048;
/// Texts that clients choose are cut to this length.
const TEXT_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AccessOutcome {
    Allowed,
    Denied,
    /// The ACLs deny the request, but `authorizer.mode=log` has let it pass.
    WouldDeny,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AuditEvent {
    /// A SASL login, or a TLS handshake with a client certificate. `failure` is its cause.
    Login {
        listener: String,
        mechanism: String,
        failure: Option<String>,
    },
    Access {
        outcome: AccessOutcome,
        operation: AclOperation,
        resource: AclResource,
        name: String,
    },
    /// A change of ACLs, users, tokens or other metadata.
    Change {
        api: &'static str,
        description: String,
    },
}

impl AuditEvent {
    const KINDS: usize = 5;

    fn kind(&self) -> usize {
        match self {
            Self::Login { failure: None, .. } => 0,
            Self::Login { .. } => 1,
            Self::Access { outcome: AccessOutcome::Allowed, .. } => 2,
            Self::Access { .. } => 3,
            Self::Change { .. } => 4,
        }
    }
}

/// Cuts a text that a client has chosen.
pub fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// The events of one period.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuditBatch {
    /// Each event with the number of its occurrences, in the order of their first occurrence.
    pub events: Vec<(Requester, AuditEvent, u64)>,
    /// Occurrences that did not fit.
    pub dropped: u64,
}

#[derive(Debug, Default)]
pub struct AuditBuffer {
    batch: AuditBatch,
    places: BTreeMap<(Requester, AuditEvent), usize>,
    distinct: [usize; AuditEvent::KINDS],
    due: Option<Instant>,
}

impl AuditBuffer {
    pub fn record(&mut self, now: Instant, who: &Requester, event: AuditEvent) {
        self.due.get_or_insert(now.after(PERIOD));
        let (distinct, key) = (&mut self.distinct[event.kind()], (who.clone(), event));
        if let Some(place) = self.places.get(&key) {
            self.batch.events[*place].2 += 1;
        } else if *distinct < EVENTS_MAX {
            *distinct += 1;
            self.places.insert(key.clone(), self.batch.events.len());
            self.batch.events.push((key.0, key.1, 1));
            if *distinct == EVENTS_MAX / 2 {
                self.due = Some(now);
            }
        } else {
            self.batch.dropped += 1;
        }
    }

    /// When [`AuditBuffer::take`] is due; `None` while the buffer is empty.
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    pub fn take(&mut self) -> AuditBatch {
        core::mem::take(self).batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Principal;

    #[test]
    fn a_flood_is_counted_and_leaves_room_for_changes() {
        let who = Requester { principal: Principal::anonymous(), host: [10, 0, 0, 1].into() };
        let denial = |name: usize| AuditEvent::Access {
            outcome: AccessOutcome::Denied,
            operation: AclOperation::Read,
            resource: AclResource::Topic,
            name: name.to_string(),
        };
        let change = AuditEvent::Change { api: "CreateAcls", description: String::new() };
        let mut buffer = AuditBuffer::default();
        for event in (0..EVENTS_MAX + 7).chain([0]).map(denial).chain([change.clone()]) {
            buffer.record(Instant::new(0), &who, event);
        }
        let batch = buffer.take();
        assert_eq!((batch.events.len(), batch.dropped), (EVENTS_MAX + 1, 7));
        assert_eq!(batch.events[0], (who.clone(), denial(0), 2));
        assert_eq!(batch.events[EVENTS_MAX], (who, change, 1));
        assert_eq!(buffer.deadline(), None);
    }
}
