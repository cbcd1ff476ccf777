//! Splits a byte stream into frames, each a four-byte length followed by the body.
//!
//! Most bytes are read into a buffer that all connections of a shard share, and frames are handled
//! in place. A connection keeps only its incomplete frame, in a buffer that grows with the received
//! bytes, never by the announced length.

use core::ops::Range;

use crate::types::ClientFault;

/// Size of a frame's length prefix.
pub const LENGTH_BYTES: usize = 4;
/// If fewer than this many bytes of a frame are missing, they are read into the shared buffer,
/// together with any frames that follow.
const SMALL_REST_BYTES: usize = 16 << 10;
/// Minimum and maximum size of one read of a large frame. Between these bounds, each read is as
/// large as the part of the frame received so far.
const READ_BYTES_MIN: usize = 64 << 10;
const READ_BYTES_MAX: usize = 1 << 20;
/// Largest buffer that a connection keeps for its next frames.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// A length prefix above this value may really be the first four bytes of another protocol. Of the
/// protocols detected, PROXY protocol version 2 starts with the lowest value.
const FOREIGN_LENGTH_MIN: usize = u32::from_be_bytes(*b"\r\n\r\n") as usize - 1;

/// A framing error, which closes the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameError {
    /// The length is zero or negative.
    Length(i32),
    /// The bytes belong to another protocol.
    Foreign(ClientFault),
    /// The frame is longer than `socket.request.max.bytes`.
    TooLong { bytes: usize },
}

/// Location of the bytes after a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Received {
    /// In the shared buffer, up to this length.
    Shared(usize),
    /// In the connection's own buffer; see [`Inbox::take`].
    Own,
}

/// The receiving side of a connection.
#[derive(Debug, Default)]
pub struct Inbox {
    /// The connection's own buffer. The first `held` bytes are not handled yet.
    storage: Vec<u8>,
    held: usize,
    /// Set if the current read goes into the shared buffer, which then starts with a copy of the
    /// `held` bytes.
    reads_shared: bool,
}

impl Inbox {
    pub fn capacity_bytes(&self) -> usize {
        self.storage.capacity()
    }

    /// Bytes received but not handled yet.
    pub fn held_bytes(&self) -> usize {
        self.held
    }

    pub fn held(&self) -> &[u8] {
        &self.storage[..self.held]
    }

    /// Bytes missing from the current frame, or from its length prefix if that is incomplete.
    pub fn missing_bytes(&self) -> usize {
        match announced(&self.storage[..self.held]) {
            Some(length) => (LENGTH_BYTES + length.max(0) as usize).saturating_sub(self.held),
            None => LENGTH_BYTES - self.held,
        }
    }

    /// Returns the buffer for the next read.
    pub fn space<'a>(&'a mut self, shared: &'a mut [u8]) -> &'a mut [u8] {
        let missing = self.missing_bytes();
        self.reads_shared = missing < SMALL_REST_BYTES && self.held <= shared.len() / 2;
        if self.reads_shared {
            shared[..self.held].copy_from_slice(&self.storage[..self.held]);
            return &mut shared[self.held..];
        }
        // Grow in proportion to the bytes received, so that reallocations are few. Allocating the
        // announced length up front would let a client claim memory without sending data.
        let more = missing.min(self.held.clamp(READ_BYTES_MIN, READ_BYTES_MAX));
        if self.storage.len() < self.held + more {
            self.grow(self.held + more, self.held + missing);
        }
        &mut self.storage[self.held..self.held + more]
    }

    /// Lengthens the buffer to `len`, for a frame of `frame_bytes`.
    ///
    /// For a large frame, the capacity is `frame_bytes` divided by a power of two, so the last
    /// doubling fits the frame exactly. All buffers together then take twice the frame's size,
    /// instead of up to three times. That sum matters because the allocator keeps freed buffers for
    /// a while.
    fn grow(&mut self, len: usize, frame_bytes: usize) {
        if frame_bytes > KEPT_BYTES_MAX && len > self.storage.capacity() {
            let mut capacity = frame_bytes;
            while capacity / 2 >= len {
                capacity /= 2;
            }
            self.storage.reserve_exact(capacity - self.storage.len());
        }
        self.storage.resize(len, 0);
    }

    /// Shortcut for [`Inbox::space`] on an empty inbox: the read uses the whole shared buffer.
    #[inline]
    pub fn read_shared(&mut self) {
        self.reads_shared = true;
    }

    /// Records that `bytes` were read into the buffer from [`Inbox::space`].
    pub fn received(&mut self, bytes: usize) -> Received {
        if self.reads_shared {
            let filled = self.held + bytes;
            self.held = 0;
            return Received::Shared(filled);
        }
        self.held += bytes;
        Received::Own
    }

