//! Secures a new connection to a Kafka listener: the TLS handshake, then the SASL login.

use core::time::Duration;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use rustls::ClientConnection;

use crate::SecurityError;
use crate::config::{SecurityOptions, SecurityProtocol};
use crate::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use crate::protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::protocol::{ApiKey, ErrorCode, Message, Request, Writer, write_request};
use crate::sasl::{ClientLogin, SaslClient, shown};
use crate::tls::{self, TlsClient, TlsServer};

/// An option for settings that a client has written. The connector then takes no credential from this
/// machine: no JAAS file, no key store that a JAAS entry names, and no Kerberos ticket.
pub const ONLY_GIVEN: &str = "millstream.only.given.credentials";
const CLIENT_ID: &str = "millstream";
/// Limit on a response before the login is complete.
const RESPONSE_BYTES_MAX: u32 = 1 << 20;

/// The client settings of a command or a node. It is shared by all of their connections.
#[derive(Debug)]
pub struct Connector {
    pub protocol: SecurityProtocol,
    tls: Option<TlsClient>,
    sasl: Option<SaslClient>,
}

/// A connection that is ready for requests.
#[derive(Debug)]
pub struct Secured {
    /// The TLS state, with no bytes waiting in either direction.
    pub tls: Option<Box<ClientConnection>>,
    /// The broker closes the connection at the first request after this time (KIP-368).
    pub session_lifetime: Option<Duration>,
}

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The connection broke or timed out; another attempt may succeed.
    #[error("{0}")]
    Io(io::Error),
    /// One side has rejected the other, or no credential could be obtained.
    #[error(transparent)]
    Refused(#[from] SecurityError),
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(error) => refused(tls::explain(error, false)),
            None => Self::Io(error),
        }
    }
}

impl ConnectError {
    /// Adds the likely cause if the listener has closed the connection or stays silent. The error
    /// remains retriable, because a broker that stops does the same.
    fn with_hint(self, hint: &str) -> Self {
        let Self::Io(error) = &self else { return self };
        let event = match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the broker closed the connection"
            }
            ErrorKind::TimedOut => "the broker did not answer in time",
            _ => return self,
        };
        Self::Io(io::Error::new(error.kind(), format!("{event} {hint}")))
    }
}

fn refused(problem: String) -> ConnectError {
    ConnectError::Refused(SecurityError(problem))
}

/// Kafka's name of the protocol with these layers.
fn protocol_name(has_tls: bool, has_sasl: bool) -> &'static str {
    let protocol = match (has_tls, has_sasl) {
        (false, false) => SecurityProtocol::Plaintext,
        (true, false) => SecurityProtocol::Tls,
        (false, true) => SecurityProtocol::SaslPlaintext,
        (true, true) => SecurityProtocol::SaslTls,
    };
    protocol.name()
}

impl Connector {
    /// Reads `security.protocol`, `sasl.mechanism`, `sasl.jaas.config` and the other client
    /// properties. It makes no network request.
    ///
    /// # Errors
    /// A setting is invalid, or a store cannot be read.
    pub fn new(options: &SecurityOptions) -> Result<Self, SecurityError> {
        Self::trusting(options, None)
    }

    /// Like [`Self::new`], and also trusts the certificates of a listener of this process.
    ///
    /// # Errors
    /// A setting is invalid, or a store cannot be read.
    pub fn trusting(
        options: &SecurityOptions,
        own: Option<&TlsServer>,
    ) -> Result<Self, SecurityError> {
        let name = options.get("security.protocol").unwrap_or("PLAINTEXT");
        let protocol = SecurityProtocol::from_name(name).ok_or_else(|| {
            SecurityError(format!(
                "{}: unknown protocol {name:?}; expected PLAINTEXT, SSL, SASL_PLAINTEXT or \
                 SASL_SSL",
                options.written("security.protocol")
            ))
        })?;
        let tls = protocol.has_tls().then(|| TlsClient::trusting(options, own)).transpose()?;
        let sasl = protocol.has_sasl().then(|| SaslClient::load(options)).transpose()?;
        Ok(Self { protocol, tls, sasl })
    }

    pub fn tls(&self) -> Option<&TlsClient> {
        self.tls.as_ref()
    }

    /// The user name and password of PLAIN or SCRAM, for the admin port's login.
    pub fn password(&self) -> Option<(&str, &str)> {
        self.sasl.as_ref()?.password()
    }

