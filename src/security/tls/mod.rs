//! TLS configurations from Kafka's `ssl.*` settings.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ClientConnection, ServerConfig};

use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::types::{Principal, Timestamp};

/// The files that `options` name. A configuration is loaded again when one of them changes.
pub fn files(options: &SecurityOptions) -> Vec<PathBuf> {
    let names = ["ssl.keystore.location", "ssl.truststore.location"];
    names.into_iter().filter_map(|name| options.get(name)).map(PathBuf::from).collect()
}

/// The TLS side of a listener.
#[derive(Debug)]
pub struct TlsServer {
    pub config: Arc<ServerConfig>,
    /// When the first certificate of the listener's chain expires.
    pub expires: Timestamp,
    /// Problems that do not stop the start, such as an expired certificate.
    pub warnings: Vec<String>,
}

impl TlsServer {
    /// # Errors
    /// A store cannot be read, or the key does not fit its certificate.
    pub fn load(_options: &SecurityOptions) -> Result<Self, SecurityError> {
        Err(SecurityError("SEAM".into()))
    }

    /// Maps a client's verified chain to its principal. Without a chain the client is anonymous.
    ///
    /// # Errors
    /// No rule of `ssl.principal.mapping.rules` matches.
    pub fn principal(
        &self,
        _chain: Option<&[CertificateDer<'_>]>,
    ) -> Result<Principal, SecurityError> {
        Err(SecurityError("SEAM".into()))
    }
}

/// The TLS side of a client, or of a node that connects to other nodes.
#[derive(Clone, Debug)]
pub struct TlsClient {
    pub config: Arc<ClientConfig>,
}

impl TlsClient {
    /// # Errors
    /// A store cannot be read, or the key does not fit its certificate.
    pub fn load(_options: &SecurityOptions) -> Result<Self, SecurityError> {
        Err(SecurityError("SEAM".into()))
    }

    /// # Errors
    /// `host` is neither a host name nor an IP address.
    pub fn connect(&self, _host: &str) -> Result<ClientConnection, SecurityError> {
        Err(SecurityError("SEAM".into()))
    }
}

/// Describes a failed handshake with its cause and remedy. `is_server` names the side that reports.
pub fn explain(error: &rustls::Error, _is_server: bool) -> String {
    error.to_string()
}