    /// Saves unhandled bytes from the shared buffer.
    ///
    /// # Panics
    /// Panics if the inbox is not empty.
    pub fn keep(&mut self, bytes: &[u8]) {
        assert_eq!(self.held, 0);
        if self.storage.len() < bytes.len() {
            self.storage.resize(bytes.len(), 0);
        }
        self.storage[..bytes.len()].copy_from_slice(bytes);
        self.held = bytes.len();
    }

    /// Takes the buffer and the number of held bytes, so that the caller can handle them while it
    /// mutates the connection.
    pub fn take(&mut self) -> (Vec<u8>, usize) {
        (std::mem::take(&mut self.storage), std::mem::take(&mut self.held))
    }

    /// Restores the buffer from [`Inbox::take`] and drops the first `handled` of its `held` bytes.
    pub fn put_back(&mut self, mut storage: Vec<u8>, held: usize, handled: usize) {
        storage.copy_within(handled..held, 0);
        self.storage = storage;
        self.held = held - handled;
        // Shrink a large buffer now. Otherwise only idle connections free theirs, and a client that
        // keeps sending small requests would hold on to it forever.
        if handled > 0 && self.storage.capacity() > KEPT_BYTES_MAX {
            self.storage.truncate(self.held);
            self.storage.shrink_to_fit();
        }
    }

    /// Frees the buffer of an idle connection.
    pub fn rest(&mut self) {
        if self.held == 0 {
            self.storage = Vec::new();
        }
    }
}

fn announced(bytes: &[u8]) -> Option<i32> {
    Some(i32::from_be_bytes(*bytes.first_chunk::<LENGTH_BYTES>()?))
}

/// Detects a client that speaks TLS, HTTP or the PROXY protocol. Returns `None` if the length is
/// within the limit and the API key is 0 (Produce): the length prefix of a very long Produce
/// request can look like the start of such a protocol.
fn foreign(bytes: &[u8], is_too_long: bool) -> Option<ClientFault> {
    if !is_too_long && bytes.get(LENGTH_BYTES..LENGTH_BYTES + 2).is_none_or(|api| api == [0, 0]) {
        return None;
    }
    match bytes.first_chunk::<LENGTH_BYTES>()? {
        // A handshake record of SSL 3.0 to TLS 1.3.
        [0x16, 3, 0..=4, _] => Some(ClientFault::Tls),
        b"\r\n\r\n" | b"PROX" => Some(ClientFault::ProxyProtocol),
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"DELE" | b"CONN" | b"OPTI" | b"TRAC" | b"PATC"
        | b"PRI " => Some(ClientFault::Http),
        _ => None,
    }
}

