//! Finds out which protocol a port wants after it has closed a new connection. A broker closes the
//! connection of a client with the wrong protocol without a word, as it does when it restarts.

use core::time::Duration;
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;

use super::connection::ConnectionSetup;
use super::host::HostSocket;
use super::{ClientError, Connection};
use crate::protocol::ErrorCode;
use crate::protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::security::connector::Connector;
use crate::security::rustls::crypto::aws_lc_rs::default_provider;
use crate::security::rustls::{ClientConfig, ClientConnection, RootCertStore};

/// A probe goes only to a port that has just reacted, so it rarely waits this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether `bytes` start like a TLS record with an alert or a handshake message.
pub(super) fn is_tls_record(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15 | 0x16, 3, 0..=4, ..])
}

pub(super) fn is_closure(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

/// Whether the peer of a new connection responds to the first message of a TLS handshake in kind.
pub fn speaks_tls(mut stream: &TcpStream) -> bool {
    let mut first_bytes = || {
        let config = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let config = config.with_safe_default_protocol_versions().ok()?;
        let config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        // The name is not sent, and the handshake ends before a certificate is checked against it.
        let mut tls = ClientConnection::new(Arc::new(config), Ipv4Addr::LOCALHOST.into()).ok()?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT)).ok()?;
        tls.write_tls(&mut stream).ok()?;
        let mut bytes = [0; 3];
        stream.read_exact(&mut bytes).ok().map(|()| bytes)
    };
    first_bytes().is_some_and(|bytes| is_tls_record(&bytes))
}

pub(super) fn lacks_tls(address: &str) -> ClientError {
    let reason = "the listener speaks TLS: add --tls, or --tls-ca FILE for a private authority, or \
                  use --profile NAME or --command-config FILE with security.protocol=SSL or SASL_SSL";
    ClientError::Rejected { address: address.to_owned(), reason: reason.to_owned() }
}

/// The error for a client without TLS, if the listener has it.
pub(super) fn missing_tls(address: &str) -> Option<ClientError> {
    let socket = HostSocket::connect(address, PROBE_TIMEOUT).ok()?;
    speaks_tls(socket.tcp().ok()?).then(|| lacks_tls(address))
}

/// The error for a client with TLS, if the listener responds without it.
pub(super) fn needless_tls(address: &str) -> Option<ClientError> {
    Connection::open(address, PROBE_TIMEOUT).ok()?;
    let reason = "the listener does not speak TLS: leave out the --tls options, use \
                  security.protocol=PLAINTEXT or SASL_PLAINTEXT, or name the port of a TLS listener";
    Some(ClientError::Rejected { address: address.to_owned(), reason: reason.to_owned() })
}

/// The error for a client without SASL, if the listener offers mechanisms.
pub(super) fn missing_login(address: &str, connector: &Arc<Connector>) -> Option<ClientError> {
    let setup = ConnectionSetup::new(Arc::clone(connector), PROBE_TIMEOUT);
    let mut connection = Connection::establish(address, setup).ok()?;
    // No listener has this mechanism, so one with SASL lists its own.
    let pending = connection.send(1, &SaslHandshakeRequest { mechanism: "NONE" }).ok()?;
    let answer = connection.receive(pending).ok()?;
    let response: SaslHandshakeResponse<'_> = answer.decode().ok()?;
    let offered: Vec<String> =
        response.mechanisms.iter().map(|name| name.escape_debug().to_string()).collect();
    (response.error_code == ErrorCode::UnsupportedSaslMechanism.code()).then(|| {
        let reason = format!(
            "the listener asks for a SASL login with {}: add --user NAME or --token-file FILE, or use \
             --profile NAME or --command-config FILE",
            offered.join(" or ")
        );
        ClientError::Rejected { address: address.to_owned(), reason }
    })
}
