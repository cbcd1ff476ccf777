//! The changes of ACLs and credentials that the administrator has sent, and the states that each
//! node has had. A state is a bit set over the numbers of the entries. Times are on the clients'
//! clock.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use super::rules::{AccessEntry, Candidates, Question};
use crate::metadata::Image;
use crate::model::Identity;
use crate::protocol::messages::metadata_records::{
    AccessControlEntryRecord, UserScramCredentialRecord,
};
use crate::shard::Shard;

/// The part of a node that decides a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Decider {
    /// A shard that has begun to accept clients.
    Shard(u16),
    ControllerListener,
    /// The controller listener, while its node leads the quorum.
    Leader,
}

#[derive(Clone, Copy, Debug)]
struct Confirmation {
    node: usize,
    at: u64,
}

/// An entry, and the progress of its creation and deletion.
#[derive(Clone, Debug)]
pub(crate) struct TrackedEntry {
    pub(crate) entry: AccessEntry,
    /// Number of requests to delete the entry.
    pub(crate) deletions: u32,
    /// When a node first had the entry.
    seen_at: Option<u64>,
    created: Option<Confirmation>,
    deleted: Option<Confirmation>,
}

impl TrackedEntry {
    /// Whether the entry has been stored, and no deletion is confirmed.
    pub(crate) fn may_exist(&self) -> bool {
        self.seen_at.is_some() && self.deleted.is_none()
    }
}

#[derive(Clone, Debug, Default)]
struct StateTimeline {
    /// The image of the last state. The weak pointer keeps its address from being reused.
    image: Weak<Image>,
    /// Each state with its start. `None` while the decider does not run.
    states: Vec<(u64, Option<u128>)>,
}

impl StateTimeline {
    fn current(&self) -> Option<u128> {
        self.states.last()?.1
    }

    fn end(&mut self, now: u64) {
        if self.current().is_some() {
            self.image = Weak::new();
            self.states.push((now, None));
        }
    }

    fn between(&self, from: u64, to: u64) -> impl Iterator<Item = u128> {
        let first = self.states.partition_point(|(at, _)| *at < from).saturating_sub(1);
        self.states[first..].iter().take_while(move |(at, _)| *at <= to).filter_map(|it| it.1)
    }
}

/// Counts of the events in a secured run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecurityCounts {
    pub(crate) changes: u64,
    pub(crate) allowed: u64,
    pub(crate) denied: u64,
    pub(crate) logins: u64,
    pub(crate) refused_logins: u64,
    pub(crate) renewed_sessions: u64,
}

