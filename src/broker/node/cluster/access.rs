//! Chooses the ACLs by which the controller listener decides.
//!
//! A node has *loaded* the ACLs once it has caught up with a leader in this run. Until then its
//! image may lack some, so only super users are allowed. With that rule alone, as in Kafka, nodes
//! that are not super users could never elect that leader. Two exceptions let them:
//!
//! - The quorum's requests are decided by the ACLs that the node applied in its previous run. A
//!   running node that loses its leader decides by the same ACLs.
//! - A node without a previous run decides DescribeCluster by its empty image. New nodes find each
//!   other by this request, which reveals only the addresses of controllers.

use std::sync::Arc;

use super::ClusterNode;
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::protocol::ApiKey;
use crate::request::Authorizer;
use crate::types::Offset;

#[derive(Debug)]
pub(super) struct ControllerAccess {
    /// Separate from the shard's, whose cached decisions belong to the broker's image.
    authorizer: Authorizer,
    /// The broker's image of the previous run, until the ACLs are loaded.
    previous: Option<Arc<Image>>,
    /// A restored directory may lack ACLs that the node has already enforced, so its image only
    /// decides logins.
    is_restored: bool,
    is_loaded: bool,
}

impl ControllerAccess {
    pub(super) fn new(previous: Option<&Image>, is_restored: bool) -> Self {
        let previous = previous.cloned().map(Arc::new);
        Self { authorizer: Authorizer::default(), previous, is_restored, is_loaded: false }
    }
}

impl ClusterNode {
    /// Call when all events of the quorum have been taken.
    pub fn note_loaded_acls(&mut self) {
        // A batch of the leader's epoch follows all records that earlier leaders have committed.
        if !self.access.is_loaded
            && self.quorum.is_caught_up()
            && self.applied_epoch == self.quorum.epoch()
            && self.loader.applied() > Offset::ZERO
        {
            (self.access.is_loaded, self.access.previous) = (true, None);
        }
    }

    pub fn has_loaded_acls(&self) -> bool {
        self.access.is_loaded || self.active.is_some() || planted(Bug::AuthorizeBeforeLoading)
    }

    /// The image whose ACLs decide a request of `api`, or `None` if only super users are allowed.
    pub fn authorizing_image(&self, api: ApiKey) -> Option<&Arc<Image>> {
        let previous = self.access.previous.as_ref().filter(|_| !self.access.is_restored);
        match api {
            _ if self.has_loaded_acls() => Some(self.image()),
            ApiKey::Vote
            | ApiKey::BeginQuorumEpoch
            | ApiKey::EndQuorumEpoch
            | ApiKey::Fetch
            | ApiKey::FetchSnapshot => previous,
            ApiKey::DescribeCluster => previous.or(Some(self.image())),
            _ => None,
        }
    }

    /// The image whose credentials decide logins on the controller listener. Controllers that log
    /// in with SCRAM need those of the previous run to elect a leader.
    pub fn authenticating_image(&self) -> &Arc<Image> {
        self.access.previous.as_ref().filter(|_| !self.has_loaded_acls()).unwrap_or(self.image())
    }

    /// The newest image with this node's altered settings. Those of a backup are still newer than
    /// the file's.
    pub fn altering_image(&self) -> Option<&Arc<Image>> {
        self.authorizing_image(ApiKey::Vote).or(self.access.previous.as_ref())
    }

    /// Exchanges the controller listener's authorizer with `other`. The audit buffer stays with
    /// `other`. Call before and after a request.
    pub fn exchange_authorizer(&mut self, other: &mut Authorizer) {
        let own = &mut self.access.authorizer;
        core::mem::swap(own, other);
        core::mem::swap(&mut own.audit, &mut other.audit);
    }
}
