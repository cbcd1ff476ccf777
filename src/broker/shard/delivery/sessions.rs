//! Serves share sessions, and ties them to the connections that opened them.

use std::sync::Arc;

use super::{Delivery, DeliveryHost, NO_SHARE};
use crate::coordinator::share::ShareKey;
use crate::partitions::Outbound;
use crate::partitions::delivery::{
    DeliveryAnswer, DeliveryQuestion, DeliveryRequest, SessionOwner, SharePartitionCall,
    ShareSessionCall, ShareSessionKey,
};
use crate::store::{Destination, Reply};
use crate::types::{ConnectionId, ShardId};

impl Delivery {
    /// Ends the sessions of a closed connection. The question queues after any that the connection's
    /// last request has left.
    pub(in crate::shard) fn connection_closed(
        &self,
        connection: ConnectionId,
        shard: ShardId,
        outbound: &mut Outbound,
    ) {
        if self.owners.contains_key(&connection) || !outbound.delivery_questions.is_empty() {
            let owner = SessionOwner { shard, connection };
            let reply = Reply::new(shard, Destination::Delivery, NO_SHARE.into());
            outbound.ask_delivery(DeliveryRequest::Disconnected(owner), reply);
        }
    }
}

impl DeliveryHost<'_> {
    /// Tracks the connections of this shard that open sessions. A connection that has come from
    /// another shard keeps the name that it had there. Returns `false` for the end of a connection
    /// that has opened none.
    pub(super) fn name_owner(&mut self, request: &mut DeliveryRequest) -> bool {
        let owners = &mut self.delivery.owners;
        match request {
            DeliveryRequest::Session(_, ShareSessionCall::Open { owner, .. }) => {
                *owner = *owners.entry(owner.connection).or_insert(*owner);
                true
            }
            DeliveryRequest::Disconnected(owner) => {
                owners.remove(&owner.connection).map(|known| *owner = known).is_some()
            }
            DeliveryRequest::Session(..) | DeliveryRequest::Partition(..) => true,
        }
    }

    pub(super) fn serve_session(
        &mut self,
        key: &ShareSessionKey,
        call: ShareSessionCall,
        reply: Reply,
    ) {
        let lock = self.settings_of(&key.group).record_lock;
        let sessions_max = self.view.settings.share_groups.sessions_max;
        let view = self.delivery.sessions.serve(key, call, sessions_max, lock);
        self.delivery.answer(reply, DeliveryAnswer::Session(view));
    }

    /// Ends the sessions of a closed connection, and releases their records.
    pub(super) fn end_sessions(&mut self, owner: SessionOwner) {
        while let Some(ended) = self.delivery.sessions.end_next_of(owner) {
            for &partition in &*ended.partitions {
                if self.view.image.partition(partition).is_some() {
                    let key = ShareKey { group: Arc::clone(&ended.group), partition };
                    let call = SharePartitionCall::Release(ended.holder.clone());
                    let request = DeliveryRequest::Partition(key, call);
                    self.route(DeliveryQuestion { request, reply: self.reply_to(NO_SHARE) });
                }
            }
        }
    }
}
