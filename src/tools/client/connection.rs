//! A blocking connection to one broker: framing, correlation ids, version negotiation and re-authentication.

use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::mem;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use super::host::HostSocket;
use super::login::{FramedLogin, LoginProgress, renewal_after};
use super::notice::SILENCE_MAX;
use super::waiting::{WatchedStream, is_silence};
use super::{ClientError, TlsSession, host_of, mismatch, relay, tls_failure};
use crate::config::SecurityOptions;
use crate::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::{
    ApiKey, ErrorCode, Link, LinkRequest, Message, Request, ResponseHeader, Writer, write_request,
};
use crate::security::connector::{ConnectError, Connector, Secured};
use crate::types::Instant;
use crate::types::Timestamp;

const CLIENT_ID: &str = "millstream";
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Timeout for JoinGroup and SyncGroup, whose responses wait for the group's slowest member.
const JOIN_TIMEOUT: Duration = Duration::from_secs(40);
/// Upper limit on a response frame, whose length is a signed 32-bit integer.
const FRAME_BYTES_MAX: usize = i32::MAX as usize;
/// The ApiVersions version tried first. All brokers since 2019 support it.
const API_VERSIONS_FIRST: i16 = 3;

/// A response, not yet decoded.
#[derive(Debug)]
pub struct Answer {
    frame: Vec<u8>,
    body_at: usize,
    api: ApiKey,
    version: i16,
    address: String,
}

impl Answer {
    /// Decodes the response body.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid `M`.
    pub fn decode<'a, M: Message<'a>>(&'a self) -> Result<M, ClientError> {
        M::decode(&self.frame[self.body_at..], self.version)
            .map_err(|error| ClientError::undecodable(&self.address, self.api, error))
    }

    /// Creates the error for an error code in this response.
    pub fn refused(&self, what: impl Into<String>, code: i16, detail: Option<&str>) -> ClientError {
        ClientError::refused(what, code, detail).during(self.api)
    }

    /// Checks an error code in this response.
    ///
    /// # Errors
    ///
    /// Fails unless the code is 0.
    pub fn check(&self, code: i16, what: impl FnOnce() -> String) -> Result<(), ClientError> {
        self.check_all([(code, None)], what)
    }

    /// Fails with the first of these error codes and messages whose code is not 0.
    pub(super) fn check_all<'a>(
        &self,
        results: impl IntoIterator<Item = (i16, Option<&'a str>)>,
        what: impl FnOnce() -> String,
    ) -> Result<(), ClientError> {
        let first = results.into_iter().find(|(code, _)| *code != 0);
        first.map_or(Ok(()), |(code, message)| Err(self.refused(what(), code, message)))
    }

    /// Returns the first of `results`, for a request about one resource. Fails if it is missing, or
    /// if `error` finds an error code in it.
    pub(super) fn sole<T>(
        &self,
        results: impl IntoIterator<Item = T>,
        error: fn(&T) -> (i16, Option<&str>),
        what: &str,
    ) -> Result<T, ClientError> {
        let result = results.into_iter().next().ok_or_else(|| self.refused(what, -1, None))?;
        self.check_all([error(&result)], || what.to_owned())?;
        Ok(result)
    }
}

pub(super) fn versions_request() -> ApiVersionsRequest<'static> {
    ApiVersionsRequest {
        client_software_name: "millstream",
        client_software_version: env!("CARGO_PKG_VERSION"),
        ..Default::default()
    }
}

/// The connector for a listener without TLS and SASL.
pub(super) fn plaintext() -> Arc<Connector> {
    Arc::new(Connector::new(&SecurityOptions::default()).expect("the defaults are valid"))
}

/// The first values of the fields of a [`Connection`] with the same names.
#[derive(Debug)]
pub(super) struct ConnectionSetup {
    pub(super) connector: Arc<Connector>,
    pub(super) brokers: Arc<[String]>,
    pub(super) response_timeout: Duration,
    pub(super) lookup_timeout: Duration,
}

impl ConnectionSetup {
    pub(super) fn new(connector: Arc<Connector>, timeout: Duration) -> Self {
        Self {
            connector,
            brokers: Arc::default(),
            response_timeout: timeout,
            lookup_timeout: timeout,
        }
    }
}

/// A request whose response has not been read.
#[derive(Clone, Copy, Debug)]
pub struct Pending {
    correlation: i32,
    api: ApiKey,
    version: i16,
}

