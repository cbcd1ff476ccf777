//! Continuous balancing (`replica.balancing`): evens out the brokers, and replaces the replicas of
//! dead ones. Performs no I/O.
//!
//! Its moves are ordinary reassignments, which drop an old replica only once the new one is in sync.
//! Brokers throttle them by themselves. The balancer keeps nothing in the metadata: a new controller
//! waits for the brokers' reports and plans again.

mod survey;
mod usage;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::survey::{PlannedMove, Survey, TopicCounts, is_whole};
use self::usage::Usage;
pub use self::usage::{PartitionUsage, UsageReport};
use super::ActiveController;
use super::election::{ElectionSettings, without};
use crate::config::{BALANCING, BalancingMeasure, BalancingSettings, BrokerSettings};
use crate::controller::maintenance::is_in_maintenance;
use crate::metadata::{Image, NO_LEADER, resource_type};
use crate::prng::Prng;
use crate::spread::{Duty, TOLERANCE_DIVISOR};
use crate::trace::Event;
use crate::types::{BrokerEpoch, ColdSort as _, CollectTree as _, Instant, NodeId, TopicPartition};

/// Limit on the pending moves of the whole cluster.
const MOVES_MAX: usize = 100;
/// No further move starts while the pending ones need this long at the brokers' rate.
const PENDING_SECONDS_MAX: u64 = 60;
/// The time between two rounds while moves wait for their turn.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
/// A broker's report is valid for this many intervals.
const REPORT_INTERVALS: u32 = 3;
/// Sizes and rates vary by themselves, so moves begin only after this many uneven rounds in a row.
const UNEVEN_ROUNDS: u32 = 3;
/// For that, write rates must differ by 1/5.
const LOAD_TOLERANCE_DIVISOR: u64 = 5;

/// A partition with its new replicas, or with `None` to cancel its move.
type Reassignment = (TopicPartition, Option<Vec<NodeId>>);

#[derive(Debug)]
pub(super) struct ReplicaBalancer {
    settings: BalancingSettings,
    usage: Usage,
    planning: Planning,
    /// `None` while balancing is off.
    next_round: Option<Instant>,
}

#[derive(Debug, Default)]
struct Planning {
    /// The brokers that are down, each with its last epoch and the first round that saw it down.
    down: BTreeMap<NodeId, (Option<BrokerEpoch>, Instant)>,
    /// The moves of the current plan that have not started.
    queue: VecDeque<PlannedMove>,
    next_plan: Instant,
    uneven_rounds: u32,
    /// Set from the first move of a plan until there is nothing more to plan.
    is_active: bool,
    /// The broker whose missing reports were last logged.
    silent: Option<NodeId>,
    decided: Vec<Reassignment>,
    events: Vec<Event>,
}

impl ReplicaBalancer {
    pub(super) fn new(settings: BalancingSettings) -> Self {
        let settings = BalancingSettings { measure: None, ..settings };
        Self { settings, usage: Usage::default(), planning: Planning::default(), next_round: None }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next_round
    }

    fn configure(&mut self, now: Instant, settings: BalancingSettings) {
        if settings == self.settings {
            return;
        }
        if settings.measure.is_none() {
            *self = Self::new(settings);
            return;
        }
        (self.settings, self.next_round) = (settings, Some(now));
        self.planning.queue.clear();
        // All shards of all brokers must have reported before the first plan.
        self.planning.next_plan = now.after(settings.interval * 2);
    }

    fn round(&mut self, now: Instant, image: &Image, defaults: ElectionSettings, prng: &mut Prng) {
        let (planning, interval) = (&mut self.planning, self.settings.interval);
        let may_plan = planning.next_plan <= now;
        if may_plan {
            self.usage.forget_deleted(image);
            planning.next_plan = now.after(interval);
        }
        let mut survey = Survey::new(image, &self.usage, &self.settings);
        let dead = planning.find_dead(now, &survey);
        let is_replacing = planning.replace(&mut survey, &dead);
        // A broker that restarts is about to carry its share again.
        let is_expected = |id: &NodeId| !dead.contains(id) && self.settings.replace_delay.is_some();
        if is_replacing || planning.down.keys().any(is_expected) {
            planning.queue.clear();
        } else if may_plan && survey.moves == 0 && planning.queue.is_empty() {
            planning.plan(now, &survey, defaults, prng);
        }
        planning.start_queued(&mut survey);
        let is_busy = is_replacing || !planning.queue.is_empty();
        self.next_round =
            Some(now.after(if is_busy { interval.min(BUSY_PAUSE) } else { interval }));
    }
}

