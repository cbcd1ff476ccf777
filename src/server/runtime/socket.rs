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

/// Pieces of memory sent by one call.
pub(super) const SLICES_MAX: usize = 64;
/// One report of a copy proves little: a short send that joins an earlier packet may get one too.
pub(super) const ZERO_COPY_TRIES: u8 = 3;
/// TCP keepalive: the silence before the first probe, and the time between probes. It finds a peer that
/// has vanished, and keeps the entries of firewalls and NAT for an idle connection.
const KEEPALIVE_ACCEPTED: (Duration, Duration) =
    (Duration::from_secs(120), Duration::from_secs(30));
const KEEPALIVE_OPENED: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));
const KEEPALIVE_PROBES: u32 = 4;

/// What a call brought.
#[derive(Debug)]
pub(super) enum Moved {
    /// So many bytes, from or to memory.
    Bytes(usize),
    /// So many bytes of a file, which never came to memory of this process.
    FileBytes(usize),
    /// Nothing now: the socket reports when there will be.
    Blocked,
    /// The client is gone.
    Gone,
    /// The file cannot be read at this position, though the client was promised it.
    Unreadable { file: FileHandle, position: u64, errno: i32 },
    /// The part of the file has to be read from the disk first.
    Cold { file: FileHandle, position: u64, len: u64 },
}

#[derive(Debug)]
pub(super) struct Socket {
    descriptor: Arc<OwnedFd>,
    /// It is among those to be read from.
    pub(super) ready: bool,
    /// Nothing more will be reported: it is read from until its end shows.
    pub(super) ended: bool,
    /// The connection is over: it is kept only while what the client sent can be read.
    pub(super) gone: bool,
    /// It is watched until it can be written to, or a file is being read for it.
    pub(super) blocked: bool,
    /// How many more sends without a copy the kernel may copy in a row. At 0, none is tried again.
    pub(super) zero_copy_tries: u8,
    /// While above 0, sends from files are paced. Each that reads nothing from the device takes one off.
    pub(super) cold_sends: u8,
    /// It was accepted, and the core gives its slot back.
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
        // A socket without keepalive still works.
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

    /// Reads what is there.
    pub(super) fn receive(&self, space: &mut [u8]) -> Moved {
        match recv(self.descriptor.as_fd(), space, RecvFlags::DONTWAIT) {
            Ok((0, _)) => Moved::Gone,
            Ok((bytes, _)) => Moved::Bytes(bytes),
            Err(error) => moved_by(error.into()),
        }
    }

    /// Sends the front of what waits.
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
                    // The header must not travel in a segment of its own.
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
            // It has become shorter.
            Ok(0) => Moved::Unreadable { file: file.clone(), position, errno: libc::EIO },
            Ok(bytes) => Moved::FileBytes(bytes),
            Err(error) if is_of_socket(error) => moved_by(error.into()),
            Err(error) => {
                Moved::Unreadable { file: file.clone(), position, errno: error.raw_os_error() }
            }
        }
    }
}

/// Whether it is the socket that does not take more; else the file does not give it.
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
