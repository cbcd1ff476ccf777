//! The SASL mechanisms. The messages that carry their tokens are not handled here.

use core::fmt::Debug;

use crate::SecurityError;
use crate::config::BrokerSettings;
use crate::types::{LoginStep, Principal, Timestamp};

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
    /// The owner of a delegation token, and when the token expires.
    fn token(&self, id: &str) -> Option<(Principal, Timestamp)>;
}

/// The server's side of one login.
pub trait ServerExchange: Debug + Send {
    /// Handles the client's next message. It may block, and is not called after a final step.
    fn step(&mut self, message: &[u8], credentials: &dyn Credentials) -> LoginStep;
}

/// The mechanisms of one listener.
#[derive(Debug)]
pub struct SaslServer {
    /// Problems that do not stop the start, such as an identity provider that is down.
    pub warnings: Vec<String>,
}

impl SaslServer {
    /// # Errors
    /// The settings of an enabled mechanism are invalid or incomplete.
    pub fn load(_settings: &BrokerSettings, _listener: &str) -> Result<Self, SecurityError> {
        Err(SecurityError("SEAM".into()))
    }

    /// Begins a login; `None` if the mechanism is not enabled.
    pub fn begin(&self, _mechanism: &str) -> Option<Box<dyn ServerExchange>> {
        None
    }

    /// Checks a password by PLAIN's users and the SCRAM credentials, for the admin port. It blocks
    /// for the hashing, equally long for an unknown user.
    pub fn check_password(
        &self,
        _user: &str,
        _password: &str,
        _credentials: &dyn Credentials,
    ) -> Option<Principal> {
        None
    }
}

/// Returns a new random salt and the salted password, as AlterUserScramCredentials carries them.
/// `None` if `mechanism` is not the code of a SCRAM mechanism.
pub fn salt_password(
    _mechanism: i8,
    _password: &str,
    _iterations: u32,
) -> Option<(Vec<u8>, Vec<u8>)> {
    None
}
