//! The part of the NATS client protocol that a load needs.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::Result;

const PATIENCE: Duration = Duration::from_secs(30);
const BUFFER_BYTES: usize = 256 << 10;
const ANSWERS: &str = "_ANSWERS";

/// A connection. One thread may read while another writes to a clone of `output`.
pub(super) struct Connection {
    input: BufReader<TcpStream>,
    pub(super) output: TcpStream,
    line: String,
    subject: String,
    payload: Vec<u8>,
}

impl Connection {
    /// Connects, retrying until the server listens.
    pub(super) fn await_server(address: &str) -> Result<Self> {
        let begun = Instant::now();
        loop {
            match Self::open(address) {
                Err(error) if begun.elapsed() > PATIENCE => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(5)),
                Ok(connection) => return Ok(connection),
            }
        }
    }

    pub(super) fn open(address: &str) -> Result<Self> {
        let mut output = TcpStream::connect(address)?;
        output.set_nodelay(true)?;
        output.write_all(b"CONNECT {\"verbose\":false,\"pedantic\":false}\r\n")?;
        let input = BufReader::with_capacity(BUFFER_BYTES, output.try_clone()?);
        let (line, subject, payload) = (String::new(), String::new(), Vec::new());
        Ok(Self { input, output, line, subject, payload })
    }

    pub(super) fn subscribe(&mut self, subject: &str) -> Result<()> {
        Ok(write!(self.output, "SUB {subject} 1\r\n")?)
    }

    /// Calls the JetStream API.
    ///
    /// # Errors
    ///
    /// Fails if the server returns an error.
    pub(super) fn ask(&mut self, api: &str, request: &Value) -> Result<()> {
        self.subscribe(ANSWERS)?;
        let request = request.to_string();
        let length = request.len();
        write!(self.output, "PUB $JS.API.{api} {ANSWERS} {length}\r\n{request}\r\n")?;
        let (_, answer) = self.receive()?.ok_or("NATS has closed the connection")?;
        let answer: Value = serde_json::from_slice(answer)?;
        write!(self.output, "UNSUB 1\r\n")?;
        match answer.get("error") {
            Some(error) => Err(format!("{api}: {error}").into()),
            None => Ok(()),
        }
    }

    /// Creates a stream with a single subject, both called `name`.
    pub(super) fn create_stream(&mut self, name: &str) -> Result<()> {
        let stream =
            json!({"name": name, "subjects": [name], "storage": "file", "num_replicas": 1});
        self.ask(&format!("STREAM.CREATE.{name}"), &stream)
    }

    /// Creates a consumer that delivers all records of `stream` to `subject`.
    pub(super) fn consume(&mut self, stream: &str, subject: &str) -> Result<()> {
        let config = json!({"deliver_subject": subject, "ack_policy": "none"});
        let request = json!({"stream_name": stream, "config": config});
        self.ask(&format!("CONSUMER.CREATE.{stream}"), &request)
    }

    /// The subject and payload of the next message; `None` if the connection is closed.
    pub(super) fn receive(&mut self) -> Result<Option<(&str, &[u8])>> {
        loop {
            self.line.clear();
            if self.input.read_line(&mut self.line)? == 0 {
                return Ok(None);
            }
            let mut words = self.line.split_ascii_whitespace();
            match words.next() {
                Some("MSG") => {
                    let subject = words.next().unwrap_or_default();
                    let length: usize = words.next_back().unwrap_or_default().parse()?;
                    subject.clone_into(&mut self.subject);
                    // The payload is followed by CRLF.
                    self.payload.resize(length + 2, 0);
                    self.input.read_exact(&mut self.payload)?;
                    return Ok(Some((&self.subject, &self.payload[..length])));
                }
                Some("-ERR") => return Err(self.line.clone().into()),
                _ => {}
            }
        }
    }

    /// Shuts the socket down, which also ends reads and writes on its clones.
    pub(super) fn end(stream: &TcpStream) {
        let _ = stream.shutdown(Shutdown::Both);
    }
}
