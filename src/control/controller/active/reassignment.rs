//! Moves partitions between brokers (KIP-455), and grows internal and restored topics with the
//! cluster.

use super::election::{PartitionRules, without};
use super::{ActiveController, ControlError, in_sync_min_record};
use crate::config::BrokerSettings;
use crate::controller::placement::{INTERNAL_REPLICAS, check_assignment, internal_topics};
use crate::controller::schemas_topic;
use crate::controller::striping::Striping;
use crate::metadata::{
    IN_SYNC_MIN_SETTING, Image, MetadataRecord, PartitionState, SCHEMAS_TOPIC, SHARE_STATE_TOPIC,
    TRANSACTIONS_TOPIC, Topic, resource_type,
};
use crate::prng::Prng;
use crate::trace::Event;
use crate::types::{NodeId, TopicPartition};

/// Validates a request to move a partition to `target`, or to cancel its reassignment.
///
/// # Errors
///
/// The target is invalid, changes the replication factor without permission, or there is no
/// reassignment to cancel.
pub fn check_reassignment(
    image: &Image,
    state: &PartitionState,
    target: Option<&[NodeId]>,
    may_change_factor: bool,
) -> Result<(), ControlError> {
    let Some(target) = target else {
        return state.is_reassigning().then_some(()).ok_or(ControlError::NoReassignment);
    };
    check_assignment(image, target, None).map_err(ControlError::Assignment)?;
    let factor = without(&state.replicas, &state.removing_replicas).len();
    if !may_change_factor && target.len() != factor {
        return Err(ControlError::FactorChanged(factor));
    }
    Ok(())
}

/// The replicas that could be elected without `unclean.leader.election.enable`.
fn electable(state: &PartitionState) -> Vec<NodeId> {
    let complete = [&state.in_sync_replicas[..], &state.eligible_leaders].concat();
    let last_leader = state.last_known_eligible.first().copied();
    if complete.is_empty() { Vec::from_iter(last_leader) } else { complete }
}

fn started(
    rules: &PartitionRules<'_>,
    state: &PartitionState,
    target: &[NodeId],
) -> PartitionState {
    let original = without(&state.replicas, &state.adding_replicas);
    // Replicas that an earlier reassignment was still copying are dropped at once, unless in
    // `target`.
    let unfinished = without(&state.adding_replicas, &electable(state));
    let mut next = state.clone();
    next.adding_replicas = without(target, &original);
    next.removing_replicas = without(&without(&state.replicas, target), &unfinished);
    next.adding_replicas.sort_unstable();
    next.removing_replicas.sort_unstable();
    let replicas = [target, &next.removing_replicas].concat();
    rules.set_replicas(&mut next, replicas);
    next
}

fn cancelled(
    rules: &PartitionRules<'_>,
    state: &PartitionState,
) -> Result<PartitionState, ControlError> {
    // Only the successor's first proposal is missing, perhaps for an earlier cancellation.
    if state.adding_replicas.is_empty() && rules.may_end_reassignment(state) {
        return Ok(state.clone());
    }
    let loses = without(&state.in_sync_replicas, &state.adding_replicas).is_empty();
    let original = without(&state.replicas, &state.adding_replicas);
    if original.is_empty() || loses && !rules.settings.allows_unclean {
        return Err(ControlError::UncleanCancel);
    }
    let mut next = PartitionState { removing_replicas: Vec::new(), ..state.clone() };
    // A new replica that leads is first only deposed, so that its successor can copy from it.
    let are_in_sync = original.iter().all(|it| state.in_sync_replicas.contains(it));
    if state.adding_replicas.contains(&state.leader) && are_in_sync {
        rules.set_replicas(&mut next, [original, vec![state.leader]].concat());
        (next.adding_replicas, next.removing_replicas) = (Vec::new(), vec![state.leader]);
        return Ok(next);
    }
    rules.set_replicas(&mut next, original);
    Ok(next)
}

