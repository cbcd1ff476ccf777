//! The authenticated identity of a client or node.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::Timestamp;

const ANONYMOUS: &str = "User:ANONYMOUS";
const OWN_REGISTRY: &str = "Node:schema-registry";

/// A principal such as `User:alice`. Its name may be chosen by a client, so logs must escape it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Principal {
    text: Arc<str>,
    is_from_token: bool,
}

impl Principal {
    pub fn new(kind: &str, name: &str) -> Self {
        Self { text: format!("{kind}:{name}").into(), is_from_token: false }
    }

    pub fn user(name: &str) -> Self {
        Self::new("User", name)
    }

    /// The principal of a connection without a login or a client certificate.
    pub fn anonymous() -> Self {
        Self { text: ANONYMOUS.into(), is_from_token: false }
    }

    /// Parses `type:name`.
    pub fn parse(text: &str) -> Option<Self> {
        text.split_once(':').map(|(kind, name)| Self::new(kind, name))
    }

    /// Marks the principal as logged in with a delegation token.
    #[must_use]
    pub fn with_token(self, is_from_token: bool) -> Self {
        Self { is_from_token, ..self }
    }

    pub fn is_from_token(&self) -> bool {
        self.is_from_token
    }

    pub fn is_anonymous(&self) -> bool {
        *self.text == *ANONYMOUS
    }

    /// The form `type:name`, as in ACLs and `super.users`.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn kind(&self) -> &str {
        self.parts().0
    }

    pub fn name(&self) -> &str {
        self.parts().1
    }

    fn parts(&self) -> (&str, &str) {
        self.text.split_once(':').expect("every constructor writes a colon")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The sender of a request, as ACLs see it. For a forwarded request this is the original client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Requester {
    pub principal: Principal,
    pub host: IpAddr,
}

impl Requester {
    /// The schema registry in this process. No TCP connection has its address.
    pub fn own_registry() -> Self {
        let principal = Principal { text: OWN_REGISTRY.into(), is_from_token: false };
        Self { principal, host: Ipv4Addr::UNSPECIFIED.into() }
    }

    pub fn is_own_registry(&self) -> bool {
        self.principal.as_str() == OWN_REGISTRY && self.host.is_unspecified()
    }
}

/// A SASL message. `Debug` shows only its length, because it may hold a password.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SaslToken(pub Vec<u8>);

impl fmt::Debug for SaslToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SaslToken({} bytes)", self.0.len())
    }
}

/// A SASL mechanism's result for one message of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoginStep {
    /// The exchange continues with this reply.
    Challenge(SaslToken),
    Accepted {
        principal: Principal,
        reply: SaslToken,
        /// When the credential expires, if it does.
        expires: Option<Timestamp>,
    },
    Rejected {
        /// The text for the client. It must not reveal whether the user exists.
        message: String,
        /// The cause, for the broker's log. It must not contain a secret.
        cause: String,
        /// The user name that the client claimed, if the message had one.
        user: Option<String>,
    },
}
