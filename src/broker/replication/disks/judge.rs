//! Judges a broker's disks against those of the other brokers, and collects their verdicts.
//!
//! A disk whose appends wait much longer than those of most peers is a *suspect*. That alone proves
//! little: of several saturated disks, one has the whole queue. In a *trial* all brokers therefore
//! probe their disks, and the suspect is slow only if the probes differ too.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::probe::DiskProbe;
use super::record::{DiskRecord, is_slow};
use super::{DiskCondition, DiskConditions, DiskReport, DiskWaits, WINDOW, window_end};
use crate::io::{DiskOp, DiskResult, FileName};
use crate::metadata::Image;
use crate::replication::FollowerId;
use crate::trace::Event;
use crate::types::{CollectTree as _, Instant, NodeId, Uuid};

/// The time that the shards have to deliver the waits of a window.
const DELIVERY_TIME: Duration = Duration::from_millis(50);
/// For how long a peer's waits and requests count.
const REPORT_FRESH_FOR: Duration = Duration::from_secs(2);
/// For how long a silent peer's verdicts count.
const VERDICT_VALID_FOR: Duration = Duration::from_secs(15);
const TRIAL_TIME_MAX: Duration = Duration::from_secs(2);
/// Probes take time from a saturated disk, so the pause between trials doubles up to this.
const TRIAL_PAUSE_MAX: Duration = Duration::from_secs(32);

#[derive(Clone, Copy, Debug)]
pub struct JudgeFacts<'a> {
    pub now: Instant,
    pub own: FollowerId,
    pub image: &'a Image,
    /// The log directories that are online and not full.
    pub directories: &'a [(Uuid, FileName)],
    /// `replica.slow.give.way.enable`.
    pub is_enabled: bool,
    /// A disk is hung if an append waits for this long.
    pub hung_after: Duration,
}

#[derive(Debug)]
pub enum JudgeOutput {
    /// The result goes to [`DiskJudge::disk_answered`].
    Disk(u32, DiskOp),
    /// A report may be lost, since the next one replaces it.
    Report(NodeId, DiskReport),
    Publish(DiskConditions),
    Log(Event),
}

#[derive(Debug, Default)]
pub struct DiskJudge {
    /// Only grows, since an index is the token of a probe.
    disks: Vec<DiskRecord>,
    /// Each peer's last report, and when it arrived.
    peers: BTreeMap<NodeId, (Instant, DiskReport)>,
    /// When the current trial began, which is also its number.
    trial: Option<Instant>,
    next_trial_at: Instant,
    trial_pause: Duration,
    /// Reports go to all brokers until then, so that they also hear of a recovery.
    reports_until: Instant,
    review_at: Option<Instant>,
    deadline: Option<Instant>,
    published: DiskConditions,
    outputs: VecDeque<JudgeOutput>,
}

impl DiskJudge {
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub fn next_output(&mut self) -> Option<JudgeOutput> {
        self.outputs.pop_front()
    }

    /// Whether appends have lately waited long for a directory's disk, again and again.
    pub fn is_pausing(&self, now: Instant, directory: Uuid) -> bool {
        self.disks.iter().any(|it| it.id == directory && it.is_pausing(now))
    }

    /// Takes one shard's waits of the window that has just ended.
    pub fn take_waits(&mut self, facts: &JudgeFacts<'_>, all: &[(Uuid, DiskWaits)]) {
        self.list_directories(facts);
        for (id, waits) in all {
            if let Some(disk) = self.disks.iter_mut().find(|it| it.id == *id) {
                disk.arrived.get_or_insert_default().add(*waits);
            }
        }
        self.review_at.get_or_insert(facts.now.after(DELIVERY_TIME));
        self.conclude(facts);
    }

    pub fn take_report(&mut self, facts: &JudgeFacts<'_>, report: DiskReport) {
        let (node, trial) = (report.sender.node, report.trial);
        if node == facts.own.node || !is_registered(facts.image, report.sender) {
            return;
        }
        let before = self.peers.insert(node, (facts.now, report));
        if trial.is_some() && trial != before.and_then(|(_, it)| it.trial) {
            self.probe(facts.now, |it| it.wait_as_peer().is_some() && !it.condition().gives_way());
        }
        self.review_at.get_or_insert(window_end(facts.now).after(DELIVERY_TIME));
        self.conclude(facts);
    }

