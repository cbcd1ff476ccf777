//! TLS on a non-blocking socket. The shard sees only plain bytes.

use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::os::fd::BorrowedFd;

use millstream_security::rustls::{self, Connection};
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, sendmsg};

use crate::arrival::ReadClock;

/// The most plain bytes in one TLS record.
pub(super) const RECORD_BYTES: usize = 16 << 10;
/// The content type with which every TLS handshake begins.
const HANDSHAKE_RECORD: u8 = 0x16;
const FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);
/// A handshake returns its thread after this many reads, so that one client cannot keep it.
const HANDSHAKE_READS_MAX: usize = 64;

/// A socket as `Read` and `Write`, without blocking.
struct Wire<'a>(BorrowedFd<'a>);

impl io::Read for Wire<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(recv(self.0, buffer, RecvFlags::DONTWAIT)?.0)
    }
}

impl io::Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        Ok(sendmsg(self.0, slices, &mut SendAncillaryBuffer::default(), FLAGS)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct NoBytes;

impl io::Read for NoBytes {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// The state of a handshake once its socket has nothing more for it.
#[derive(Debug)]
pub(super) enum HandshakeState {
    NeedsBytes,
    NeedsRoom,
    /// More bytes are waiting.
    Interrupted,
    Complete,
    /// The first byte is not that of a TLS handshake.
    NotTls,
    Failed(rustls::Error),
    Gone,
}

/// The result of [`TlsStream::receive`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Decrypted {
    pub(super) bytes: usize,
    /// Set if another call may yield more although no poll will report it.
    pub(super) has_more: bool,
}

#[derive(Debug)]
pub(super) struct TlsStream {
    pub(super) connection: Connection,
    has_begun: bool,
    /// Set once the peer has sent close_notify and all bytes before it are taken.
    has_ended: bool,
    /// Received bytes whose plain form found no room yet.
    unread: Vec<u8>,
    /// Plain bytes that are encrypted, but that the socket has not taken completely.
    pub(super) unsent_bytes: usize,
}

fn would_block(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

impl TlsStream {
    pub(super) fn new(connection: impl Into<Connection>) -> Box<Self> {
        let mut connection = connection.into();
        // The caller limits each send.
        connection.set_buffer_limit(None);
        Box::new(Self {
            connection,
            has_begun: false,
            has_ended: false,
            unread: Vec::new(),
            unsent_bytes: 0,
        })
    }

    /// Continues a server's handshake. This takes up to a millisecond, so cores do not call it.
    pub(super) fn shake_hands(&mut self, socket: BorrowedFd<'_>) -> HandshakeState {
        self.try_handshake(socket).unwrap_or_else(|error| match would_block(&error) {
            true if self.connection.wants_write() => HandshakeState::NeedsRoom,
            true => HandshakeState::NeedsBytes,
            false => HandshakeState::Gone,
        })
    }

    fn try_handshake(&mut self, socket: BorrowedFd<'_>) -> io::Result<HandshakeState> {
        // A plaintext client would read an alert as the length of a huge response.
        let mut first = [0];
        if !self.has_begun && recv(socket, &mut first, RecvFlags::DONTWAIT | RecvFlags::PEEK)?.0 > 0
        {
            self.has_begun = true;
            if first != [HANDSHAKE_RECORD] {
                return Ok(HandshakeState::NotTls);
            }
        }
        for _ in 0..HANDSHAKE_READS_MAX {
            self.write_all(socket)?;
            if !self.connection.is_handshaking() {
                return Ok(HandshakeState::Complete);
            }
            if self.connection.read_tls(&mut Wire(socket))? == 0 {
                return Ok(HandshakeState::Gone);
            }
            if let Err(error) = self.connection.process_new_packets() {
                // The alert tells the client the cause.
                let _ = self.write_all(socket);
                return Ok(HandshakeState::Failed(error));
            }
        }
        Ok(HandshakeState::Interrupted)
    }

    fn write_all(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        while self.connection.wants_write() {
            self.connection.write_tls(&mut Wire(socket))?;
        }
        Ok(())
    }

    /// Reads once and decrypts into `space`. `None` means that the connection has ended or broken.
    pub(super) fn receive(
        &mut self,
        socket: BorrowedFd<'_>,
        space: &mut [u8],
        scratch: &mut [u8],
        clock: &mut ReadClock,
    ) -> Option<Decrypted> {
        let unread = std::mem::take(&mut self.unread);
        let (mut filled, mut has_more) = (self.decrypt(&unread, space)?, true);
        if filled < space.len() {
            // Read no more than fits, so that at most about one record is left over.
            let wanted = (space.len() - filled).max(RECORD_BYTES).min(scratch.len());
            match clock.receive(socket, &mut scratch[..wanted]) {
                Ok(0) if filled == 0 => return None,
                Ok(0) => {}
                Ok(bytes) => {
                    filled += self.decrypt(&scratch[..bytes], &mut space[filled..])?;
                    has_more = bytes == wanted || filled == space.len();
                }
                Err(error) if would_block(&error) => has_more = false,
                Err(_) if filled == 0 => return None,
                Err(_) => {}
            }
        }
        if self.has_ended {
            return (filled > 0).then_some(Decrypted { bytes: filled, has_more: true });
        }
        if !has_more {
            // rustls shrinks its buffer only before a read, and an idle connection has none.
            let _ = self.connection.read_tls(&mut NoBytes);
        }
        Some(Decrypted { bytes: filled, has_more })
    }

    /// Fills `space` from earlier records and from `received`, and keeps the rest.
    fn decrypt(&mut self, mut received: &[u8], space: &mut [u8]) -> Option<usize> {
        let mut filled = 0;
        while filled < space.len() {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => {
                    self.has_ended = true;
                    return Some(filled);
                }
                Ok(plain) => {
                    let bytes = plain.len().min(space.len() - filled);
                    space[filled..][..bytes].copy_from_slice(&plain[..bytes]);
                    reader.consume(bytes);
                    filled += bytes;
                }
                Err(_) if received.is_empty() => break,
                Err(_) => {
                    self.connection.read_tls(&mut received).ok()?;
                    self.connection.process_new_packets().ok()?;
                }
            }
        }
        self.unread = received.to_vec();
        Some(filled)
    }

    /// Encrypts plain bytes. No earlier bytes may be unsent.
    pub(super) fn encrypt(&mut self, slices: &[IoSlice<'_>]) -> io::Result<()> {
        self.unsent_bytes = self.connection.writer().write_vectored(slices)?;
        Ok(())
    }

    /// Sends the encrypted bytes. Once all have left, returns the number of their plain bytes.
    pub(super) fn send(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        self.write_all(socket)?;
        Ok(std::mem::take(&mut self.unsent_bytes))
    }

    /// Tells the peer that the stream is complete, if the socket has room for that.
    pub(super) fn close(&mut self, socket: BorrowedFd<'_>) {
        self.connection.send_close_notify();
        let _ = self.write_all(socket);
    }
}
