//! A non-blocking socket that reassembles response frames, with or without TLS.

use std::io::{self, IoSlice, Write as _};
use std::net::{SocketAddr, TcpStream};

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, read};
use smallvec::SmallVec;
use socket2::{Domain, Socket as Socket2, Type};

use super::securing::SocketPhase;
use crate::client::TlsSession;

/// Minimum buffer space for one read. Frames up to this size are usually parsed in place.
const READ_BYTES: usize = 256 << 10;
/// Maximum number of buffers in one vectored write.
const PARTS_MAX: usize = 64;

/// Scratch buffers common to all sockets of a thread. They are empty between reads.
#[derive(Debug, Default)]
pub(super) struct ReadBuffers {
    plain: Vec<u8>,
    encrypted: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) stream: TcpStream,
    /// The bytes received so far of an incomplete frame.
    partial: Vec<u8>,
    /// The broker's `host:port`.
    pub(super) address: String,
    pub(super) tls: Option<TlsSession>,
    pub(super) phase: SocketPhase,
    /// True after a short write. Epoll reports when the socket is writable again.
    pub(super) is_full: bool,
}

impl Socket {
    /// Starts a non-blocking connect. The socket becomes writable when it completes.
    pub(super) fn connect(address: SocketAddr, advertised: &str) -> io::Result<Self> {
        let socket = Socket2::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        match socket.connect(&address.into()) {
            Ok(()) => {}
            Err(error) if error.raw_os_error() == Some(Errno::INPROGRESS.raw_os_error()) => {}
            Err(error) => return Err(error),
        }
        let (partial, stream) = (Vec::new(), socket.into());
        let (address, phase) = (advertised.to_owned(), SocketPhase::Connecting);
        Ok(Self { stream, partial, address, tls: None, phase, is_full: true })
    }

    /// Reads once and passes each complete frame, without its length prefix, to `take`.
    pub(super) fn read(
        &mut self,
        ReadBuffers { plain: shared, encrypted }: &mut ReadBuffers,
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
        let target = if self.tls.is_some() { &mut *encrypted } else { &mut *buffer };
        target.reserve(READ_BYTES);
        match read(&self.stream, spare_capacity(target)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(Errno::AGAIN | Errno::INTR) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        if let Some(tls) = &mut self.tls {
            let decrypted = tls.decrypt(encrypted, buffer);
            encrypted.clear();
            decrypted.inspect_err(|_| buffer.clear())?;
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

    /// Makes one vectored write and returns the number of bytes written. With TLS, bytes count as
    /// written once they are encrypted.
    pub(super) fn write<'a>(&mut self, parts: impl Iterator<Item = &'a [u8]>) -> io::Result<usize> {
        let parts: SmallVec<IoSlice<'_>, PARTS_MAX> =
            parts.take(PARTS_MAX).map(IoSlice::new).collect();
        if let Some(tls) = &mut self.tls {
            let is_flushed = flush(tls, &self.stream)?;
            let taken = if is_flushed && !parts.is_empty() { tls.encrypt(&parts)? } else { 0 };
            self.is_full = !(is_flushed && flush(tls, &self.stream)?);
            return Ok(taken);
        }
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

    /// Writes the pending request of a login. No other request may be partly written.
    pub(super) fn write_login(&mut self) -> io::Result<()> {
        let SocketPhase::LoggingIn { unsent, .. } = &mut self.phase else { return Ok(()) };
        let mut frame = core::mem::take(unsent);
        while !frame.is_empty() && !self.is_full {
            let written = self.write(core::iter::once(&frame[..]))?;
            frame.drain(..written);
        }
        if let SocketPhase::LoggingIn { unsent, .. } = &mut self.phase {
            *unsent = frame;
        }
        Ok(())
    }
}

/// Returns false if the socket has not taken all encrypted bytes.
fn flush(tls: &mut TlsSession, mut stream: &TcpStream) -> io::Result<bool> {
    match tls.flush(&mut stream) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
        flushed => flushed.map(|()| true),
    }
}