    pub fn disk_answered(&mut self, facts: &JudgeFacts<'_>, token: u32, result: DiskResult) {
        let of_peers = self.wait_of_peers(facts.now, |it| it.wait);
        let disk = &mut self.disks[token as usize];
        let probe = disk.probe.as_mut().expect("it has made the request");
        let has_failed = result.is_err();
        if let Some(op) = probe.answered(facts.now, result) {
            self.outputs.push_back(JudgeOutput::Disk(token, op));
            return self.conclude(facts);
        }
        (disk.probed, disk.probe) = (probe.waits, None);
        if core::mem::take(&mut disk.is_hung) {
            self.outputs.push_back(news(disk, "responds again"));
        }
        if !has_failed && disk.recovers(facts.now, of_peers) {
            self.outputs.push_back(news(disk, "is no longer slow: its replicas return"));
        }
        self.conclude(facts);
    }

    /// Call when the deadline is due.
    pub fn tick(&mut self, facts: &JudgeFacts<'_>) {
        let now = facts.now;
        self.disks.iter_mut().flat_map(|it| &mut it.probe).for_each(|it| it.timer.still_waits(now));
        if self.review_at.take_if(|at| *at <= now).is_some() {
            self.peers.retain(|_, (at, it)| {
                now.since(*at) < VERDICT_VALID_FOR && is_registered(facts.image, it.sender)
            });
            self.review_disks(facts);
            self.continue_trial(now);
            self.begin_trial(now);
            self.report(facts);
            if now < self.reports_until || !self.peers.is_empty() {
                self.review_at = Some(window_end(now).after(DELIVERY_TIME));
            }
        }
        self.conclude(facts);
    }

    fn list_directories(&mut self, facts: &JudgeFacts<'_>) {
        for (id, path) in facts.directories {
            if self.disks.iter().all(|it| it.id != *id) {
                self.disks.push(DiskRecord::new(*id, path.clone()));
            }
        }
        for disk in &mut self.disks {
            disk.is_judged = facts.directories.iter().any(|(id, _)| *id == disk.id);
        }
    }

    fn review_disks(&mut self, facts: &JudgeFacts<'_>) {
        self.list_directories(facts);
        let JudgeFacts { now, hung_after, is_enabled, .. } = *facts;
        let of_peers = self.wait_of_peers(now, |it| it.wait).filter(|_| is_enabled);
        let mut waiting = Vec::new();
        for disk in &mut self.disks {
            if disk.end_window(now) >= hung_after {
                waiting.push(disk.id);
                if !core::mem::replace(&mut disk.is_hung, true) {
                    self.outputs.push_back(JudgeOutput::Log(Event::ClusterProblem(format!(
                        "the disk of log directory {} is hung: an append has waited for \
                         {hung_after:?}. Other replicas take over until it responds",
                        disk.path
                    ))));
                }
            }
            disk.is_hung &= disk.is_judged;
            if !(is_enabled && disk.is_judged) && disk.end_spell() {
                self.outputs.push_back(news(disk, "no longer counts as slow"));
            }
            disk.compare_appends(of_peers);
        }
        // A wait also ends when its partition is deleted, so only a probe clears a hung disk.
        self.probe(now, |it| !waiting.contains(&it.id) && (it.is_hung || it.is_probe_due(now)));
    }

    fn probe(&mut self, now: Instant, is_wanted: impl Fn(&DiskRecord) -> bool) {
        for (token, disk) in (0..).zip(&mut self.disks) {
            if disk.probe.is_none() && is_wanted(disk) {
                let (probe, op) = DiskProbe::begin(now, &disk.path);
                disk.probe = Some(probe);
                self.outputs.push_back(JudgeOutput::Disk(token, op));
            }
        }
    }

    fn fresh_reports(&self, now: Instant) -> impl Iterator<Item = &DiskReport> {
        let fresh = self.peers.values().filter(move |(at, _)| now.since(*at) < REPORT_FRESH_FOR);
        fresh.map(|(_, report)| report)
    }

    /// The wait that more than half of the peers with a `wait` do not exceed.
    fn wait_of_peers(
        &self,
        now: Instant,
        wait: impl Fn(&DiskReport) -> Option<Duration>,
    ) -> Option<Duration> {
        let mut waits = Vec::from_iter(self.fresh_reports(now).filter_map(wait));
        waits.sort_unstable();
        waits.get(waits.len() / 2).copied()
    }

    fn begin_trial(&mut self, now: Instant) {
        let is_due = self.trial.is_none() && self.next_trial_at <= now;
        if is_due && self.disks.iter().any(|it| it.is_suspect) {
            if now.since(self.next_trial_at) > TRIAL_PAUSE_MAX {
                self.trial_pause = Duration::ZERO;
            }
            self.trial = Some(now);
            self.disks.iter_mut().for_each(|it| it.is_on_trial = it.is_suspect);
            self.probe(now, |it| it.is_suspect);
        }
    }