/// Whether another move may start beside `moves` that copy `bytes`.
fn has_capacity(survey: &Survey<'_>, (moves, bytes): (usize, u64)) -> bool {
    let seconds = PENDING_SECONDS_MAX * survey.open.len() as u64;
    moves < MOVES_MAX && bytes <= survey.settings.bytes_per_second.saturating_mul(seconds)
}

impl Planning {
    /// Returns the brokers that have been down for the delay. A broker in maintenance is expected
    /// back, however long that takes.
    fn find_dead(&mut self, now: Instant, survey: &Survey<'_>) -> BTreeSet<NodeId> {
        let image = survey.image;
        let ailing = survey.partitions().filter(|(_, state)| !is_whole(state));
        let holders = ailing.flat_map(|(_, state)| &state.replicas);
        let all: BTreeSet<NodeId> = holders.chain(image.brokers.keys()).copied().collect_tree();
        let before = core::mem::take(&mut self.down);
        for id in
            all.into_iter().filter(|id| !image.is_active(*id) && !is_in_maintenance(image, *id))
        {
            let epoch = image.brokers.get(&id).map(|broker| broker.epoch);
            let known = before.get(&id).filter(|(last, _)| *last == epoch || epoch.is_none());
            self.down.insert(id, (epoch, known.map_or(now, |(_, since)| *since)));
        }
        let is_due =
            |since: Instant| survey.settings.replace_delay.is_some_and(|it| now.since(since) >= it);
        self.down.iter().filter(|(_, (_, since))| is_due(*since)).map(|(id, _)| *id).collect_tree()
    }

    /// Starts moves away from dead brokers. Returns true if it started any, or more are to come.
    fn replace(&mut self, survey: &mut Survey<'_>, dead: &BTreeSet<NodeId>) -> bool {
        if dead.is_empty() {
            return false;
        }
        let mut affected: Vec<_> = survey
            .partitions()
            .filter(|(_, state)| {
                let is_lost =
                    |it: &NodeId| dead.contains(it) && !state.removing_replicas.contains(it);
                state.leader != NO_LEADER && state.replicas.iter().any(is_lost)
            })
            .collect();
        if affected.is_empty() {
            return false;
        }
        affected
            .cold_sort_by_key(|(_, state)| (!state.is_reassigning(), state.in_sync_replicas.len()));
        let (mut totals, mut is_waiting) = (survey.totals(Duty::Replica), false);
        // Replacements have a capacity of their own, so that no other move can hold them up.
        let mut pending = survey.replacements(dead);
        let mut counts = TopicCounts::new();
        for (id, state) in affected {
            if !state.is_reassigning() && !has_capacity(survey, pending) {
                is_waiting = true;
                break;
            }
            let adding = &state.adding_replicas;
            let is_futile = adding.iter().any(|it| dead.contains(it))
                && adding.iter().all(|it| !state.in_sync_replicas.contains(it));
            if let Some(target) = survey.substitute((id, state), dead, &mut totals, &mut counts) {
                survey.count_move(id, &without(&target, &state.replicas));
                pending = (pending.0 + 1, pending.1.saturating_add(survey.usage.size_bytes(id)));
                self.decided.push((id, Some(target)));
            } else if is_futile {
                self.decided.push((id, None));
            }
        }
        if !self.decided.is_empty() {
            let dead: Vec<String> = dead.iter().map(NodeId::to_string).collect();
            self.events.push(Event::Cluster(format!(
                "balancing: moving {} partition(s) away from broker {}, which is down",
                self.decided.len(),
                dead.join(", ")
            )));
        }
        is_waiting || !self.decided.is_empty()
    }