/// An open connection.
#[derive(Debug)]
pub struct Connection {
    stream: HostSocket,
    connector: Arc<Connector>,
    tls: Option<TlsSession>,
    /// Decrypted bytes that are not yet part of a complete frame.
    decrypted: Vec<u8>,
    /// The next request after this time is preceded by a new login.
    renew_at: Option<std::time::Instant>,
    /// Responses that were read ahead, because a login had to wait for them.
    read_ahead: VecDeque<Vec<u8>>,
    /// True once a response has shown that the listener needs no further login.
    is_admitted: bool,
    address: String,
    response_timeout: Duration,
    /// The broker's supported APIs, as (key, min version, max version).
    offered: Vec<(i16, i16, i16)>,
    /// The finalized level of the feature `transaction.version`.
    pub(super) transaction_version: i16,
    /// Timeout for requests that any other broker could also serve.
    pub(super) lookup_timeout: Duration,
    /// Addresses of the cluster's brokers. If this broker stops responding, the others are asked
    /// whether it is still alive.
    pub(super) brokers: Arc<[String]>,
    /// If set, the broker passes all requests on to this mirror and address.
    relay: Option<(String, String)>,
    link: Link,
    /// Buffer of the previous request, reused for the next one.
    spare: Writer,
}

impl Connection {
    /// Connects to `host:port` and requests the broker's API versions.
    ///
    /// # Errors
    ///
    /// Fails if the address is unreachable or is not a Kafka broker.
    pub fn open(address: &str, response_timeout: Duration) -> Result<Self, ClientError> {
        Self::open_with(address, ConnectionSetup::new(plaintext(), response_timeout))
    }

    /// Like [`Connection::open`], with the TLS and SASL of `connector`.
    ///
    /// # Errors
    ///
    /// Also fails if the handshake or the login fails.
    pub fn open_secured(
        address: &str,
        connector: Arc<Connector>,
        response_timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::open_with(address, ConnectionSetup::new(connector, response_timeout))
    }

    /// Speaks to the broker of this process, which has the other end of `socket`.
    ///
    /// # Errors
    ///
    /// Fails if the broker does not respond.
    pub fn in_process(socket: UnixStream, response_timeout: Duration) -> Result<Self, ClientError> {
        // Reads, writes and timeouts are the same system calls for both kinds of socket.
        let stream = HostSocket::Tcp(TcpStream::from(OwnedFd::from(socket)));
        let setup = ConnectionSetup::new(plaintext(), response_timeout);
        let mut connection = Self { is_admitted: true, ..Self::over(stream, "this node", setup)? };
        connection.ask_versions(API_VERSIONS_FIRST)?;
        Ok(connection)
    }

    pub(super) fn open_with(address: &str, setup: ConnectionSetup) -> Result<Self, ClientError> {
        let mut connection = Self::establish(address, setup)?;
        connection.learn_versions()?;
        Ok(connection)
    }

    pub(super) fn learn_versions(&mut self) -> Result<(), ClientError> {
        // A relaying broker sends no version that the source lacks.
        if self.relay.is_some() || !self.ask_versions(API_VERSIONS_FIRST)? {
            self.ask_versions(0)?;
        }
        Ok(())
    }

    pub(super) fn relay_to(&mut self, mirror: &str, address: &str) {
        self.relay = Some((mirror.to_owned(), address.to_owned()));
    }

    /// Connects and logs in, without learning the broker's API versions.
    pub(super) fn establish(address: &str, setup: ConnectionSetup) -> Result<Self, ClientError> {
        let timeout = setup.lookup_timeout.min(setup.response_timeout);
        let timeout = timeout.clamp(Duration::from_millis(1), CONNECT_TIMEOUT_MAX);
        let stream = HostSocket::connect(address, timeout)
            .map_err(|error| ClientError::Unreachable { address: address.to_owned(), error })?;
        Self::over(stream, address, setup)
    }

