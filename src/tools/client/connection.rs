//! A blocking connection to one broker: framing, correlation ids and version negotiation.

use core::time::Duration;
use std::io::{self, Read as _, Write as _};
use std::mem;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::Arc;

use super::ClientError;
use super::notice::SILENCE_MAX;
use super::waiting::WatchedStream;
use crate::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::{
    ApiKey, ErrorCode, Link, LinkRequest, Message, Request, ResponseHeader, Writer, write_request,
};
use crate::types::Instant;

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
    stream: TcpStream,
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
        Self::open_among(address, Arc::default(), response_timeout, response_timeout)
    }

    pub(super) fn open_among(
        address: &str,
        brokers: Arc<[String]>,
        response_timeout: Duration,
        lookup_timeout: Duration,
    ) -> Result<Self, ClientError> {
        // A socket timeout must not be zero, which would mean no timeout.
        let response_timeout = response_timeout.max(Duration::from_millis(1));
        let lookup_timeout = lookup_timeout.clamp(Duration::from_millis(1), response_timeout);
        let stream = connect(address, lookup_timeout.min(CONNECT_TIMEOUT_MAX))
            .and_then(|stream| {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(response_timeout.min(SILENCE_MAX)))?;
                stream.set_write_timeout(Some(response_timeout.min(SILENCE_MAX)))?;
                Ok(stream)
            })
            .map_err(|error| ClientError::Unreachable { address: address.to_owned(), error })?;
        let mut connection = Self {
            stream,
            address: address.to_owned(),
            response_timeout,
            offered: Vec::new(),
            transaction_version: 0,
            lookup_timeout,
            brokers,
            link: Link::new(-1),
            spare: Writer::new(),
        };
        if !connection.ask_versions(API_VERSIONS_FIRST)? {
            connection.ask_versions(0)?;
        }
        Ok(connection)
    }

    /// Returns the broker's address as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the resolved socket address of the broker. Unlike the host name's other addresses,
    /// this one is known to accept connections.
    pub(super) fn peer(&self) -> io::Result<SocketAddr> {
        self.stream.peer_addr()
    }

    /// Sends ApiVersions in `version`. Returns false if the broker does not support that version.
    fn ask_versions(&mut self, version: i16) -> Result<bool, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: "millstream",
            client_software_version: env!("CARGO_PKG_VERSION"),
            ..Default::default()
        };
        let pending = self.send(version, &request)?;
        let mut answer = self.receive(pending)?;
        // An UNSUPPORTED_VERSION response always has the v0 format, so check before decoding.
        let unsupported = ErrorCode::UnsupportedVersion.code().to_be_bytes();
        if answer.frame[answer.body_at..].starts_with(&unsupported) {
            if version == 0 {
                let reason = "it knows no version of ApiVersions".to_owned();
                return Err(ClientError::Malformed { address: self.address.clone(), reason });
            }
            return Ok(false);
        }
        answer.version = version;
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
        self.write(version, request, true)
    }

    /// Like [`Connection::send`]. `is_answered` is false for a Produce with `acks=0`, which gets no
    /// response.
    pub(super) fn write<'a, R: Request<'a>>(
        &mut self,
        version: i16,
        request: &R,
        is_answered: bool,
    ) -> Result<Pending, ClientError> {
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
        for part in self.link.outgoing() {
            self.watched(R::API).write_all(part).map_err(|error| self.ended(error))?;
        }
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
        let Pending { correlation, api, version } = pending;
        let frame = self.read_frame(api)?;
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

    fn watched(&self, api: ApiKey) -> WatchedStream<'_> {
        let (limit, is_usual) = match api {
            ApiKey::JoinGroup | ApiKey::SyncGroup => (JOIN_TIMEOUT, true),
            ApiKey::ApiVersions | ApiKey::Metadata | ApiKey::FindCoordinator => {
                (self.lookup_timeout.min(self.response_timeout), false)
            }
            _ => (self.response_timeout, false),
        };
        let Self { stream, address, brokers, .. } = self;
        WatchedStream { stream, address, brokers, limit, is_usual }
    }

    fn read_frame(&self, api: ApiKey) -> Result<Vec<u8>, ClientError> {
        let mut stream = self.watched(api);
        let mut length = [0; 4];
        stream.read_exact(&mut length).map_err(|error| self.ended(error))?;
        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > FRAME_BYTES_MAX {
            let reason = format!("a frame of {bytes} bytes");
            return Err(ClientError::Malformed { address: self.address.clone(), reason });
        }
        // Grow the buffer as bytes arrive, instead of trusting the announced length.
        let mut frame = Vec::new();
        let read = stream.take(bytes as u64).read_to_end(&mut frame);
        let read = read.map_err(|error| self.ended(error))?;
        if read < bytes {
            return Err(self.ended(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(frame)
    }

    fn ended(&self, error: io::Error) -> ClientError {
        ClientError::Disconnected { address: self.address.clone(), error }
    }
}

fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for target in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&target, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}
