//! One connection's socket: direct, non-blocking calls.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use millstream_security::sasl::ServerExchange;
use rustix::io::{Errno, pread};
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, sendmsg, sockopt};
use smallvec::SmallVec;

use super::arrival::ReadClock;
use super::cached_pages::PIECE_BYTES;
use super::descriptors::{FileUse, ReopenableFile};
use super::file::RuntimeFile;
use super::pump::Handshake;
use super::slots::OutgoingSlot;
use super::tls_stream::{Decrypted, RECORD_BYTES, TlsStream};
use crate::connection::{Outbox, Piece};
use crate::io::FileHandle;

/// Limit on memory slices per vectored send.
pub(super) const SLICES_MAX: usize = 64;
/// Number of consecutive zero-copy sends that the kernel may copy anyway before zero-copy is
/// disabled for the connection. A single copy proves little: the kernel may also copy a short send
/// that it appends to an earlier packet.
pub(super) const ZERO_COPY_TRIES: u8 = 3;
/// TCP keepalive: idle time before the first probe, and interval between probes. It detects
/// vanished peers, and keeps firewall and NAT entries of idle connections alive.
const KEEPALIVE_ACCEPTED: (Duration, Duration) =
    (Duration::from_secs(120), Duration::from_secs(30));
const KEEPALIVE_OPENED: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));
const KEEPALIVE_PROBES: u32 = 4;
/// The most bytes that are encrypted or decrypted in one step.
const TLS_STEP_BYTES: usize = 256 << 10;
const TLS_PAGE_BYTES: usize = 4096;
/// While a core has more encrypted bytes that sockets have refused, it encrypts one record at a time.
const TLS_UNSENT_BYTES_MAX: usize = 16 << 20;

/// The result of a send or receive.
#[derive(Debug)]
pub(super) enum Moved {
    /// Bytes transferred from or to memory.
    Bytes(usize),
    /// Bytes sent from a file.
    FileBytes(usize),
    /// The call would block; wait for the socket to become ready.
    Blocked,
    /// The client is gone.
    Gone,
    /// The file is unreadable at this position, although the response has announced these bytes.
    Unreadable { file: FileHandle, position: u64, errno: i32 },
    /// This file range must be read from disk first.
    Cold { file: FileHandle, position: u64, len: u64 },
}

#[derive(Debug)]
pub(super) enum Transport {
    Plain,
    Handshaking(Box<Handshake>),
    /// A login thread has the handshake. `has_news` is set if the socket had an event meanwhile.
    Away {
        has_news: bool,
    },
    Tls(Box<TlsStream>),
}

#[derive(Debug)]
pub(super) struct Socket {
    descriptor: Arc<OwnedFd>,
    pub(super) transport: Transport,
    pub(super) clock: ReadClock,
    /// The state of a SASL mechanism between two tokens.
    pub(super) exchange: Option<Box<dyn ServerExchange>>,
    pub(super) plain_login: Option<Box<super::pump::PlainLogin>>,
    /// Set if a listener that is kept for nodes has accepted the socket.
    pub(super) is_for_nodes: bool,
    /// Set while the socket is queued for reading.
    pub(super) ready: bool,
    /// No further event will arrive, so read until end of stream.
    pub(super) ended: bool,
    /// Set once the connection is closed. The socket is kept only to read the bytes already
    /// received.
    pub(super) gone: bool,
    /// Sending is suspended, for example until the socket is writable or a file range is loaded.
    pub(super) blocked: bool,
    /// Number of further consecutive zero-copy sends that the kernel may copy anyway. Once this
    /// reaches 0, zero-copy stays disabled.
    pub(super) zero_copy_tries: u8,
    /// Above 0 while the connection counts as reading from disk, so that its file sends are paced.
    /// Each send that needs no disk read decrements it.
    pub(super) cold_sends: u8,
    /// Set for an accepted socket, which the core must subtract from the shared connection count
    /// (`Slots`) on close.
    pub(super) has_slot: bool,
    _outgoing: Option<OutgoingSlot>,
}

impl Socket {
    pub(super) fn accepted(descriptor: OwnedFd, transport: Transport) -> Self {
        Self::new(descriptor, transport, KEEPALIVE_ACCEPTED, None)
    }

    /// A connection to another node.
    pub(super) fn opened(descriptor: OwnedFd, transport: Transport, slot: OutgoingSlot) -> Self {
        Self::new(descriptor, transport, KEEPALIVE_OPENED, Some(slot))
    }

