//! The recent waits of one log directory, and its way out of and back into service.

use core::time::Duration;
use std::collections::VecDeque;

use super::probe::DiskProbe;
use super::{DiskCondition, DiskWaits};
use crate::io::FileName;
use crate::types::{Instant, Uuid};

/// The least wait of a suspect's appends, and its least multiple of the peers' wait. They are low
/// because the store adapts to a slow disk, which shortens most waits but not the longest.
const SUSPECT_WAIT: Duration = Duration::from_millis(4);
const SUSPECT_FACTOR: u32 = 2;
/// The least wait of a slow disk's probe.
const WAIT_MIN: Duration = Duration::from_millis(8);
/// A probe is slow from this multiple of the peers' waits, and shows a recovery below the second.
const SLOW_FACTOR: u32 = 4;
const RECOVERED_FACTOR: u32 = 2;
/// A suspect is slow once it has lost this many trials in a row. One may be chance.
const LOST_TRIALS: u32 = 2;
/// The number of windows with waits that are kept, and their greatest age.
const WINDOWS: usize = 8;
const WINDOW_AGE_MAX: Duration = Duration::from_secs(30);
/// A suspect has long waits in this many windows. A stall of two seconds touches fewer.
const SUSPECT_WINDOWS: usize = 6;
/// A peer counts with the wait that it has reached in this many windows, so it shows a slowdown of
/// all disks before any becomes a suspect.
const PEER_WINDOWS: usize = 3;
/// A disk returns after this many good probes in a row. While its appends are quick too, a probe
/// counts several times.
const GOOD_PROBES: u32 = 20;
const QUICK_APPENDS_WEIGHT: u32 = 4;
/// The least pauses after a good and after a bad probe.
const PROBE_PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];
/// A disk that is slow again this soon after its return stays away for a time that doubles.
const RELAPSE_WITHIN: Duration = Duration::from_secs(600);
const ABSENCE_MIN: Duration = Duration::from_secs(10);
const ABSENCE_MAX: Duration = Duration::from_secs(600);
/// A disk is *pausing* if a wait of this length has ended in this many windows within this time.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSES: usize = 3;
const PAUSES_WITHIN: Duration = Duration::from_secs(60);

pub(super) fn is_slow(probed: Duration, of_peers: Duration) -> bool {
    probed >= WAIT_MIN.max(of_peers.saturating_mul(SLOW_FACTOR))
}

#[derive(Debug)]
struct SlowSpell {
    /// The peers' wait at the verdict, since they may be idle later.
    of_peers: Duration,
    good_probes: u32,
    probe_at: Instant,
}

#[derive(Debug)]
pub(super) struct DiskRecord {
    pub(super) id: Uuid,
    pub(super) path: FileName,
    /// False while the directory is offline or full.
    pub(super) is_judged: bool,
    /// The shards' waits since the last window.
    pub(super) arrived: Option<DiskWaits>,
    windows: VecDeque<(Instant, DiskWaits)>,
    /// The ends of the last windows with a pause.
    paused_at: VecDeque<Instant>,
    pub(super) probe: Option<DiskProbe>,
    /// The result of the last probe.
    pub(super) probed: DiskWaits,
    pub(super) is_suspect: bool,
    /// Set from the beginning of a trial until this suspect's probe has been compared.
    pub(super) is_on_trial: bool,
    pub(super) lost_trials: u32,
    /// Set if the suspect's last probe was quick, so that its appends wait for another reason.
    is_acquitted: bool,
    pub(super) is_hung: bool,
    spell: Option<SlowSpell>,
    returned_at: Option<Instant>,
    absence: Duration,
}

impl DiskRecord {
    pub(super) fn new(id: Uuid, path: FileName) -> Self {
        Self {
            id,
            path,
            is_judged: true,
            arrived: None,
            windows: VecDeque::new(),
            paused_at: VecDeque::new(),
            probe: None,
            probed: DiskWaits::default(),
            is_suspect: false,
            is_on_trial: false,
            lost_trials: 0,
            is_acquitted: false,
            is_hung: false,
            spell: None,
            returned_at: None,
            absence: Duration::ZERO,
        }
    }

    pub(super) fn condition(&self) -> DiskCondition {
        match self {
            Self { is_hung: true, .. } => DiskCondition::Hung,
            Self { spell: Some(_), .. } => DiskCondition::Slow,
            Self { is_suspect: true, is_acquitted: false, .. } => DiskCondition::Suspect,
            _ => DiskCondition::Sound,
        }
    }

