//! The logins of the registry's port: a password, an OAuth token or a client certificate.
//!
//! Every request repeats its login, and hashing a password takes milliseconds. So valid logins are
//! cached, and the others wait for their check, in queues that a flood cannot fill for other hosts.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use millstream_security::http::{HttpLogin, LoginDigest, LoginDigester};
use millstream_security::sasl::{self, SaslServer, ScramCredential};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::connections::RegistryConnection;
use super::refusal::RegistryRefusal;
use crate::admin::access::{BASIC, BEARER, CERTIFICATE, PortAccess};
use crate::admin::lock;
use crate::admin::places::ConnectionPhase;
use crate::audit::bounded;
use crate::clock;
use crate::metadata::CarriedRecords;
use crate::security::{Security, StoredCredentials};
use crate::types::{Principal, Requester, Timestamp};

/// A login is checked again after this time: an identity provider may have withdrawn a key.
const VALID_FOR: Duration = Duration::from_secs(60);
const CACHED_MAX: usize = 4096;

/// The other end of a connection.
pub(super) struct RegistryPeer {
    pub(super) connection: Arc<RegistryConnection>,
    /// The principal of the client's certificate.
    pub(super) certified: Option<Principal>,
    /// Set if the client connected before the node had loaded its altered trust store.
    pub(super) is_early: bool,
    /// The last login of this connection in the audit log.
    pub(super) audited: Mutex<Option<Principal>>,
}

/// A valid login, with the settings and credentials that it depends on.
struct CachedLogin {
    principal: Principal,
    checked: Instant,
    /// `None` for a password.
    expires: Option<Timestamp>,
    /// Altered settings replace a listener's server.
    servers: Vec<Weak<SaslServer>>,
    credentials: [Option<ScramCredential>; 2],
}

impl CachedLogin {
    fn is_current(&self, security: &Security, carried: &CarriedRecords) -> bool {
        let servers = security.all_sasl().map(|it| Arc::as_ptr(&it));
        self.checked.elapsed() < VALID_FOR
            && self.expires.is_none_or(|it| clock::now().timestamp < it)
            && servers.eq(self.servers.iter().map(Weak::as_ptr))
            && self.credentials == StoredCredentials(carried).of_user(self.principal.name())
    }
}