    fn continue_trial(&mut self, now: Instant) {
        let Some(begun) = self.trial else { return };
        let of_peers = self.wait_of_peers(now, |it| {
            let probed = it.probed.filter(|(trial, _)| *trial == begun.get());
            Some(it.wait?.max(probed.map_or(Duration::MAX, |(_, wait)| wait)))
        });
        let of_peers = of_peers.filter(|it| *it < Duration::MAX);
        let mut is_open = false;
        for disk in self.disks.iter_mut().filter(|it| it.is_on_trial) {
            // The waits of a running probe may still grow.
            let results = (disk.probe_result(now).zip(of_peers)).filter(|(own, of_peers)| {
                disk.probe.is_none() || is_slow(own.at_least(), *of_peers)
            });
            let Some((probed, of_peers)) = results else {
                is_open = true;
                continue;
            };
            if disk.compare_probes(now, probed.at_least(), of_peers) {
                self.outputs.push_back(JudgeOutput::Log(Event::ClusterProblem(format!(
                    "the disk of log directory {} is slow: writes wait {:.1?}, and {of_peers:.1?} \
                     on other brokers. Its replicas give way where enough others are in sync \
                     (replica.slow.give.way.enable). Check the device and its other users",
                    disk.path,
                    disk.wait().max(probed.at_least()),
                ))));
            }
        }
        if !is_open && self.disks.iter().any(|it| it.lost_trials > 0) {
            self.trial = None;
        } else if !is_open || now.since(begun) >= TRIAL_TIME_MAX {
            (self.trial, self.next_trial_at) = (None, now.after(self.trial_pause));
            self.trial_pause = (self.trial_pause * 2).clamp(WINDOW / 2, TRIAL_PAUSE_MAX);
        }
    }

    fn own_conditions(&self) -> BTreeMap<Uuid, DiskCondition> {
        self.disks.iter().map(|it| (it.id, it.condition())).collect_tree()
    }

    fn report(&mut self, facts: &JudgeFacts<'_>) {
        let now = facts.now;
        let is_asking = (self.disks.iter())
            .any(|it| it.condition().gives_way() || facts.is_enabled && it.is_in_doubt());
        if is_asking {
            self.reports_until = now.after(REPORT_FRESH_FOR);
        } else if self.reports_until <= now && self.peers.is_empty() {
            return;
        }
        // The broker counts with its worst disk that still serves.
        let busy = self.disks.iter().filter(|it| it.wait_as_peer().is_some());
        let serving = busy.clone().filter(|it| !it.condition().gives_way());
        let wait = serving.clone().filter_map(DiskRecord::wait_as_peer).max();
        let wait = wait.or(busy.filter_map(DiskRecord::wait_as_peer).max());
        let mut probes = serving.map(|it| it.probe_result(now));
        let probed = probes.try_fold(Duration::ZERO, |worst, it| Some(worst.max(it?.at_most())));
        let others = facts.image.brokers.values().filter(|it| it.id != facts.own.node);
        for broker in others {
            let asked = self.fresh_reports(now).find(|it| it.sender.node == broker.id);
            if asked.is_some_and(|it| it.is_asking) || now < self.reports_until && !broker.is_fenced
            {
                let report = DiskReport {
                    sender: facts.own,
                    is_asking,
                    wait,
                    trial: self.trial.map(Instant::get),
                    probed: asked.and_then(|it| it.trial).zip(probed),
                    directories: self.own_conditions(),
                };
                self.outputs.push_back(JudgeOutput::Report(broker.id, report));
            }
        }
    }

    /// Publishes changed conditions, and sets the deadline. Call after each input.
    fn conclude(&mut self, facts: &JudgeFacts<'_>) {
        let own = self.own_conditions();
        let of_peers = self.peers.iter().map(|(node, (_, it))| (*node, &it.directories));
        let ailing = (of_peers.chain([(facts.own.node, &own)]))
            .filter(|(_, all)| all.values().any(|it| *it != DiskCondition::Sound));
        let conditions =
            DiskConditions(ailing.map(|(node, all)| (node, all.clone())).collect_tree());
        if conditions != self.published {
            self.published = conditions.clone();
            self.outputs.push_back(JudgeOutput::Publish(conditions));
        }
        let probes = self.disks.iter().flat_map(|it| &it.probe).map(|it| it.timer.deadline());
        self.deadline = probes.chain(self.review_at).min();
    }
}

/// A verdict ends with the process that has made it.
fn is_registered(image: &Image, sender: FollowerId) -> bool {
    image.brokers.get(&sender.node).is_some_and(|it| it.epoch == sender.broker_epoch)
}

fn news(disk: &DiskRecord, text: &str) -> JudgeOutput {
    JudgeOutput::Log(Event::Cluster(format!("the disk of log directory {} {text}", disk.path)))
}
