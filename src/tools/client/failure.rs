//! The client's error type. Its messages suggest a remedy where possible.

use std::io;

use super::denial;
use crate::protocol::{ApiKey, DecodeError, EncodeError, ErrorCode};
use crate::security::connector::ConnectError;

/// The reason why a cluster operation failed. An `address` is the broker's `host:port`.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be established.
    #[error("{}", unreachable(address, error))]
    Unreachable { address: String, error: io::Error },
    /// The connection was closed or timed out.
    #[error("lost the connection to {address}: {}", reason(error))]
    Disconnected { address: String, error: io::Error },
    /// The TLS handshake or the login failed, or the listener has another security protocol.
    #[error("could not connect to {address}: {reason}")]
    Rejected { address: String, reason: String },
    /// The peer's response is not valid Kafka protocol.
    #[error("{address} is not a Kafka broker, or its response is damaged: {reason}")]
    Malformed {
        address: String,
        /// Description of the protocol violation.
        reason: String,
    },
    /// The broker supports no version of the API that this client knows.
    #[error("the broker at {address} does not support {api}, or only in unknown versions")]
    Unsupported { address: String, api: ApiKey },
    /// The broker responded with an error code.
    #[error("{what}: {}", refusal(*code, detail))]
    Refused {
        /// Description of the failed operation.
        what: String,
        /// The error code, or `None` if this client does not know it.
        code: Option<ErrorCode>,
        /// The broker's error message, or else the numeric code.
        detail: String,
    },
    /// Retries did not succeed within the time limit.
    #[error("gave up after {seconds} s: {last}")]
    TimedOut {
        /// The time limit.
        seconds: u64,
        /// The error of the last attempt.
        last: Box<ClientError>,
    },
    /// The request or the data is invalid, so a retry cannot help.
    #[error("{0}")]
    Invalid(String),
}

impl ClientError {
    /// Creates an error from a response's error code and optional message.
    pub fn refused(what: impl Into<String>, code: i16, detail: Option<&str>) -> Self {
        let detail = detail.filter(|detail| !detail.is_empty());
        let detail = detail.map_or_else(|| code.to_string(), str::to_owned);
        Self::Refused { what: what.into(), code: ErrorCode::from_code(code), detail }
    }

    /// Names the missing permission if the error is the denial of a request to `api`.
    pub(super) fn during(mut self, api: ApiKey) -> Self {
        if let Self::Refused { code: Some(code), detail, .. } = &mut self
            && !denial::is_explained(detail)
            && let Some(explanation) = denial::explain(api, *code)
        {
            *detail = explanation;
        }
        self
    }

    /// Converts the failure of a handshake or a login.
    pub(super) fn unsecured(address: &str, error: ConnectError) -> Self {
        let address = address.to_owned();
        match error {
            ConnectError::Io(error) => Self::Unreachable { address, error },
            ConnectError::Refused(error) => Self::Rejected { address, reason: error.0 },
        }
    }

    /// Returns true if the client lacks a protocol, a credential or a permission. Waiting does not
    /// help then.
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Rejected { .. })
            || self.code().and_then(denial::denied_resource).is_some()
    }

    /// Returns true if the transaction can no longer be committed, because it timed out or its
    /// producer was fenced.
    pub fn ends_transaction(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::ProducerFenced
                    | ErrorCode::InvalidProducerEpoch
                    | ErrorCode::InvalidProducerIdMapping
                    | ErrorCode::InvalidTxnState
                    | ErrorCode::TransactionAbortable
            )
        )
    }

    /// Returns the broker's error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => *code,
            Self::TimedOut { last, .. } => last.code(),
            _ => None,
        }
    }

    /// Returns true if a retry may succeed, possibly on another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Disconnected { .. } => true,
            Self::Refused { code, .. } => code.is_some_and(ErrorCode::is_retriable),
            _ => false,
        }
    }

    /// Returns true if the broker did not react at all within the timeout.
    pub(super) fn is_silence(&self) -> bool {
        matches!(self, Self::Unreachable { error, .. } | Self::Disconnected { error, .. }
            if super::waiting::is_silence(error))
    }

    /// Returns the error message without the suggested remedy.
    pub fn cause(&self) -> String {
        match self {
            Self::Unreachable { address, error }
                if error.kind() == io::ErrorKind::ConnectionRefused =>
            {
                format!("{address} refuses connections")
            }
            other => other.to_string(),
        }
    }

    pub(super) fn undecodable(address: &str, api: ApiKey, error: DecodeError) -> Self {
        Self::Malformed { address: address.to_owned(), reason: format!("{api} response: {error}") }
    }
}

impl From<EncodeError> for ClientError {
    fn from(error: EncodeError) -> Self {
        Self::Invalid(format!("could not encode the request: {error}"))
    }
}

/// Describes an I/O error, replacing the system's misleading messages for timeouts and EOF.
fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "no response in time".to_owned(),
        io::ErrorKind::UnexpectedEof => "the other side closed it".to_owned(),
        _ => error.to_string(),
    }
}

fn unreachable(address: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!(
            "nothing listens on {address}: is a broker running? Start one with `millstream serve`, \
             or name another with --bootstrap HOST:PORT"
        ),
        _ => format!("could not connect to {address}: {}", reason(error)),
    }
}

fn refusal(code: Option<ErrorCode>, detail: &str) -> String {
    let Some(code) = code else { return format!("the broker answered error {detail}") };
    let text = if detail.parse() == Ok(code.code()) { code.meaning() } else { detail };
    format!("{} ({code})", text.trim_end_matches('.'))
}