/// The partitions of `topic` that can get further replicas up to `factor`, with their next states.
fn grown(
    rules: &PartitionRules<'_>,
    topic: &Topic,
    factor: usize,
    striping: &mut Striping<'_>,
    prng: &mut Prng,
) -> Vec<(TopicPartition, PartitionState)> {
    let mut grown = Vec::new();
    for (id, state) in topic.states().filter(|it| it.1.removing_replicas.is_empty()) {
        let mut target = state.replicas.clone();
        striping.fill(prng, &mut target, factor);
        if target != state.replicas {
            grown.push((id, rules.settle(state, started(rules, state, &target))));
        }
    }
    grown
}

impl ActiveController {
    /// Starts moving a partition to `target`; `None` cancels its reassignment.
    ///
    /// # Errors
    ///
    /// The request is invalid, or cancelling could lose records. Nothing changes then.
    pub fn reassign(
        &mut self,
        id: TopicPartition,
        target: Option<&[NodeId]>,
        may_change_factor: bool,
    ) -> Result<(), ControlError> {
        let (rules, state) = self.partition(id)?;
        check_reassignment(self.head(), state, target, may_change_factor)?;
        let next = match target {
            Some(target) => started(&rules, state, target),
            None => cancelled(&rules, state)?,
        };
        let next = rules.settle(state, next);
        self.write_partition(id, &next);
        Ok(())
    }

    /// Adds replicas to internal topics that have no configured replication factor, so that groups
    /// and transactions do not depend on the node that happened to start first.
    pub(super) fn grow_internal_topics(&mut self, settings: &BrokerSettings) {
        let has_registry = schemas_topic::is_guarded(self.head.image(), settings, SCHEMAS_TOPIC);
        let unset = internal_topics(settings).into_iter().filter(|it| it.1.is_none());
        for name in unset.map(|it| it.0).chain(has_registry.then_some(SCHEMAS_TOPIC)) {
            let image = self.head.image();
            let Some(topic) = image.topic_named(name) else { continue };
            let rules = PartitionRules::new(image, topic, self.defaults);
            let mut striping = Striping::new(image).only_active();
            let grown = grown(&rules, topic, INTERNAL_REPLICAS, &mut striping, &mut self.prng);
            let Some(factor) = grown.iter().map(|it| it.1.replicas.len()).min() else { continue };
            let has_default_minimum = match name {
                TRANSACTIONS_TOPIC => settings.transactions.in_sync_replicas_min.is_none(),
                SHARE_STATE_TOPIC => settings.share_coordinator.in_sync_replicas_min.is_none(),
                SCHEMAS_TOPIC => true,
                _ => false,
            };
            let needs_two_in_sync = has_default_minimum
                && factor == INTERNAL_REPLICAS
                && topic.settings.get(IN_SYNC_MIN_SETTING).is_some_and(|value| value == "1");
            for (id, next) in grown {
                self.write_partition(id, &next);
            }
            if needs_two_in_sync {
                self.write_records(&[in_sync_min_record(resource_type::TOPIC, name, Some(2))]);
            }
            let text = format!("raising the replication factor of {name} to {factor}");
            self.events.push(Event::Cluster(text));
        }
    }

    /// Gives restored topics the replicas that they had in the lost cluster, as far as the brokers
    /// allow. A topic that has them all is left to the operator from then on.
    pub(super) fn grow_restored_topics(&mut self) {
        let image = self.head.image();
        let noted = Vec::from_iter(image.all_former_replicas());
        if noted.is_empty() {
            return;
        }
        let (mut striping, mut changes) = (Striping::new(image).only_active(), Vec::new());
        for (id, factor) in &noted {
            let Some(topic) = image.topic(*id) else { continue };
            let rules = PartitionRules::new(image, topic, self.defaults);
            changes.extend(grown(&rules, topic, *factor, &mut striping, &mut self.prng));
        }
        if !changes.is_empty() {
            let text = format!("adding replicas to {} restored partitions", changes.len());
            self.events.push(Event::Cluster(text));
        }
        for (id, next) in changes {
            self.write_partition(id, &next);
        }
        for (id, factor) in noted {
            let is_short = |state: &PartitionState| {
                without(&state.replicas, &state.removing_replicas).len() < factor
            };
            if !self.head().topic(id).is_some_and(|topic| topic.partitions.iter().any(is_short)) {
                self.write_records(&[MetadataRecord::former_replicas(id, None)]);
            }
        }
    }
}
