//! One connection's socket: direct, non-blocking calls.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, sendmsg, sockopt};
use smallvec::SmallVec;

use super::cached_pages::PIECE_BYTES;
use super::file::RuntimeFile;
use super::slots::OutgoingSlot;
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

/// The result of a send or receive.
#[derive(Debug)]
pub(super) enum Moved {
    /// Bytes transferred from or to memory.
    Bytes(usize),
    /// Bytes sent from a file by `sendfile`.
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
pub(super) struct Socket {
    descriptor: Arc<OwnedFd>,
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
    pub(super) fn accepted(descriptor: OwnedFd) -> Self {
        Self::new(descriptor, KEEPALIVE_ACCEPTED, None)
    }

    /// A connection to another node.
    pub(super) fn opened(descriptor: OwnedFd, slot: OutgoingSlot) -> Self {
        Self::new(descriptor, KEEPALIVE_OPENED, Some(slot))
    }

    fn new(
        descriptor: OwnedFd,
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
            ready: false,
            ended: false,
            gone: false,
            blocked: false,
            zero_copy_tries: ZERO_COPY_TRIES,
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

    /// Reads the available bytes into `space`.
    pub(super) fn receive(&self, space: &mut [u8]) -> Moved {
        match recv(self.descriptor.as_fd(), space, RecvFlags::DONTWAIT) {
            Ok((0, _)) => Moved::Gone,
            Ok((bytes, _)) => Moved::Bytes(bytes),
            Err(error) => moved_by(error.into()),
        }
    }

    /// Sends bytes from the front of the outbox with one system call.
    pub(super) fn send(&self, outbox: &Outbox) -> Moved {
        let mut slices: SmallVec<[IoSlice<'_>; 8]> = SmallVec::new();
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
        let source = RuntimeFile::of(file);
        let piece = len.min(PIECE_BYTES - position % PIECE_BYTES);
        if !RuntimeFile::cached(file).have(source, position, piece) {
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
