//! The HTTP header `Authorization`, with which clients log in at the admin port.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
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

#[derive(Debug)]
pub struct BearerToken(Secret);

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