/// Returns the range of the next frame's body in `bytes`, or `None` if the frame is incomplete.
///
/// # Errors
/// Fails if the length is invalid or the bytes belong to another protocol.
pub fn next_frame(bytes: &[u8], bytes_max: usize) -> Result<Option<Range<usize>>, FrameError> {
    let Some(length) = announced(bytes) else { return Ok(None) };
    let frame = usize::try_from(length).ok().filter(|length| *length > 0);
    let frame = frame.ok_or(FrameError::Length(length))?;
    if frame > bytes_max.min(FOREIGN_LENGTH_MIN)
        && let Some(fault) = foreign(bytes, frame > bytes_max)
    {
        return Err(FrameError::Foreign(fault));
    }
    if frame > bytes_max {
        return Err(FrameError::TooLong { bytes: frame });
    }
    let end = LENGTH_BYTES + frame;
    Ok((end <= bytes.len()).then_some(LENGTH_BYTES..end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prng::Prng;

    const BYTES_MAX: usize = 1 << 20;

    fn frame(body: &[u8]) -> Vec<u8> {
        let mut frame = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
        frame.extend_from_slice(body);
        frame
    }

    /// Reads `stream` in pieces of the sizes that `next` gives, and collects the frames.
    fn read(stream: &[u8], mut next: impl FnMut() -> usize) -> Vec<Vec<u8>> {
        let (mut inbox, mut shared) = (Inbox::default(), vec![0; 4096]);
        let (mut frames, mut at) = (Vec::new(), 0);
        while at < stream.len() {
            let space = inbox.space(&mut shared);
            let bytes = next().clamp(1, space.len()).min(stream.len() - at);
            space[..bytes].copy_from_slice(&stream[at..at + bytes]);
            at += bytes;
            let mut collect = |bytes: &[u8]| {
                let mut handled = 0;
                while let Some(body) = next_frame(&bytes[handled..], BYTES_MAX).unwrap() {
                    frames.push(bytes[handled..][body.clone()].to_vec());
                    handled += body.end;
                }
                handled
            };
            match inbox.received(bytes) {
                Received::Shared(filled) => {
                    let handled = collect(&shared[..filled]);
                    inbox.keep(&shared[handled..filled]);
                }
                Received::Own => {
                    let (storage, held) = inbox.take();
                    let handled = collect(&storage[..held]);
                    inbox.put_back(storage, held, handled);
                }
            }
        }
        frames
    }

    #[test]
    fn frames_come_out_however_the_stream_is_cut() {
        for seed in 0..200 {
            let mut prng = Prng::new(seed);
            let bodies: Vec<Vec<u8>> = (0..20)
                .map(|index| {
                    let most = if prng.percent(20) { 100_000 } else { 300 };
                    vec![index; 1 + prng.below(most) as usize]
                })
                .collect();
            let stream: Vec<u8> = bodies.iter().flat_map(|body| frame(body)).collect();
            let most = 1 + prng.below(5000);
            assert_eq!(read(&stream, || 1 + prng.below(most) as usize), bodies, "seed {seed}");
        }
    }

    #[test]
    fn an_announced_length_allocates_nothing() {
        let mut inbox = Inbox::default();
        let mut shared = vec![0; 4096];
        inbox.space(&mut shared)[..4].copy_from_slice(&100_000_000u32.to_be_bytes());
        assert_eq!(inbox.received(4), Received::Shared(4));
        inbox.keep(&shared[..4]);
        assert!(inbox.space(&mut shared).len() <= READ_BYTES_MIN);
        assert!(inbox.capacity_bytes() <= 2 * READ_BYTES_MIN);
    }

    #[test]
    fn the_memory_of_a_large_frame_goes_with_it() {
        let mut inbox = Inbox::default();
        let stream = [frame(&vec![1; 8 << 20]), frame(b"next")[..6].to_vec()].concat();
        inbox.keep(&stream);
        let (storage, held) = inbox.take();
        inbox.put_back(storage, held, (8 << 20) + LENGTH_BYTES);
        assert_eq!((inbox.held_bytes(), inbox.missing_bytes()), (6, 2));
        assert!(inbox.capacity_bytes() <= KEPT_BYTES_MAX);
    }

    #[test]
    fn senseless_lengths_are_refused() {
        let next = |length: i32| next_frame(&length.to_be_bytes(), 100);
        assert_eq!(next(-1), Err(FrameError::Length(-1)));
        assert_eq!(next(0), Err(FrameError::Length(0)));
        assert_eq!(next(101), Err(FrameError::TooLong { bytes: 101 }));
        assert_eq!(next(100), Ok(None));
        assert_eq!(next_frame(&[0, 0], 100), Ok(None));
    }

    #[test]
    fn other_protocols_are_recognised_whatever_the_limit_is() {
        let of = |bytes: &[u8], bytes_max| next_frame(bytes, bytes_max);
        for (bytes, fault) in [
            (&b"\x16\x03\x01\x02\x00\x01"[..], ClientFault::Tls),
            (b"GET / HTTP/1.1", ClientFault::Http),
            (b"PRI * HTTP/2.0", ClientFault::Http),
            (b"PROXY TCP4 10.0.0.1", ClientFault::ProxyProtocol),
            (b"\r\n\r\n\0\r\nQUIT\n", ClientFault::ProxyProtocol),
        ] {
            for bytes_max in [BYTES_MAX, i32::MAX as usize] {
                assert_eq!(of(bytes, bytes_max), Err(FrameError::Foreign(fault)), "{bytes:?}");
            }
            // A Produce request may start with the same four bytes, as its length.
            let produce = [&bytes[..4], &[0, 0, 0, 3]].concat();
            assert_eq!(of(&produce, i32::MAX as usize), Ok(None), "{bytes:?}");
            assert_eq!(of(&bytes[..4], i32::MAX as usize), Ok(None), "{bytes:?}");
        }
    }

    #[test]
    fn the_buffers_of_a_large_frame_add_up_to_twice_its_length_whatever_arrives_first() {
        const FRAME_BYTES: usize = 20 << 20;
        for first_bytes in [10, 70_000, 90_000, 120_000] {
            let (mut inbox, mut first) = (Inbox::default(), vec![0; first_bytes]);
            first[..LENGTH_BYTES].copy_from_slice(&(FRAME_BYTES as u32).to_be_bytes());
            inbox.keep(&first);
            let mut capacities = std::collections::BTreeSet::new();
            while inbox.missing_bytes() > 0 {
                let bytes = inbox.space(&mut []).len();
                inbox.received(bytes);
                assert!(inbox.capacity_bytes() <= 2 * inbox.held_bytes());
                capacities.insert(inbox.capacity_bytes());
            }
            let bytes: usize = capacities.iter().sum();
            assert!(bytes <= 2 * (FRAME_BYTES + LENGTH_BYTES), "{capacities:?}");
        }
    }
}
