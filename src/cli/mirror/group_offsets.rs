//! The evidence that the groups' offsets have been copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::group_positions::{OwnedTopics, PositionKind, has_members};
use super::logs::{PartitionOffsets, topics_by_name};
use super::losses::{AcceptedLosses, SwitchLoss};
use super::plan::{MirrorPlan, naming};
use super::source::{MirrorSides, at_source};
use crate::cli::CliError;
use crate::client::groups::{self, ListedGroup, NamedPartition};
use crate::client::{ClientError, Cluster, host};
use crate::config::MirrorSettings;
use crate::metadata::OFFSETS_TOPIC;
use crate::protocol::ErrorCode;
use crate::types::Offset;

/// Up to this many partitions, each group is asked about all of them.
const ASKED_PARTITIONS_MAX: usize = 1000;

/// The source's offsets at one moment, which the target has to reach.
#[derive(Debug)]
pub(super) struct GroupSnapshot {
    kinds: BTreeMap<String, PositionKind>,
    /// The offsets that have not been found at the target yet.
    awaited: BTreeMap<String, PartitionOffsets>,
    /// Groups whose offsets an open transaction may change, with the ends of their partitions.
    pending: BTreeMap<String, PartitionOffsets>,
    /// Groups with a higher offset here. They have moved first, or the source's offset has just fallen.
    ahead: BTreeMap<String, PartitionOffsets>,
    /// The time at which the last of those groups was found.
    ahead_since: Option<Instant>,
}

/// Lists the source's groups that may have offsets in the partitions of `ends`.
///
/// A broker lists only the groups that it coordinates, so the list is whole only if each partition of
/// `__consumer_offsets` has kept its leader meanwhile. ACLs may hide that topic.
pub(super) fn list_source_groups(
    source: &mut Cluster,
    ends: &PartitionOffsets,
) -> Result<Vec<ListedGroup>, ClientError> {
    let leaders = |source: &mut Cluster| -> Result<Vec<(i32, i32)>, ClientError> {
        let topic = topics_by_name(source)?.remove(OFFSETS_TOPIC);
        let partitions = topic.into_iter().flat_map(|it| it.partitions);
        Ok(partitions.map(|it| (it.leader, it.leader_epoch)).collect())
    };
    if ends.is_empty() {
        return Ok(Vec::new());
    }
    source.through_failover(|source| {
        let (before, listed) = (leaders(source)?, groups::list(source)?);
        if before.iter().all(|(leader, _)| *leader >= 0) && leaders(source)? == before {
            return Ok(listed);
        }
        let (code, detail) =
            (ErrorCode::CoordinatorNotAvailable, "some groups have no coordinator");
        Err(ClientError::refused("could not list the groups", code.code(), Some(detail)))
    })
}

/// The offsets in the partitions of `ends`, and at most those ends.
fn within(ends: &PartitionOffsets, all: BTreeMap<NamedPartition, Offset>) -> PartitionOffsets {
    let capped = |(at, offset): (_, Offset)| ends.get(&at).map(|end| (at, offset.get().min(*end)));
    all.into_iter().filter_map(capped).collect()
}

/// The ends of the partitions in which a group with the offsets `all` may have a pending one. Of many
/// partitions, these are only those of its topics, which bounds the responses.
fn ends_in_use(
    ends: &PartitionOffsets,
    all: &BTreeMap<NamedPartition, Offset>,
) -> PartitionOffsets {
    if all.is_empty() || ends.len() <= ASKED_PARTITIONS_MAX {
        return ends.clone();
    }
    let topics = BTreeSet::from_iter(all.keys().map(|it| &it.0));
    let of_topic = |topic: &String| ends.range((topic.clone(), 0)..=(topic.clone(), i32::MAX));
    topics.into_iter().flat_map(of_topic).map(|(at, end)| (at.clone(), *end)).collect()
}

impl GroupSnapshot {
    /// Also names the groups that cannot continue here exactly where they stop.
    pub(super) fn take(
        sides: &mut MirrorSides,
        mirror: &MirrorSettings,
        ends: &PartitionOffsets,
        plan: &mut MirrorPlan,
    ) -> Result<Self, CliError> {
        let source = &mut sides.source;
        let listed = list_source_groups(source, ends).map_err(at_source)?;
        let kinds = listed.iter().map(|it| (it.id.clone(), PositionKind::of(it))).collect();
        let (awaited, pending, ahead) = Default::default();
        let mut snapshot = Self { kinds, awaited, pending, ahead, ahead_since: None };
        let (mut active, mut excluded) = (Vec::new(), Vec::new());
        for group in listed {
            let is_taken = mirror.takes_group(&group.id);
            let kind = PositionKind::of(&group);
            let offsets = match kind.at_source(source, &group.id) {
                // Some sources and relays cannot show them, and --groups is the way around that.
                Err(_) if !is_taken && kind == PositionKind::ShareStart => continue,
                Err(error) if error.is_denial() && !is_taken => continue,
                offsets => offsets.map_err(at_source)?,
            };
            if !is_taken {
                excluded.extend(offsets.keys().any(|it| ends.contains_key(it)).then_some(group.id));
                continue;
            }
            let in_use = ends_in_use(ends, &offsets);
            if !in_use.is_empty() && snapshot.read(source, &group.id, in_use).map_err(at_source)? {
                active.extend(has_members(source, &group).map_err(at_source)?.then_some(group.id));
            }
        }
        plan.note_all("skipped groups outside the mirror's --groups", excluded);
        plan.note_all(
            "groups that are still active at the source, whose later commits are not copied",
            active,
        );
        Ok(snapshot)
    }

