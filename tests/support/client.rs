//! A connection to a broker over a blocking socket. It sends requests in our own codec, or
//! arbitrary bytes.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millstream_wire::protocol::{Request, Response, ResponseHeader, Writer, write_request};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::waiting::PATIENCE;

/// The client id in every request.
pub const CLIENT_ID: &str = "test";

/// A timeout for outcomes that the broker's own timers would fake: it evicts slow senders after 20 s,
/// and closes half-closed connections after 30 s.
pub const BEFORE_BROKER_TIMERS: Duration = Duration::from_secs(20);

static RECEIVED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Bytes of all responses so far, including length prefixes, over all connections of this process.
pub fn received_bytes() -> u64 {
    RECEIVED_BYTES.load(Ordering::Relaxed)
}

/// Encodes a request, with its length prefix.
pub fn request<'a, M: Request<'a>>(correlation_id: i32, version: i16, request: &M) -> Vec<u8> {
    let mut writer = Writer::with_capacity(256);
    write_request(&mut writer, correlation_id, Some(CLIENT_ID), version, request).unwrap();
    writer.into_bytes()
}

/// Like [`request`], with the correlation id 1.
pub fn frame<'a, M: Request<'a>>(version: i16, message: &M) -> Vec<u8> {
    request(1, version, message)
}

/// The correlation id and the response in a frame.
fn split<'a, R: Response<'a>>(frame: &'a [u8], version: i16) -> Result<(i32, R), Broken> {
    let damaged = |error| Broken::Wrong(format!("{} cannot be read: {error}", R::NAME));
    let (header, body) = ResponseHeader::split_frame(frame, R::API, version).map_err(damaged)?;
    Ok((header.correlation_id, R::decode_exact(body, version).map_err(damaged)?))
}

pub fn decode<'a, R: Response<'a>>(frame: &'a [u8], version: i16) -> R {
    split(frame, version).unwrap().1
}

/// Sends a request on a new connection, and returns the frame of the response.
pub fn ask<'a, M: Request<'a>>(address: SocketAddr, version: i16, request: &M) -> Vec<u8> {
    exchange(address, &frame(version, request))
}

/// Like [`ask`], for an already encoded request.
pub fn exchange(address: SocketAddr, request: &[u8]) -> Vec<u8> {
    together(address, &[request.to_vec()]).frame()
}

/// Pipelines requests on a new connection.
pub fn together(address: SocketAddr, requests: &[Vec<u8>]) -> Client {
    let mut client = Client::connect(address);
    client.stream.write_all(&requests.concat()).unwrap();
    client
}

/// Tests open more connections than the usual soft limit of 1,024 descriptors allows.
fn raise_descriptor_limit() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    });
}

/// The result of reading from a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Heard {
    Frame(Vec<u8>),
    Closed,
}

#[derive(Debug)]
pub struct Client {
    pub stream: TcpStream,
    next_correlation: i32,
    /// The frame that the result of `receive` borrows from.
    received: Vec<u8>,
}

impl Client {
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        raise_descriptor_limit();
        let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        stream.set_nodelay(true)?;
        let client = Self { stream, next_correlation: 0, received: Vec::new() };
        client.set_timeout(PATIENCE)?;
        Ok(client)
    }

    /// Like `open`, for a broker that must be listening.
    pub fn connect(address: SocketAddr) -> Self {
        Self::open(address).unwrap()
    }

    /// Sets the timeout for each read and write.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(timeout))?;
        self.stream.set_write_timeout(Some(timeout))
    }

    /// Sends bytes. If the broker closes the connection meanwhile, the next read reports that.
    pub fn send(&mut self, bytes: &[u8]) {
        if let Err(error) = self.stream.write_all(bytes) {
            let closed = matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset);
            assert!(closed, "{error}");
        }
    }

    /// Half-closes the connection. Later reads time out before the broker would give it up.
    pub fn end_sending(&self) {
        self.set_timeout(BEFORE_BROKER_TIMERS).unwrap();
        // The broker may have closed the connection already.
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    fn read_frame(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame)?;
        RECEIVED_BYTES.fetch_add(4 + frame.len() as u64, Ordering::Relaxed);
        Ok(frame)
    }

    /// Reads the next frame, without its length prefix.
    pub fn hear(&mut self) -> Heard {
        let ends = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
        match self.read_frame() {
            Ok(frame) => Heard::Frame(frame),
            Err(error) if ends.contains(&error.kind()) => Heard::Closed,
            Err(error) => panic!("the broker neither responds nor closes the connection: {error}"),
        }
    }

    /// Like `hear`, for a connection that must stay open.
    pub fn frame(&mut self) -> Vec<u8> {
        self.read_frame().expect("a response")
    }

    /// Sends a request and returns its correlation id.
    pub fn submit<'a, M: Request<'a>>(&mut self, version: i16, message: &M) -> io::Result<i32> {
        self.next_correlation += 1;
        self.stream.write_all(&request(self.next_correlation, version, message))?;
        Ok(self.next_correlation)
    }

    /// Receives the response to the oldest pending request.
    pub fn receive<'a, R: Response<'a>>(
        &'a mut self,
        version: i16,
        correlation: i32,
    ) -> Result<R, Broken> {
        self.received = self.read_frame()?;
        let (id, response) = split(&self.received, version)?;
        if id != correlation {
            let name = R::NAME;
            return Err(Broken::Wrong(format!("{name}: response {id} instead of {correlation}")));
        }
        Ok(response)
    }

    /// Sends a request and waits for the response.
    pub fn call<'a, M: Request<'a>>(
        &mut self,
        version: i16,
        request: &M,
    ) -> Result<M::Response<'_>, Broken> {
        let correlation = self.submit(version, request)?;
        self.receive(version, correlation)
    }

    /// Like `call`, for a request that must get a response. Passes the response to `look`.
    pub fn ask<'a, M: Request<'a>, T>(
        &mut self,
        version: i16,
        request: &M,
        look: impl FnOnce(M::Response<'_>) -> T,
    ) -> T {
        look(self.call(version, request).unwrap())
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

impl From<Broken> for String {
    fn from(broken: Broken) -> Self {
        broken.to_string()
    }
}
