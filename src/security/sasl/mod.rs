//! The SASL mechanisms. The messages that carry their tokens are not handled here.

mod client;
pub mod jaas;
pub mod kerberos;
pub mod oauth;
mod plain;
pub mod scram;

use core::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) use self::client::SaslClient;
pub use self::client::{ClientLogin, PasswordLogin};
use self::jaas::JaasContext;
use self::kerberos::server::KerberosServer;
use self::oauth::server::TokenValidator;
use self::plain::PlainUsers;
use self::scram::ScramHash;
use self::scram::server::{OwnAccount, ScramServer};
use crate::SecurityError;
use crate::config::{BrokerSettings, SecurityOptions};
use crate::http::BearerToken;
use crate::types::{LoginStep, Principal, SaslToken, Timestamp};

const PLAIN: &str = "PLAIN";
const OAUTHBEARER: &str = "OAUTHBEARER";
const GSSAPI: &str = "GSSAPI";
const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";
/// Kafka's text, which the test suites of clients expect.
const OTHER_IDENTITY: &str =
    "Authentication failed: Client requested an authorization id that is different from username";
/// Limit on a peer's text in a message.
const SHOWN_CHARS_MAX: usize = 256;

/// The stored form of a SCRAM password (RFC 5802).
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

/// The credentials in the cluster's metadata.
pub trait Credentials {
    /// `mechanism` is Kafka's code: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    fn scram(&self, mechanism: i8, user: &str) -> Option<ScramCredential>;
    /// Whether one of the node's [own accounts](SaslServer::own_accounts) has ever had a stored
    /// credential. Its JAAS password is then invalid.
    fn had_scram(&self, _mechanism: i8, _user: &str) -> bool {
        false
    }
    /// The owner of a delegation token, and when the token expires.
    fn token(&self, id: &str) -> Option<(Principal, Timestamp)>;
    /// The key for the salts of unknown users: all nodes know it, and no client does before its
    /// login. Without it, those salts differ between nodes and between runs.
    fn cluster_id(&self) -> Option<String> {
        None
    }
}

/// The account by which a SCRAM login was accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScramLogin {
    User {
        /// Kafka's code.
        mechanism: i8,
        name: String,
        /// False if the client has used the password in the node's JAAS entry.
        is_stored: bool,
    },
    Token {
        id: String,
    },
}

/// The server's side of one login.
pub trait ServerExchange: Debug + Send {
    /// Handles the client's next message. It may block, and is not called after a final step.
    fn step(&mut self, message: &[u8], credentials: &dyn Credentials) -> LoginStep;

    /// The rejection that follows the last challenge, if that was an error. Some clients close the
    /// connection instead of acknowledging the error, and their failure must be logged too.
    fn pending_failure(&self) -> Option<LoginStep> {
        None
    }

    /// `None` before the login is accepted, and for other mechanisms than SCRAM.
    fn scram_login(&self) -> Option<&ScramLogin> {
        None
    }
}

trait ServerMechanism: Debug + Send + Sync {
    fn begin(&self) -> Box<dyn ServerExchange>;
}

/// The mechanisms of one listener.
#[derive(Debug, Default)]
pub struct SaslServer {
    /// Problems that do not stop the start, such as an identity provider that is down.
    pub warnings: Vec<String>,
    mechanisms: Vec<(&'static str, Box<dyn ServerMechanism>)>,
    plain_users: Option<PlainUsers>,
    scram: Vec<ScramServer>,
    tokens: Option<Arc<TokenValidator>>,
}

impl SaslServer {
    /// # Errors
    /// The settings of an enabled mechanism are invalid or incomplete.
    pub fn load(settings: &BrokerSettings, listener: &str) -> Result<Self, SecurityError> {
        let mut server = Self::default();
        let security = settings.security.listeners.get(listener);
        for &(name, _) in security.iter().flat_map(|security| &security.mechanisms) {
            let options = settings.security_options(listener, Some(name));
            kafka_class(&options, SERVER_HANDLER)?;
            let jaas = JaasContext::load(&options, name)?;
            let warnings = &mut server.warnings;
            let mechanism: Box<dyn ServerMechanism> = match (ScramHash::of_mechanism(name), name) {
                (Some(hash), _) => {
                    let scram = scram_server(settings, listener, hash, &jaas);
                    server.scram.push(scram.clone());
                    Box::new(scram)
                }
                (None, OAUTHBEARER) => {
                    let is_local = settings.takes_only_local_logins(listener);
                    let validator = TokenValidator::load(&options, &jaas, is_local, warnings)?;
                    server.tokens = Some(Arc::clone(&validator));
                    Box::new(validator)
                }
                (None, GSSAPI) => Box::new(KerberosServer::load(&options, &jaas)?),
                (None, _) => {
                    Box::new(server.plain_users.insert(PlainUsers::load(&jaas, warnings)?).clone())
                }
            };
            server.mechanisms.push((name, mechanism));
        }
        Ok(server)
    }

    /// Begins a login; `None` if the mechanism is not enabled.
    pub fn begin(&self, mechanism: &str) -> Option<Box<dyn ServerExchange>> {
        self.mechanisms.iter().find(|(name, _)| *name == mechanism).map(|(_, it)| it.begin())
    }