    /// The current token of OAUTHBEARER, for the admin port's login. It may block.
    ///
    /// # Errors
    /// No token could be obtained.
    pub fn token(&self) -> Result<Option<String>, SecurityError> {
        self.sasl.as_ref().map_or(Ok(None), SaslClient::token)
    }

    /// Begins a login whose messages the caller carries, as for re-authentication. `None` if the
    /// protocol has no SASL. It blocks while it obtains a token or a ticket.
    ///
    /// # Errors
    /// No credential could be obtained.
    pub fn begin_login(&self, host: &str) -> Result<Option<ClientLogin>, SecurityError> {
        self.sasl.as_ref().map(|sasl| sasl.begin(host)).transpose()
    }

    /// Secures a blocking stream to `host`, within `timeout`. Changes the stream's timeouts. An
    /// identity provider has its own timeouts.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub fn secure(
        &self,
        stream: &TcpStream,
        host: &str,
        timeout: Duration,
    ) -> Result<Secured, ConnectError> {
        if self.protocol == SecurityProtocol::Plaintext {
            return Ok(Secured { tls: None, session_lifetime: None });
        }
        let login = self.begin_login(host)?;
        let mut channel = self.open(stream, host, timeout)?;
        // TLS 1.3 reports a rejected client certificate only at the first read.
        let versions = channel.ask_versions()?;
        let session_lifetime = match login {
            Some(login) => channel.log_in(login, &versions)?,
            None => None,
        };
        Ok(Secured { tls: channel.tls, session_lifetime })
    }

    fn open<'a>(
        &self,
        stream: &'a TcpStream,
        host: &str,
        timeout: Duration,
    ) -> Result<LoginChannel<'a>, ConnectError> {
        let mut socket = TimedSocket { stream, started: Instant::now(), timeout };
        let mut tls = self.tls.as_ref().map(|tls| tls.connect(host).map(Box::new)).transpose()?;
        if let Some(tls) = &mut tls {
            let hint = format!(
                "during the TLS handshake; if the listener has no TLS, set security.protocol={}",
                protocol_name(false, self.sasl.is_some())
            );
            while tls.is_handshaking() {
                let result = tls.complete_io(&mut socket);
                result.map_err(|error| ConnectError::from(error).with_hint(&hint))?;
            }
        }
        Ok(LoginChannel { socket, tls, correlation_id: 0 })
    }
}

fn offered(response: &SaslHandshakeResponse<'_>) -> String {
    shown(&response.mechanisms.iter().collect::<Vec<_>>().join(", "))
}

/// A blocking socket whose reads and writes share one timeout.
struct TimedSocket<'a> {
    stream: &'a TcpStream,
    started: Instant,
    timeout: Duration,
}

impl TimedSocket<'_> {
    fn time_left(&self) -> io::Result<Duration> {
        let left = self.timeout.saturating_sub(self.started.elapsed());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
    }
}

/// A socket reports its timeout as `WouldBlock`, which rustls would take for "try again".
fn timed_out(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { ErrorKind::TimedOut.into() } else { error }
}

impl Read for TimedSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.time_left()?))?;
        self.stream.read(buffer).map_err(timed_out)
    }
}

impl Write for TimedSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.time_left()?))?;
        self.stream.write(bytes).map_err(timed_out)
    }

    /// Sends a flight of TLS records in one segment.
    fn write_vectored(&mut self, pieces: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.time_left()?))?;
        self.stream.write_vectored(pieces).map_err(timed_out)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Carries one request at a time. It uses no flexible version, so a response's header is only its
/// correlation id.
struct LoginChannel<'a> {
    socket: TimedSocket<'a>,
    tls: Option<Box<ClientConnection>>,
    correlation_id: i32,
}