    /// Returns whether the group has committed or pending offsets in the partitions of `ends`.
    fn read(
        &mut self,
        source: &mut Cluster,
        group: &str,
        ends: PartitionOffsets,
    ) -> Result<bool, ClientError> {
        let offsets = match self.kinds[group] {
            PositionKind::Committed => groups::stable_offsets(source, group, ends.keys())?,
            kind => Some(kind.at_source(source, group)?),
        };
        match offsets.map(|it| within(&ends, it)) {
            None => self.pending.insert(group.to_owned(), ends),
            Some(offsets) if offsets.is_empty() => return Ok(false),
            Some(offsets) => self.awaited.insert(group.to_owned(), offsets),
        };
        Ok(true)
    }

    /// Awaits only the last committed offsets. A running job may always have some pending.
    pub(super) fn ignore_pending(&mut self, source: &mut Cluster) -> Result<(), ClientError> {
        for (group, ends) in core::mem::take(&mut self.pending) {
            let offsets = within(&ends, groups::committed(source, &group)?);
            self.awaited.insert(group, offsets);
        }
        Ok(())
    }

    pub(super) fn pending_transactions(&self) -> Option<String> {
        naming(
            "an open transaction at the source has pending offsets of groups",
            self.pending.keys(),
        )
    }

    /// Stops awaiting the offsets that the brokers do not copy, because their group is in use here.
    /// Returns the groups for which these differ from the source's.
    pub(super) fn skip_those_in_use(
        &mut self,
        target: &mut Cluster,
        losses: &AcceptedLosses,
    ) -> Result<BTreeSet<String>, ClientError> {
        let mut skipped = BTreeSet::new();
        for group in groups::list(target)? {
            let Some(wanted) = self.awaited.get_mut(&group.id) else { continue };
            let kind = self.kinds[&group.id];
            let owned = OwnedTopics::of(target, &group, kind)?;
            let here = match &owned {
                OwnedTopics::None => continue,
                // Usually the group rebalances, and the next look shows its topics.
                OwnedTopics::Unknown if !losses.has(SwitchLoss::GroupOffsets) => continue,
                _ if PositionKind::of(&group) == kind => kind.here(target, &group.id)?,
                _ => BTreeMap::new(),
            };
            let mut left = wanted.extract_if(.., |at, _| owned.may_have(&at.0)).collect::<Vec<_>>();
            left.retain(|(at, it)| here.get(at).map(|it| it.get()) != Some(*it));
            if wanted.is_empty() {
                self.awaited.remove(&group.id);
            }
            skipped.extend((!left.is_empty()).then_some(group.id));
        }
        Ok(skipped)
    }

    pub(super) fn obstacle(
        &mut self,
        sides: &mut MirrorSides,
        losses: &AcceptedLosses,
        plan: &mut MirrorPlan,
    ) -> Result<Option<String>, CliError> {
        for (group, ends) in core::mem::take(&mut self.pending) {
            self.read(&mut sides.source, &group, ends).map_err(at_source)?;
        }
        let skipped = self.skip_those_in_use(&mut sides.target, losses)?;
        losses.check(SwitchLoss::GroupOffsets, &skipped, plan)?;
        for (group, wanted) in core::mem::take(&mut self.awaited) {
            let kind = self.kinds[&group];
            let copied = kind.here(&mut sides.target, &group)?;
            let orders = Vec::from_iter(
                wanted.iter().map(|(at, it)| copied.get(at).map(|it| it.get()).cmp(&Some(*it))),
            );
            if orders.iter().any(|it| it.is_lt()) {
                // An offset that has fallen or expired at the source will never arrive.
                let present = kind.at_source(&mut sides.source, &group).map_err(at_source)?;
                self.awaited.insert(group, within(&wanted, present));
            } else if orders.iter().any(|it| it.is_gt()) {
                self.ahead.insert(group, wanted);
                self.ahead_since = Some(host::now());
            }
        }
        let uncopied = || naming("group offsets are not copied yet", self.awaited.keys());
        Ok(self.pending_transactions().or_else(uncopied))
    }