    /// Returns the length of the longest wait that outlasts the window.
    pub(super) fn end_window(&mut self, now: Instant) -> Duration {
        let arrived = self.arrived.take().filter(|_| self.is_judged);
        self.paused_at.extend(arrived.filter(|it| it.longest >= PAUSE_MIN).map(|_| now));
        self.paused_at.drain(..self.paused_at.len().saturating_sub(PAUSES));
        self.windows.extend(arrived.map(|it| (now, it)));
        self.windows.drain(..self.windows.len().saturating_sub(WINDOWS));
        self.windows.retain(|(at, _)| self.is_judged && now.since(*at) < WINDOW_AGE_MAX);
        let of_probe = self.probe.as_ref().filter(|_| self.is_judged).map(|it| it.timer.proven);
        arrived.map(|it| it.pending).max(of_probe).unwrap_or_default()
    }

    pub(super) fn is_pausing(&self, now: Instant) -> bool {
        self.paused_at.len() == PAUSES && now.since(self.paused_at[0]) <= PAUSES_WITHIN
    }

    /// The longest wait that `count` windows have reached.
    fn reached(&self, count: usize, bound: fn(&DiskWaits) -> Duration) -> Option<Duration> {
        let mut waits = Vec::from_iter(self.windows.iter().map(|(_, it)| bound(it)));
        waits.sort_unstable();
        waits.into_iter().nth_back(count - 1)
    }

    /// The wait by which this disk is judged.
    pub(super) fn wait(&self) -> Duration {
        self.reached(SUSPECT_WINDOWS, DiskWaits::at_least).unwrap_or_default()
    }

    /// The wait against which other disks are judged; `None` if this one is idle.
    pub(super) fn wait_as_peer(&self) -> Option<Duration> {
        self.reached(PEER_WINDOWS, DiskWaits::at_most).or(self.reached(1, DiskWaits::at_most))
    }

    /// Whether the disk may soon be a suspect, so that the waits of its peers are needed.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.reached(PEER_WINDOWS, DiskWaits::at_least) >= Some(SUSPECT_WAIT)
    }

    /// The result of the latest probe; `None` if it is too early for that.
    pub(super) fn probe_result(&self, now: Instant) -> Option<DiskWaits> {
        self.probe.as_ref().map_or(Some(self.probed), |it| it.overdue_waits(now))
    }

    pub(super) fn compare_appends(&mut self, of_peers: Option<Duration>) {
        let limit = of_peers.map(|it| SUSPECT_WAIT.max(it.saturating_mul(SUSPECT_FACTOR)));
        self.is_suspect =
            !self.condition().gives_way() && limit.is_some_and(|it| self.wait() >= it);
        if !self.is_suspect {
            (self.lost_trials, self.is_acquitted, self.is_on_trial) = (0, false, false);
        }
    }

    /// Ends the disk's trial. Returns whether it is slow from now on.
    pub(super) fn compare_probes(
        &mut self,
        now: Instant,
        own: Duration,
        of_peers: Duration,
    ) -> bool {
        (self.is_on_trial, self.is_acquitted) = (false, own < WAIT_MIN);

        self.lost_trials = if is_slow(own, of_peers) { self.lost_trials + 1 } else { 0 };
        if self.lost_trials == LOST_TRIALS {
            self.begin_spell(now, of_peers);
        }
        self.spell.is_some()
    }

    fn begin_spell(&mut self, now: Instant, of_peers: Duration) {
        self.absence = match self.returned_at.is_some_and(|at| now.since(at) < RELAPSE_WITHIN) {
            true => (self.absence * 2).clamp(ABSENCE_MIN, ABSENCE_MAX),
            false => Duration::ZERO,
        };
        let probe_at = now.after(self.absence.max(PROBE_PAUSES[1]));
        self.spell = Some(SlowSpell { of_peers, good_probes: 0, probe_at });
        self.compare_appends(None);
    }

    /// Returns whether the disk was slow.
    pub(super) fn end_spell(&mut self) -> bool {
        self.spell.take().map(|_| self.windows.clear()).is_some()
    }

    pub(super) fn is_probe_due(&self, now: Instant) -> bool {
        self.spell.as_ref().is_some_and(|it| it.probe_at <= now)
    }

    /// Judges a slow disk by the probe that has just ended. Returns whether it has recovered.
    pub(super) fn recovers(&mut self, now: Instant, of_peers: Option<Duration>) -> bool {
        let Some(spell) = self.spell.as_mut().filter(|it| it.probe_at <= now) else { return false };
        let of_peers = spell.of_peers.max(of_peers.unwrap_or_default());
        let limit = WAIT_MIN.max(of_peers.saturating_mul(RECOVERED_FACTOR));
        let mut recent = self.windows.iter().filter(|(at, _)| now.since(*at) < 3 * super::WINDOW);
        let is_bad = self.probed.at_least() >= limit;
        spell.good_probes = match is_bad {
            true => 0,
            false if recent.any(|(_, it)| it.at_least() >= limit) => spell.good_probes + 1,
            false => spell.good_probes + QUICK_APPENDS_WEIGHT,
        };
        spell.probe_at = now.after(PROBE_PAUSES[usize::from(is_bad)]);
        if spell.good_probes < GOOD_PROBES {
            return false;
        }
        self.returned_at = Some(now);
        self.end_spell()
    }
}