    fn over(
        mut stream: HostSocket,
        address: &str,
        setup: ConnectionSetup,
    ) -> Result<Self, ClientError> {
        let ConnectionSetup { connector, brokers, response_timeout, lookup_timeout } = setup;
        // A socket timeout must not be zero, which would mean no timeout.
        let response_timeout = response_timeout.max(Duration::from_millis(1));
        let lookup_timeout = lookup_timeout.clamp(Duration::from_millis(1), response_timeout);
        let unreachable = |error| ClientError::Unreachable { address: address.to_owned(), error };
        let secured = match &stream {
            HostSocket::Tcp(stream) => connector.secure(stream, host_of(address), lookup_timeout),
            HostSocket::Simulated { .. } => Ok(Secured { tls: None, session_lifetime: None }),
        };
        let secured = secured.map_err(|error| {
            let mismatch = match &error {
                ConnectError::Io(error) if !mismatch::is_closure(error) => None,
                ConnectError::Io(_) if connector.protocol.has_tls() => {
                    mismatch::needless_tls(address)
                }
                ConnectError::Io(_) => mismatch::missing_tls(address),
                ConnectError::Refused(_) => None,
            };
            mismatch.unwrap_or_else(|| ClientError::unsecured(address, error))
        })?;
        stream.set_timeout(response_timeout.min(SILENCE_MAX)).map_err(unreachable)?;
        Ok(Self {
            stream,
            tls: secured.tls.map(TlsSession::new),
            decrypted: Vec::new(),
            renew_at: renewal_time(secured.session_lifetime),
            read_ahead: VecDeque::new(),
            is_admitted: connector.protocol.has_sasl(),
            connector,
            address: address.to_owned(),
            response_timeout,
            offered: Vec::new(),
            transaction_version: 0,
            lookup_timeout,
            brokers,
            relay: None,
            link: Link::new(-1),
            spare: Writer::new(),
        })
    }

    /// Returns the broker's address as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// When the broker's certificate or one of its issuers expires. `None` without TLS.
    pub fn certificate_expiry(&self) -> Option<Timestamp> {
        self.tls.as_ref()?.peer_expiry()
    }

    /// Returns the resolved socket address of the broker. Unlike the host name's other addresses,
    /// this one is known to accept connections.
    pub(super) fn peer(&self) -> io::Result<SocketAddr> {
        self.stream.tcp()?.peer_addr()
    }

    /// Sends ApiVersions in `version`. Returns false if the broker does not support that version.
    fn ask_versions(&mut self, version: i16) -> Result<bool, ClientError> {
        let pending = self.send(version, &versions_request())?;
        let answer = self.receive(pending)?;
        // An UNSUPPORTED_VERSION response always has the v0 format, so check before decoding.
        let unsupported = ErrorCode::UnsupportedVersion.code().to_be_bytes();
        if answer.frame[answer.body_at..].starts_with(&unsupported) {
            if version == 0 {
                let reason = "it knows no version of ApiVersions".to_owned();
                return Err(ClientError::Malformed { address: self.address.clone(), reason });
            }
            return Ok(false);
        }
        let response: ApiVersionsResponse<'_> = answer.decode()?;
        let keys = response.api_keys.iter();
        self.offered = keys.map(|api| (api.api_key, api.min_version, api.max_version)).collect();
        let mut features = response.finalized_features.iter();
        if let Some(feature) = features.find(|feature| feature.name == "transaction.version") {
            self.transaction_version = feature.max_version_level;
        }
        Ok(true)
    }