    fn new(
        descriptor: OwnedFd,
        transport: Transport,
        (idle, interval): (Duration, Duration),
        outgoing: Option<OutgoingSlot>,
    ) -> Self {
        // Ignore errors: a socket without keepalive still works.
        let _ = sockopt::set_tcp_keepidle(&descriptor, idle)
            .and_then(|()| sockopt::set_tcp_keepintvl(&descriptor, interval))
            .and_then(|()| sockopt::set_tcp_keepcnt(&descriptor, KEEPALIVE_PROBES))
            .and_then(|()| sockopt::set_socket_keepalive(&descriptor, true));
        let has_slot = outgoing.is_none();
        Self {
            descriptor: Arc::new(descriptor),
            clock: ReadClock::default(),
            ready: false,
            ended: false,
            gone: false,
            blocked: false,
            zero_copy_tries: if matches!(transport, Transport::Plain) {
                ZERO_COPY_TRIES
            } else {
                0
            },
            transport,
            exchange: None,
            plain_login: None,
            is_for_nodes: false,
            cold_sends: 0,
            has_slot,
            _outgoing: outgoing,
        }
    }

    pub(super) fn raw(&self) -> RawFd {
        self.descriptor.as_raw_fd()
    }

    pub(super) fn descriptor(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.descriptor)
    }

    #[inline]
    pub(super) fn is_handshaking(&self) -> bool {
        matches!(self.transport, Transport::Handshaking(_) | Transport::Away { .. })
    }

    pub(super) fn is_ending_in_tls(&self) -> bool {
        self.ended && matches!(self.transport, Transport::Tls(_))
    }

    /// Reads the available bytes into `space`. Also returns whether more may be waiting.
    #[inline]
    pub(super) fn receive(&mut self, space: &mut [u8], scratch: &mut TlsScratch) -> (Moved, bool) {
        if let Transport::Tls(stream) = &mut self.transport {
            return match stream.receive(
                self.descriptor.as_fd(),
                space,
                scratch.buffer(),
                &mut self.clock,
            ) {
                Some(Decrypted { bytes: 0, has_more }) => (Moved::Blocked, has_more),
                Some(Decrypted { bytes, has_more }) => (Moved::Bytes(bytes), has_more),
                None => (Moved::Gone, false),
            };
        }
        let wanted = space.len();
        match self.clock.receive(self.descriptor.as_fd(), space) {
            Ok(0) => (Moved::Gone, false),
            Ok(bytes) => (Moved::Bytes(bytes), bytes == wanted),
            Err(error) => (moved_by(error), false),
        }
    }

    /// Drops the unread bytes. Closing with them would reset the connection, and the client might
    /// miss the alert that names the cause.
    pub(super) fn discard_received(&self) {
        let _ = recv(self.descriptor.as_fd(), &mut [0; 16 << 10], RecvFlags::DONTWAIT);
    }

    /// Ends the TLS stream, if there is one, before the socket is closed.
    pub(super) fn finish(&mut self, scratch: &mut TlsScratch) {
        if let Transport::Tls(stream) = &mut self.transport {
            scratch.unsent_bytes -= stream.unsent_bytes;
            stream.close(self.descriptor.as_fd());
        }
    }

    /// Sends bytes from the front of the outbox.
    #[inline]
    pub(super) fn send(&mut self, outbox: &Outbox, scratch: &mut TlsScratch) -> Moved {
        let Transport::Tls(stream) = &mut self.transport else { return self.send_plain(outbox) };
        scratch.unsent_bytes -= stream.unsent_bytes;
        let moved = send_encrypted(self.descriptor.as_fd(), stream, outbox, scratch);
        scratch.unsent_bytes += stream.unsent_bytes;
        moved
    }

    fn send_plain(&self, outbox: &Outbox) -> Moved {
        let mut slices: SmallVec<IoSlice<'_>, 8> = SmallVec::new();
        let mut flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        for piece in outbox.pieces() {
            match piece {
                Piece::Bytes(bytes) if slices.len() < SLICES_MAX => {
                    slices.push(IoSlice::new(bytes));
                }
                Piece::Bytes(_) => break,
                Piece::File { file, position, len } if slices.is_empty() => {
                    return self.send_file(file, position, len);
                }
                Piece::File { .. } => {
                    // File data follows. `MSG_MORE` lets these bytes share a TCP segment with it.
                    flags |= SendFlags::MORE;
                    break;
                }
            }
        }
        let mut control = SendAncillaryBuffer::default();
        match sendmsg(self.descriptor.as_fd(), &slices, &mut control, flags) {
            Ok(bytes) => Moved::Bytes(bytes),
            Err(error) => moved_by(error.into()),
        }
    }

    fn send_file(&self, file: &FileHandle, position: u64, len: u64) -> Moved {
        let Some(borrowed) = ReopenableFile::try_borrow(file, FileUse::Read) else {
            return Moved::Cold { file: file.clone(), position, len };
        };
        let source = RuntimeFile::of(&borrowed);
        let piece = len.min(PIECE_BYTES - position % PIECE_BYTES);
        if !RuntimeFile::cached(&borrowed).have(source, position, piece) {
            return Moved::Cold { file: file.clone(), position, len };
        }
        let mut offset = position;
        let len = usize::try_from(piece).expect("bounded above");
        match rustix::fs::sendfile(self.descriptor.as_fd(), source, Some(&mut offset), len) {
            // Unexpected end of file: the file was truncated after the response was built.
            Ok(0) => Moved::Unreadable { file: file.clone(), position, errno: libc::EIO },
            Ok(bytes) => Moved::FileBytes(bytes),
            Err(error) if is_of_socket(error) => moved_by(error.into()),
            Err(error) => {
                Moved::Unreadable { file: file.clone(), position, errno: error.raw_os_error() }
            }
        }
    }
}