/// A queue in which one login at a time has its turn. A new login passes those of its user, its
/// host and its mechanism, so the users of a host take turns, and so do the hosts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum LoginQueue {
    User(IpAddr, Option<String>),
    Host(IpAddr, &'static str),
    Mechanism(&'static str),
    /// The only queue of a login that was valid at its last check.
    Renewal(&'static str),
}

pub(super) struct RegistryLogins {
    access: Arc<PortAccess>,
    digester: LoginDigester,
    cache: Mutex<BTreeMap<LoginDigest, CachedLogin>>,
    queues: Mutex<BTreeMap<LoginQueue, Weak<Semaphore>>>,
}

impl RegistryLogins {
    pub(super) fn new(access: Arc<PortAccess>) -> Self {
        Self {
            access,
            digester: LoginDigester::random(),
            cache: Mutex::default(),
            queues: Mutex::default(),
        }
    }

    /// Decides by the header `Authorization` or, without one, by the client's certificate.
    pub(super) async fn admit(
        &self,
        peer: &RegistryPeer,
        authorization: Option<&[u8]>,
    ) -> Result<Requester, RegistryRefusal> {
        let host = peer.connection.host;
        if peer.is_early && peer.certified.is_some() {
            return Err(RegistryRefusal::Starting);
        }
        let is_required =
            self.access.security.demands_logins().ok_or(RegistryRefusal::NoBrokers)?;
        let (principal, mechanism) = match (authorization, &peer.certified) {
            (Some(header), _) if is_required => {
                let login = HttpLogin::parse(header).ok_or(RegistryRefusal::NoLogin)?;
                let (digest, mechanism) = (self.digester.digest(&login), mechanism_of(&login));
                match self.cached(&digest)? {
                    Some(principal) => (principal, mechanism),
                    // The box keeps the future of a cached login small.
                    None => (Box::pin(self.log_in(peer, login, digest)).await?, mechanism),
                }
            }
            (_, Some(principal)) => self.metadata().map(|_| (principal.clone(), CERTIFICATE))?,
            _ if is_required => return Err(RegistryRefusal::NoLogin),
            _ => return Ok(Requester { principal: Principal::anonymous(), host }),
        };
        let (who, mut audited) = (Requester { principal, host }, lock(&peer.audited));
        if audited.as_ref() != Some(&who.principal) {
            *audited = Some(who.principal.clone());
            self.access.report_success(&who, mechanism);
        }
        Ok(who)
    }

    /// The users and ACLs, once they and the altered settings are loaded.
    fn metadata(&self) -> Result<CarriedRecords, RegistryRefusal> {
        let security = &self.access.security;
        let carried = security.latest().1.filter(|_| security.has_loaded_alterations());
        carried.ok_or(RegistryRefusal::Starting)
    }

    fn cached(&self, digest: &LoginDigest) -> Result<Option<Principal>, RegistryRefusal> {
        let (carried, cache) = (self.metadata()?, lock(&self.cache));
        let found = cache.get(digest).filter(|it| it.is_current(&self.access.security, &carried));
        Ok(found.map(|it| it.principal.clone()))
    }

    async fn log_in(
        &self,
        peer: &RegistryPeer,
        login: HttpLogin,
        digest: LoginDigest,
    ) -> Result<Principal, RegistryRefusal> {
        let (host, mechanism) = (peer.connection.host, mechanism_of(&login));
        let user = match &login {
            HttpLogin::Basic { user, .. } => Some(bounded(user).to_owned()),
            HttpLogin::Bearer(_) => None,
        };
        peer.connection.enter(ConnectionPhase::Queued);
        let mut turns = Vec::new();
        if self.is_remembered(&digest) {
            turns.push(self.turn(LoginQueue::Renewal(mechanism)).await);
        }
        // A failed renewal sends the requests that waited with the same login to the other queues.
        if !self.is_remembered(&digest) {
            turns.clear();
            turns.push(self.turn(LoginQueue::User(host, user.clone())).await);
            if self.cached(&digest)?.is_none() {
                turns.push(self.turn(LoginQueue::Host(host, mechanism)).await);
                turns.push(self.turn(LoginQueue::Mechanism(mechanism)).await);
            }
        }
        if let Some(principal) = self.cached(&digest)? {
            return Ok(principal);
        }
        let (security, carried) = (Arc::clone(&self.access.security), self.metadata()?);
        // The check holds the turns, since it goes on if the connection is closed.
        let work = tokio::task::spawn_blocking(move || (check(&login, &security, &carried), turns));
        let (checked, turns) = work.await.map_err(|_| RegistryRefusal::Interrupted)?;
        match checked {
            Ok(valid) => Ok(self.remember(digest, valid)),
            Err(cause) => {
                lock(&self.cache).remove(&digest);
                drop(turns);
                self.access.report_failure(host, user.as_deref(), mechanism, &cause);
                tokio::time::sleep(self.access.security.settings().security.failure_delay).await;
                Err(RegistryRefusal::WrongLogin)
            }
        }
    }

    fn is_remembered(&self, digest: &LoginDigest) -> bool {
        lock(&self.cache).contains_key(digest)
    }

    fn remember(&self, digest: LoginDigest, valid: CachedLogin) -> Principal {
        let (mut cache, principal) = (lock(&self.cache), valid.principal.clone());
        cache.insert(digest, valid);
        // Tokens leave first: one user can obtain any number of them, and their check is cheap.
        if cache.len() > CACHED_MAX
            && let Some((&oldest, _)) =
                cache.iter().min_by_key(|(_, it)| (it.expires.is_none(), it.checked))
        {
            cache.remove(&oldest);
        }
        principal
    }

    async fn turn(&self, queue: LoginQueue) -> Option<OwnedSemaphorePermit> {
        let semaphore = {
            let mut queues = lock(&self.queues);
            queues.get(&queue).and_then(Weak::upgrade).unwrap_or_else(|| {
                let new = Arc::new(Semaphore::new(1));
                queues.retain(|_, it| it.strong_count() > 0);
                queues.insert(queue, Arc::downgrade(&new));
                new
            })
        };
        semaphore.acquire_owned().await.ok()
    }
}

fn mechanism_of(login: &HttpLogin) -> &'static str {
    match login {
        HttpLogin::Basic { .. } => BASIC,
        HttpLogin::Bearer(_) => BEARER,
    }
}

/// Blocks for the hashing, or for an identity provider. The error is the cause, for the logs.
fn check(
    login: &HttpLogin,
    security: &Security,
    carried: &CarriedRecords,
) -> Result<CachedLogin, String> {
    let (servers, stored) = (Vec::from_iter(security.all_sasl()), StoredCredentials(carried));
    let (principal, expires) = match login {
        HttpLogin::Basic { user, password } => {
            // A controller has the SCRAM users in its metadata, but not the brokers' listeners.
            let is_controller = security.settings().listeners.is_empty();
            let is_valid =
                servers.iter().any(|it| it.check_password(user, &password.0, &stored).is_some())
                    || (is_controller && sasl::is_scram_password(user, &password.0, &stored));
            if !is_valid {
                return Err("unknown user or wrong password".to_owned());
            }
            (Principal::user(user), None)
        }
        HttpLogin::Bearer(token) => {
            // A listener for development must not undo the signatures that another one demands.
            let needs_signature =
                security.has_closed() || servers.iter().any(|it| it.verifies_signatures());
            let trusted = servers.iter().filter(|it| it.verifies_signatures() || !needs_signature);
            let mut verdict = Err("no listener has OAUTHBEARER".to_owned());
            for server in trusted {
                verdict = verdict.or_else(|cause| server.check_token(token).unwrap_or(Err(cause)));
            }
            verdict.map(|(principal, expires)| (principal, Some(expires)))?
        }
    };
    Ok(CachedLogin {
        credentials: stored.of_user(principal.name()),
        servers: servers.iter().map(Arc::downgrade).collect(),
        checked: Instant::now(),
        principal,
        expires,
    })
}
