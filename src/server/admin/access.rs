//! The parts of a login that the admin port and the schema registry's port share: the TLS
//! handshake, decisions by the ACLs, and the audit log.

use core::net::IpAddr;
use std::sync::{Arc, Mutex};

use hyper::header::HeaderValue;
use millstream_security::tls::{self, TlsServer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{TARGET, lock};
use crate::acl::{AclOperation, AclResource};
use crate::audit::{AccessOutcome, AuditEvent, bounded};
use crate::clock;
use crate::log::{LeftOut, Limiter};
use crate::security::Security;
use crate::types::{Principal, Requester};

/// The names of the mechanisms in logs.
pub(super) const CERTIFICATE: &str = "TLS";
pub(super) const BASIC: &str = "Basic";
pub(super) const BEARER: &str = "Bearer";
/// The first byte of a TLS handshake.
pub(super) const TLS_HANDSHAKE: u8 = 22;
/// The answer of a controller that needs a login, and has no TLS although its brokers do.
pub(super) const NO_CERTIFICATE: &str = "The brokers have TLS, so this controller takes no login \
    without it: give it ssl.keystore.location and admin.ssl.enable=true, or ask a broker";

/// The header `WWW-Authenticate` of a 401.
pub(super) fn challenge() -> HeaderValue {
    HeaderValue::from_static("Basic realm=\"millstream\", charset=\"UTF-8\"")
}

pub(super) struct PortAccess {
    pub(super) security: Arc<Security>,
    /// The port's name in logs.
    name: &'static str,
    limiter: Mutex<Limiter<(IpAddr, &'static str)>>,
}

impl PortAccess {
    pub(super) fn new(security: Arc<Security>, name: &'static str) -> Self {
        Self { security, name, limiter: Mutex::new(Limiter::new()) }
    }

    /// Returns the secured stream and the principal of the client's certificate, if it has one.
    pub(super) async fn shake_hands<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: &TlsServer,
        stream: S,
        host: IpAddr,
    ) -> Option<(TlsStream<S>, Option<Principal>)> {
        let report = |cause: &str| self.report_failure(host, None, CERTIFICATE, cause);
        let stream = match TlsAcceptor::from(Arc::clone(&tls.config)).accept(stream).await {
            Ok(stream) => stream,
            Err(error) => {
                report(&tls::explain(error.get_ref()?.downcast_ref()?, true));
                return None;
            }
        };
        let chain = stream.get_ref().1.peer_certificates();
        let certified =
            chain.and_then(|it| tls.principal(Some(it)).map_err(|error| report(&error.0)).ok());
        Some((stream, certified))
    }

    /// Decides by the ACLs, and audits the decision. `None` while the ACLs are not loaded.
    pub(super) fn allows(
        &self,
        who: &Requester,
        operation: AclOperation,
        (resource, name): (AclResource, &str),
    ) -> Option<bool> {
        let (settings, carried) = self.security.latest();
        let authorizer = settings.security.authorizer.as_ref();
        let Some(authorizer) = authorizer.filter(|it| !it.policy.is_super_user(who)) else {
            return Some(true);
        };
        let carried = carried?;
        let decision = carried.acls().decide(&authorizer.policy, who, operation, (resource, name));
        let outcome = match (decision.is_allowed(), authorizer.enforces) {
            (true, _) => AccessOutcome::Allowed,
            (false, true) => AccessOutcome::Denied,
            (false, false) => AccessOutcome::WouldDeny,
        };
        if outcome != AccessOutcome::Allowed || settings.security.audit.has_grants {
            let name = bounded(name).to_owned();
            let event = AuditEvent::Access { outcome, operation, resource, name };
            self.security.audit.record(who, event);
        }
        Some(outcome != AccessOutcome::Denied)
    }

    pub(super) fn report_failure(
        &self,
        host: IpAddr,
        user: Option<&str>,
        mechanism: &'static str,
        cause: &str,
    ) {
        let (user, cause) = (user.map(bounded), bounded(cause));
        let admitted = lock(&self.limiter).admit(clock::instant(), (host, mechanism));
        if let Some(left_out) = admitted.map(LeftOut::total) {
            tracing::warn!(target: TARGET, %host, user, mechanism, cause, left_out, "login at the {} port failed", self.name);
        }
        let principal = user.map_or_else(Principal::anonymous, Principal::user);
        self.record_login(&Requester { principal, host }, mechanism, Some(cause));
    }

    pub(super) fn report_success(&self, who: &Requester, mechanism: &str) {
        self.record_login(who, mechanism, None);
    }

    fn record_login(&self, who: &Requester, mechanism: &str, failure: Option<&str>) {
        let event = AuditEvent::Login {
            listener: self.name.to_owned(),
            mechanism: mechanism.to_owned(),
            failure: failure.map(str::to_owned),
        };
        self.security.audit.record(who, event);
    }
}
