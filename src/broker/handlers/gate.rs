//! The gate that every request passes, also one that comes inside an Envelope. The table is private to
//! this module's parent, so the shard gets a request's route from [`Gate::admit`] or not at all.

use core::net::SocketAddr;
use std::sync::Arc;

use super::context::Frame;
use super::context::Software;
use super::table::{self, ListenerKind, Route};
use crate::calls::broker::{is_from_broker, refuses_brokers};
use crate::config::BrokerSettings;
use crate::metadata::Image;
use crate::protocol::{ApiKey, RequestHeader};
use crate::quota;
use crate::types::{ClientFault, ConnectionId};

/// The reason to disconnect a client, and its text for the log.
pub type Refusal = (ClientFault, &'static str);

/// Only records are large. A request of anything else that is longer would be about more topics,
/// partitions or settings than a core can look at without keeping others waiting; Kafka has the one
/// limit for all, `socket.request.max.bytes`.
const BODY_BYTES_MAX: usize = 8 << 20;

/// What a request's header says.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    pub api: ApiKey,
    /// The version of request and response.
    pub version: i16,
    /// Given back with the response.
    pub correlation_id: i32,
    /// What the client calls itself.
    pub client_id: Option<&'a str>,
}

impl<'a> Asked<'a> {
    /// The header of a frame, and the request behind it.
    ///
    /// # Errors
    /// Why the client is to be disconnected.
    pub fn split(frame: &'a [u8]) -> Result<(Self, &'a [u8]), Refusal> {
        let Ok((header, body)) = RequestHeader::split_frame(frame) else {
            return Err((ClientFault::Malformed, "a request without a header"));
        };
        let api = header.api().ok_or((ClientFault::Unsupported, "a request of an unknown API"))?;
        if api != ApiKey::Produce && body.len() > BODY_BYTES_MAX {
            return Err((ClientFault::TooLarge, "a request other than Produce above 8 MiB"));
        }
        let (version, correlation_id) = (header.request_api_version, header.correlation_id);
        Ok((Self { api, version, correlation_id, client_id: header.client_id }, body))
    }
}

/// The other end of a connection. Quotas apply to clients only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Party {
    Client,
    /// It has sent a broker's request on the inter-broker listener.
    Broker,
    /// A node or a tool on the controller listener.
    ControllerClient,
}

/// The facts about the other end of a connection. They stay with it when it changes shards.
#[derive(Debug)]
pub struct Session {
    /// The client's address and port.
    pub peer: SocketAddr,
    /// The name of the listener that it came through.
    pub listener: Arc<str>,
    pub party: Party,
    /// What its client calls itself.
    pub client: Arc<str>,
    /// What its client runs, once it has said so.
    pub software: Option<Box<Software>>,
    /// It has sent a request of a producer or a consumer; kept in a cluster only.
    pub has_carried_data: bool,
    /// It has sent a Fetch, which shows whether it is a follower.
    has_fetched: bool,
}

impl Session {
    /// The session of a new connection. `client` stands for its client id until a request names one.
    pub fn new(peer: SocketAddr, listener: Arc<str>, party: Party, client: Arc<str>) -> Self {
        Self {
            peer,
            listener,
            party,
            client,
            software: None,
            has_carried_data: false,
            has_fetched: false,
        }
    }

    /// Remembers what the client calls itself.
    #[inline]
    pub fn know_client(&mut self, client_id: Option<&str>) {
        let client = quota::distinct(client_id.unwrap_or_default());
        if *self.client != *client {
            self.client = Arc::from(client);
        }
    }

    /// A request of this session, as its handler takes it.
    #[inline]
    pub fn frame<'a>(
        &'a self,
        connection: ConnectionId,
        asked: &Asked<'a>,
        body: &'a [u8],
    ) -> Frame<'a> {
        let Asked { api, version, correlation_id, client_id } = *asked;
        let (peer, listener, software) = (self.peer, &self.listener, self.software.as_deref());
        Frame {
            api,
            correlation_id,
            version,
            client_id,
            connection,
            peer,
            listener,
            software,
            body,
        }
    }
}

/// The state of a shard by which it admits requests.
#[derive(Clone, Copy, Debug)]
pub struct Gate<'a> {
    pub settings: &'a BrokerSettings,
    pub image: &'a Image,
    /// Set while any client has a quota. Brokers are exempt, so every Fetch is then examined.
    pub has_quotas: bool,
}

impl Gate<'_> {
    /// Decides whether a request is served, and by which route. `is_enveloped` says that a broker has
    /// forwarded it. A request that has to come again passes the gate again.
    ///
    /// # Errors
    /// The session's listener does not serve the request.
    #[inline]
    pub fn admit(
        self,
        session: &mut Session,
        asked: &Asked<'_>,
        body: &[u8],
        is_enveloped: bool,
    ) -> Result<Route, Refusal> {
        let is_member = self.settings.cluster.is_some();
        let listener = match session.party {
            Party::Client | Party::Broker => ListenerKind::Broker,
            Party::ControllerClient => ListenerKind::Controller,
        };
        if is_member && listener == ListenerKind::Broker {
            self.check_party(session, asked, body)?;
        }
        let service = table::service(asked.api, listener)
            // ApiVersions answers an unknown version with the known ones (KIP-511).
            .filter(|it| it.versions.contains(&asked.version) || asked.api == ApiKey::ApiVersions)
            .filter(|_| !is_enveloped || table::is_forwarded(asked.api));
        match service.map(|it| it.route) {
            Some(Route::Forwarded(handler)) if !is_member => Ok(Route::Local(handler)),
            Some(route) => Ok(route),
            None => Err((ClientFault::Unsupported, unsupported(listener))),
        }
    }

    /// Notes what a request shows of its sender, and refuses a broker at a listener for clients.
    #[inline(never)]
    fn check_party(
        self,
        session: &mut Session,
        asked: &Asked<'_>,
        body: &[u8],
    ) -> Result<(), Refusal> {
        session.has_carried_data |= table::is_of_data_path(asked.api);
        // A follower shows by its first Fetch. Later ones matter only to quotas.
        let looks = asked.api != ApiKey::Fetch
            || !std::mem::replace(&mut session.has_fetched, true)
            || self.has_quotas;
        if looks
            && !self.recognize_broker(session, asked, body)
            && asked.api == ApiKey::AddPartitionsToTxn
            && is_from_broker(asked.api, asked.version, body)
        {
            return Err((
                ClientFault::Unsupported,
                "brokers have to use inter.broker.listener.name",
            ));
        }
        Ok(())
    }

    /// Whether a connection is a broker's, as this request or an earlier one shows.
    pub fn recognize_broker(self, session: &mut Session, asked: &Asked<'_>, body: &[u8]) -> bool {
        if self.settings.cluster.is_some()
            && session.party == Party::Client
            && is_from_broker(asked.api, asked.version, body)
            && !refuses_brokers(self.settings, self.image, &session.listener)
        {
            session.party = Party::Broker;
        }
        session.party == Party::Broker
    }
}

fn unsupported(listener: ListenerKind) -> &'static str {
    match listener {
        ListenerKind::Broker => "the API is not supported",
        ListenerKind::Controller => {
            "a controller listener does not serve this API or version: clients connect to brokers"
        }
    }
}
