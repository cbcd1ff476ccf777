//! Separates a quorum created by `millstream cluster recover` from the old quorum that it replaces.
//!
//! A recovery raises the epoch by [`EPOCH_LEAP`], so the new quorum fences every request of the old
//! one. An old controller sees the jump in a response and exits. A broker follows the new leader,
//! and replaces its log with that leader's snapshot.

use super::local::LocalReplica;
use super::log::MetadataLog;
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

/// Whether `millstream cluster recover` made this node the only voter, and the node has not led
/// since.
pub(super) fn is_just_recovered(own: &LocalReplica, log: &MetadataLog) -> bool {
    is_recovery_point(log.end()) && own.voters_in(log).is_only(own.key)
}

/// Returns an error message if `millstream cluster recover` made this node the only voter, but
/// it lacks the controller role.
pub(super) fn objection_to_recovery(own: &LocalReplica, log: &MetadataLog) -> Option<String> {
    let is_only = log.voters_at(i64::MAX).is_some_and(|it| it.is_only(own.key));
    (is_only && is_recovery_point(log.end()) && !own.settings.is_controller).then(|| {
        format!(
            "`millstream cluster recover` has made node {} the only voter, but it lacks the \
             controller role: add controller to process.roles, and a controller listener to \
             listeners",
            own.key.node
        )
    })
}

/// Returns an error message if a response's epoch shows that the quorum was recovered without this
/// controller. Only responses count, because any client can send a request with an arbitrary epoch.
pub(super) fn superseded(
    own: &LocalReplica,
    own_epoch: i32,
    peer: &Address,
    epoch: i32,
) -> Option<String> {
    let has_leapt = epoch.saturating_sub(own_epoch) >= EPOCH_LEAP / 2;
    (has_leapt && own.settings.is_controller).then(|| {
        format!(
            "the metadata quorum was recovered without this node: the controller at {peer} is \
             in epoch {epoch}, and this node in epoch {}. Its metadata log is outdated. To \
             join the recovered quorum with the replicas in this directory, run `{REJOIN} {}`",
            own_epoch, own.root
        )
    })
}

/// Returns an error message if a response shows that `millstream cluster recover` was
/// also run on another node, which now leads. To detect this, a recovered node asks each
/// configured controller once before it first leads.
pub(super) fn rival(
    own: &LocalReplica,
    own_epoch: i32,
    peer: &Address,
    epoch: i32,
    leader: i32,
) -> Option<String> {
    let is_recovered = own_epoch.saturating_sub(epoch) < EPOCH_LEAP / 2;
    (is_recovered && leader >= 0 && leader != own.key.node.get()).then(|| {
        format!(
            "two nodes were recovered: the controller at {peer} says that node {leader} leads \
             the recovered quorum. To join that quorum, run `{REJOIN} {}`",
            own.root
        )
    })
}