impl SecurityCounts {
    pub(crate) fn named(self) -> impl Iterator<Item = (String, u64)> {
        [
            ("changes confirmed", self.changes),
            ("requests allowed", self.allowed),
            ("requests denied", self.denied),
            ("logins", self.logins),
            ("logins refused", self.refused_logins),
            ("sessions renewed", self.renewed_sessions),
        ]
        .into_iter()
        .map(|(name, count)| (format!("security: {name}"), count))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AccessHistory {
    pub(crate) allows_everyone: bool,
    pub(crate) entries: Vec<TrackedEntry>,
    /// The addresses that probes have connected from.
    pub(crate) hosts: BTreeSet<IpAddr>,
    /// The records whose Produce request was denied.
    pub(crate) refused: BTreeSet<Identity>,
    /// When the node sent the response that a probe is reading.
    pub(crate) response_sent: u64,
    pub(crate) counts: SecurityCounts,
    timelines: BTreeMap<(usize, Decider), StateTimeline>,
    /// When each node's process started.
    started: BTreeMap<usize, u64>,
    /// The cluster's committed state, and all entries that have left it.
    committed: u128,
    removed: u128,
    /// The entries that were created again after their deletion. That is legal, because a broker
    /// repeats a forwarded request whose response is lost.
    recreated: u128,
}

impl AccessHistory {
    pub(crate) const ENTRIES_MAX: usize = u128::BITS as usize;

    pub(crate) fn new(allows_everyone: bool) -> Self {
        Self { allows_everyone, ..Self::default() }
    }

    /// Notes that the creation of `entry` is sent, and returns the entry's number.
    pub(crate) fn add(&mut self, entry: AccessEntry) -> usize {
        let (seen_at, created, deleted) = (None, None, None);
        self.entries.push(TrackedEntry { entry, deletions: 0, seen_at, created, deleted });
        self.entries.len() - 1
    }

    fn bits(&self, test: impl Fn(&TrackedEntry) -> bool) -> u128 {
        self.entries.iter().rev().fold(0, |bits, it| bits << 1 | u128::from(test(it)))
    }

    fn first_of(&self, bits: u128) -> Option<&AccessEntry> {
        self.entries.get(bits.trailing_zeros() as usize).map(|it| &it.entry)
    }

    fn state_of(&self, image: &Image) -> Result<u128, String> {
        let acls = Vec::from_iter(image.carried.all::<AccessControlEntryRecord<'_>>());
        let users = Vec::from_iter(image.carried.all::<UserScramCredentialRecord<'_>>());
        let state = self.bits(|it| match &it.entry {
            AccessEntry::Acl(rule) => acls.iter().any(|record| rule.is_stored_in(record)),
            AccessEntry::Credential(user) => users.iter().any(|record| record.name == user),
        });
        match state.count_ones() as usize == acls.len() + users.len() {
            true => Ok(state),
            false => Err(format!("a node has a record that nobody has created: {acls:?}")),
        }
    }

    pub(crate) fn process_started(&mut self, node: usize, now: u64) {
        self.started.insert(node, now);
    }

    pub(crate) fn process_ended(&mut self, node: usize, now: u64) {
        let of_node = self.timelines.iter_mut().filter(|((it, _), _)| *it == node);
        of_node.for_each(|(_, timeline)| timeline.end(now));
    }

    /// Begins to follow the states of a shard that accepts clients from now on.
    pub(crate) fn listens(&mut self, node: usize, shard: &Shard, now: u64) -> Result<(), String> {
        self.note((node, Decider::Shard(shard.id().get())), shard.image(), now)
    }

    /// Notes a shard's state after an input, and checks it against the confirmed changes.
    pub(crate) fn observe(&mut self, node: usize, shard: &Shard, now: u64) -> Result<(), String> {
        if let Some(image) = shard.cluster_image() {
            self.note((node, Decider::ControllerListener), image, now)?;
            if shard.quorum().is_some_and(|quorum| quorum.is_leader()) {
                self.note((node, Decider::Leader), image, now)?;
            } else if let Some(timeline) = self.timelines.get_mut(&(node, Decider::Leader)) {
                timeline.end(now);
            }
        }
        let key = (node, Decider::Shard(shard.id().get()));
        match self.timelines.get(&key).and_then(StateTimeline::current) {
            Some(_) => self.note(key, shard.image(), now),
            None => Ok(()),
        }
    }

    fn note(&mut self, key: (usize, Decider), image: &Arc<Image>, now: u64) -> Result<(), String> {
        let timeline = self.timelines.entry(key).or_default();
        if timeline.image.as_ptr() == Arc::as_ptr(image) {
            return Ok(());
        }
        timeline.image = Arc::downgrade(image);
        let (before, state) = (timeline.current(), self.state_of(image)?);
        if before == Some(state) {
            return Ok(());
        }
        self.timelines.entry(key).or_default().states.push((now, Some(state)));
        for (_, it) in self.entries.iter_mut().enumerate().filter(|it| state >> it.0 & 1 == 1) {
            it.seen_at.get_or_insert(now);
        }
        let (node, Decider::Shard(_)) = key else { return Ok(()) };
        let lost = before.unwrap_or(0) & !state & self.bits(|it| it.deletions == 0);
        match self.first_of(lost) {
            Some(entry) => Err(format!("node {} has lost {entry:?}", node + 1)),
            None => self.check_node(node),
        }
    }

    /// Notes the cluster's newest committed image.
    pub(crate) fn note_committed(&mut self, image: &Image) -> Result<(), String> {
        let state = self.state_of(image)?;
        self.recreated |= self.removed & state;
        self.removed |= std::mem::replace(&mut self.committed, state) & !state;
        Ok(())
    }

    /// Notes that `node` has confirmed the last request for an entry. The change must now hold there.
    pub(crate) fn confirm(&mut self, number: usize, node: usize, at: u64) -> Result<(), String> {
        let it = &mut self.entries[number];
        let change = if it.deletions == 0 { &mut it.created } else { &mut it.deleted };
        *change = Some(Confirmation { node, at });
        self.counts.changes += 1;
        self.check_node(node)
    }

    /// The states that agree with the confirmations that `binds` selects.
    fn confirmed(&self, binds: impl Fn(Confirmation) -> bool) -> Candidates {
        Candidates {
            certain: self.bits(|it| it.deletions == 0 && it.created.is_some_and(&binds)),
            possible: !self.bits(|it| it.deleted.is_some_and(&binds)) | self.recreated,
        }
    }

    fn check_state(&self, state: u128, required: Candidates) -> Result<(), String> {
        match (self.first_of(required.certain & !state), self.first_of(state & !required.possible))
        {
            (Some(entry), _) => Err(format!("lacks {entry:?}, whose creation is confirmed")),
            (_, Some(entry)) => Err(format!("has {entry:?}, whose deletion is confirmed")),
            _ => Ok(()),
        }
    }

    /// A serving shard has all changes that were confirmed before its process started, and all that
    /// its own node has confirmed.
    fn check_node(&self, node: usize) -> Result<(), String> {
        let required = self.confirmed(|it| it.node == node || it.at < self.started[&node]);
        let shards = (node, Decider::Shard(0))..=(node, Decider::Shard(u16::MAX));
        let mut states = self.timelines.range(shards).filter_map(|(_, it)| it.current());
        states
            .try_for_each(|state| self.check_state(state, required))
            .map_err(|what| format!("node {} serves, but {what}", node + 1))
    }

    /// Checks that the cluster's last image has all confirmed changes.
    pub(crate) fn check_last(&self, image: &Image) -> Result<(), String> {
        self.check_state(self.state_of(image)?, self.confirmed(|_| true))
            .map_err(|what| format!("the cluster {what}"))
    }

    fn candidates(
        &self,
        is_chosen: impl Fn(usize, Decider) -> bool,
        from: u64,
    ) -> Option<Candidates> {
        let chosen = self.timelines.iter().filter(|((node, it), _)| is_chosen(*node, *it));
        let states = chosen.flat_map(|(_, timeline)| timeline.between(from, self.response_sent));
        states.map(|it| Candidates { certain: it, possible: it }).reduce(|one, other| Candidates {
            certain: one.certain & other.certain,
            possible: one.possible | other.possible,
        })
    }

    /// The states of a broker from `from` until its response. `None` if it has not served then.
    pub(crate) fn of_broker(&self, node: usize, from: u64) -> Option<Candidates> {
        self.candidates(|at, it| at == node && matches!(it, Decider::Shard(_)), from)
    }

    /// The states of the quorum's leaders from `from` until the response. They decide forwarded
    /// requests.
    pub(crate) fn of_leaders(&self, from: u64) -> Option<Candidates> {
        Some(self.with_uncommitted(self.candidates(|_, it| it == Decider::Leader, from)?, from))
    }

    /// The states by which a controller may allow requests from `from` until its response. They
    /// include all changes that were confirmed before its process started.
    pub(crate) fn of_controller(&self, node: usize, from: u64) -> Option<Candidates> {
        let seen =
            self.candidates(|at, it| (at, it) == (node, Decider::ControllerListener), from)?;
        let seen = self.with_uncommitted(seen, from);
        let loaded = self.confirmed(|it| it.at < self.started[&node].min(from));
        let certain = (seen.certain | loaded.certain) & loaded.possible;
        Some(Candidates { certain, possible: (seen.possible | certain) & loaded.possible })
    }

    /// The active controller also decides by changes that are not committed yet.
    fn with_uncommitted(&self, seen: Candidates, from: u64) -> Candidates {
        Candidates {
            certain: seen.certain & self.bits(|it| it.deletions == 0),
            possible: seen.possible | self.bits(|it| it.seen_at.is_none_or(|at| at >= from)),
        }
    }

    /// Whether one of `states` gives the answer `is_allowed`.
    pub(crate) fn explains(
        &self,
        states: Candidates,
        asked: &Question<'_>,
        is_allowed: bool,
    ) -> bool {
        let entries = self.entries.iter().map(|it| &it.entry);
        states.explain(entries, self.allows_everyone, asked, is_allowed)
    }

    /// Lists the entries of `states`, for the message of a violation.
    pub(crate) fn describe(&self, states: Candidates) -> String {
        let list = |bits: u128| {
            let chosen = self.entries.iter().enumerate().filter(|it| bits >> it.0 & 1 == 1);
            Vec::from_iter(chosen.map(|(_, it)| &it.entry))
        };
        let Candidates { certain, possible } = states;
        format!("{:?}, and perhaps {:?}", list(certain), list(possible & !certain))
    }
}