impl LoginChannel<'_> {
    /// Returns the body of the response.
    fn call<'m>(
        &mut self,
        version: i16,
        request: &impl Request<'m>,
    ) -> Result<Vec<u8>, ConnectError> {
        self.correlation_id += 1;
        let mut frame = Writer::new();
        write_request(&mut frame, self.correlation_id, Some(CLIENT_ID), version, request)
            .map_err(|_| refused("the credential is too long for a request".to_owned()))?;
        let response = match &mut self.tls {
            Some(tls) => exchange(rustls::Stream::new(&mut **tls, &mut self.socket), frame.bytes()),
            None => exchange(&mut self.socket, frame.bytes()),
        }?;
        let body = response.strip_prefix(&self.correlation_id.to_be_bytes());
        body.map(<[u8]>::to_vec).ok_or_else(not_kafka)
    }

    fn ask_versions(&mut self) -> Result<Vec<u8>, ConnectError> {
        let hint = match self.tls {
            Some(_) => "after the TLS handshake; it may not accept the client's certificate",
            None => {
                "at the first request; if the listener uses TLS, set security.protocol=SASL_SSL"
            }
        };
        self.call(0, &ApiVersionsRequest::default()).map_err(|error| error.with_hint(hint))
    }

    /// Returns the lifetime of the session. `versions` is the response to ApiVersions.
    fn log_in(
        &mut self,
        mut login: ClientLogin,
        versions: &[u8],
    ) -> Result<Option<Duration>, ConnectError> {
        let versions = ApiVersionsResponse::decode(versions, 0).map_err(|_| not_kafka())?;
        let api = versions.api_keys.iter().find(|it| it.api_key == ApiKey::SaslAuthenticate.key());
        let version = api.ok_or_else(|| self.has_no_sasl())?.max_version.clamp(0, 1);
        let mechanism = login.mechanism();
        self.choose(mechanism)?;
        let (mut reply, mut lifetime_ms) = (Vec::new(), 0);
        while let Some(token) = login.step(&reply)? {
            let body = self.call(version, &SaslAuthenticateRequest { auth_bytes: &token });
            let body = body.map_err(|error| error.with_hint("during the SASL login"))?;
            let response =
                SaslAuthenticateResponse::decode(&body, version).map_err(|_| not_kafka())?;
            if response.error_code != 0 {
                let code = ErrorCode::from_code(response.error_code).map(ErrorCode::name);
                let cause = shown(response.error_message.or(code).unwrap_or("unknown error"));
                return Err(refused(format!("{mechanism} login failed: {cause}")));
            }
            (reply, lifetime_ms) = (response.auth_bytes.to_vec(), response.session_lifetime_ms);
        }
        Ok(u64::try_from(lifetime_ms).ok().filter(|it| *it > 0).map(Duration::from_millis))
    }

    fn choose(&mut self, mechanism: &str) -> Result<(), ConnectError> {
        let body = self.call(1, &SaslHandshakeRequest { mechanism });
        let body = body.map_err(|error| error.with_hint("during the SASL handshake"))?;
        let response = SaslHandshakeResponse::decode(&body, 1).map_err(|_| not_kafka())?;
        match ErrorCode::from_code(response.error_code) {
            _ if response.error_code == 0 => Ok(()),
            Some(ErrorCode::IllegalSaslState) => Err(self.has_no_sasl()),
            Some(ErrorCode::UnsupportedSaslMechanism) => Err(refused(format!(
                "the listener does not offer the SASL mechanism {mechanism}: set sasl.mechanism \
                 to one of {}",
                offered(&response)
            ))),
            _ => Err(refused(format!("SaslHandshake failed with error {}", response.error_code))),
        }
    }

    fn has_no_sasl(&self) -> ConnectError {
        let protocol = protocol_name(self.tls.is_some(), false);
        refused(format!("the listener has no SASL: set security.protocol={protocol}"))
    }
}

fn not_kafka() -> ConnectError {
    refused("the response is not in Kafka's protocol: check the address and the port".to_owned())
}

/// Sends a frame and returns the next one, without its length.
fn exchange(mut stream: impl Read + Write, request: &[u8]) -> Result<Vec<u8>, ConnectError> {
    stream.write_all(request)?;
    stream.flush()?;
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix)?;
    // The first bytes of a TLS alert or handshake record.
    if matches!(prefix, [0x15 | 0x16, 3, ..]) {
        let problem = "the listener uses TLS: set security.protocol=SASL_SSL";
        return Err(refused(problem.to_owned()));
    }
    let length = u32::from_be_bytes(prefix);
    if length > RESPONSE_BYTES_MAX {
        return Err(not_kafka());
    }
    let mut response = Vec::new();
    if stream.take(length.into()).read_to_end(&mut response)? < length as usize {
        return Err(ConnectError::Io(ErrorKind::UnexpectedEof.into()));
    }
    Ok(response)
}
