//! Resolves host names and opens connections to other nodes. These calls block, so they run outside
//! the cores' threads.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use millstream_security::connector::{ConnectError, Connector};
use millstream_security::rustls::crypto::aws_lc_rs;
use millstream_security::rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::security::Security;
use super::slots::OutgoingSlot;
use super::socket::{Socket, Transport};
use super::tls_stream::TlsStream;
use crate::config::MirrorSource;
use crate::peers::DialTarget;
use crate::protocol::messages::api_versions::ApiVersionsRequest;
use crate::protocol::{CallFailure, Writer, write_request};

/// Connect timeout, long enough to retransmit one lost SYN. After that, a new attempt is faster
/// than waiting for the kernel's next retransmission.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Timeout of the TLS handshake and the SASL login together.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);
/// A source may be far away, and may limit the rate of its logins.
const SOURCE_LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay of a failed login. The quorum would otherwise try again fifty times a second.
const REJECTED_PAUSE: Duration = Duration::from_millis(250);

/// The steps that follow the TCP handshake.
#[derive(Debug)]
pub(super) enum Securing {
    Nothing,
    /// The altered settings for this connection cannot be loaded. The log has the cause.
    Closed,
    Login {
        connector: Arc<Connector>,
        host: String,
    },
    /// The connector is loaded on the connecting thread, since that may read files.
    Source {
        security: Arc<Security>,
        source: Arc<MirrorSource>,
        host: String,
    },
    Probe {
        has_tls: bool,
    },
}

impl Securing {
    pub(super) fn of(target: DialTarget, security: &Arc<Security>) -> Self {
        let (is_for_controllers, host) = match target {
            DialTarget::Plaintext => return Self::Nothing,
            DialTarget::Probe { has_tls } => return Self::Probe { has_tls },
            DialTarget::Source { host, source } => {
                return Self::Source { security: Arc::clone(security), source, host };
            }
            DialTarget::Broker { host } => (false, host),
            DialTarget::Controller { host } => (true, host),
        };
        if security.is_connector_closed(is_for_controllers) {
            return Self::Closed;
        }
        let connector = security.connector(is_for_controllers);
        connector.map_or(Self::Nothing, |connector| Self::Login { connector, host })
    }
}

#[derive(Debug)]
pub(super) struct OpenedSocket {
    pub(super) socket: Socket,
    pub(super) session_lifetime: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct ConnectFailure {
    pub(super) failure: CallFailure,
    /// A line for the log, if the operator has to act.
    pub(super) problem: Option<String>,
}

impl From<CallFailure> for ConnectFailure {
    fn from(failure: CallFailure) -> Self {
        Self { failure, problem: None }
    }
}

/// The distinct addresses of a host in the resolver's order, each with port 0.
pub(super) fn look_up(host: &str) -> Result<Vec<SocketAddr>, String> {
    let mut all = Vec::new();
    for address in (host, 0).to_socket_addrs().map_err(|error| error.to_string())? {
        if !all.contains(&address) {
            all.push(address);
        }
    }
    if all.is_empty() { Err("the name has no address".to_owned()) } else { Ok(all) }
}

pub(super) fn connect(
    address: SocketAddr,
    securing: &Securing,
    slot: OutgoingSlot,
) -> Result<OpenedSocket, ConnectFailure> {
    let mut stream = open(address).map_err(|error| failure_of(&error))?;
    let (transport, session_lifetime) = match securing {
        Securing::Nothing => (Transport::Plain, None),
        Securing::Closed => return Err(CallFailure::NotAdmitted.into()),
        Securing::Probe { has_tls } => {
            let probed = probe(&stream, address, *has_tls);
            return Err(probed
                .map_or_else(|it| failure_of(&it), |()| CallFailure::NotAdmitted)
                .into());
        }
        Securing::Login { connector, host } => {
            log_in(&mut stream, (host, address), connector, ("the node", LOGIN_TIMEOUT))?
        }
        Securing::Source { security, source, host } => {
            let peer = format!("the source of mirror {}", source.mirror);
            let connector = security.source_connector(source).map_err(|error| {
                let problem = Some(format!("cannot load the settings for {peer}: {error}"));
                ConnectFailure { failure: CallFailure::NotAdmitted, problem }
            })?;
            log_in(&mut stream, (host, address), &connector, (&peer, SOURCE_LOGIN_TIMEOUT))?
        }
    };
    stream.set_nonblocking(true).map_err(|error| failure_of(&error))?;
    Ok(OpenedSocket { socket: Socket::opened(stream.into(), transport, slot), session_lifetime })
}

/// Runs the TLS handshake and the SASL login. Returns the transport and the session's lifetime.
///
/// A listener of another protocol closes the connection, but so does a node that is just ending.
/// The attempt is therefore repeated on a new `stream` before it is reported as a problem.
fn log_in(
    stream: &mut TcpStream,
    (host, address): (&str, SocketAddr),
    connector: &Connector,
    (peer, timeout): (&str, Duration),
) -> Result<(Transport, Option<Duration>), ConnectFailure> {
    let mut pauses = [Duration::ZERO, REJECTED_PAUSE].into_iter();
    let (failure, error) = loop {
        match connector.secure(stream, host, timeout) {
            Ok(secured) => {
                let tls = secured.tls.map(|it| Transport::Tls(TlsStream::new(*it)));
                return Ok((tls.unwrap_or(Transport::Plain), secured.session_lifetime));
            }
            Err(ConnectError::Io(error)) => match (failure_of(&error), pauses.next()) {
                (CallFailure::Unreachable, Some(pause)) => std::thread::sleep(pause),
                (failure @ CallFailure::Unreachable, None) => break (failure, error.to_string()),
                (failure, _) => return Err(failure.into()),
            },
            Err(ConnectError::Refused(error)) => {
                std::thread::sleep(REJECTED_PAUSE);
                break (CallFailure::NotAdmitted, error.to_string());
            }
        }
        *stream = open(address).map_err(|error| failure_of(&error))?;
    };
    let problem = format!("cannot connect to {peer} at {host}:{}: {error}", address.port());
    Err(ConnectFailure { failure, problem: Some(problem) })
}

/// Sends the first message that a secured listener answers without credentials, and waits for the
/// first byte of its reply.
fn probe(mut stream: &TcpStream, address: SocketAddr, has_tls: bool) -> io::Result<()> {
    stream.set_read_timeout(Some(LOGIN_TIMEOUT))?;
    if has_tls {
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(RootCertStore::empty());
        let hello =
            ClientConnection::new(Arc::new(config.with_no_client_auth()), address.ip().into());
        hello.map_err(io::Error::other)?.write_tls(&mut stream)?;
    } else {
        let mut frame = Writer::new();
        write_request(&mut frame, 0, None, 0, &ApiVersionsRequest::default())
            .expect("it has no fields");
        stream.write_all(frame.bytes())?;
    }
    stream.read_exact(&mut [0])
}

fn failure_of(error: &io::Error) -> CallFailure {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => CallFailure::Refused,
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => CallFailure::TimedOut,
        _ if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => {
            CallFailure::Exhausted
        }
        _ => CallFailure::Unreachable,
    }
}

fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    // If nothing listens on a local port, the kernel may pick that same port as the source and
    // connect the socket to itself. Treat that as a refused connection.
    if stream.local_addr()? == address {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}
