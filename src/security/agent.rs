//! A blocking HTTP client with this crate's TLS, for identity providers and object stores.

use core::fmt;
use std::io::{self, Read as _, Write as _};

use rustls::{ClientConnection, StreamOwned};
use ureq::Agent;
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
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
        let config = details.config;
        Ok(Some(Either::B(AgentStream {
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
            stream: StreamOwned::new(connection, socket),
        })))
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
