//! PLAIN (RFC 4616), with the users of a JAAS configuration.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Digest, SHA256, digest};

use super::client::{ClientExchange, ClientMechanism};
use super::jaas::JaasContext;
use super::{Credentials, OTHER_IDENTITY, ServerExchange, ServerMechanism, accepted, rejected};
use crate::SecurityError;
use crate::config::Secret;
use crate::types::{LoginStep, Principal};

pub(super) const MODULE: &str = "PlainLoginModule";
const INVALID: &str = "Authentication failed: Invalid username or password";

/// The digest of each user's password. Digests have one length, so a comparison reveals none.
#[derive(Clone)]
pub(super) struct PlainUsers(Arc<BTreeMap<String, Digest>>);

impl fmt::Debug for PlainUsers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlainUsers({})", self.0.len())
    }
}

impl PlainUsers {
    pub(super) fn load(
        jaas: &JaasContext,
        warnings: &mut Vec<String>,
    ) -> Result<Self, SecurityError> {
        if jaas.module(MODULE).is_none() {
            return Err(jaas.refuse(
                "PLAIN needs its users, as in org.apache.kafka.common.security.plain.\
                 PlainLoginModule required user_alice=\"PASSWORD\";",
            ));
        }
        let mut users = BTreeMap::new();
        let modules = jaas.modules.iter().filter(|module| module.is(MODULE));
        for (user, password) in modules.flat_map(|module| module.with_prefix("user_")) {
            users.entry(user.to_owned()).or_insert_with(|| digest(&SHA256, password.as_bytes()));
        }
        if users.is_empty() {
            warnings.push(jaas.refuse("no user_NAME option, so every PLAIN login fails").0);
        }
        Ok(Self(Arc::new(users)))
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// Returns the cause of a failure.
    pub(super) fn check(&self, user: &str, password: &str) -> Result<(), &'static str> {
        let (given, known) = (digest(&SHA256, password.as_bytes()), self.0.get(user));
        let same = verify_slices_are_equal(given.as_ref(), known.unwrap_or(&given).as_ref());
        match known {
            None => Err("unknown user"),
            Some(_) if same.is_err() || password.is_empty() => Err("wrong password"),
            Some(_) => Ok(()),
        }
    }
}

impl ServerMechanism for PlainUsers {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(self.clone())
    }
}

impl ServerExchange for PlainUsers {
    fn step(&mut self, message: &[u8], _: &dyn Credentials) -> LoginStep {
        let fields: Vec<_> = str::from_utf8(message).unwrap_or("").splitn(4, '\0').collect();
        let [identity, user, password] = fields[..] else {
            let message = "Invalid SASL/PLAIN response: expected 3 tokens";
            return rejected(message, "malformed PLAIN message", None);
        };
        if user.is_empty() {
            return rejected("Authentication failed: username not specified", "no user name", None);
        }
        if password.is_empty() {
            let message = "Authentication failed: password not specified";
            return rejected(message, "no password", Some(user));
        }
        if let Err(cause) = self.check(user, password) {
            return rejected(INVALID, cause, Some(user));
        }
        if !identity.is_empty() && identity != user {
            return rejected(OTHER_IDENTITY, "the authorization id is another user", Some(user));
        }
        accepted(Principal::user(user), Vec::new(), None)
    }
}

/// A client's only message, until it is sent.
#[derive(Clone, Debug)]
pub(super) struct PlainClient(Option<Secret>);

impl PlainClient {
    pub(super) fn new(user: &str, password: &str) -> Self {
        Self(Some(Secret(format!("\0{user}\0{password}"))))
    }
}

impl ClientMechanism for PlainClient {
    fn begin(&self, _: &str) -> Result<Box<dyn ClientExchange>, SecurityError> {
        Ok(Box::new(self.clone()))
    }

    fn password(&self) -> Option<(&str, &str)> {
        self.0.as_ref()?.0[1..].split_once('\0')
    }
}

impl ClientExchange for PlainClient {
    fn step(&mut self, _: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        Ok(self.0.take().map(|message| message.0.into_bytes()))
    }
}
