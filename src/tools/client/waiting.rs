//! Socket I/O that waits for an unresponsive broker only as long as the other brokers' metadata
//! still lists that broker.

use core::time::Duration;
use std::io;
use std::sync::Arc;

use super::cluster::join;
use super::connection::ConnectionSetup;
use super::host::{self, HostSocket};
use super::notice::{self, SILENCE_MAX};
use super::{ClientError, Connection};
use crate::protocol::Array;
use crate::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use crate::security::connector::Connector;

/// A socket wrapper for reads and writes with a time limit. After each second without progress, it
/// asks another broker whether the peer is still in the cluster.
pub(super) struct WatchedStream<'a> {
    pub(super) stream: &'a HostSocket,
    pub(super) address: &'a str,
    /// The addresses of all brokers of the cluster.
    pub(super) brokers: &'a [String],
    pub(super) connector: &'a Arc<Connector>,
    /// Maximum time to wait without progress.
    pub(super) limit: Duration,
    /// True if a long wait is normal for this request, which suppresses the notice.
    pub(super) is_usual: bool,
}

impl WatchedStream<'_> {
    fn wait(&self, mut step: impl FnMut(&HostSocket) -> io::Result<usize>) -> io::Result<usize> {
        let (address, since) = (self.address, host::now());
        let is_listed = self.brokers.iter().any(|broker| broker == address);
        let mut others = self.brokers.iter().filter(|other| is_listed && *other != address).cycle();
        loop {
            let result = step(self.stream);
            let left = self.limit.saturating_sub(host::elapsed(since));
            if left.is_zero() || !result.as_ref().is_err_and(is_silence) {
                return result;
            }
            // Give up early if another broker's metadata shows that this broker has been fenced.
            if others.next().is_some_and(|other| matches!(self.is_listed_by(other), Ok(false))) {
                return result;
            }
            if !self.is_usual && self.limit > SILENCE_MAX {
                let left = left.as_secs().max(1);
                notice::say(|| format!("{address} does not respond; waiting for {left} s"));
            }
        }
    }

    /// Returns true if the metadata of the broker at `witness` lists the peer.
    fn is_listed_by(&self, witness: &str) -> Result<bool, ClientError> {
        let request = MetadataRequest { topics: Some(Array::new(&[])), ..Default::default() };
        let setup = ConnectionSetup::new(Arc::clone(self.connector), SILENCE_MAX);
        let answer = Connection::open_with(witness, setup)?.call(&request)?;
        let response: MetadataResponse<'_> = answer.decode()?;
        Ok(response.brokers.iter().any(|broker| join(broker.host, broker.port) == self.address))
    }
}

impl io::Read for WatchedStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait(|stream| stream.read(buffer))
    }
}

impl io::Write for WatchedStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait(|stream| stream.write(bytes))
    }

    fn write_vectored(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.wait(|stream| stream.tcp()?.write_vectored(parts))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn is_silence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use super::*;
    use crate::client::Cluster;
    use crate::protocol::messages::api_versions::{ApiVersion, ApiVersionsResponse};
    use crate::protocol::messages::metadata::MetadataResponseBroker;
    use crate::protocol::{ApiKey, RequestHeader, Writer, write_response};

    static METADATA_REQUESTS: AtomicUsize = AtomicUsize::new(0);

    /// A mock broker. Its first two Metadata responses list a broker on each of `ports`; later
    /// responses list only the broker on `ports[0]`.
    fn serve(mut stream: TcpStream, ports: [u16; 2]) {
        let mut length = [0; 4];
        while stream.read_exact(&mut length).is_ok() {
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            stream.read_exact(&mut frame).unwrap();
            let (header, mut out) = (RequestHeader::split_frame(&frame).unwrap().0, Writer::new());
            if header.api() == Some(ApiKey::ApiVersions) {
                let apis = [ApiVersion {
                    api_key: ApiKey::Metadata.key(),
                    min_version: 9,
                    max_version: 9,
                }];
                let response =
                    ApiVersionsResponse { api_keys: Array::new(&apis), ..Default::default() };
                write_response(&mut out, header.correlation_id, 3, &response).unwrap();
            } else {
                let count =
                    if METADATA_REQUESTS.fetch_add(1, Ordering::SeqCst) < 2 { 2 } else { 1 };
                let all = ports.map(i32::from).map(|port| MetadataResponseBroker {
                    node_id: port,
                    host: "127.0.0.1",
                    port,
                    rack: None,
                });
                let response =
                    MetadataResponse { brokers: Array::new(&all[..count]), ..Default::default() };
                write_response(&mut out, header.correlation_id, 9, &response).unwrap();
            }
            stream.write_all(out.bytes()).unwrap();
        }
    }

    #[test]
    fn a_silent_broker_is_awaited_only_while_the_others_list_it() {
        let [witness, silent] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = [&witness, &silent].map(|it| it.local_addr().unwrap().port());
        thread::spawn(move || {
            for stream in witness.incoming().flatten() {
                thread::spawn(move || serve(stream, ports));
            }
        });
        let [first, second] = ports.map(|port| join("127.0.0.1", port.into()));
        let mut cluster = Cluster::new(&first).unwrap();
        // In the second round the client already knows that the broker is gone.
        for (brokers, requests) in [(2, 3), (1, 5)] {
            assert_eq!(cluster.brokers().unwrap().len(), brokers);
            let error = cluster.ask_at_most(&second, 9, &MetadataRequest::default()).unwrap_err();
            assert!(error.is_silence(), "{error}");
            assert_eq!(METADATA_REQUESTS.load(Ordering::SeqCst), requests);
        }
    }
}
