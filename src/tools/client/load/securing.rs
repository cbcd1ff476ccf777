//! The steps from a new socket to a connection that may carry requests, without blocking.

use core::time::Duration;

use crate::client::ClientError;
use crate::client::login::{FramedLogin, LoginProgress, renewal_after};
use crate::security::connector::Connector;
use crate::types::Instant;

/// Time limit for a handshake or a login.
const SECURING_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) enum SocketPhase {
    Connecting,
    Handshaking {
        since: Instant,
    },
    /// The generator adds no requests meanwhile, since none may come between those of a login.
    LoggingIn {
        login: Box<FramedLogin>,
        unsent: Vec<u8>,
        since: Instant,
    },
    Ready {
        renew_at: Option<Instant>,
    },
}

impl SocketPhase {
    /// Begins a login, or is ready at once without SASL.
    pub(super) fn log_in(
        connector: &Connector,
        address: &str,
        now: Instant,
    ) -> Result<Self, ClientError> {
        Ok(match FramedLogin::begin(connector, address)? {
            Some((login, unsent)) => Self::LoggingIn { login: Box::new(login), unsent, since: now },
            None => Self::Ready { renew_at: None },
        })
    }

    /// Advances a login by the broker's response.
    pub(super) fn step(&mut self, response: &[u8], now: Instant) -> Result<(), ClientError> {
        let Self::LoggingIn { login, unsent, .. } = self else { return Ok(()) };
        match login.step(response)? {
            LoginProgress::Send(frame) => *unsent = frame,
            LoginProgress::Done(lifetime) => {
                *self = Self::Ready { renew_at: lifetime.map(|it| now.after(renewal_after(it))) };
            }
        }
        Ok(())
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self, Self::Ready { .. })
    }

    pub(super) fn is_due_for_renewal(&self, now: Instant) -> bool {
        matches!(self, Self::Ready { renew_at: Some(at) } if *at <= now)
    }

    pub(super) fn has_timed_out(&self, now: Instant) -> bool {
        matches!(self, Self::Handshaking { since } | Self::LoggingIn { since, .. }
            if now.since(*since) > SECURING_MAX)
    }
}