/// The state that the TLS connections of a core share.
#[derive(Debug, Default)]
pub(super) struct TlsScratch {
    /// Holds received bytes before their decryption, and a file's bytes before their encryption.
    buffer: Vec<u8>,
    /// Encrypted bytes that wait for room in their sockets.
    unsent_bytes: usize,
}

impl TlsScratch {
    /// The buffer begins in the middle of a page. AMD's Zen 3 copies 16 times slower if the target's
    /// page offset is a few bytes above the source's, and rustls's target has page offset 5.
    fn buffer(&mut self) -> &mut [u8] {
        self.buffer.resize(TLS_STEP_BYTES + TLS_PAGE_BYTES * 2, 0);
        let start = self.buffer.as_ptr().align_offset(TLS_PAGE_BYTES) + TLS_PAGE_BYTES / 2;
        &mut self.buffer[start..][..TLS_STEP_BYTES]
    }
}

/// Encrypts and sends the front of the outbox. Its bytes count as sent only once the socket has
/// taken all of their records, so that the shard sees a client that does not read.
#[inline(never)]
fn send_encrypted(
    socket: BorrowedFd<'_>,
    stream: &mut TlsStream,
    outbox: &Outbox,
    scratch: &mut TlsScratch,
) -> Moved {
    let mut room =
        if scratch.unsent_bytes < TLS_UNSENT_BYTES_MAX { TLS_STEP_BYTES } else { RECORD_BYTES };
    let front = outbox.pieces().next();
    let encrypted = match front {
        _ if stream.unsent_bytes > 0 => Ok(()),
        Some(Piece::File { file, position, len }) => {
            let Some(borrowed) = ReopenableFile::try_borrow(file, FileUse::Read) else {
                return Moved::Cold { file: file.clone(), position, len };
            };
            let source = RuntimeFile::of(&borrowed);
            let piece = len.min(PIECE_BYTES - position % PIECE_BYTES).min(room as u64);
            if !RuntimeFile::cached(&borrowed).have(source, position, piece) {
                return Moved::Cold { file: file.clone(), position, len };
            }
            let plain = &mut scratch.buffer()[..piece as usize];
            match pread(source, &mut *plain, position) {
                Ok(bytes @ 1..) => stream.encrypt(&[IoSlice::new(&plain[..bytes])]),
                failed => {
                    let errno = failed.err().map_or(libc::EIO, Errno::raw_os_error);
                    return Moved::Unreadable { file: file.clone(), position, errno };
                }
            }
        }
        _ => {
            let slices = outbox.pieces().map_while(|piece| match piece {
                Piece::Bytes(bytes) if room > 0 => {
                    let taken = bytes.len().min(room);
                    room -= taken;
                    Some(IoSlice::new(&bytes[..taken]))
                }
                _ => None,
            });
            stream.encrypt(&slices.collect::<SmallVec<IoSlice<'_>, 8>>())
        }
    };
    match encrypted.and_then(|()| stream.send(socket)) {
        // rustls takes no bytes once it has closed the stream.
        Ok(0) => Moved::Gone,
        Ok(bytes) if matches!(front, Some(Piece::File { .. })) => Moved::FileBytes(bytes),
        Ok(bytes) => Moved::Bytes(bytes),
        Err(error) => moved_by(error),
    }
}

/// Whether a `sendfile` error comes from the socket rather than from the file.
fn is_of_socket(error: Errno) -> bool {
    matches!(
        error,
        Errno::AGAIN
            | Errno::INTR
            | Errno::PIPE
            | Errno::CONNRESET
            | Errno::CONNABORTED
            | Errno::NOTCONN
            | Errno::TIMEDOUT
            | Errno::HOSTUNREACH
            | Errno::HOSTDOWN
            | Errno::NETUNREACH
            | Errno::NETDOWN
            | Errno::NETRESET
    )
}

fn moved_by(error: io::Error) -> Moved {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Moved::Blocked,
        _ => Moved::Gone,
    }
}
