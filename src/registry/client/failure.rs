//! The errors of requests to a registry.

use core::fmt;

use serde_json::Value;

const MESSAGE_CHARS_MAX: usize = 4000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RestFailure {
    /// The registry's error response. `code` is `None` if the body is not in the API's form.
    Refused { status: u16, code: Option<u64>, message: String },
    /// No usable response has arrived.
    Unavailable(String),
    /// A schema or its references cannot be used.
    Unusable(String),
}

impl RestFailure {
    pub(super) fn of_response(status: u16, body: &[u8]) -> Self {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let code = body["error_code"].as_u64();
        let message = match body["message"].as_str() {
            Some(message) => message.chars().take(MESSAGE_CHARS_MAX).collect(),
            None => format!("HTTP status {status}: is the URL that of a schema registry's API?"),
        };
        Self::Refused { status, code, message }
    }

    pub fn status(&self) -> Option<u16> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    pub fn code(&self) -> Option<u64> {
        if let Self::Refused { code, .. } = self { *code } else { None }
    }

    /// Whether a subject, version, schema or setting is missing. A wrong base path has no such code.
    pub fn is_absence(&self) -> bool {
        self.code().is_some_and(|code| code / 100 == 404)
    }

    /// Whether the error concerns one schema, so that lookups of others may succeed.
    pub fn is_of_one_schema(&self) -> bool {
        matches!(self, Self::Unusable(_)) || self.is_absence() || self.status() == Some(422)
    }
}

impl fmt::Display for RestFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Refused { message, .. } | Self::Unavailable(message) | Self::Unusable(message)) =
            self;
        out.write_str(&printable(message))?;
        self.code().map_or(Ok(()), |code| write!(out, " (error {code})"))
    }
}

/// Escapes control characters other than tabs, so that foreign text cannot drive a terminal.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter.is_control() && letter != '\t' {
            true => shown.push_str(&format!("\\u{:04x}", u32::from(letter))),
            false => shown.push(letter),
        }
    }
    shown
}
