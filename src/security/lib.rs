//! TLS, key stores and SASL mechanisms, for the broker and for the commands. This code reads files,
//! clocks and the system's randomness, and some of it blocks, so no shard calls it.

mod agent;
pub mod connector;
pub mod files;
pub mod http;
pub mod sasl;
pub mod tls;

use millstream_settings::config;
use millstream_wire::{protocol, types};
pub use rustls;

pub use self::agent::{http_agent, http_get};

/// A failure, described for the operator: what failed, why, and what to do. It has no secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SecurityError(pub String);
