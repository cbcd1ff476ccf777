//! Simulates an operator who moves the clients from cluster A to its mirror B. The operator runs the
//! real `millstream mirror promote` or `reverse`.
//!
//! The command starts shortly before or after the origin's clients are told to stop. During a
//! reverse they go on until they are refused. Faults hit its requests, and it is killed. The operator
//! does only what the manual says: run it again, resume what is paused, and recopy what has stopped.

use std::collections::{BTreeMap, BTreeSet};

use super::commands::{CommandEvent, CommandExit, RunningCommand};
use super::evidence::SwitchEvidence;
use super::operating::{NAME, bootstrap_servers};
use super::{MirroredRun, TICK_NANOS, at_site};
use crate::check::healed;
use crate::client::origin_clients;
use crate::cluster::MILLISECOND;
use crate::cluster::routes::FramedRequest;
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::Topic;
use crate::mirrors::mirrored_topics;
use crate::plan::Feature;
use crate::prng::Prng;
use crate::protocol::ApiKey;
use crate::report::Violation;

/// The most faults that hit the requests of all runs of the command.
const FAULTS_MAX: u64 = 6;
/// A throttled or overtaken copy may never catch up with running clients, so a reverse stops them too
/// after this time.
const CATCH_UP_NANOS: u64 = 8000 * MILLISECOND;

pub(super) struct SwitchOperator {
    prng: Prng,
    /// When the origin's clients are told to stop.
    stops_at: u64,
    /// When the command starts next, or has started if it runs.
    starts_at: u64,
    command: Option<RunningCommand>,
    faults_left: u64,
    last_failure: String,
    /// Set once the operator needs no further run.
    pub(super) outcome: Option<CommandExit>,
    pub(super) evidence: SwitchEvidence,
}

impl SwitchOperator {
    fn new(now: u64, mut prng: Prng) -> Self {
        let [stops_at, starts_at] = [(); 2].map(|()| now + prng.below(1500 * MILLISECOND));
        Self {
            faults_left: prng.below(FAULTS_MAX + 1),
            prng,
            stops_at,
            starts_at,
            command: None,
            last_failure: "its first run has not ended".to_owned(),
            outcome: None,
            evidence: SwitchEvidence::default(),
        }
    }
}

fn asks_for_switch(request: &[u8]) -> bool {
    let state = MirrorState::Switching.name().as_bytes();
    request.windows(state.len()).any(|it| it == state)
}

