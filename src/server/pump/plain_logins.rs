//! Closes the connections of a PLAIN user that an alteration has removed. The shard does that for
//! the credentials in the metadata, but it does not know the users of a JAAS entry.

use std::sync::Arc;

use super::Pump;
use crate::shard::Input;
use crate::types::{ClientFault, ConnectionId, Now, Principal};

#[derive(Debug)]
pub(crate) struct PlainLogin {
    pub(super) listener: Arc<str>,
    pub(super) user: Principal,
}

impl Pump {
    /// Call before a turn reads any request.
    #[inline]
    pub(super) fn review_plain_logins(&mut self, now: Now) {
        let renewals = self.core.security.sasl_renewals();
        if std::mem::replace(&mut self.published.sasl_renewals, renewals) != renewals {
            for token in Vec::from_iter(self.sockets.keys().copied()) {
                self.review_plain_login(now, token);
            }
        }
    }

    /// Call also for a connection that a review may have missed: one whose login was being checked,
    /// or that was on its way between two cores.
    #[cold]
    pub(super) fn review_plain_login(&mut self, now: Now, token: u64) {
        let Some(socket) = self.sockets.get_mut(&token) else { return };
        let is_removed = |login: &mut Box<PlainLogin>| {
            let server = self.core.security.sasl(&login.listener);
            server.is_some_and(|it| !it.has_plain_user(login.user.name()))
        };
        if socket.plain_login.take_if(is_removed).is_some() {
            let (connection, fault) = (ConnectionId::new(token), ClientFault::SessionExpired);
            let problem = "its PLAIN user was removed".to_owned();
            self.core.shard.handle(now, Input::NotSecured { connection, fault, problem });
        }
    }
}
