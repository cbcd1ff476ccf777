//! A non-blocking socket that reassembles response frames.

use std::io::{self, IoSlice, Write as _};
use std::net::{SocketAddr, TcpStream};

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, read};
use smallvec::SmallVec;
use socket2::{Domain, Socket as Socket2, Type};

/// Minimum buffer space for one read. Frames up to this size are usually parsed in place.
pub(super) const READ_BYTES: usize = 256 << 10;
/// Maximum number of buffers in one vectored write.
const PARTS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) stream: TcpStream,
    /// The bytes received so far of an incomplete frame.
    partial: Vec<u8>,
    pub(super) is_open: bool,
    /// True after a short write. Epoll reports when the socket is writable again.
    pub(super) is_full: bool,
}

impl Socket {
    /// Starts a non-blocking connect. The socket becomes writable when it completes.
    pub(super) fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket2::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        match socket.connect(&address.into()) {
            Ok(()) => {}
            Err(error) if error.raw_os_error() == Some(Errno::INPROGRESS.raw_os_error()) => {}
            Err(error) => return Err(error),
        }
        let (partial, stream) = (Vec::new(), socket.into());
        Ok(Self { stream, partial, is_open: false, is_full: true })
    }

    /// Reads once and passes each complete frame, without its length prefix, to `take`. `shared` is
    /// a scratch buffer common to all sockets, and is empty on return.
    pub(super) fn read(
        &mut self,
        shared: &mut Vec<u8>,
        mut take: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        // Once a socket has received a large or incomplete frame, it uses its own buffer, not
        // `shared`.
        let is_own = self.partial.capacity() >= READ_BYTES || !self.partial.is_empty();
        let buffer = if is_own { &mut self.partial } else { &mut *shared };
        if buffer.capacity() - buffer.len() < READ_BYTES {
            // Grow with the bytes received, instead of trusting the announced length.
            buffer.reserve(READ_BYTES.max(buffer.len()));
        }
        match read(&self.stream, spare_capacity(buffer)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(Errno::AGAIN | Errno::INTR) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        let mut at = 0;
        while let Some((length, rest)) = buffer[at..].split_first_chunk::<4>()
            && let Some(frame) = rest.get(..u32::from_be_bytes(*length) as usize)
        {
            take(frame);
            at += 4 + frame.len();
        }
        if is_own {
            self.partial.drain(..at);
        } else {
            self.partial.extend_from_slice(&shared[at..]);
            shared.clear();
        }
        Ok(())
    }

    /// Makes one vectored write and returns the number of bytes written.
    pub(super) fn write<'a>(&mut self, parts: impl Iterator<Item = &'a [u8]>) -> io::Result<usize> {
        let parts: SmallVec<[IoSlice<'_>; PARTS_MAX]> =
            parts.take(PARTS_MAX).map(IoSlice::new).collect();
        if parts.is_empty() {
            self.is_full = false;
            return Ok(0);
        }
        let wanted: usize = parts.iter().map(|part| part.len()).sum();
        let written = match self.stream.write_vectored(&parts) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            other => other?,
        };
        self.is_full = written < wanted;
        Ok(written)
    }
}
