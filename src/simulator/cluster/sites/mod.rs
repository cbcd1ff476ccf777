//! A mirrored run has two or three sites. Each is a [`ClusterWorld`] with the same node ids, and all
//! share one clock. The first is the origin, and each other one mirrors the site before it.

mod commands;
mod evidence;
mod faults;
mod gateways;
mod operating;
mod reversed;
mod switching;
mod verdicts;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub use self::commands::{CallResult, CommandCall, CommandExit, CommandProcess, ProductParts};
pub use self::faults::{MirrorFault, MirrorFaultKind, mirror_faults};
use self::gateways::SiteGateways;
pub(super) use self::gateways::{GATEWAY, public_address, public_node_at};
use self::operating::MirrorDesk;
use self::switching::SwitchOperator;
use self::verdicts::{MirrorPair, check_last_logs};
use super::clients::operator;
use super::ending::Expectation;
use super::{ClusterEvent, ClusterWorld, MILLISECOND, Narrator};
use crate::check::healed;
use crate::client::{origin_clients, target_clients};
use crate::mirrors::SwitchStep;
use crate::plan::{Feature, Plan};
use crate::report::{RunReport, Violation};
use crate::types::Uuid;

/// The period of the operator's decisions and of the comparisons between sites.
const TICK_NANOS: u64 = 50 * MILLISECOND;
/// The clusters form and the mirrors begin before the first fault.
const CALM_NANOS: u64 = 2500 * MILLISECOND;
/// The part of each second in which a target's partitions change shards.
const TRANSFERS_NANOS: u64 = 300 * MILLISECOND;
/// The client number of the origin's own producer. Those of the targets follow.
const FIRST_WRITER: u32 = 5000;

struct MirroredRun<'a> {
    plan: Plan,
    sites: Vec<ClusterWorld<'a>>,
    /// The mirror from each site to the next.
    desks: Vec<MirrorDesk>,
    /// The id that each copied topic has at the origin.
    origins: BTreeMap<Uuid, Uuid>,
    gateways: SiteGateways,
    now: u64,
    tick_at: u64,
    /// Faults that wait for a step of a switch, each with its target.
    aimed: VecDeque<(usize, SwitchStep, MirrorFault)>,
    product: ProductParts,
    /// Set once a promotion or a reverse has been decided on.
    switch: Option<SwitchOperator>,
    narrator: Option<Narrator<'a>>,
}

/// Runs a chain of mirrors to its end.
///
/// # Errors
///
/// Returns the first violated property.
pub fn run_mirrored(
    plan: Plan,
    faults: Vec<MirrorFault>,
    product: ProductParts,
    narrator: Option<Narrator<'_>>,
) -> Result<RunReport, Violation> {
    let count = 2 + usize::from(plan.has(Feature::Chain));
    let mut run = MirroredRun {
        plan,
        sites: (0..count)
            .map(|site| ClusterWorld::new(plan.of_site(site), Vec::new(), None))
            .collect(),
        desks: (1..count).map(|site| MirrorDesk::new(plan, site)).collect(),
        gateways: SiteGateways::default(),
        origins: BTreeMap::new(),
        now: 1,
        tick_at: TICK_NANOS,
        aimed: VecDeque::new(),
        product,
        switch: None,
        narrator,
    };
    (0..count).for_each(|site| run.open(site));
    let result = run.run(faults);
    if result.is_err() {
        (0..run.sites.len()).for_each(|site| run.at(site, ClusterWorld::tell_state));
    }
    result
}

fn at_site(site: usize) -> impl Fn(Violation) -> Violation {
    move |it| Violation { message: format!("at {}, {}", ["A", "B", "C"][site], it.message), ..it }
}

