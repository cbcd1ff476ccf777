//! The requests of a SASL login on a connection that carries other requests too, and the time for the
//! next login (KIP-368). This module performs no socket I/O.

use core::time::Duration;

use super::{ClientError, host_of};
use crate::protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use crate::protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::protocol::{ApiKey, Message, Request, ResponseHeader, Writer, write_request};
use crate::security::connector::Connector;
use crate::security::sasl::ClientLogin;

/// The version of both APIs. It is the first that has session lifetimes.
const VERSION: i16 = 1;
/// Only one request of a login is in flight, so all of them have this id.
const CORRELATION: i32 = i32::MAX;
/// Kafka rejects a second re-authentication within one second.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(1020);

#[derive(Debug)]
pub(super) enum LoginProgress {
    /// Send this frame, and pass its response to [`FramedLogin::step`].
    Send(Vec<u8>),
    /// The login is complete; the session ends after this time, if at all.
    Done(Option<Duration>),
}

#[derive(Debug)]
pub(super) struct FramedLogin {
    login: ClientLogin,
    address: String,
    has_mechanism: bool,
}

impl FramedLogin {
    /// Returns the login and its first frame; `None` if the connector has no SASL.
    pub(super) fn begin(
        connector: &Connector,
        address: &str,
    ) -> Result<Option<(Self, Vec<u8>)>, ClientError> {
        let login = connector.begin_login(host_of(address));
        let Some(login) = login.map_err(|error| ClientError::unsecured(address, error.into()))?
        else {
            return Ok(None);
        };
        let first = frame(&SaslHandshakeRequest { mechanism: login.mechanism() })?;
        Ok(Some((Self { login, address: address.to_owned(), has_mechanism: false }, first)))
    }

    /// Handles a response, given without its length prefix.
    pub(super) fn step(&mut self, response: &[u8]) -> Result<LoginProgress, ClientError> {
        let (code, message, reply, lifetime_ms) = if self.has_mechanism {
            let it: SaslAuthenticateResponse<'_> =
                self.decode(ApiKey::SaslAuthenticate, response)?;
            (it.error_code, it.error_message, it.auth_bytes, it.session_lifetime_ms)
        } else {
            let it: SaslHandshakeResponse<'_> = self.decode(ApiKey::SaslHandshake, response)?;
            (it.error_code, None, &[][..], 0)
        };
        if code != 0 {
            let what = format!("{} login failed", self.login.mechanism());
            let reason = ClientError::refused(what, code, message).to_string();
            return Err(ClientError::Rejected { address: self.address.clone(), reason });
        }
        self.has_mechanism = true;
        let token = self.login.step(reply);
        Ok(match token.map_err(|error| ClientError::unsecured(&self.address, error.into()))? {
            Some(token) => {
                LoginProgress::Send(frame(&SaslAuthenticateRequest { auth_bytes: &token })?)
            }
            None => {
                let lifetime_ms = u64::try_from(lifetime_ms).ok().filter(|it| *it > 0);
                LoginProgress::Done(lifetime_ms.map(Duration::from_millis))
            }
        })
    }

    fn decode<'a, M: Message<'a>>(&self, api: ApiKey, frame: &'a [u8]) -> Result<M, ClientError> {
        ResponseHeader::split_frame(frame, api, VERSION)
            .and_then(|(_, body)| M::decode(body, VERSION))
            .map_err(|error| ClientError::undecodable(&self.address, api, error))
    }
}

fn frame<'a>(request: &impl Request<'a>) -> Result<Vec<u8>, ClientError> {
    let mut frame = Writer::new();
    write_request(&mut frame, CORRELATION, Some("millstream"), VERSION, request)?;
    Ok(frame.bytes().to_vec())
}

/// The time after which a session is renewed. The rest of its lifetime is for the requests that are
/// still in flight then.
pub(super) fn renewal_after(lifetime: Duration) -> Duration {
    /// Keeps the arithmetic of clocks in range, whatever lifetime a broker reports.
    const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);
    let usual = (lifetime / 4 * 3).min(LONGEST);
    if lifetime > RENEWAL_INTERVAL_MIN { usual.max(RENEWAL_INTERVAL_MIN) } else { usual }
}
