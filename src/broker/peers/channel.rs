//! One connection to another node: ApiVersions first, then the calls in their order.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::collections::VecDeque;

use super::{Completion, Lane, ReceivedFrame};
use crate::connection::{LENGTH_BYTES, Outbox};
use crate::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::{
    ApiKey, Call, CallFailure, Link, LinkRequest, Message as _, RequestHeader, ResponseHeader,
    Writer,
};
use crate::types::{Address, ConnectionId, Instant};

const CLIENT_ID: &str = "millstream-node";
/// Every Kafka with a KRaft controller serves it.
const API_VERSIONS_VERSION: i16 = 3;
/// Below the default of `connections.max.idle.ms`, so that the caller closes first.
const IDLE_MAX: Duration = Duration::from_secs(300);
const BUFFER_BYTES_MIN: usize = 4 << 10;
/// A buffer is dropped when this many responses in a row have used less than a quarter of it.
const SMALL_RESPONSES_MAX: u32 = 64;
/// The first bytes of TLS and of HTTP read as longer frames.
const FRAME_BYTES_MAX: usize = 320 << 20;

#[derive(Debug)]
struct PendingCall {
    api: ApiKey,
    version: i16,
    token: u64,
    deadline: Instant,
}

#[derive(Debug)]
pub(super) struct Channel {
    connection: ConnectionId,
    pub(super) lane: Lane,
    pub(super) address: Address,
    link: Link,
    /// The peer's versions by API key, once it has named them.
    served: Option<Vec<(i16, RangeInclusive<i16>)>>,
    /// Calls that wait for `served`.
    unsent: VecDeque<(PendingCall, Call)>,
    sent: VecDeque<PendingCall>,
    pub(super) outbox: Outbox,
    /// Grows with the bytes that arrive, never by an announced length.
    buffer: Vec<u8>,
    held_bytes: usize,
    small_responses: u32,
    last_used: Instant,
}

impl Channel {
    pub(super) fn new(
        connection: ConnectionId,
        lane: Lane,
        address: Address,
        now: Instant,
    ) -> Self {
        Self {
            connection,
            lane,
            address,
            link: Link::new(-1),
            served: None,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            outbox: Outbox::default(),
            buffer: Vec::new(),
            held_bytes: 0,
            small_responses: 0,
            last_used: now,
        }
    }

    pub(super) fn connected(&mut self, now: Instant) {
        self.link.opened();
        let request = ApiVersionsRequest {
            client_software_name: "millstream",
            client_software_version: env!("CARGO_PKG_VERSION"),
            ..Default::default()
        };
        let call = Call::new(API_VERSIONS_VERSION..=API_VERSIONS_VERSION, &request);
        self.write(now, call.api(), call.newest());
    }

    pub(super) fn call(
        &mut self,
        now: Instant,
        call: Call,
        deadline: Instant,
        token: u64,
        out: &mut VecDeque<Completion>,
    ) {
        self.last_used = now;
        self.unsent.push_back((PendingCall { api: call.api(), version: 0, token, deadline }, call));
        self.send(now, out);
    }

    fn send(&mut self, now: Instant, out: &mut VecDeque<Completion>) {
        while let Some(served) = &self.served
            && let Some((pending, call)) = self.unsent.pop_front()
        {
            let versions = served.iter().find(|(key, _)| *key == pending.api.key());
            if let Some(body) = versions.and_then(|(_, versions)| call.newest_of(versions)) {
                self.write(now, pending.api, body);
                self.sent.push_back(PendingCall { version: body.0, ..pending });
            } else {
                let outcome = Err(CallFailure::Unsupported);
                out.push_back(Completion { lane: self.lane, token: pending.token, outcome });
            }
        }
    }

