//! The errors of Confluent's API.

use serde_json::json;

use crate::catalog::to_json;

const MESSAGE_BYTES_MAX: usize = 8192;

/// The first three digits are the HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestCode {
    BadRequest = 400,
    NoRoute = 404,
    WrongMethod = 405,
    Denied = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectDeleted = 40404,
    SubjectNotDeleted = 40405,
    VersionDeleted = 40406,
    VersionNotDeleted = 40407,
    NoLevel = 40408,
    NoMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    Forbidden = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    StoreFailed = 50001,
    Timeout = 50002,
    NoLeader = 50004,
}

impl RestCode {
    pub(crate) fn because(self, message: impl Into<String>) -> RestError {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        RestError { code: self, message }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestError {
    pub code: RestCode,
    pub message: String,
}

impl RestError {
    pub(super) fn no_subject(subject: &str) -> Self {
        RestCode::NoSubject.because(format!("Subject '{subject}' not found."))
    }

    pub(super) fn invalid_schema(reason: impl core::fmt::Display) -> Self {
        RestCode::InvalidSchema.because(format!("Invalid schema: {reason}"))
    }

    pub(crate) fn status(&self) -> u16 {
        let code = self.code as u16;
        if code < 1000 { code } else { code / 100 }
    }

    pub(crate) fn body(&self) -> Vec<u8> {
        to_json(&json!({ "error_code": self.code as u16, "message": self.message }))
    }
}
