//! The errors of the console's API.

use serde_json::{Value, json};

use crate::client::ClientError;
use crate::protocol::ErrorCode;

#[derive(Clone, Debug)]
pub(super) struct ApiError {
    /// The HTTP status.
    pub(super) status: u16,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self { status: 400, message: message.into() }
    }

    pub(super) fn no_login(message: impl Into<String>) -> Self {
        Self { status: 401, message: message.into() }
    }

    pub(super) fn forbidden(message: impl Into<String>) -> Self {
        Self { status: 403, message: message.into() }
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self { status: 404, message: message.into() }
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self { status: 503, message: message.into() }
    }

    pub(super) fn needs_login(&self) -> bool {
        self.status == 401
    }

    pub(super) fn to_json(&self) -> Value {
        json!({ "error": self.message, "status": self.status })
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let message = error.cause();
        match error {
            ClientError::Rejected { reason, .. } if reason.contains("login failed") => {
                Self::no_login(reason)
            }
            ClientError::Rejected { .. } => Self::unavailable(message),
            _ if error.is_denial() => Self::forbidden(message),
            _ if matches!(
                error.code(),
                Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound)
            ) =>
            {
                Self::not_found(message)
            }
            ClientError::Invalid(_) | ClientError::Refused { .. } if !error.is_retriable() => {
                Self::invalid(message)
            }
            _ => Self::unavailable(message),
        }
    }
}
