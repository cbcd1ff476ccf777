//! Chooses a client's mechanism and credentials from its settings.

use core::fmt::{self, Debug};

use super::jaas::JaasContext;
use super::kerberos::client::KerberosClient;
use super::oauth::client::TokenClient;
use super::plain::{self, PlainClient};
use super::scram::client::ScramClient;
use super::scram::{self, ScramHash};
use super::{GSSAPI, OAUTHBEARER, PLAIN};
use crate::SecurityError;
use crate::config::SecurityOptions;

const MECHANISMS: [&str; 5] = [PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTHBEARER, GSSAPI];

pub(super) trait ClientMechanism: Debug + Send + Sync {
    fn begin(&self, host: &str) -> Result<Box<dyn ClientExchange>, SecurityError>;

    fn password(&self) -> Option<(&str, &str)> {
        None
    }

    fn token(&self) -> Result<Option<String>, SecurityError> {
        Ok(None)
    }
}

pub(super) trait ClientExchange: Send {
    /// See [`ClientLogin::step`].
    fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, SecurityError>;
}

/// The client's side of one login. The caller carries its messages.
pub struct ClientLogin {
    mechanism: &'static str,
    exchange: Box<dyn ClientExchange>,
}

impl Debug for ClientLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientLogin({})", self.mechanism)
    }
}

impl ClientLogin {
    /// The name for SaslHandshake.
    pub fn mechanism(&self) -> &'static str {
        self.mechanism
    }

    /// Takes the server's last reply, which is empty at first, and returns the next message. `None`
    /// means that the login is complete.
    ///
    /// # Errors
    /// The server has rejected the credential, or has not proven its own identity.
    pub fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        self.exchange.step(reply)
    }
}

/// A mechanism with its credentials, shared by all connections of a client.
#[derive(Debug)]
pub(crate) struct SaslClient {
    name: &'static str,
    mechanism: Box<dyn ClientMechanism>,
}

impl SaslClient {
    pub(crate) fn load(options: &SecurityOptions) -> Result<Self, SecurityError> {
        let name = mechanism_name(options)?;
        let mechanism: Box<dyn ClientMechanism> = match name {
            OAUTHBEARER => Box::new(TokenClient::load(options)?),
            GSSAPI => Box::new(KerberosClient::load(options)?),
            _ => with_password(options, name)?,
        };
        Ok(Self { name, mechanism })
    }

    pub(crate) fn password(&self) -> Option<(&str, &str)> {
        self.mechanism.password()
    }

    pub(crate) fn token(&self) -> Result<Option<String>, SecurityError> {
        self.mechanism.token()
    }

    pub(crate) fn begin(&self, host: &str) -> Result<ClientLogin, SecurityError> {
        Ok(ClientLogin { mechanism: self.name, exchange: self.mechanism.begin(host)? })
    }
}

fn mechanism_name(options: &SecurityOptions) -> Result<&'static str, SecurityError> {
    let is_set = |setting: &&str| options.get(setting).is_some();
    let setting = ["sasl.mechanism", "sasl.mechanisms"].into_iter().find(is_set);
    let Some(setting) = setting else {
        return Ok(if is_set(&"sasl.oauthbearer.token") { OAUTHBEARER } else { GSSAPI });
    };
    let given = options.get(setting).unwrap_or_default();
    MECHANISMS.into_iter().find(|name| name.eq_ignore_ascii_case(given)).ok_or_else(|| {
        let (written, known) = (options.written(setting), MECHANISMS.join(", "));
        SecurityError(format!(
            "{written}: unknown SASL mechanism {given:?}; expected one of {known}"
        ))
    })
}

fn with_password(
    options: &SecurityOptions,
    name: &str,
) -> Result<Box<dyn ClientMechanism>, SecurityError> {
    let hash = ScramHash::of_mechanism(name);
    let jaas = JaasContext::load(options, name)?;
    let account = jaas.account(if hash.is_some() { scram::MODULE } else { plain::MODULE });
    // The password and options of a JAAS entry belong to its user only.
    let user = options.get("sasl.username");
    let account = account.filter(|(_, own, _)| user.is_none_or(|user| user == *own));
    let user = user.or(account.map(|(_, user, _)| user));
    let password = options.get("sasl.password").or(account.map(|(.., password)| password));
    let (Some(user), Some(password)) = (user, password) else {
        return Err(jaas.refuse(&match options.listener {
            Some(_) => format!(
                "this node logs in at other nodes with {name}, and needs the options \
                 username and password for it"
            ),
            None => format!(
                "{name} needs the options username and password, or the settings \
                 sasl.username and sasl.password"
            ),
        }));
    };
    let is_token = account.and_then(|(module, ..)| module.get("tokenauth"));
    let is_token = is_token.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    Ok(match hash {
        Some(hash) => Box::new(ScramClient::new(hash, user, password, is_token)),
        None => Box::new(PlainClient::new(user, password)),
    })
}
