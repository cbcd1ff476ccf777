//! The SASL login of one connection, and its re-authentication (KIP-368). This machine decides which
//! message may come next. The driver checks the mechanism's tokens.

use core::time::Duration;

use super::admit::Refusal;
use crate::config::ListenerSecurity;
use crate::planted::{Bug, planted};
use crate::protocol::{ApiKey, ErrorCode};
use crate::types::{ClientFault, Instant, LoginStep, Now, Principal, SaslToken};

const NO_LOGIN: &str = "it sent a request without a SASL login: set security.protocol and \
    sasl.mechanism in the client";
const EXPIRED: &str = "its SASL session has expired and it did not authenticate again: upgrade the \
    client, or see connections.max.reauth.ms and the lifetime of its token";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LoginStage {
    AwaitsHandshake {
        has_asked_versions: bool,
    },
    /// After SaslHandshake v0, tokens travel as frames without a header.
    Exchanging {
        is_bare: bool,
        is_first: bool,
    },
    LoggedIn,
    Failed,
}

#[derive(Debug)]
pub struct Login {
    stage: LoginStage,
    /// The mechanism, and its `connections.max.reauth.ms`.
    mechanism: Option<(&'static str, Option<Duration>)>,
    /// Set by the first login. A re-authentication must not change it.
    principal: Option<Principal>,
    expires: Option<Instant>,
}

/// A reason to end a login. `message` goes to the client, and `cause` to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoginFailure {
    pub error: ErrorCode,
    pub message: String,
    pub cause: String,
    pub user: Option<String>,
}

impl LoginFailure {
    fn new(error: ErrorCode, message: String) -> Self {
        Self { error, cause: message.clone(), message, user: None }
    }
}

/// The reply to a token.
#[derive(Debug)]
pub struct LoginReply {
    pub token: SaslToken,
    /// Set if the login is complete.
    pub principal: Option<Principal>,
    pub lifetime: Option<Duration>,
}

impl Default for Login {
    fn default() -> Self {
        let stage = LoginStage::AwaitsHandshake { has_asked_versions: false };
        Self { stage, mechanism: None, principal: None, expires: None }
    }
}

impl Login {
    /// Whether the client has logged in at least once.
    #[inline]
    pub fn is_known(&self) -> bool {
        self.principal.is_some()
    }

    #[inline]
    pub fn expects_bare_token(&self) -> bool {
        matches!(self.stage, LoginStage::Exchanging { is_bare: true, .. })
    }

    pub fn mechanism(&self) -> &'static str {
        self.mechanism.map_or("", |(name, _)| name)
    }

    /// Decides whether a request may come now. `is_supported` is set if its version is served.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        api: ApiKey,
        is_supported: bool,
    ) -> Result<(), Refusal> {
        match (&mut self.stage, api) {
            (LoginStage::LoggedIn, _) if self.expires.is_none_or(|at| now < at) => Ok(()),
            (LoginStage::LoggedIn | LoginStage::AwaitsHandshake { .. }, ApiKey::SaslHandshake)
            | (LoginStage::Exchanging { .. }, ApiKey::SaslAuthenticate) => Ok(()),
            (LoginStage::LoggedIn, _) if planted(Bug::ServeExpiredSession) => Ok(()),
            (LoginStage::LoggedIn, _) => Err((ClientFault::SessionExpired, EXPIRED)),
            (LoginStage::AwaitsHandshake { has_asked_versions }, ApiKey::ApiVersions)
                if !*has_asked_versions =>
            {
                // A client that has asked in an unknown version asks again (KIP-511).
                *has_asked_versions = is_supported;
                Ok(())
            }
            (LoginStage::AwaitsHandshake { .. }, _) if planted(Bug::ServeBeforeLogin) => Ok(()),
            _ => Err((ClientFault::Login, NO_LOGIN)),
        }
    }

    /// Whether a SaslHandshake begins a login. As in Kafka, a session that never expires has no
    /// re-authentication.
    pub fn expects_handshake(&self, version: i16) -> bool {
        !self.is_known() || (self.expires.is_some() && version > 0)
    }

    /// Handles a SaslHandshake.
    ///
    /// # Errors
    /// The mechanism is not enabled, or is not the one of the first login.
    pub fn begin(
        &mut self,
        listener: &ListenerSecurity,
        name: &str,
        version: i16,
    ) -> Result<(), LoginFailure> {
        self.stage = LoginStage::Failed;
        let usable = |it: &&(&str, _)| !self.is_known() || it.0 == self.mechanism();
        let Some(found) = listener.mechanisms.iter().filter(usable).find(|it| it.0 == name) else {
            let names: Vec<&str> =
                listener.mechanisms.iter().filter(usable).map(|it| it.0).collect();
            let (name, names) = (crate::audit::bounded(name), names.join(", "));
            let message = format!(
                "it asked for the mechanism {name:?}: set sasl.mechanism to one of {names}"
            );
            return Err(LoginFailure::new(ErrorCode::UnsupportedSaslMechanism, message));
        };
        self.mechanism = Some(*found);
        self.stage = LoginStage::Exchanging { is_bare: version == 0, is_first: true };
        Ok(())
    }

    /// Takes a token of the client. Returns whether it is the first of its exchange, or `None` if
    /// no exchange is in progress.
    pub fn take_token(&mut self) -> Option<bool> {
        let LoginStage::Exchanging { is_first, .. } = &mut self.stage else { return None };
        Some(core::mem::take(is_first))
    }

    /// Applies the mechanism's result for the last token.
    ///
    /// # Errors
    /// The credentials are wrong, or belong to another principal than those of the first login.
    pub fn checked(&mut self, now: Now, step: LoginStep) -> Result<LoginReply, LoginFailure> {
        let error = ErrorCode::SaslAuthenticationFailed;
        let failure = match step {
            LoginStep::Challenge(token) => {
                return Ok(LoginReply { token, principal: None, lifetime: None });
            }
            LoginStep::Accepted { principal, reply, expires }
                if self.principal.as_ref().is_none_or(|it| it.as_str() == principal.as_str())
                    || planted(Bug::ReauthenticateAsOther) =>
            {
                let rest = expires.map(|at| at.get().saturating_sub(now.timestamp.get()));
                // A lifetime of zero would tell the client that its session never expires.
                let rest = rest.map(|millis| Duration::from_millis(millis.max(1).unsigned_abs()));
                let lifetime = rest.into_iter().chain(self.mechanism.and_then(|it| it.1)).min();
                self.expires = lifetime.map(|it| now.instant.after(it));
                (self.stage, self.principal) = (LoginStage::LoggedIn, Some(principal.clone()));
                return Ok(LoginReply { token: reply, principal: Some(principal), lifetime });
            }
            LoginStep::Accepted { principal, .. } => LoginFailure {
                user: Some(principal.name().to_owned()),
                ..LoginFailure::new(error, "a re-authentication cannot change the principal".into())
            },
            LoginStep::Rejected { message, cause, user } => {
                LoginFailure { error, message, cause, user }
            }
        };
        self.stage = LoginStage::Failed;
        Err(failure)
    }
}
