//! Separates a quorum created by `millstream cluster recover` from the old quorum that it replaces.
//!
//! A recovery raises the epoch by [`EPOCH_LEAP`], so the new quorum fences every request of the old
//! one. An old controller sees the jump in a response and exits. A broker follows the new leader,
//! and replaces its log with that leader's snapshot.

use super::Quorum;
use super::recovery::QuorumRecovery;
use crate::types::{Address, Offset};

/// The amount by which `millstream cluster recover` raises the epoch. An election raises the epoch
/// by only one, so a jump of even half this size can only come from a recovery.
pub(super) const EPOCH_LEAP: i32 = 1 << 23;
/// `millstream cluster recover` continues the log at the next multiple of this offset, which
/// ordinary appends never reach.
const OFFSET_LEAP: i64 = 1 << 40;

const REJOIN: &str = "millstream cluster recover --rejoin --execute --data";

pub(super) fn is_recovery_point(end: i64) -> bool {
    end > 0 && end % OFFSET_LEAP == 0
}

pub(super) fn next_recovery_point(end: i64) -> Option<i64> {
    (end / OFFSET_LEAP + 1).checked_mul(OFFSET_LEAP)
}

/// Whether the quorum was recovered between two offsets of the metadata log.
pub fn has_recovery_between(earlier: Offset, later: Offset) -> bool {
    earlier.get() / OFFSET_LEAP < later.get() / OFFSET_LEAP
}

impl Quorum {
    /// Whether `millstream cluster recover` made this node the only voter, and the node has not led
    /// since.
    pub(super) fn is_just_recovered(&self) -> bool {
        is_recovery_point(self.log.end()) && self.voters().is_only(self.own.key)
    }

    /// Returns an error message if `millstream cluster recover` made this node the only voter, but
    /// it lacks the controller role.
    pub(super) fn objection_to_recovery(&self, found: &QuorumRecovery) -> Option<String> {
        let is_only = found.log.voters_at(i64::MAX).is_some_and(|it| it.is_only(self.own.key));
        (is_only && is_recovery_point(found.log.end()) && !self.settings.is_controller).then(|| {
            format!(
                "`millstream cluster recover` has made node {} the only voter, but it lacks the \
                 controller role: add controller to process.roles, and a controller listener to \
                 listeners",
                self.own.key.node
            )
        })
    }

    /// Fails this controller, and returns true, if a response's epoch shows that the quorum was
    /// recovered without it. Only responses count, because any client can send a request with an
    /// arbitrary epoch.
    pub(super) fn ends_as_superseded(&mut self, peer: &Address, epoch: i32) -> bool {
        let has_leapt = epoch.saturating_sub(self.election.epoch) >= EPOCH_LEAP / 2;
        let is_superseded = has_leapt && self.settings.is_controller && self.log.end() > 0;
        if is_superseded {
            self.fail(format!(
                "the metadata quorum was recovered without this node: the controller at {peer} is \
                 in epoch {epoch}, and this node in epoch {}. Its metadata log is outdated. To \
                 join the recovered quorum with the replicas in this directory, run `{REJOIN} {}`",
                self.election.epoch, self.root
            ));
        }
        is_superseded
    }

    /// Fails this node, and returns true, if a response shows that `millstream cluster recover` was
    /// also run on another node, which now leads. To detect this, a recovered node asks each
    /// configured controller once before it first leads.
    pub(super) fn ends_as_rival(&mut self, peer: &Address, epoch: i32, leader: i32) -> bool {
        let is_rival = self.standing.possible_rivals.contains(peer)
            && self.election.epoch.saturating_sub(epoch) < EPOCH_LEAP / 2
            && leader >= 0
            && leader != self.own.key.node.get();
        if is_rival {
            self.fail(format!(
                "two nodes were recovered: the controller at {peer} says that node {leader} leads \
                 the recovered quorum. To join that quorum, run `{REJOIN} {}`",
                self.root
            ));
        }
        is_rival
    }
}
