//! Authorizes fetches. Every partition of a fetch session is authorized on each request, and again
//! before the response if the ACLs have changed during the wait.

use super::partition_data::Unread;
use super::{Fetch, replica_id};
use crate::acl::{AclOperation, AclResource};
use crate::partitions::fetch_session::{Mode, TopicKey};
use crate::planted::{Bug, planted};
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::FetchRequest;
use crate::request::context::{Context, Frame};
use crate::types::Requester;

/// Returns `false` if the request claims to come from a follower without CLUSTER_ACTION. A fetch
/// session of another principal is treated as unknown, since it would reveal its topics.
#[inline(never)]
pub(super) fn admit(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &mut FetchRequest<'_>,
) -> bool {
    if replica_id(request) >= 0
        && !planted(Bug::TrustReplicaId)
        && !ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction)
    {
        return false;
    }
    if !ctx.is_replica(replica_id(request))
        && ctx.state.sessions.is_foreign(request.session_id, &frame.requester.principal)
    {
        request.session_id = 0;
    }
    true
}

impl Fetch {
    #[inline(never)]
    pub(super) fn authorize(&mut self, ctx: &mut Context<'_>, who: &Requester) {
        if let Mode::Full(id) = self.mode
            && let Some(session) = ctx.state.sessions.get_mut(id)
        {
            session.owner = Some(who.principal.clone());
        }
        if !(planted(Bug::TrustFetchSession) && matches!(self.mode, Mode::Incremental(_))) {
            self.refuse_denied(ctx, who);
        }
        self.grant = Some(ctx.grant(who));
    }

    #[inline(never)]
    pub(super) fn authorize_again(&mut self, ctx: &mut Context<'_>) {
        if let Some(grant) = self.grant.take().filter(|grant| ctx.is_outdated(grant))
            && !planted(Bug::TrustWaitingFetch)
        {
            self.refuse_denied(ctx, &grant.requester);
        }
    }

    /// A refused partition loses its id, so it is not read and gets no leader hint.
    fn refuse_denied(&mut self, ctx: &mut Context<'_>, who: &Requester) {
        let topics = &ctx.view.topics;
        for items in self.items.chunk_by_mut(|one, next| one.wanted.topic == next.wanted.topic) {
            let name = match &items[0].wanted.topic {
                TopicKey::Name(name) => Some(name),
                TopicKey::Id(id) => topics.by_id(*id).map(|entry| &entry.topic.name),
            };
            let refusal = match name {
                Some(name) => ctx.denial(who, AclOperation::Read, AclResource::Topic, name),
                None => Some(ErrorCode::UnknownTopicId),
            };
            let Some(error) = refusal else { continue };
            for item in items {
                (item.id, item.result) = (None, Some(Err(Unread::Refused(error))));
            }
        }
    }
}
