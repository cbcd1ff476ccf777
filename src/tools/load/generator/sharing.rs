//! The share consumers of a generator, and their passes over a topic.

use std::collections::BTreeMap;

use super::{Action, Generator, Owner};
use crate::load::link::Link;
use crate::load::share_reader::{ShareReader, ShareTeam};
use crate::protocol::Message as _;
use crate::protocol::messages::share_fetch::ShareFetchResponse;
use crate::types::{Instant, Offset, Uuid};

/// A team's progress in this generator.
#[derive(Debug)]
pub(super) struct TeamPass {
    team: ShareTeam,
    pass: usize,
    /// The number of passes whose groups exist.
    prepared: usize,
    /// The end offsets of the partitions that this pass has not read completely.
    unread: BTreeMap<i32, Offset>,
}

impl Generator {
    /// Adds a share consumer to the team with index `number`. A team that reads its topic
    /// repeatedly must have all its consumers in one generator.
    pub fn add_share_consumer(&mut self, number: usize, team: &ShareTeam, partitions: Vec<i32>) {
        self.teams.entry(number).or_insert_with(|| TeamPass {
            team: team.clone(),
            pass: 0,
            prepared: 1 + ShareTeam::PASSES_AHEAD,
            unread: team.ends.clone(),
        });
        let member = Uuid::from_random(|| self.prng.next_u64()).to_string();
        self.share_readers.push(ShareReader::new(number, team.group_id(0), member, partitions));
        self.lead_share_reader(self.share_readers.len() - 1);
    }

    /// Notes that the groups of a team's first `passes` passes exist.
    pub fn share_groups_prepared(&mut self, team: usize, passes: usize) {
        self.teams.entry(team).and_modify(|it| it.prepared = it.prepared.max(passes));
    }

    pub(super) fn lead_share_reader(&mut self, index: usize) {
        let reader = &mut self.share_readers[index];
        let known = reader.nodes_len();
        let new = reader.lead(&self.topology.topics[self.teams[&reader.team].team.topic]);
        for (node, id) in (known..).zip(new) {
            self.add_link(Owner::ShareReader { index, node }, id);
        }
    }

    pub(super) fn pump_share_reader(
        &mut self,
        link: usize,
        (index, node): (usize, usize),
        now: Instant,
    ) -> Option<Instant> {
        let (reader, of) = (&mut self.share_readers[index], &mut self.links[link]);
        let at = reader.next_at(node).filter(|_| of.under_way() == 0 && !self.holds_consumers)?;
        if at > now {
            return Some(at);
        }
        let how = (self.rules.share_limits?, self.topology.share_fetch_version);
        let frame = self.frames.pop().unwrap_or_default();
        of.push(reader.request(frame, node, how, (of.next_correlation(), now)));
        self.actions.push(Action::Write { link });
        None
    }

    /// Handles the body of a ShareFetch response. Returns whether leaders may have changed, and the
    /// throttle time; `None` if the body is malformed.
    pub(super) fn share_fetched(
        &mut self,
        (index, node): (usize, usize),
        body: &[u8],
        now: Instant,
    ) -> Option<(bool, i32)> {
        let response = ShareFetchResponse::decode(body, self.topology.share_fetch_version).ok()?;
        let reader = &mut self.share_readers[index];
        let moved =
            reader.answered(node, &response, now, &self.rules.consumers, &mut self.observed);
        let unread = &mut self.teams.get_mut(&reader.team)?.unread;
        for data in response.responses.iter().flat_map(|topic| topic.partitions) {
            let last = data.acquired_records.iter().last().map(|it| it.last_offset);
            let end = unread.get(&data.partition_index);
            if last.zip(end).is_some_and(|(last, end)| last >= end.get() - 1) {
                unread.remove(&data.partition_index);
            }
        }
        Some((moved, response.throttle_time_ms))
    }

    /// Moves each team that has read its whole topic to its next group. The consumers reconnect,
    /// because their fetches in the old group would wait for `fetch.max.wait.ms`.
    pub(super) fn begin_share_passes(&mut self) {
        for (&team, of) in self.teams.iter_mut().filter(|_| self.rules.consumers.again) {
            if !of.unread.is_empty() || of.team.ends.is_empty() || of.pass + 1 >= of.prepared {
                continue;
            }
            of.pass += 1;
            of.unread.clone_from(&of.team.ends);
            let passes = of.pass + 1 + ShareTeam::PASSES_AHEAD;
            self.actions.push(Action::PrepareShareGroups { team, passes });
            for reader in self.share_readers.iter_mut().filter(|reader| reader.team == team) {
                reader.join(of.team.group_id(of.pass));
            }
            for (link, owner) in self.owners.iter().enumerate() {
                if let Owner::ShareReader { index, .. } = owner
                    && self.share_readers[*index].team == team
                    && self.links[link].wants_connection_at().is_none()
                {
                    let node = self.links[link].node;
                    self.links[link] = Link::new(node);
                    self.links[link].opening();
                    self.actions.push(Action::Connect { link, node });
                }
            }
        }
    }
}