    fn write(&mut self, now: Instant, api: ApiKey, (version, body): (i16, &[u8])) {
        let correlation = self.link.next_correlation();
        let header = RequestHeader {
            request_api_key: api.key(),
            request_api_version: version,
            correlation_id: correlation,
            client_id: Some(CLIENT_ID),
        };
        let mut frame = Writer::default();
        let written = frame.frame(|writer| {
            header.encode(api.request_header_version(version), writer)?;
            writer.encoded(body);
            Ok(())
        });
        written.expect("a node's own request fits its frame");
        let bytes = frame.len();
        self.outbox.write(|out| out.extend_from_slice(frame.bytes()));
        self.link.push(LinkRequest {
            frame,
            batches: Vec::new(),
            correlation,
            is_answered: true,
            made_at: now,
        });
        self.link.written(bytes);
    }

    pub(super) fn space(&mut self) -> &mut [u8] {
        if self.held_bytes == self.buffer.len() {
            self.buffer.resize(BUFFER_BYTES_MIN.max(2 * self.held_bytes), 0);
        }
        &mut self.buffer[self.held_bytes..]
    }

    /// Takes bytes that were read into the space; none if the peer does not speak the protocol.
    pub(super) fn received(
        &mut self,
        now: Instant,
        bytes: usize,
        out: &mut VecDeque<Completion>,
    ) -> Option<()> {
        self.held_bytes += bytes;
        self.last_used = now;
        while let Some(length) = self.buffer[..self.held_bytes].first_chunk() {
            let length = usize::try_from(i32::from_be_bytes(*length)).ok();
            let end = LENGTH_BYTES + length.filter(|it| *it <= FRAME_BYTES_MAX)?;
            if end > self.held_bytes {
                break;
            }
            let rest = self.buffer[end..self.held_bytes].to_vec();
            self.held_bytes = rest.len();
            let buffer = std::mem::replace(&mut self.buffer, rest);
            self.take_frame(now, buffer, end, out)?;
        }
        Some(())
    }

    fn take_frame(
        &mut self,
        now: Instant,
        buffer: Vec<u8>,
        end: usize,
        out: &mut VecDeque<Completion>,
    ) -> Option<()> {
        let first = (ApiKey::ApiVersions, API_VERSIONS_VERSION);
        let (api, version) = self.sent.front().map_or(first, |it| (it.api, it.version));
        let (header, body) =
            ResponseHeader::split_frame(&buffer[LENGTH_BYTES..end], api, version).ok()?;
        self.link.answered(header.correlation_id)?;
        if let Some(PendingCall { token, .. }) = self.sent.pop_front() {
            let body = end - body.len()..end;
            let frame = ReceivedFrame { connection: self.connection, version, buffer, body };
            out.push_back(Completion { lane: self.lane, token, outcome: Ok(frame) });
            return Some(());
        }
        let response = ApiVersionsResponse::decode(body, version).ok();
        let keys = response.filter(|it| it.error_code == 0)?.api_keys;
        self.served =
            Some(keys.iter().map(|it| (it.api_key, it.min_version..=it.max_version)).collect());
        self.send(now, out);
        Some(())
    }

    pub(super) fn recycle(&mut self, frame: ReceivedFrame) {
        let is_small = frame.body.end < frame.buffer.len() / 4;
        self.small_responses = if is_small { self.small_responses + 1 } else { 0 };
        if self.small_responses > SMALL_RESPONSES_MAX {
            self.small_responses = 0;
        } else if self.held_bytes == 0 {
            self.buffer = frame.buffer;
        }
    }

    fn calls(&self) -> impl Iterator<Item = &PendingCall> {
        self.sent.iter().chain(self.unsent.iter().map(|(pending, _)| pending))
    }

    pub(super) fn pending(&self) -> usize {
        self.sent.len() + self.unsent.len()
    }

    /// When the connection is to be closed.
    pub(super) fn deadline(&self) -> Instant {
        let due = self.calls().map(|call| call.deadline).min();
        due.unwrap_or_else(|| self.last_used.after(IDLE_MAX))
    }

    pub(super) fn fail(self, failure: CallFailure, out: &mut VecDeque<Completion>) {
        let lane = self.lane;
        out.extend(self.calls().map(|it| Completion {
            lane,
            token: it.token,
            outcome: Err(failure),
        }));
    }
}