impl MirroredRun<'_> {
    pub(super) fn begin_switch(&mut self, prng: &mut Prng) {
        self.desks[0].hand_over();
        self.sites[0].model.site.is_closing = self.plan.has(Feature::Reversal);
        self.switch = Some(SwitchOperator::new(self.now, prng.fork()));
    }

    /// Call when a topic of the first target has become writable.
    pub(super) fn topic_switched(&mut self, topic: &Topic, mirror: &TopicMirror) {
        let Some(operator) = &mut self.switch else { return };
        let origin = &mut self.sites[0];
        operator.evidence.switched(origin, topic, mirror);
        if origin.model.site.is_closing {
            // The clients of a cluster run would take the target's records for a fault.
            let count = origin.clients.len() - origin_clients().len();
            (0..count).for_each(|client| origin.retire_client(client));
        }
    }

    /// Call after each event.
    pub(super) fn operate_switch(&mut self) -> Result<(), Violation> {
        let Some(mut operator) = self.switch.take_if(|it| it.outcome.is_none()) else {
            return Ok(());
        };
        let result = self.drive(&mut operator);
        self.switch = Some(operator);
        result.map_err(at_site(1))
    }

    fn drive(&mut self, operator: &mut SwitchOperator) -> Result<(), Violation> {
        if self.now >= operator.stops_at {
            let origin = &mut self.sites[0];
            origin.model.site.keeps_offsets = true;
            origin.winding_down |=
                self.plan.has(Feature::Promotion) || self.now >= operator.stops_at + CATCH_UP_NANOS;
        }
        if operator.command.is_none() && self.now >= operator.starts_at {
            self.start_command(operator);
        }
        self.sites[..2].iter_mut().for_each(|world| world.serve_figures(self.product));
        while let Some(event) = operator.command.as_mut().and_then(|it| it.poll(&mut self.sites)) {
            match event {
                CommandEvent::Printed(text) => self.tell_of_command(text.trim_end()),
                CommandEvent::Sent { site, node, request } => {
                    self.command_sent(operator, (site, node), &request);
                }
                CommandEvent::Exited(exit) => self.command_exited(operator, exit)?,
            }
        }
        Ok(())
    }

    fn tell_of_command(&mut self, text: &str) {
        self.at(1, |target| target.tell(|_| format!("COMMAND {text}")));
    }

    fn start_command(&mut self, operator: &mut SwitchOperator) {
        let action = match self.plan.has(Feature::Promotion) {
            true => format!("promote --quiet-for {}ms", 20 << operator.prng.below(6)),
            false => "reverse".to_owned(),
        };
        // The sites' own operators change the number of replicas at random.
        let line = format!(
            "mirror {action} {NAME} --execute --accept-loss replicas --wait 15s --timeout 4 \
             --bootstrap {}",
            bootstrap_servers(&self.sites[1])
        );
        self.tell_of_command(&line);
        let words = line.split(' ').map(str::to_owned).collect();
        operator.command = Some(RunningCommand::start(self.product, words, self.now));
        operator.starts_at = self.now;
    }

    fn command_sent(&mut self, operator: &mut SwitchOperator, to: (usize, usize), request: &[u8]) {
        let is_change = FramedRequest::new(request).api == ApiKey::IncrementalAlterConfigs;
        if is_change && asks_for_switch(request) {
            operator.evidence.switch_asked(&self.sites, operator.starts_at);
        }
        let chance = if is_change { 150 } else { 4 };
        if operator.faults_left == 0 || operator.prng.below(1000) >= chance {
            return;
        }
        operator.faults_left -= 1;
        if operator.prng.percent(40) {
            self.tell_of_command("is killed");
            self.sites[1].model.site.counts.killed_commands += 1;
            return self.end_command(operator);
        }
        let down_nanos = operator.prng.below(2000 * MILLISECOND);
        self.tell_of_command("meets a FAULT");
        self.at(to.0, |world| super::faults::strike(world, to.1, down_nanos, &mut operator.prng));
    }

    fn end_command(&mut self, operator: &mut SwitchOperator) {
        operator.command.take().expect("it runs").kill(&mut self.sites);
        operator.starts_at = self.now + 1 + operator.prng.below(800 * MILLISECOND);
    }

    fn command_exited(
        &mut self,
        operator: &mut SwitchOperator,
        exit: CommandExit,
    ) -> Result<(), Violation> {
        self.tell_of_command(&format!("exits: {exit:?}"));
        self.end_command(operator);
        match &exit {
            CommandExit::Failed(message) => {
                operator.last_failure.clone_from(message);
                return Ok(());
            }
            CommandExit::Refuted if !self.unswitched_topics().is_empty() => {
                operator.last_failure = "it names new topics".to_owned();
                return Ok(());
            }
            CommandExit::Refuted => {}
            CommandExit::Succeeded => {
                let counts = &mut self.sites[1].model.site.counts;
                counts.promotions += u64::from(self.plan.has(Feature::Promotion));
                counts.reversals += u64::from(self.plan.has(Feature::Reversal));
            }
        }
        let result = match (&exit, self.unswitched_topics().first()) {
            (_, Some(topic)) => Err(format!("the command succeeds, and {topic} is not switched")),
            (CommandExit::Succeeded, _) => operator.evidence.check_records(&self.sites),
            _ => operator.evidence.check_refutation(&self.sites),
        };
        operator.outcome = Some(exit);
        result.map_err(Violation::of("promoted"))
    }

    /// The origin's topics that the mirror takes, and that the target cannot write.
    fn unswitched_topics(&self) -> BTreeSet<&'static str> {
        let [origin, target] = [0, 1].map(|it| self.sites[it].model.image().expect("it has run"));
        let states = mirrored_topics(&target).map(|(topic, it)| (&*topic.name, it.state));
        let states = BTreeMap::from_iter(states);
        let taken = self.desks[0].topics.iter().copied();
        taken
            .filter(|name| origin.topic_named(name).is_some())
            .filter(|name| states.get(name) != Some(&MirrorState::Switched))
            .collect()
    }

    /// Checks the end of a run in which the command has succeeded.
    pub(super) fn check_switch(&mut self) -> Result<(), Violation> {
        let operator = self.switch.as_ref().filter(|it| it.outcome == Some(CommandExit::Succeeded));
        let Some(SwitchOperator { evidence, .. }) = operator else { return Ok(()) };
        let carried = evidence.check_positions(&mut self.sites[1]);
        self.sites[1].model.site.counts.carried_positions +=
            carried.map_err(Violation::of("promoted")).map_err(at_site(1))?;
        Ok(())
    }

    /// Waits for the command's last run. Its faults are few, so that must come.
    pub(super) fn await_switch(&mut self) -> Result<(), Violation> {
        let deadline = self.now + 2 * healed::WITHIN_NANOS;
        while let Some(operator) = self.switch.as_ref().filter(|it| it.outcome.is_none()) {
            if self.now > deadline {
                let message = format!("the command does not finish: {}", operator.last_failure);
                return Err(Violation::of("promoted")(message));
            }
            self.pass(TICK_NANOS)?;
        }
        Ok(())
    }
}
