//! Disconnects clients for invalid requests. Each disconnect is counted, and logged with the
//! information that the client's operator needs to fix it.

use super::{Effect, Shard};
use crate::connection::FrameError;
use crate::handlers::supported_versions;
use crate::protocol::{ApiKey, ErrorCode, RequestHeader};
use crate::trace::{DisconnectedClient, Event};
use crate::types::{ClientFault, ConnectionId, Now};

const TLS: &str = "it speaks TLS, which this listener does not: set security.protocol=PLAINTEXT in \
                   the client";
const HTTP: &str = "it speaks HTTP at the port for Kafka clients: metrics and health checks are at \
                    the admin port, see admin.listen";
const PROXY: &str = "a load balancer sends a PROXY protocol header, which is not supported: switch \
                     that off there";
const NOT_READING: &str = "it did not read its responses while other clients waited for that memory: \
                           check the client and its network, or raise memory.bytes";
/// Client ids are truncated to this many characters in log lines, since an id can be 32 KiB long.
const CLIENT_CHARS_MAX: usize = 256;

impl Shard {
    /// Disconnects a client that sent an invalid frame. `rest` is the bytes after the length
    /// prefix.
    pub(super) fn refuse_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        error: FrameError,
        rest: &[u8],
    ) {
        match error {
            FrameError::Foreign(fault) => {
                let problem = match fault {
                    ClientFault::Tls => TLS,
                    ClientFault::Http => HTTP,
                    _ => PROXY,
                };
                self.refuse(now, connection, fault, problem.to_owned(), None);
            }
            FrameError::Length(length) => {
                let problem = format!("it sent a request of {length} bytes");
                self.refuse(now, connection, ClientFault::Malformed, problem, None);
            }
            FrameError::TooLong { bytes } => {
                let max = self.parts.settings.network.request_bytes_max;
                let problem =
                    format!("its request of {bytes} bytes exceeds socket.request.max.bytes={max}");
                let header = RequestHeader::split_frame(rest).ok().map(|(header, _)| header);
                self.refuse(now, connection, ClientFault::TooLarge, problem, header.as_ref());
            }
        }
    }

    /// Disconnects a client because of a request.
    pub(super) fn refuse_request(
        &mut self,
        now: Now,
        connection: ConnectionId,
        (fault, problem): (ClientFault, &'static str),
        frame: &[u8],
    ) {
        let header = RequestHeader::split_frame(frame).ok().map(|(header, _)| header);
        let api = header.as_ref().and_then(RequestHeader::api);
        let versions = api.and_then(|api| Some((api, supported_versions(api)?)));
        let problem = match (fault, &header, versions) {
            (ClientFault::Unsupported, Some(header), Some((api, versions))) => {
                let (first, last) = (versions.start(), versions.end());
                let is_old = header.request_api_version < *first;
                let remedy = if is_old { "; upgrade the client" } else { "" };
                format!("{api} is supported in versions {first} to {last}{remedy}")
            }
            (ClientFault::Unacknowledged, ..) => unacknowledged(problem),
            _ => problem.to_owned(),
        };
        self.refuse(now, connection, fault, problem, header.as_ref());
    }

    /// Disconnects a client whose `acks=0` produce request failed, since there is no response to
    /// carry the error.
    pub(super) fn refuse_unacknowledged(
        &mut self,
        now: Now,
        connection: ConnectionId,
        (api, version): (ApiKey, i16),
        error: ErrorCode,
    ) {
        let header = RequestHeader {
            request_api_key: api.key(),
            request_api_version: version,
            ..RequestHeader::default()
        };
        let problem = unacknowledged(error.name());
        self.refuse(now, connection, ClientFault::Unacknowledged, problem, Some(&header));
    }

    /// Disconnects a client at once to free the memory of its responses.
    pub(super) fn evict(&mut self, now: Now, connection: ConnectionId) {
        self.refuse(now, connection, ClientFault::NotReading, NOT_READING.to_owned(), None);
        self.close(now, connection);
    }

    /// Logs and counts a client's fault, and closes the connection once the responses to its
    /// earlier requests are sent.
    fn refuse(
        &mut self,
        now: Now,
        connection: ConnectionId,
        fault: ClientFault,
        problem: String,
        header: Option<&RequestHeader<'_>>,
    ) {
        let Some(open) = self.connections.get(connection) else { return };
        self.metrics.disconnected[fault as usize] += 1;
        let client = header.and_then(|header| header.client_id).unwrap_or(&open.session.client);
        let client = DisconnectedClient {
            fault,
            problem,
            peer: open.session.peer,
            client: client.chars().take(CLIENT_CHARS_MAX).collect(),
            request: header.map(|it| (it.request_api_key, it.request_api_version)),
        };
        self.effects.push(Effect::Log(Event::ClientDisconnected(Box::new(client))));
        self.close_when_answered(now, connection);
    }
}

fn unacknowledged(error: &str) -> String {
    format!("its produce request with acks=0 failed: {error}")
}
