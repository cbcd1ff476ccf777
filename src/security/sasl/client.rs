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
use crate::connector::ONLY_GIVEN;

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
            GSSAPI if options.get(ONLY_GIVEN).is_some() => {
                return Err(SecurityError(
                    "set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
                        .to_owned(),
                ));
            }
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

/// The credentials for PLAIN or SCRAM, as far as the settings and the JAAS file have them.
pub struct PasswordLogin {
    pub user: Option<String>,
    password: Option<String>,
    is_token: bool,
    jaas: JaasContext,
}

impl Debug for PasswordLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PasswordLogin({:?})", self.user)
    }
}

impl PasswordLogin {
    /// Returns the login if its mechanism takes a password, and the user or the password is missing.
    ///
    /// # Errors
    /// The mechanism is unknown, or the JAAS entry or file is invalid.
    pub fn incomplete(options: &SecurityOptions) -> Result<Option<Self>, SecurityError> {
        let login = match mechanism_name(options)? {
            OAUTHBEARER | GSSAPI => return Ok(None),
            name => Self::resolve(options, name)?,
        };
        Ok((login.user.is_none() || login.password.is_none()).then_some(login))
    }

    /// The origin of the JAAS entry that was read, if there is one.
    pub fn jaas_origin(&self) -> Option<&str> {
        (!self.jaas.modules.is_empty()).then_some(&self.jaas.place)
    }

    fn resolve(options: &SecurityOptions, mechanism: &str) -> Result<Self, SecurityError> {
        let jaas = JaasContext::load(options, mechanism)?;
        let account = jaas.account(if mechanism == PLAIN { plain::MODULE } else { scram::MODULE });
        // The password and options of a JAAS entry belong to its user only.
        let user = options.get("sasl.username");
        let account = account.filter(|(_, own, _)| user.is_none_or(|user| user == *own));
        let password = options.get("sasl.password").or(account.map(|(.., password)| password));
        let is_token = account.and_then(|(module, ..)| module.get("tokenauth"));
        Ok(Self {
            user: user.or(account.map(|(_, user, _)| user)).map(str::to_owned),
            password: password.map(str::to_owned),
            is_token: is_token.is_some_and(|value| value.eq_ignore_ascii_case("true")),
            jaas,
        })
    }
}

fn with_password(
    options: &SecurityOptions,
    name: &str,
) -> Result<Box<dyn ClientMechanism>, SecurityError> {
    let PasswordLogin { user, password, is_token, jaas } = PasswordLogin::resolve(options, name)?;
    let (Some(user), Some(password)) = (&user, &password) else {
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
    Ok(match ScramHash::of_mechanism(name) {
        Some(hash) => Box::new(ScramClient::new(hash, user, password, is_token)),
        None => Box::new(PlainClient::new(user, password)),
    })
}