    /// Returns the newest version of an API that both sides support, up to `version_max`.
    ///
    /// # Errors
    ///
    /// Fails if there is no such version.
    pub fn version(&self, api: ApiKey, version_max: i16) -> Result<i16, ClientError> {
        let known = api.versions();
        let is_limited = self.relay.is_some() && api == ApiKey::Fetch;
        let version_max =
            if is_limited { version_max.min(relay::FETCH_VERSION_MAX) } else { version_max };
        let offered = self.offered.iter().find(|(key, ..)| *key == api.key());
        let version = offered.map(|(_, min, max)| (min, *known.end().min(max).min(&version_max)));
        match version {
            Some((min, version)) if version >= *min && version >= *known.start() => Ok(version),
            _ => Err(ClientError::Unsupported { address: self.address.clone(), api }),
        }
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks. The connection is unusable afterwards.
    pub fn call<'a, R: Request<'a>>(&mut self, request: &R) -> Result<Answer, ClientError> {
        self.call_at_most(i16::MAX, request)
    }

    /// Like [`Connection::call`], but waits for the start of the response as long as `keeps_waiting`
    /// holds, which is asked after each `interval`. No other request may be in flight.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`].
    pub fn call_while<'a, R: Request<'a>>(
        &mut self,
        request: &R,
        interval: Duration,
        keeps_waiting: impl Fn() -> bool,
    ) -> Result<Answer, ClientError> {
        let pending = self.send(self.version(R::API, i16::MAX)?, request)?;
        let stream = self.stream.tcp().map_err(|error| self.ended(error))?;
        stream.set_read_timeout(Some(interval)).map_err(|error| self.ended(error))?;
        while let Err(error) = stream.peek(&mut [0]) {
            let is_quiet = is_silence(&error) || error.kind() == io::ErrorKind::Interrupted;
            if !is_quiet || !keeps_waiting() {
                return Err(self.ended(error));
            }
        }
        self.receive(pending)
    }

    /// Like [`Connection::call`], with an API version of at most `version_max`.
    ///
    /// # Errors
    ///
    /// As for [`Connection::call`].
    pub fn call_at_most<'a, R: Request<'a>>(
        &mut self,
        version_max: i16,
        request: &R,
    ) -> Result<Answer, ClientError> {
        let version = self.version(R::API, version_max)?;
        let pending = self.send(version, request)?;
        self.receive(pending)
    }

    /// Sends a request without waiting. Responses arrive in request order.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks or the request is too large.
    pub fn send<'a, R: Request<'a>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<Pending, ClientError> {
        let Some((mirror, address)) = &self.relay else {
            return self.write(version, request, true);
        };
        let (name, relayed) =
            (format!("{mirror}/{address}"), relay::relayed_bytes(version, request)?);
        Ok(Pending {
            api: R::API,
            version,
            ..self.write(0, &relay::envelope(&name, &relayed), true)?
        })
    }

    /// Like [`Connection::send`]. `is_answered` is false for a Produce with `acks=0`, which gets no
    /// response.
    pub(super) fn write<'a, R: Request<'a>>(
        &mut self,
        version: i16,
        request: &R,
        is_answered: bool,
    ) -> Result<Pending, ClientError> {
        if self.renew_at.is_some_and(|at| at <= std::time::Instant::now()) {
            self.log_in_again(R::API)?;
        }
        let (correlation, mut frame) = (self.link.next_correlation(), mem::take(&mut self.spare));
        frame.clear();
        write_request(&mut frame, correlation, Some(CLIENT_ID), version, request)?;
        // `Link` gets a dummy timestamp, because the socket enforces the timeouts here.
        let (bytes, made_at) = (frame.len(), Instant::new(0));
        self.link.push(LinkRequest {
            frame,
            batches: Vec::new(),
            correlation,
            is_answered,
            made_at,
        });
        let (mut transport, link) = self.transport(R::API);
        let written = link.outgoing().try_for_each(|part| transport.write_all(part));
        written.map_err(|error| self.ended(error))?;
        if let Some(done) = self.link.written(bytes).pop() {
            self.spare = done.frame;
        }
        Ok(Pending { correlation, api: R::API, version })
    }

    /// Waits for the response to the oldest request in flight.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks or the response does not match that request.
    pub fn receive(&mut self, pending: Pending) -> Result<Answer, ClientError> {
        let Some((_, address)) = self.relay.clone() else { return self.read_answer(pending) };
        let envelope =
            self.read_answer(Pending { api: ApiKey::DescribeNode, version: 0, ..pending })?;
        let frame = relay::unwrapped(&envelope, &address)?;
        Ok(Answer { frame, body_at: 0, api: pending.api, version: pending.version, address })
    }

    fn read_answer(&mut self, pending: Pending) -> Result<Answer, ClientError> {
        let Pending { correlation, api, version } = pending;
        let frame = match self.read_ahead.pop_front() {
            Some(frame) => frame,
            None => self.read_frame(api).map_err(|error| self.diagnose(api, error))?,
        };
        self.is_admitted |= api != ApiKey::ApiVersions;
        let (header, body) = ResponseHeader::split_frame(&frame, api, version)
            .map_err(|error| ClientError::undecodable(&self.address, api, error))?;
        let body_at = frame.len() - body.len();
        let request = self.link.answered(header.correlation_id);
        let Some(request) = request.filter(|request| request.correlation == correlation) else {
            let reason = format!("response {} to request {correlation}", header.correlation_id);
            return Err(ClientError::Malformed { address: self.address.clone(), reason });
        };
        self.spare = request.frame;
        Ok(Answer { frame, body_at, api, version, address: self.address.clone() })
    }

    /// Waits until the broker has read all requests sent so far, including those that get no
    /// response.
    ///
    /// # Errors
    ///
    /// Fails if the connection breaks.
    pub fn await_all(&mut self) -> Result<(), ClientError> {
        self.ask_versions(0).map(|_| ())
    }

    /// Re-authenticates on the open connection (KIP-368), before a request to `api`.
    fn log_in_again(&mut self, api: ApiKey) -> Result<(), ClientError> {
        let Some((mut login, mut request)) = FramedLogin::begin(&self.connector, &self.address)?
        else {
            return Ok(());
        };
        while self.read_ahead.len() < self.link.under_way() {
            let frame = self.read_frame(api)?;
            self.read_ahead.push_back(frame);
        }
        loop {
            let written = self.transport(api).0.write_all(&request);
            written.map_err(|error| self.ended(error))?;
            match login.step(&self.read_frame(api)?)? {
                LoginProgress::Send(next) => request = next,
                LoginProgress::Done(lifetime) => {
                    self.renew_at = renewal_time(lifetime);
                    return Ok(());
                }
            }
        }
    }

    /// Replaces the loss of a new connection with its cause, if that is a missing protocol.
    fn diagnose(&self, api: ApiKey, error: ClientError) -> ClientError {
        let is_closed = matches!(&error, ClientError::Disconnected { error, .. }
            if mismatch::is_closure(error));
        let cause = match api {
            _ if self.is_admitted || !is_closed => None,
            ApiKey::ApiVersions if self.tls.is_none() => mismatch::missing_tls(&self.address),
            ApiKey::SaslHandshake => None,
            // This includes ApiVersions over TLS: the connector has sent the only one that a SASL
            // listener allows before a login.
            _ => mismatch::missing_login(&self.address, &self.connector),
        };
        cause.unwrap_or(error)
    }

    /// The transport for a request to `api`, and the requests that wait for it.
    fn transport(&mut self, api: ApiKey) -> (Transport<'_>, &Link) {
        let (limit, is_usual) = match api {
            ApiKey::JoinGroup | ApiKey::SyncGroup => (JOIN_TIMEOUT, true),
            ApiKey::ApiVersions | ApiKey::Metadata | ApiKey::FindCoordinator => {
                (self.lookup_timeout.min(self.response_timeout), false)
            }
            _ => (self.response_timeout, false),
        };
        let Self { stream, address, brokers, connector, tls, decrypted, link, .. } = self;
        let socket = WatchedStream { stream, address, brokers, connector, limit, is_usual };
        (Transport { socket, tls: tls.as_mut(), decrypted }, link)
    }

    fn read_frame(&mut self, api: ApiKey) -> Result<Vec<u8>, ClientError> {
        let length = self.transport(api).0.read_exactly(4).map_err(|error| self.ended(error))?;
        // Kafka responds to a client without TLS with an alert, which reads as a length of 336 MiB.
        if self.offered.is_empty() && self.tls.is_none() && mismatch::is_tls_record(&length) {
            return Err(mismatch::lacks_tls(&self.address));
        }
        let bytes = length.iter().fold(0, |bytes, byte| bytes << 8 | usize::from(*byte));
        if bytes > FRAME_BYTES_MAX {
            let reason = format!("a frame of {bytes} bytes");
            return Err(ClientError::Malformed { address: self.address.clone(), reason });
        }
        self.transport(api).0.read_exactly(bytes).map_err(|error| self.ended(error))
    }

    fn ended(&self, error: io::Error) -> ClientError {
        let address = self.address.clone();
        // With TLS 1.3, a broker rejects a client's certificate only after the client's handshake.
        match tls_failure(&error).filter(|_| self.offered.is_empty()) {
            Some(reason) => ClientError::Rejected { address, reason },
            None => ClientError::Disconnected { address, error },
        }
    }
}

/// The bytes of a connection, with or without TLS.
struct Transport<'a> {
    socket: WatchedStream<'a>,
    tls: Option<&'a mut TlsSession>,
    decrypted: &'a mut Vec<u8>,
}

impl Transport<'_> {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.write_all(&mut self.socket, bytes),
            None => self.socket.write_all(bytes),
        }
    }

    /// Grows the buffer as bytes arrive, instead of trusting an announced length.
    fn read_exactly(&mut self, bytes: usize) -> io::Result<Vec<u8>> {
        let mut read = mem::take(self.decrypted);
        if let Some(tls) = &mut self.tls {
            while read.len() < bytes && tls.read(&mut self.socket, &mut read)? {}
            *self.decrypted = read.split_off(bytes.min(read.len()));
        } else {
            (&mut self.socket).take(bytes as u64).read_to_end(&mut read)?;
        }
        if read.len() < bytes { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(read) }
    }
}

fn renewal_time(lifetime: Option<Duration>) -> Option<std::time::Instant> {
    lifetime.map(|lifetime| std::time::Instant::now() + renewal_after(lifetime))
}