impl<'a> MirroredRun<'a> {
    /// Lends the narrator to a site.
    fn at<T>(&mut self, site: usize, act: impl FnOnce(&mut ClusterWorld<'a>) -> T) -> T {
        let world = &mut self.sites[site];
        world.narrator = self.narrator.take();
        let result = act(world);
        self.narrator = world.narrator.take();
        result
    }

    fn open(&mut self, site: usize) {
        let (now, cleanup) = (self.now, self.sites[0].layout.cleanup);
        let is_standalone = self.plan.of_site(site).has(Feature::StandaloneTarget);
        let rewinds = self.plan.has(Feature::Promotion) || self.plan.has(Feature::Reversal);
        self.at(site, |world| {
            world.model.site.rewinds = rewinds;
            world.layout.place_at(site);
            (world.now, world.model.cleanup) = (now, cleanup);
            world.model.site.client = FIRST_WRITER + site as u32;
            world.model.site.elects_uncleanly = world.layout.elects_uncleanly;
            world.tell(|world| format!("{:?}", world.layout));
            for node in 0..world.nodes.len() {
                world.nodes[node].settings = Arc::new(world.layout.settings(node, is_standalone));
                world.within(100 * MILLISECOND, ClusterEvent::Start(node));
            }
            if site == 0 {
                world.make_clients();
            } else if !is_standalone {
                world.add_client(operator(&world.layout));
            }
            let clients = if site == 0 { origin_clients() } else { target_clients() };
            clients.into_iter().for_each(|client| world.add_client(client));
        });
    }

    fn run(&mut self, faults: Vec<MirrorFault>) -> Result<RunReport, Violation> {
        self.pass(CALM_NANOS)?;
        for fault in faults {
            self.pass(fault.after_millis * MILLISECOND)?;
            self.inject(fault)?;
        }
        self.pass(1000 * MILLISECOND)?;
        self.await_switch()?;
        self.aimed.clear();
        for world in &mut self.sites {
            world.winding_down = true;
            world.model.cluster.get_or_insert_default().is_healing = true;
            world.nodes.iter_mut().for_each(|node| node.doom = None);
        }
        if self.sites[0].model.site.is_closing {
            return self.finish_reversed();
        }
        self.at(0, |origin| origin.expect(Expectation::End, 0));
        while !self.sites[0].is_finished {
            self.step()?;
        }
        (1..self.sites.len()).try_for_each(|site| self.settle(site))?;
        self.finish()
    }

    fn pass(&mut self, nanos: u64) -> Result<(), Violation> {
        let end = self.now + nanos;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Runs the earliest event of any site.
    fn step(&mut self) -> Result<(), Violation> {
        let next = self
            .sites
            .iter()
            .zip(0..)
            .filter_map(|(it, site)| Some((it.events.first_key_value()?.0.0, site)));
        let (time, site) = next.min().expect("clients never stop");
        self.now = time;
        self.sites.iter_mut().for_each(|world| world.now = time);
        let before = self.sites[site].model.image();
        self.at(site, ClusterWorld::step).map_err(at_site(site))?;
        self.gateways.pass_on(&mut self.sites, site);
        if let Some((before, image)) =
            before.filter(|_| site > 0).zip(self.sites[site].model.image())
            && before.at != image.at
        {
            self.image_changed(site, &before, &image).map_err(at_site(site))?;
        }
        for (step, node) in std::mem::take(&mut self.sites[site].model.site.steps) {
            self.hit_step(site, step, node);
        }
        if time >= self.tick_at {
            self.tick_at = time + TICK_NANOS;
            (1..self.sites.len()).try_for_each(|site| self.tick(site))?;
            if let Some(operator) = self.switch.as_mut().filter(|it| it.outcome.is_none()) {
                operator.evidence.sample(&mut self.sites);
            }
        }
        self.operate_switch()
    }

    fn tick(&mut self, site: usize) -> Result<(), Violation> {
        let orders = self.desks[site - 1].orders(&self.sites[site - 1], &self.sites[site]);
        self.at(site, |target| {
            if let Some(refusal) = target.model.site.last_refusal.take() {
                target.tell(|_| format!("REFUSED {refusal}"));
            }
            target.model.site.orders = orders;
            // A transfer restarts a partition's checks, so a copy needs pauses between transfers.
            let is_calm =
                target.winding_down || target.now % (1000 * MILLISECOND) > TRANSFERS_NANOS;
            for process in target.nodes.iter_mut().flat_map(|node| &mut node.process) {
                process.broker.loads.is_calm = is_calm;
            }
        });
        if self.sites[0].model.site.is_closing {
            self.check_way_back()?;
        }
        self.pair(site).check_copies().map_err(at_site(site))
    }

    fn pair(&self, site: usize) -> MirrorPair<'_, 'a> {
        MirrorPair {
            source: &self.sites[site - 1],
            target: &self.sites[site],
            desk: &self.desks[site - 1],
            run: self,
        }
    }

    /// Waits until a target has its final state, and has been read once more.
    fn settle(&mut self, site: usize) -> Result<(), Violation> {
        let deadline = self.now + healed::WITHIN_NANOS;
        loop {
            let result = self.pair(site).check_end().and_then(|()| {
                let target = &mut self.sites[site];
                target.model.site.is_settled = true;
                let busy = target.clients.iter().position(|it| !it.client.is_done());
                busy.map_or(Ok(()), |it| {
                    Err(Violation::of("finish")(format!("client {it} does not finish")))
                })
            });
            if result.is_ok() || self.now > deadline {
                return result.map_err(at_site(site));
            }
            self.pass(TICK_NANOS)?;
        }
    }

    /// Reading its logs ends a site, so the last one comes first.
    fn finish(&mut self) -> Result<RunReport, Violation> {
        for site in (1..self.sites.len()).rev() {
            loop {
                self.settle(site)?;
                while !self.sites[site].nodes.iter().all(|node| node.is_idle()) {
                    self.step()?;
                }
                if self.pair(site).check_end().is_ok() {
                    break;
                }
            }
            self.tick(site)?;
            if site == 1 {
                self.check_switch()?;
            }
            check_last_logs(&mut self.sites[site]).map_err(at_site(site))?;
            self.gateways.disconnect(&mut self.sites, site);
            let target = self.sites.remove(site);
            self.sites[0].report.note(target.report.trace);
            self.sites[0].report.mirrors = target.model.site.counts;
        }
        // The targets may have used up the origin's time, and its clients have kept writing.
        self.sites[0].expected = Some((Expectation::End, self.now + healed::WITHIN_NANOS));
        self.at(0, ClusterWorld::run).map_err(at_site(0))
    }
}
