//! The login of the admin port: a bearer token, a password or a client certificate.

use std::sync::{Arc, Mutex};

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::WWW_AUTHENTICATE;
use hyper::{Response, StatusCode};
use millstream_security::http::HttpLogin;
use millstream_security::sasl::is_scram_password;

use super::access::{BASIC, BEARER, CERTIFICATE, PortAccess, challenge};
use super::pages::words;
use super::{AdminClient, lock};
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::config::Secret;
use crate::metadata::Image;
use crate::security::{ADMIN_LISTENER, Security, StoredCredentials};
use crate::types::{Principal, Requester, Uuid};

/// Limit on the passwords that wait for their check. One is hashed at a time.
const PASSWORDS_WAITING_MAX: usize = 16;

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
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge());
        }
        response
    }
}

pub(super) struct AdminLogins {
    pub(super) access: PortAccess,
    /// Held during a check of a password. Each waiting check has a clone.
    hashing: Arc<Mutex<()>>,
}

impl AdminLogins {
    pub(super) fn new(security: Arc<Security>) -> Self {
        Self { access: PortAccess::new(security, ADMIN_LISTENER), hashing: Arc::default() }
    }

    /// Decides by the header `Authorization` or, without one, by the client's certificate.
    pub(super) async fn admit(
        &self,
        client: &AdminClient,
        authorization: Option<&[u8]>,
    ) -> Result<(), AdminRefusal> {
        let (host, (settings, carried)) = (client.host, self.access.security.latest());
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
                    self.access.report_success(&Requester { principal, host }, BEARER);
                    return Ok(());
                }
                Some(_) => (BEARER, None, "the token is not admin.login.token"),
                None => (BEARER, None, "admin.login.token is not set"),
            },
            Some(Some(HttpLogin::Basic { user, .. }))
                if self.access.security.all_sasl().count() == 0
                    && !settings.listeners.is_empty() =>
            {
                (BASIC, Some(user), "no listener has SASL, so there are no users")
            }
            Some(Some(HttpLogin::Basic { user, password })) => {
                match self.check_password(user.clone(), password).await? {
                    Some(principal) => {
                        return self.authorize(&Requester { principal, host }, BASIC);
                    }
                    None if carried.is_none() => {
                        let cause = "a wrong password, or the users are not loaded yet";
                        self.access.report_failure(host, Some(&user), BASIC, cause);
                        tokio::time::sleep(settings.security.failure_delay).await;
                        return Err(AdminRefusal::Starting);
                    }
                    None => (BASIC, Some(user), "unknown user or wrong password"),
                }
            }
        };
        self.access.report_failure(host, user.as_deref(), mechanism, cause);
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
        let (security, hashing) = (Arc::clone(&self.access.security), Arc::clone(&self.hashing));
        let check = move || {
            let _turn = lock(&hashing);
            // Until the metadata is loaded, only the users in the settings can log in.
            let carried = security.latest().1.unwrap_or_else(|| Image::new(Uuid::ZERO).carried);
            let stored = &StoredCredentials(&carried);
            // A controller has the SCRAM users in its metadata, but not the brokers' listeners.
            let of_brokers = || {
                let is_controller = security.settings().listeners.is_empty();
                (is_controller && is_scram_password(&user, &password.0, stored))
                    .then(|| Principal::user(&user))
            };
            let mut listeners = security.all_sasl();
            listeners
                .find_map(|it| it.check_password(&user, &password.0, stored))
                .or_else(of_brokers)
        };
        tokio::task::spawn_blocking(check).await.map_err(|_| AdminRefusal::Busy)
    }

    fn authorize(&self, who: &Requester, mechanism: &str) -> Result<(), AdminRefusal> {
        self.access.report_success(who, mechanism);
        let cluster = (AclResource::Cluster, CLUSTER_NAME);
        match self.access.allows(who, AclOperation::Describe, cluster) {
            Some(true) => Ok(()),
            Some(false) => Err(AdminRefusal::Denied),
            None => Err(AdminRefusal::Starting),
        }
    }
}
