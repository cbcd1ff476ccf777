//! The reasons to disconnect a client. Each is logged with the information that the client's
//! operator needs to fix it.

use crate::connection::FrameError;
use crate::gate::{Refusal, Session, supported_versions};
use crate::protocol::{ApiKey, ErrorCode, RequestHeader};
use crate::trace::{DisconnectedClient, Event};
use crate::types::ClientFault;

const TLS: &str = "it speaks TLS, which this listener does not: set security.protocol=PLAINTEXT \
                   or SASL_PLAINTEXT in the client";
const HTTP: &str = "it speaks HTTP at the port for Kafka clients: metrics and health checks are at \
                    the admin port, see admin.listen";
const PROXY: &str = "a load balancer sends a PROXY protocol header, which is not supported: switch \
                     that off there";
const NOT_READING: &str = "it did not read its responses while other clients waited for that memory: \
                           check the client and its network, or raise memory.bytes";
/// Client ids are truncated to this many characters in log lines, since an id can be 32 KiB long.
const CLIENT_CHARS_MAX: usize = 256;

/// A client's fault that ends its connection.
pub(super) struct Disconnect<'a> {
    pub(super) fault: ClientFault,
    problem: String,
    /// The header of the offending request, if it can be read.
    header: Option<RequestHeader<'a>>,
}

impl<'a> Disconnect<'a> {
    /// An invalid frame. `rest` is the bytes after the length prefix, and `limit` is the name and
    /// value of the setting that limits its size.
    #[cold]
    pub(super) fn for_frame(
        error: FrameError,
        rest: &'a [u8],
        (limit, max): (&str, usize),
    ) -> Self {
        match error {
            FrameError::Foreign(fault) => {
                let problem = match fault {
                    ClientFault::Tls => TLS,
                    ClientFault::Http => HTTP,
                    _ => PROXY,
                };
                Self { fault, problem: problem.to_owned(), header: None }
            }
            FrameError::Length(length) => {
                let problem = format!("it sent a request of {length} bytes");
                Self { fault: ClientFault::Malformed, problem, header: None }
            }
            FrameError::TooLong { bytes } => {
                let problem = format!("its request of {bytes} bytes exceeds {limit}={max}");
                let header = RequestHeader::split_frame(rest).ok().map(|(header, _)| header);
                Self { fault: ClientFault::TooLarge, problem, header }
            }
        }
    }

    pub(super) fn for_request((fault, problem): Refusal, frame: &'a [u8]) -> Self {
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
        Self { fault, problem, header }
    }

    /// A failed produce request with `acks=0`, which has no response to carry the error.
    #[cold]
    pub(super) fn unacknowledged(api: ApiKey, version: i16, error: ErrorCode) -> Self {
        let header = RequestHeader {
            request_api_key: api.key(),
            request_api_version: version,
            ..RequestHeader::default()
        };
        let problem = unacknowledged(error.name());
        Self { fault: ClientFault::Unacknowledged, problem, header: Some(header) }
    }

    pub(super) fn because(fault: ClientFault, problem: String) -> Self {
        Self { fault, problem, header: None }
    }

    /// The client's unread responses hold memory that other clients wait for.
    pub(super) fn not_reading() -> Self {
        Self { fault: ClientFault::NotReading, problem: NOT_READING.to_owned(), header: None }
    }

    pub(super) fn into_event(self, session: &Session) -> Event {
        let Self { fault, problem, header } = self;
        let client = header.as_ref().and_then(|it| it.client_id).unwrap_or(&session.client);
        Event::ClientDisconnected(Box::new(DisconnectedClient {
            fault,
            problem,
            peer: session.peer,
            client: client.chars().take(CLIENT_CHARS_MAX).collect(),
            request: header.map(|it| (it.request_api_key, it.request_api_version)),
        }))
    }
}

fn unacknowledged(error: &str) -> String {
    format!("its produce request with acks=0 failed: {error}")
}
