//! A connection to another node: a handshake, followed by calls in order.

use core::time::Duration;
use std::collections::VecDeque;

use super::dialing::Dialing;
use super::handshake::{Handshake, HandshakeStep, MIRROR_CLIENT, PeerCheck};
use super::{Completion, Lane, Peer, ReceivedFrame, ServedVersions};
use crate::connection::{LENGTH_BYTES, Outbox};
use crate::protocol::{
    ApiKey, Call, CallFailure, Link, LinkRequest, Message as _, RequestHeader, ResponseHeader,
    Writer,
};
use crate::types::{ConnectionId, Instant};

pub(crate) const CLIENT_ID: &str = "millstream-node";
/// An idle connection is closed after this time. It is below the default of
/// `connections.max.idle.ms`, so that this side closes before the peer does.
const IDLE_MAX: Duration = Duration::from_secs(300);
const BUFFER_BYTES_MIN: usize = 4 << 10;
/// The receive buffer is freed once more than this many responses in a row have used less than a
/// quarter of it.
const SMALL_RESPONSES_MAX: u32 = 64;
/// Maximum size of a response frame. The limit also detects a TLS or HTTP server, whose first bytes
/// decode as a larger length.
const FRAME_BYTES_MAX: usize = 320 << 20;
/// The limits for a mirror's source: on records, whose first batch may have any size that Kafka's
/// default `socket.request.max.bytes` admits, and on a response of the handshake.
const SOURCE_FRAME_BYTES_MAX: usize = 104 << 20;
const SOURCE_GREETING_BYTES_MAX: usize = 1 << 20;
/// One turn reads at most this much from a source, so that clients do not wait for megabytes.
const SOURCE_READ_BYTES: usize = 256 << 10;

#[derive(Debug)]
struct PendingCall {
    api: ApiKey,
    version: i16,
    token: u64,
    deadline: Instant,
}

#[derive(Debug)]
enum ChannelStage {
    /// Waiting for a name lookup, or for the driver to connect.
    Connecting,
    Greeting(Handshake),
    Ready(ServedVersions, PeerCheck),
}

/// The outcome of a handshake, or a protocol error.
#[derive(Debug)]
pub(super) enum ChannelNews {
    Ready(PeerCheck),
    WrongNode,
    OtherListener(String),
    /// The peer does not speak the protocol.
    Broken,
}

#[derive(Debug)]
pub(super) struct Channel {
    connection: ConnectionId,
    pub(super) lane: Lane,
    pub(super) peer: Peer,
    pub(super) dialing: Dialing,
    /// If set, the connection is closed as soon as it has no pending call.
    pub(super) is_retired: bool,
    /// Set for a standby connection, which takes no calls until it replaces the active connection
    /// of the same [`Lane`].
    pub(super) is_spare: bool,
    /// When a standby connection to replace this one was last opened. Set while that standby may
    /// exist.
    pub(super) spare_tried_at: Option<Instant>,
    /// From this time on, the connection takes no call while it is idle.
    pub(super) renew_at: Option<Instant>,
    link: Link,
    stage: ChannelStage,
    /// Calls that wait for the handshake.
    unsent: VecDeque<(PendingCall, Call)>,
    sent: VecDeque<PendingCall>,
    pub(super) outbox: Outbox,
    /// The receive buffer. It grows as bytes arrive, never to a length announced by the peer.
    buffer: Vec<u8>,
    held_bytes: usize,
    small_responses: u32,
    last_used: Instant,
}

impl Channel {
    pub(super) fn new(now: Instant, lane: Lane, peer: Peer) -> Self {
        Self {
            connection: ConnectionId::new(0),
            lane,
            dialing: Dialing::new(now, peer.address.clone()),
            peer,
            is_retired: false,
            is_spare: false,
            spare_tried_at: None,
            renew_at: None,
            link: Link::new(-1),
            stage: ChannelStage::Connecting,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            outbox: Outbox::default(),
            buffer: Vec::new(),
            held_bytes: 0,
            small_responses: 0,
            last_used: now,
        }
    }

    /// Resets the channel for a new connection attempt. No call may have been sent yet; all queued
    /// calls carry over to the new attempt.
    pub(super) fn reset(&mut self, connection: ConnectionId) {
        assert!(self.sent.is_empty(), "a call is sent at most once");
        (self.connection, self.stage) = (connection, ChannelStage::Connecting);
        self.renew_at = None;
        (self.link, self.outbox, self.held_bytes) = (Link::new(-1), Outbox::default(), 0);
    }

    /// The result of the identity check; `None` until the handshake has finished.
    pub(super) fn check(&self) -> Option<PeerCheck> {
        match self.stage {
            ChannelStage::Ready(_, check) => Some(check),
            _ => None,
        }
    }

    pub(super) fn served(&self) -> Option<&ServedVersions> {
        match &self.stage {
            ChannelStage::Ready(served, _) => Some(served),
            _ => None,
        }
    }

