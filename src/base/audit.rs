//! The events of the audit log, and the bounded buffer in which a shard counts them.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::acl::{AclOperation, AclResource};
use crate::types::{Instant, Principal, Requester};

/// How long equal events are counted before they are written as one line.
const PERIOD: Duration = Duration::from_secs(1);
/// Limit on distinct logins or accesses of one kind per shard and period. Changes are limited by
/// an [`AuditRoom`] instead, since one request can make many more.
const EVENTS_MAX: usize = 2048;
/// The memory of an [`AuditRoom`] for each kind of event.
const ROOM_BYTES: usize = 16 << 20;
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
    /// A change of ACLs, users, tokens or other metadata, or a deletion of records or offsets.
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

    fn text_bytes(&self) -> usize {
        match self {
            Self::Login { listener, mechanism, failure } => {
                listener.len() + mechanism.len() + failure.as_ref().map_or(0, String::len)
            }
            Self::Access { name, .. } => name.len(),
            Self::Change { description, .. } => description.len(),
        }
    }
}

/// Shares the memory for events that wait to be written. Each kind has its own, and a principal
/// takes at most as much of that as it leaves free. So a flood displaces only its own events.
#[derive(Debug, Default)]
pub struct AuditRoom {
    /// For each kind, the bytes in use and each principal's part of them.
    kinds: [(usize, BTreeMap<Principal, usize>); AuditEvent::KINDS],
    /// The bytes of each principal's changes through each API. They count once more, so that a
    /// flood through one API leaves room for the principal's other changes.
    by_api: BTreeMap<(Principal, &'static str), usize>,
}

impl AuditRoom {
    /// Reserves memory for an event. Returns `false` if the event must be dropped.
    pub fn admit(&mut self, who: &Requester, event: &AuditEvent) -> bool {
        let texts = who.principal.as_str().len() + event.text_bytes();
        let bytes = size_of::<(Requester, AuditEvent, u64)>() + texts;
        let (used, by_principal) = &mut self.kinds[event.kind()];
        let own = by_principal.get(&who.principal).unwrap_or(&0) + bytes;
        let source = match event {
            AuditEvent::Change { api, .. } => Some((who.principal.clone(), *api)),
            _ => None,
        };
        let of_api = source.as_ref().map_or(0, |it| self.by_api.get(it).unwrap_or(&0) + bytes);
        let fits = *used + bytes + own + of_api <= ROOM_BYTES;
        if fits {
            *used += bytes;
            by_principal.insert(who.principal.clone(), own);
            self.by_api.extend(source.map(|it| (it, of_api)));
        }
        fits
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
    room: AuditRoom,
    due: Option<Instant>,
}

impl AuditBuffer {
    pub fn record(&mut self, now: Instant, who: &Requester, event: AuditEvent) {
        self.due.get_or_insert(now.after(PERIOD));
        let (distinct, key) = (&mut self.distinct[event.kind()], (who.clone(), event));
        if let Some(place) = self.places.get(&key) {
            self.batch.events[*place].2 += 1;
            return;
        }
        let fits = match key.1 {
            AuditEvent::Change { .. } => self.room.admit(who, &key.1),
            _ => *distinct < EVENTS_MAX,
        };
        if fits {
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

    #[test]
    fn the_changes_of_one_principal_leave_room_for_those_of_others() {
        let [app, admin] = ["app", "admin"]
            .map(|name| Requester { principal: Principal::user(name), host: [10, 0, 0, 1].into() });
        let change = |index: usize| AuditEvent::Change {
            api: "DeleteGroups",
            description: format!("{index:<1000}"),
        };
        let mut buffer = AuditBuffer::default();
        (0..20_000).for_each(|index| buffer.record(Instant::new(0), &app, change(index)));
        let other = AuditEvent::Change { api: "DeleteTopics", description: "x".repeat(1000) };
        buffer.record(Instant::new(0), &app, other.clone());
        buffer.record(Instant::new(0), &admin, change(0));
        let batch = buffer.take();
        assert!(batch.events.contains(&(app, other, 1)));
        assert_eq!(batch.events.last(), Some(&(admin, change(0), 1)));
        assert!((2 * EVENTS_MAX..ROOM_BYTES / 2000).contains(&batch.events.len()));
        assert_eq!(batch.events.len() as u64 + batch.dropped, 20_002);
    }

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
