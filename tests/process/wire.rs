//! A connection to a broker, using our own codec over a blocking socket.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millstream::protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlterableConfig,
};
use millstream::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use millstream::protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use millstream::protocol::{Array, Request, Response, ResponseHeader, Writer, write_request};

/// Timeout for a response from a running broker.
const PATIENCE: Duration = Duration::from_secs(30);

static RECEIVED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Bytes of all responses so far, including length prefixes, over all connections of this process.
pub fn received_bytes() -> u64 {
    RECEIVED_BYTES.load(Ordering::Relaxed)
}

pub struct Connection {
    stream: TcpStream,
    next_correlation: i32,
    frame: Vec<u8>,
}

impl Connection {
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(Self { stream, next_correlation: 0, frame: Vec::new() })
    }

    /// Sends a request and returns its correlation id.
    pub fn send<'a, M: Request<'a>>(&mut self, version: i16, request: &M) -> io::Result<i32> {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let mut writer = Writer::new();
        write_request(&mut writer, correlation, Some("process"), version, request)
            .map_err(|error| io::Error::other(error.to_string()))?;
        self.stream.write_all(writer.bytes())?;
        Ok(correlation)
    }

    /// Receives the response to the oldest pending request, and passes it to `look`.
    pub fn receive<'a, R: Response<'a>, T>(
        &'a mut self,
        version: i16,
        correlation: i32,
        look: impl FnOnce(&R) -> T,
    ) -> Result<T, Broken> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        self.frame.resize(length, 0);
        self.stream.read_exact(&mut self.frame)?;
        RECEIVED_BYTES.fetch_add(4 + length as u64, Ordering::Relaxed);
        let name = R::NAME;
        let damaged = |error| Broken::Wrong(format!("{name} cannot be read: {error}"));
        let (header, body) =
            ResponseHeader::split_frame(&self.frame, R::API, version).map_err(damaged)?;
        if header.correlation_id != correlation {
            let got = header.correlation_id;
            return Err(Broken::Wrong(format!("{name}: response {got} instead of {correlation}")));
        }
        let response = R::decode_exact(body, version).map_err(damaged)?;
        Ok(look(&response))
    }

    /// Sends a request and waits for the response.
    pub fn call<'a, 'b, M: Request<'b>, R: Response<'a>, T>(
        &'a mut self,
        version: i16,
        request: &M,
        look: impl FnOnce(&R) -> T,
    ) -> Result<T, Broken> {
        let correlation = self.send(version, request)?;
        self.receive(version, correlation, look)
    }
}

/// Why a request failed.
#[derive(PartialEq, Eq, Debug)]
pub enum Broken {
    /// The connection is gone, so the outcome of the request is unknown.
    Connection(String),
    /// The broker misbehaved.
    Wrong(String),
}

impl From<io::Error> for Broken {
    fn from(error: io::Error) -> Self {
        Self::Connection(error.to_string())
    }
}

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connection(why) => write!(f, "the connection broke: {why}"),
            Self::Wrong(why) => f.write_str(why),
        }
    }
}

/// Deletes a topic and returns the error code.
pub fn delete_topic(address: SocketAddr, name: &str) -> Result<i16, String> {
    let names = [name];
    let request = DeleteTopicsRequest {
        topic_names: Array::new(&names),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let code = |response: &DeleteTopicsResponse<'_>| {
        response.responses.iter().next().map_or(-1, |topic| topic.error_code)
    };
    let mut connection = Connection::open(address).map_err(|error| error.to_string())?;
    connection.call(5, &request, code).map_err(|error| error.to_string())
}

/// Replaces all settings of a topic with a single one. Returns the error code.
pub fn configure_topic(
    address: SocketAddr,
    topic: &str,
    name: &str,
    value: &str,
) -> Result<i16, String> {
    let configs = [AlterableConfig { name, value: Some(value) }];
    let resources = [AlterConfigsResource {
        resource_type: 2,
        resource_name: topic,
        configs: Array::new(&configs),
    }];
    let request = AlterConfigsRequest { resources: Array::new(&resources), validate_only: false };
    let code = |response: &AlterConfigsResponse<'_>| {
        response.responses.iter().next().map_or(-1, |topic| topic.error_code)
    };
    let mut connection = Connection::open(address).map_err(|error| error.to_string())?;
    connection.call(2, &request, code).map_err(|error| error.to_string())
}

/// Creates a topic and returns the error code.
pub fn create_topic(
    address: SocketAddr,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<i16, String> {
    let configs: Vec<_> = settings
        .iter()
        .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) })
        .collect();
    let topics = [CreatableTopic {
        name,
        num_partitions: partitions,
        replication_factor: 1,
        configs: Array::new(&configs),
        ..Default::default()
    }];
    let request = CreateTopicsRequest {
        topics: Array::new(&topics),
        timeout_ms: 30_000,
        ..Default::default()
    };
    let mut connection = Connection::open(address).map_err(|error| error.to_string())?;
    connection
        .call(7, &request, |response: &CreateTopicsResponse<'_>| {
            response.topics.iter().next().map_or(-1, |topic| topic.error_code)
        })
        .map_err(|error| error.to_string())
}
