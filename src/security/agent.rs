//! A blocking HTTP client with this crate's TLS, for identity providers, object stores and admin
//! ports.

use core::fmt;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

use rustls::{ClientConnection, StreamOwned};
use ureq::Agent;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};

use crate::tls::TlsClient;

/// Without `tls`, the agent serves only `http:` URLs.
pub fn http_agent(config: Config, tls: Option<TlsClient>) -> Agent {
    let connector =
        ().chain(ConnectProxyConnector::default())
            .chain(TcpConnector::default())
            .chain(AgentTls(tls));
    Agent::with_parts(config, connector, DefaultResolver::default())
}

/// Sends one GET request over `stream`, with the stream's timeouts. It uses no proxy and follows no
/// redirect, so only the stream's peer gets `authorization`. Returns the status and the body, or
/// `None` if the peer does not speak HTTP.
///
/// # Errors
/// The socket or the TLS handshake fails, or the body is incomplete.
pub fn http_get(
    stream: TcpStream,
    tls: Option<&TlsClient>,
    host_and_path: &str,
    authorization: Option<&str>,
) -> io::Result<Option<(u16, String)>> {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let connector = OpenSocket(stream).chain(AgentTls(tls.cloned()));
    let agent = Agent::with_parts(config.user_agent("").accept("").build(), connector, NoLookup);
    let scheme = if tls.is_some() { "https" } else { "http" };
    let mut request =
        agent.get(format!("{scheme}://{host_and_path}")).header("connection", "close");
    if let Some(value) = authorization {
        request = request.header("authorization", value);
    }
    let is_closed = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
    let mut response = match request.call() {
        Err(ureq::Error::Protocol(_)) => return Ok(None),
        Err(ureq::Error::Io(error)) if tls.is_none() && is_closed(&error) => return Ok(None),
        response => response.map_err(ureq::Error::into_io)?,
    };
    let mut body = Vec::new();
    response.body_mut().as_reader().read_to_end(&mut body)?;
    Ok(Some((response.status().as_u16(), String::from_utf8_lossy(&body).into_owned())))
}

/// The resolver of an [`OpenSocket`], which needs no address.
#[derive(Debug)]
struct NoLookup;

impl Resolver for NoLookup {
    fn resolve(
        &self,
        _: &Uri,
        _: &Config,
        _: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        Ok(self.empty())
    }
}

/// Gives ureq a socket that is connected already.
#[derive(Debug)]
struct OpenSocket(TcpStream);

impl Connector for OpenSocket {
    type Out = SocketTransport;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        Ok(Some(SocketTransport { buffers: buffers(details.config), stream: self.0.try_clone()? }))
    }
}

#[derive(Debug)]
struct SocketTransport {
    buffers: LazyBuffers,
    stream: TcpStream,
}

impl Transport for SocketTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), ureq::Error> {
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, ureq::Error> {
        let amount = loop {
            match self.stream.read(self.buffers.input_append_buf()) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // rustls would read again after `WouldBlock`, and so exceed the timeout.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(ureq::Error::Io(io::ErrorKind::TimedOut.into()));
                }
                read => break read?,
            }
        };
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        false
    }
}

fn buffers(config: &Config) -> LazyBuffers {
    LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size())
}

/// Gives ureq the TLS client of this crate, which reads Java's stores.
#[derive(Debug)]
struct AgentTls(Option<TlsClient>);

impl<In: Transport> Connector<In> for AgentTls {
    type Out = Either<In, AgentStream>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(transport) = chained else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(Either::A(transport)));
        }
        let tls = self.0.as_ref().ok_or_else(|| io::Error::other("it redirects to https"))?;
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let connection = tls.connect(host).map_err(io::Error::other)?;
        let socket = TransportAdapter::new(transport.boxed(), details.current_time.clone());
        let stream = StreamOwned::new(connection, socket);
        Ok(Some(Either::B(AgentStream { buffers: buffers(details.config), stream })))
    }
}

/// The first write performs the handshake.
struct AgentStream {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl fmt::Debug for AgentStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AgentStream")
    }
}

impl Transport for AgentStream {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use rustls::crypto::aws_lc_rs::default_provider;
    use rustls::{ClientConfig, RootCertStore};

    use super::*;

    fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (client, listener.accept().unwrap().0)
    }

    /// Returns the result of a request that gets `response`, and all bytes that were sent.
    fn exchange(
        response: &str,
        login: Option<&str>,
    ) -> (io::Result<Option<(u16, String)>>, String) {
        let (client, mut server) = connected();
        std::thread::scope(|scope| {
            let result = scope.spawn(|| http_get(client, None, "localhost:1/status", login));
            server.write_all(response.as_bytes()).unwrap();
            server.shutdown(std::net::Shutdown::Write).unwrap();
            (result.join().unwrap(), io::read_to_string(server).unwrap())
        })
    }

    #[test]
    fn a_login_is_sent_once_and_a_redirect_is_not_followed() {
        let moved = "HTTP/1.1 302 Found\r\nlocation: /other\r\ncontent-length: 5\r\n\r\nmoved";
        let (result, sent) = exchange(moved, Some("Bearer t"));
        assert_eq!(result.unwrap(), Some((302, "moved".to_owned())));
        let mut lines: Vec<_> = sent.trim_end().lines().collect();
        lines.sort_unstable();
        let expected = [
            "GET /status HTTP/1.1",
            "authorization: Bearer t",
            "connection: close",
            "host: localhost:1",
        ];
        assert_eq!(lines, expected);
        let (result, sent) = exchange("HTTP/1.1 401 Unauthorized\r\n\r\nlog in", None);
        assert_eq!(result.unwrap(), Some((401, "log in".to_owned())));
        assert!(!sent.contains("authorization"), "{sent}");
    }

    #[test]
    fn a_page_may_exceed_the_default_limit_of_ureq() {
        let page = "x".repeat(11 << 20);
        let (result, _) = exchange(&format!("HTTP/1.1 200 OK\r\n\r\n{page}"), None);
        assert!(result.unwrap() == Some((200, page)));
    }

    #[test]
    fn other_protocols_differ_from_a_cut_body_and_from_silence() {
        for response in ["", "SSH-2.0-OpenSSH\r\n", "\x15\x03\x03\0\x02\x02\x32"] {
            assert_eq!(exchange(response, None).0.unwrap(), None, "{response:?}");
        }
        let (cut, _) = exchange("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\ncut", None);
        assert_eq!(cut.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        let (client, _server) = connected();
        client.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
        let silent = http_get(client, None, "localhost:1/", None);
        assert_eq!(silent.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn a_failed_handshake_keeps_its_cause_and_sends_no_login() {
        let config = ClientConfig::builder_with_provider(default_provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let tls = TlsClient { config: config.into(), warnings: Vec::new() };
        let (client, mut server) = connected();
        server.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        let error = http_get(client, Some(&tls), "localhost:1/", Some("Bearer t")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.get_ref().unwrap().is::<rustls::Error>());
        let mut sent = Vec::new();
        server.read_to_end(&mut sent).unwrap();
        assert!(!String::from_utf8_lossy(&sent).contains("Bearer"));
    }
}
