//! Waits for a silent broker, but no longer than its cluster does.

use core::time::Duration;
use std::io;
use std::net::TcpStream;
use std::time::Instant;

use super::cluster::join;
use super::notice::{self, SILENCE_MAX};
use super::{ClientError, Connection};
use crate::protocol::Array;
use crate::protocol::messages::metadata::{MetadataRequest, MetadataResponse};

/// A socket whose reads and writes return every second without progress.
pub(super) struct WatchedStream<'a> {
    pub(super) stream: &'a TcpStream,
    pub(super) address: &'a str,
    /// The addresses of all brokers of the cluster.
    pub(super) brokers: &'a [String],
    /// The longest time without progress.
    pub(super) limit: Duration,
    /// Whether a long wait is normal for the request.
    pub(super) is_usual: bool,
}

impl WatchedStream<'_> {
    fn wait(&self, mut step: impl FnMut(&TcpStream) -> io::Result<usize>) -> io::Result<usize> {
        let (address, since) = (self.address, Instant::now());
        let is_listed = self.brokers.iter().any(|broker| broker == address);
        let mut others = self.brokers.iter().filter(|other| is_listed && *other != address).cycle();
        loop {
            let result = step(self.stream);
            let left = self.limit.saturating_sub(since.elapsed());
            if left.is_zero() || !result.as_ref().is_err_and(is_silence) {
                return result;
            }
            // A fenced broker leads nothing any more, so its response is not worth waiting for.
            if others.next().is_some_and(|other| matches!(lists(other, address), Ok(false))) {
                return result;
            }
            if !self.is_usual && self.limit > SILENCE_MAX {
                let left = left.as_secs().max(1);
                notice::say(|| format!("{address} does not respond; waiting for {left} s"));
            }
        }
    }
}

impl io::Read for WatchedStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait(|mut stream| stream.read(buffer))
    }
}

impl io::Write for WatchedStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait(|mut stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether the metadata of the broker at `witness` has a broker at `address`.
fn lists(witness: &str, address: &str) -> Result<bool, ClientError> {
    let request = MetadataRequest { topics: Some(Array::new(&[])), ..Default::default() };
    let answer = Connection::open(witness, SILENCE_MAX)?.call(&request)?;
    let response: MetadataResponse<'_> = answer.decode()?;
    Ok(response.brokers.iter().any(|broker| join(broker.host, broker.port) == address))
}

pub(super) fn is_silence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}