    pub(super) fn connected(&mut self, now: Instant) {
        self.link.opened();
        let (handshake, call) = Handshake::begin(self.lane, &self.peer);
        self.stage = ChannelStage::Greeting(handshake);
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
        while let ChannelStage::Ready(served, _) = &self.stage
            && let Some((pending, call)) = self.unsent.pop_front()
        {
            if let Some(body) = served.of(pending.api).and_then(|versions| call.newest_of(versions))
            {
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
            client_id: Some(if self.peer.source.is_some() { MIRROR_CLIENT } else { CLIENT_ID }),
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
        if self.peer.source.is_some() {
            return self.space_for_source();
        }
        if self.held_bytes == self.buffer.len() {
            self.buffer.resize(BUFFER_BYTES_MIN.max(2 * self.held_bytes), 0);
        }
        &mut self.buffer[self.held_bytes..]
    }

    /// The buffer ends with its frame, since it is kept until the records are appended.
    #[inline(never)]
    fn space_for_source(&mut self) -> &mut [u8] {
        let held = self.held_bytes;
        if held == self.buffer.len() {
            let length = self.buffer.first_chunk().map_or(0, |it| u32::from_be_bytes(*it) as usize);
            let frame_end = (LENGTH_BYTES + length).max(held + BUFFER_BYTES_MIN);
            let len = frame_end.min(held + SOURCE_READ_BYTES);
            if len > self.buffer.capacity() {
                self.buffer.reserve_exact(frame_end.min(len.max(4 * held)) - held);
            }
            self.buffer.resize(len, 0);
        }
        let end = self.buffer.len().min(held + SOURCE_READ_BYTES);
        &mut self.buffer[held..end]
    }

    pub(super) fn offer_buffer(&mut self, buffer: Vec<u8>) {
        if self.held_bytes == 0 {
            self.buffer = buffer;
        }
    }

    fn frame_bytes_max(&self) -> usize {
        match (&self.peer.source, &self.stage) {
            (None, _) => FRAME_BYTES_MAX,
            (Some(_), ChannelStage::Ready(..)) if self.sent.is_empty() => 0,
            (Some(_), ChannelStage::Ready(..)) => SOURCE_FRAME_BYTES_MAX,
            (Some(_), _) => SOURCE_GREETING_BYTES_MAX,
        }
    }

    /// Processes `bytes` bytes that were read into [`Self::space`].
    pub(super) fn received(
        &mut self,
        now: Instant,
        bytes: usize,
        out: &mut VecDeque<Completion>,
    ) -> Option<ChannelNews> {
        self.held_bytes += bytes;
        self.last_used = now;
        let mut news = None;
        while let Some(length) = self.buffer[..self.held_bytes].first_chunk() {
            let length = usize::try_from(i32::from_be_bytes(*length)).ok();
            let Some(length) = length.filter(|it| *it <= self.frame_bytes_max()) else {
                return Some(ChannelNews::Broken);
            };
            let end = LENGTH_BYTES + length;
            if end > self.held_bytes {
                break;
            }
            let rest = self.buffer[end..self.held_bytes].to_vec();
            self.held_bytes = rest.len();
            let buffer = std::mem::replace(&mut self.buffer, rest);
            let taken = match self.stage {
                ChannelStage::Ready(..) => self.take_response(buffer, end, out),
                _ => self.take_greeting(now, &buffer[LENGTH_BYTES..end], &mut news, out),
            };
            if taken.is_none() {
                return Some(ChannelNews::Broken);
            }
        }
        news
    }

    fn take_response(
        &mut self,
        buffer: Vec<u8>,
        end: usize,
        out: &mut VecDeque<Completion>,
    ) -> Option<()> {
        let &PendingCall { api, version, token, .. } = self.sent.front()?;
        let (header, body) =
            ResponseHeader::split_frame(&buffer[LENGTH_BYTES..end], api, version).ok()?;
        self.link.answered(header.correlation_id)?;
        self.sent.pop_front();
        let body = end - body.len()..end;
        let frame = ReceivedFrame { connection: self.connection, version, buffer, body };
        out.push_back(Completion { lane: self.lane, token, outcome: Ok(frame) });
        Some(())
    }

    fn take_greeting(
        &mut self,
        now: Instant,
        frame: &[u8],
        news: &mut Option<ChannelNews>,
        out: &mut VecDeque<Completion>,
    ) -> Option<()> {
        let ChannelStage::Greeting(handshake) = &mut self.stage else { return None };
        let (api, version) = handshake.asked;
        let (header, body) = ResponseHeader::split_frame(frame, api, version).ok()?;
        self.link.answered(header.correlation_id)?;
        (self.stage, *news) = match handshake.answered(body)? {
            HandshakeStep::Ask(call) => {
                self.write(now, call.api(), call.newest());
                return Some(());
            }
            HandshakeStep::Done(served, check) => {
                (ChannelStage::Ready(served, check), Some(ChannelNews::Ready(check)))
            }
            HandshakeStep::WrongNode => (ChannelStage::Connecting, Some(ChannelNews::WrongNode)),
            HandshakeStep::OtherListener(name) => {
                (ChannelStage::Connecting, Some(ChannelNews::OtherListener(name)))
            }
        };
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

    pub(super) fn is_idle_for(&self, now: Instant, time: Duration) -> bool {
        self.pending() == 0 && now.since(self.last_used) >= time
    }

    /// When a call times out, or a connection without calls is to be closed.
    pub(super) fn deadline(&self) -> Instant {
        let due = self.calls().map(|call| call.deadline).min();
        due.unwrap_or_else(|| match self.stage {
            ChannelStage::Ready(..) => self.last_used.after(IDLE_MAX),
            _ => self.dialing.gives_up_at,
        })
    }

    /// Fails the unsent calls whose deadline satisfies `is_meant`.
    pub(super) fn drop_unsent(
        &mut self,
        is_meant: impl Fn(Instant) -> bool,
        failure: CallFailure,
        out: &mut VecDeque<Completion>,
    ) {
        let lane = self.lane;
        self.unsent.retain(|&(PendingCall { token, deadline, .. }, _)| {
            let failed = || Completion { lane, token, outcome: Err(failure) };
            out.extend(is_meant(deadline).then(failed));
            !is_meant(deadline)
        });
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
