//! The HTTP header `Authorization`, with which clients log in at the admin port and the registry.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::config::Secret;

#[derive(Debug)]
pub enum HttpLogin {
    Basic { user: String, password: Secret },
    Bearer(BearerToken),
}

impl HttpLogin {
    /// `None` for another scheme or a malformed value.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let (scheme, value) = str::from_utf8(header).ok()?.trim().split_once(' ')?;
        match scheme.to_ascii_lowercase().as_str() {
            "bearer" => Some(Self::Bearer(BearerToken(Secret(value.trim().to_owned())))),
            "basic" => {
                let text = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
                let (user, password) = text.split_once(':')?;
                Some(Self::Basic { user: user.to_owned(), password: Secret(password.to_owned()) })
            }
            _ => None,
        }
    }
}

/// Identifies a login in a cache, which thus holds no password or token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginDigest([u8; 32]);

/// Its key is secret, so the time of a lookup by digest tells a client nothing.
pub struct LoginDigester(hmac::Key);

impl LoginDigester {
    pub fn random() -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, session_token().as_bytes()))
    }

    pub fn digest(&self, login: &HttpLogin) -> LoginDigest {
        // The name of a user has no colon.
        let parts = match login {
            HttpLogin::Basic { user, password } => ["basic", user.as_str(), password.0.as_str()],
            HttpLogin::Bearer(BearerToken(token)) => ["bearer", "", token.0.as_str()],
        };
        let mut bytes = [0; 32];
        bytes.copy_from_slice(hmac::sign(&self.0, parts.join(":").as_bytes()).as_ref());
        LoginDigest(bytes)
    }
}

#[derive(Debug)]
pub struct BearerToken(pub(crate) Secret);

/// A new unguessable token for a session of the console.
pub fn session_token() -> String {
    crate::sasl::scram::random_text()
}

impl BearerToken {
    pub fn new(text: Secret) -> Self {
        Self(text)
    }

    /// Compares digests, so that the time reveals neither a common prefix nor the length.
    pub fn matches(&self, expected: &Secret) -> bool {
        let [given, expected] = [&self.0, expected].map(|it| digest(&SHA256, it.0.as_bytes()));
        verify_slices_are_equal(given.as_ref(), expected.as_ref()).is_ok()
    }
}