    /// Whether the group has a higher offset here in one of `partitions`. The source is read last,
    /// since the group may still commit there.
    fn is_ahead(
        &self,
        sides: &mut MirrorSides,
        group: &str,
        partitions: &PartitionOffsets,
    ) -> Result<bool, CliError> {
        let kind = self.kinds[group];
        let here = kind.here(&mut sides.target, group)?;
        let there = kind.at_source(&mut sides.source, group).map_err(at_source)?;
        Ok(partitions.keys().any(|at| there.get(at).is_some_and(|it| here.get(at) > Some(it))))
    }

    /// For a plan, the awaited groups that are ahead here at this moment.
    pub(super) fn ahead_now(&self, sides: &mut MirrorSides) -> Result<Vec<String>, CliError> {
        let mut found = Vec::new();
        for group in groups::list(&mut sides.target)? {
            if let Some(wanted) = self.awaited.get(&group.id)
                && self.is_ahead(sides, &group.id, wanted)?
            {
                found.push(group.id);
            }
        }
        Ok(found)
    }

    /// Waits for the brokers to lower the groups that [`Self::obstacle`] has found ahead. One that
    /// outlasts a complete round would skip records, which is a loss. `round_began` is the start of
    /// the last such round.
    pub(super) fn ahead_obstacle(
        &mut self,
        sides: &mut MirrorSides,
        round_began: Option<Instant>,
        losses: &AcceptedLosses,
        plan: &mut MirrorPlan,
    ) -> Result<Option<String>, CliError> {
        for (group, wanted) in core::mem::take(&mut self.ahead) {
            if self.is_ahead(sides, &group, &wanted)? {
                self.ahead.insert(group, wanted);
            }
        }
        if round_began < self.ahead_since {
            return Ok(naming("groups are ahead of the source here", self.ahead.keys()));
        }
        losses.check(SwitchLoss::GroupOffsets, self.ahead.keys(), plan)?;
        self.ahead.clear();
        Ok(None)
    }
}

/// A group, and the target's offsets for the partitions in which it is further at the source.
type FurtherGroup = (ListedGroup, Vec<(NamedPartition, Option<Offset>)>);

fn further_at_source(
    sides: &mut MirrorSides,
    mirror: &MirrorSettings,
    ends: &PartitionOffsets,
) -> Result<Vec<FurtherGroup>, ClientError> {
    let mut found = Vec::new();
    let listed = list_source_groups(&mut sides.source, ends)?;
    for group in listed.into_iter().filter(|it| mirror.takes_group(&it.id)) {
        let kind = PositionKind::of(&group);
        let there = within(ends, kind.at_source(&mut sides.source, &group.id)?);
        if there.is_empty() {
            continue;
        }
        let here = kind.here(&mut sides.target, &group.id)?;
        let further =
            there.iter().filter(|(at, it)| here.get(*at).is_none_or(|here| here.get() < **it));
        let further = Vec::from_iter(further.map(|(at, _)| (at.clone(), here.get(at).copied())));
        found.extend((!further.is_empty()).then_some((group, further)));
    }
    Ok(found)
}

/// After a switch, names the groups whose last commits are missing. They need not have members.
pub(super) fn note_late_commits(
    sides: &mut MirrorSides,
    mirror: &MirrorSettings,
    ends: &PartitionOffsets,
    plan: &mut MirrorPlan,
) {
    match further_at_source(sides, mirror, ends) {
        Ok(found) => plan.note_all(
            "warning: groups that are further at the source, and will read records again",
            found.iter().map(|it| &it.0.id),
        ),
        Err(error) => plan.note(format!("warning: late commits are unknown: {}", error.cause())),
    }
}

/// A mirror does not lower the commits of clients, so the old source would keep its own offsets
/// for a group that was rewound since the switch. Share groups follow without that.
pub(super) fn lower_at_source(
    sides: &mut MirrorSides,
    mirror: &MirrorSettings,
    ends: &PartitionOffsets,
    plan: &mut MirrorPlan,
) -> Result<(), ClientError> {
    let mut kept = Vec::new();
    let mut found = further_at_source(sides, mirror, ends)?;
    found.retain(|it| PositionKind::of(&it.0) == PositionKind::Committed);
    for (group, further) in found {
        let offsets =
            BTreeMap::from_iter(further.into_iter().filter_map(|(at, it)| Some((at, it?))));
        match (!offsets.is_empty())
            .then(|| groups::commit(&mut sides.source, &group.id, None, &offsets))
        {
            Some(Err(error)) if error.is_denial() || has_members(&mut sides.source, &group)? => {
                kept.push(group.id)
            }
            result => result.unwrap_or(Ok(()))?,
        }
    }
    plan.note_all(
        "warning: reset the higher offsets that these groups keep at the old source",
        kept,
    );
    Ok(())
}