    fn plan(
        &mut self,
        now: Instant,
        survey: &Survey<'_>,
        defaults: ElectionSettings,
        prng: &mut Prng,
    ) {
        let age_max = survey.settings.interval * REPORT_INTERVALS;
        let is_silent =
            |id: &NodeId| survey.usage.reported_at(*id).is_none_or(|at| now.since(at) > age_max);
        let active = survey.image.brokers.values().filter(|it| it.is_active());
        let silent = active.map(|it| it.id).find(is_silent);
        // A broker that has just started may miss one round.
        if let Some(id) =
            core::mem::replace(&mut self.silent, silent).filter(|it| silent == Some(*it))
        {
            self.events.push(Event::ClusterProblem(format!(
                "balancing waits for broker {id}, which reports no sizes: it must run a release of \
                 Millstream that has {BALANCING}, with that setting on"
            )));
        }
        if silent.is_some() || !survey.is_measured() {
            return;
        }
        let hesitates = !self.is_active;
        let is_by_load = survey.settings.measure == Some(BalancingMeasure::Load);
        let divisor =
            if hesitates && is_by_load { LOAD_TOLERANCE_DIVISOR } else { TOLERANCE_DIVISOR };
        let moves = survey.plan(defaults, divisor, prng);
        self.uneven_rounds =
            if moves.is_empty() { 0 } else { self.uneven_rounds.saturating_add(1) };
        if hesitates && self.uneven_rounds < UNEVEN_ROUNDS {
            return;
        }
        if !moves.is_empty() {
            self.events
                .push(Event::Cluster(format!("balancing: moving {} partition(s)", moves.len())));
        } else if self.is_active {
            self.events.push(Event::Cluster("balancing: nothing more to move".to_owned()));
        }
        (self.is_active, self.queue) = (!moves.is_empty(), moves.into());
    }

    fn start_queued(&mut self, survey: &mut Survey<'_>) {
        while has_capacity(survey, (survey.moves, survey.incoming.values().sum()))
            && let Some(PlannedMove { id, from, to }) = self.queue.pop_front()
        {
            let adding = without(&to, &from);
            let is_unchanged =
                survey.image.partition(id).is_some_and(|it| is_whole(it) && it.replicas == from);
            if !is_unchanged || !adding.iter().all(|node| survey.takes(*node, id)) {
                // The rest of the plan relies on this move, as in an exchange.
                return self.queue.clear();
            }
            if !adding.is_empty() {
                survey.count_move(id, &adding);
            }
            self.decided.push((id, Some(to)));
        }
    }
}

impl ActiveController {
    /// Takes a report of `broker`. The caller must check the sender's broker epoch first.
    pub fn take_usage(&mut self, now: Instant, broker: NodeId, report: &UsageReport) {
        if self.balancer.settings.measure.is_some() {
            self.balancer.usage.take(now, self.head.image(), broker, report);
        }
    }

    /// Reads the balancer's settings from this node's file and from those for all brokers.
    pub(super) fn configure_balancer(&mut self, settings: &BrokerSettings) {
        let for_all = self.head().settings(resource_type::BROKER, "").cloned().unwrap_or_default();
        let settings = settings.altered_fitting(&for_all, &BTreeMap::new());
        self.balancer.configure(self.last_tick, settings.balancing);
    }

    pub(super) fn tick_balancer(&mut self, now: Instant) {
        if self.balancer.next_round.is_none_or(|due| now < due) {
            return;
        }
        self.balancer.round(now, self.head.image(), self.defaults, &mut self.prng);
        self.events.append(&mut self.balancer.planning.events);
        for (id, target) in core::mem::take(&mut self.balancer.planning.decided) {
            if let Err(error) = self.reassign(id, target.as_deref(), false) {
                let name = self.name_of(id);
                self.events
                    .push(Event::ClusterProblem(format!("balancing cannot move {name}: {error}")));
            }
        }
    }
}
