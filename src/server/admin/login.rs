//! The login of the admin port: a bearer token, a password or a client certificate.

use core::net::IpAddr;
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{HeaderValue, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};
use millstream_security::http::HttpLogin;

use super::pages::words;
use super::{AdminClient, TARGET};
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::audit::{AccessOutcome, AuditBuffer, AuditEvent, bounded};
use crate::clock;
use crate::config::Secret;
use crate::log::{LeftOut, Limiter};
use crate::metadata::Image;
use crate::security::{ADMIN_LISTENER, Security, StoredCredentials};
use crate::types::{Principal, Requester, Uuid};

/// The names of the mechanisms in logs.
pub(super) const CERTIFICATE: &str = "TLS";
const BASIC: &str = "Basic";
const BEARER: &str = "Bearer";
/// Limit on the passwords that wait for their check. One is hashed at a time.
const PASSWORDS_WAITING_MAX: usize = 16;
/// Events are collected this long, so that a flood of logins cannot fill the audit log's queue.
const AUDIT_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) enum AdminRefusal {
    NoLogin,
    WrongLogin,
    Denied,
    Busy,
    /// The users and ACLs are not loaded yet.
    Starting,
}

impl AdminRefusal {
    pub(super) fn response(self) -> Response<Full<Bytes>> {
        let (status, text) = match self {
            Self::NoLogin => (
                StatusCode::UNAUTHORIZED,
                "this page needs a login: a user and password, the bearer token of \
                 admin.login.token, or a client certificate",
            ),
            Self::WrongLogin => (StatusCode::UNAUTHORIZED, "invalid user, password or token"),
            Self::Denied => (StatusCode::FORBIDDEN, "this page needs DESCRIBE on the cluster"),
            Self::Busy => (StatusCode::TOO_MANY_REQUESTS, "too many logins at once: try again"),
            Self::Starting => (StatusCode::SERVICE_UNAVAILABLE, "starting"),
        };
        let mut response = words(status, text);
        if status == StatusCode::UNAUTHORIZED {
            let challenge =
                HeaderValue::from_static("Basic realm=\"millstream\", charset=\"UTF-8\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct AdminLogins {
    security: Arc<Security>,
    /// Held during a check of a password. Each waiting check has a clone.
    hashing: Arc<Mutex<()>>,
    audit: Arc<Mutex<AuditBuffer>>,
    limiter: Mutex<Limiter<(IpAddr, &'static str)>>,
}

impl AdminLogins {
    pub(super) fn new(security: Arc<Security>) -> Self {
        let limiter = Mutex::new(Limiter::new());
        Self { security, hashing: Arc::default(), audit: Arc::default(), limiter }
    }

    /// Decides by the header `Authorization` or, without one, by the client's certificate.
    pub(super) async fn admit(
        &self,
        client: &AdminClient,
        authorization: Option<&[u8]>,
    ) -> Result<(), AdminRefusal> {
        let (host, (settings, carried)) = (client.host, self.security.latest());
        let (mechanism, user, cause) = match authorization.map(HttpLogin::parse) {
            None if client.is_early && client.certified.is_some() => {
                return Err(AdminRefusal::Starting);
            }
            Some(Some(HttpLogin::Basic { .. })) if client.is_early => {
                return Err(AdminRefusal::Starting);
            }
            None => {
                let principal = client.certified.clone().ok_or(AdminRefusal::NoLogin)?;
                return self.authorize(&Requester { principal, host }, CERTIFICATE);
            }
            Some(None) => return Err(AdminRefusal::NoLogin),
            Some(Some(HttpLogin::Bearer(token))) => match &settings.operation.admin_token {
                // The token is the operator's own grant, and has no principal for ACLs.
                Some(expected) if token.matches(expected) => {
                    let principal = Principal::new("Token", "admin.login.token");
                    self.record(&Requester { principal, host }, login(BEARER, None));
                    return Ok(());
                }
                Some(_) => (BEARER, None, "the token is not admin.login.token"),
                None => (BEARER, None, "admin.login.token is not set"),
            },
            Some(Some(HttpLogin::Basic { user, .. })) if self.security.all_sasl().count() == 0 => {
                (BASIC, Some(user), "no listener has SASL, so there are no users")
            }
            Some(Some(HttpLogin::Basic { user, password })) => {
                match self.check_password(user.clone(), password).await? {
                    Some(principal) => {
                        return self.authorize(&Requester { principal, host }, BASIC);
                    }
                    None if carried.is_none() => {
                        let cause = "a wrong password, or the users are not loaded yet";
                        self.report_failure(host, Some(&user), BASIC, cause);
                        tokio::time::sleep(settings.security.failure_delay).await;
                        return Err(AdminRefusal::Starting);
                    }
                    None => (BASIC, Some(user), "unknown user or wrong password"),
                }
            }
        };
        self.report_failure(host, user.as_deref(), mechanism, cause);
        tokio::time::sleep(settings.security.failure_delay).await;
        Err(AdminRefusal::WrongLogin)
    }

    async fn check_password(
        &self,
        user: String,
        password: Secret,
    ) -> Result<Option<Principal>, AdminRefusal> {
        if Arc::strong_count(&self.hashing) > PASSWORDS_WAITING_MAX {
            return Err(AdminRefusal::Busy);
        }
        let (security, hashing) = (Arc::clone(&self.security), Arc::clone(&self.hashing));
        let check = move || {
            let _turn = lock(&hashing);
            // Until the metadata is loaded, only the users in the settings can log in.
            let carried = security.latest().1.unwrap_or_else(|| Image::new(Uuid::ZERO).carried);
            let stored = &StoredCredentials(&carried);
            security.all_sasl().find_map(|it| it.check_password(&user, &password.0, stored))
        };
        tokio::task::spawn_blocking(check).await.map_err(|_| AdminRefusal::Busy)
    }

    fn authorize(&self, who: &Requester, mechanism: &str) -> Result<(), AdminRefusal> {
        self.record(who, login(mechanism, None));
        let (settings, carried) = self.security.latest();
        let authorizer = settings.security.authorizer.as_ref();
        let Some(authorizer) = authorizer.filter(|it| !it.policy.is_super_user(who)) else {
            return Ok(());
        };
        let carried = carried.ok_or(AdminRefusal::Starting)?;
        let (operation, resource) = (AclOperation::Describe, AclResource::Cluster);
        let decision =
            carried.acls().decide(&authorizer.policy, who, operation, (resource, CLUSTER_NAME));
        let outcome = match (decision.is_allowed(), authorizer.enforces) {
            (true, _) => AccessOutcome::Allowed,
            (false, true) => AccessOutcome::Denied,
            (false, false) => AccessOutcome::WouldDeny,
        };
        if outcome != AccessOutcome::Allowed || settings.security.audit.has_grants {
            let name = CLUSTER_NAME.to_owned();
            self.record(who, AuditEvent::Access { outcome, operation, resource, name });
        }
        if outcome == AccessOutcome::Denied { Err(AdminRefusal::Denied) } else { Ok(()) }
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
            tracing::warn!(target: TARGET, %host, user, mechanism, cause, left_out, "login at the admin port failed");
        }
        let principal = user.map_or_else(Principal::anonymous, Principal::user);
        self.record(&Requester { principal, host }, login(mechanism, Some(cause)));
    }

    pub(super) fn report_success(&self, host: IpAddr, user: &str, mechanism: &str) {
        self.record(
            &Requester { principal: Principal::user(bounded(user)), host },
            login(mechanism, None),
        );
    }

    fn record(&self, who: &Requester, event: AuditEvent) {
        let mut buffer = lock(&self.audit);
        if buffer.deadline().is_none() {
            let (security, audit) = (Arc::clone(&self.security), Arc::clone(&self.audit));
            tokio::spawn(async move {
                tokio::time::sleep(AUDIT_DELAY).await;
                security.audit.write(clock::now().timestamp, lock(&audit).take());
            });
        }
        buffer.record(clock::instant(), who, event);
    }
}

fn login(mechanism: &str, failure: Option<&str>) -> AuditEvent {
    AuditEvent::Login {
        listener: ADMIN_LISTENER.to_owned(),
        mechanism: mechanism.to_owned(),
        failure: failure.map(str::to_owned),
    }
}