    /// The SCRAM mechanism codes and users for which the password in the node's JAAS entry is valid
    /// until a credential is stored.
    pub fn own_accounts(&self) -> impl Iterator<Item = (i8, &str)> {
        self.scram.iter().filter_map(ScramServer::own_account)
    }

    /// Checks a password by PLAIN's users and the SCRAM credentials, for the HTTP ports. It blocks
    /// for the hashing, equally long for an unknown user.
    pub fn check_password(
        &self,
        user: &str,
        password: &str,
        credentials: &dyn Credentials,
    ) -> Option<Principal> {
        let mut is_valid =
            self.plain_users.as_ref().is_some_and(|users| users.check(user, password).is_ok());
        for hash in self.mechanisms.iter().filter_map(|(name, _)| ScramHash::of_mechanism(name)) {
            is_valid |= scram::server::check_password(hash, user, password, credentials);
        }
        is_valid.then(|| Principal::user(user))
    }

    /// Returns the principal and the expiry of an OAuth token, or the cause of its rejection. `None`
    /// without OAUTHBEARER. It may block for the identity provider's keys.
    pub fn check_token(
        &self,
        token: &BearerToken,
    ) -> Option<Result<(Principal, Timestamp), String>> {
        Some(self.tokens.as_ref()?.validate(&token.0.0).map_err(|fault| fault.cause))
    }

    /// Whether PLAIN is enabled, and has a user of this name.
    pub fn has_plain_user(&self, user: &str) -> bool {
        self.plain_users.as_ref().is_some_and(|users| users.contains(user))
    }

    /// Whether OAUTHBEARER is enabled, and accepts only signed tokens.
    pub fn verifies_signatures(&self) -> bool {
        self.tokens.as_ref().is_some_and(|it| it.verifies_signatures())
    }
}

/// Checks a password by the credentials of both SCRAM mechanisms. It blocks for the hashing.
pub fn is_scram_password(user: &str, password: &str, credentials: &dyn Credentials) -> bool {
    let check = |hash| scram::server::check_password(hash, user, password, credentials);
    ScramHash::ALL.map(check).contains(&true)
}

fn scram_server(
    settings: &BrokerSettings,
    listener: &str,
    hash: ScramHash,
    jaas: &JaasContext,
) -> ScramServer {
    let security = &settings.security;
    let mut outgoing = security.to_brokers.iter().chain([&security.to_controllers]);
    let is_own = outgoing
        .any(|to| to.listener == listener && to.mechanism.as_deref() == Some(hash.mechanism()));
    let own = jaas.account(scram::MODULE).filter(|_| is_own);
    let own = own.map(|(_, user, password)| Arc::new(OwnAccount::new(user, password)));
    ScramServer { hash, own, token_secret: security.tokens.secret.clone() }
}

/// Returns a new random salt and the salted password, as AlterUserScramCredentials carries them.
/// `None` if `mechanism` is not the code of a SCRAM mechanism.
pub fn salt_password(mechanism: i8, password: &str, iterations: u32) -> Option<(Vec<u8>, Vec<u8>)> {
    let hash = ScramHash::ALL.into_iter().find(|hash| hash.code() == mechanism)?;
    let salt = scram::random_text().into_bytes();
    let salted = hash.salted(password, &salt, iterations);
    Some((salt, salted))
}

/// Returns the class of a setting without its package. Another vendor's class is an error: its
/// checks cannot run here, and ignoring it could let the wrong clients in.
fn kafka_class<'a>(
    options: &'a SecurityOptions,
    setting: &str,
) -> Result<Option<&'a str>, SecurityError> {
    match options.get(setting) {
        Some(class) if !class.starts_with("org.apache.kafka.common.security.") => {
            Err(SecurityError(format!(
                "{}: Millstream cannot run the Java class {class}; remove the setting to use the \
                 built-in mechanism",
                options.written(setting)
            )))
        }
        class => Ok(class.and_then(|class| class.rsplit('.').next())),
    }
}

fn accepted(principal: Principal, reply: Vec<u8>, expires: Option<Timestamp>) -> LoginStep {
    LoginStep::Accepted { principal, reply: SaslToken(reply), expires }
}

fn rejected(message: &str, cause: &str, user: Option<&str>) -> LoginStep {
    let user = user.map(|user| user.chars().take(SHOWN_CHARS_MAX).collect());
    LoginStep::Rejected { message: message.to_owned(), cause: cause.to_owned(), user }
}

/// Kafka's text for a failure whose cause the client must not learn.
fn invalid_credentials(mechanism: &str) -> String {
    format!(
        "Authentication failed during authentication due to invalid credentials with SASL \
         mechanism {mechanism}"
    )
}

/// Shortens a peer's text and replaces its control characters.
pub(crate) fn shown(text: &str) -> String {
    let printable = |it: char| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it };
    text.chars().take(SHOWN_CHARS_MAX).map(printable).collect()
}

fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::new(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system provides randomness");
    bytes
}

/// The mutexes here guard caches, which stay valid after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
