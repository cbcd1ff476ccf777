//! TLS records over blocking and non-blocking sockets.

use std::io::{self, BufRead as _, IoSlice, Read, Write};

use crate::security::rustls::{self, ClientConnection};
use crate::security::tls::{CertificateFacts, TlsClient, explain};
use crate::types::Timestamp;

/// Upper limit on the encrypted bytes that wait for the socket. One system call sends them.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// Size of one blocking read. rustls itself would read only 4 KiB at a time.
const READ_BYTES: usize = 64 << 10;

/// The TLS state of one connection. The caller owns the socket.
#[derive(Debug)]
pub struct TlsSession {
    connection: Box<ClientConnection>,
    /// The buffer of [`TlsSession::read`]; empty until its first call.
    records: Vec<u8>,
}

impl TlsSession {
    pub(super) fn new(mut connection: Box<ClientConnection>) -> Self {
        connection.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        Self { connection, records: Vec::new() }
    }

    /// Prepares a handshake, which advances with each read and write.
    ///
    /// # Errors
    ///
    /// Fails if `host` is neither a host name nor an IP address.
    pub(super) fn begin(client: &TlsClient, host: &str) -> io::Result<Self> {
        Ok(Self::new(Box::new(client.connect(host).map_err(io::Error::other)?)))
    }

    /// The earliest expiry among the certificates of the peer's chain.
    pub(super) fn peer_expiry(&self) -> Option<Timestamp> {
        let chain = self.connection.peer_certificates()?.iter();
        chain.filter_map(|der| Some(CertificateFacts::parse(der).ok()?.expires)).min()
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.connection.wants_write()
    }

    /// Appends the content of `records` to `plain`. An incomplete record is kept for the next call.
    pub(super) fn decrypt(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        // rustls takes no bytes after the peer's notice of closure.
        while !records.is_empty() && self.connection.read_tls(&mut records)? > 0 {
            let processed = self.connection.process_new_packets();
            processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let mut reader = self.connection.reader();
            while let Ok(piece @ [_, ..]) = reader.fill_buf() {
                let bytes = piece.len();
                plain.extend_from_slice(piece);
                reader.consume(bytes);
            }
        }
        Ok(())
    }

    /// Encrypts as much of `parts` as may wait for the socket, and returns that number of bytes.
    pub(super) fn encrypt(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.connection.writer().write_vectored(parts)
    }

    /// Sends all encrypted bytes, or fails with the socket's error.
    pub(super) fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.has_unsent() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Writes to a blocking socket. Bytes written during the handshake are sent at its end.
    ///
    /// # Errors
    ///
    /// Fails if the socket does.
    pub(super) fn write_all(
        &mut self,
        socket: &mut impl Write,
        mut bytes: &[u8],
    ) -> io::Result<()> {
        while !bytes.is_empty() {
            let taken = self.encrypt(&[IoSlice::new(bytes)])?;
            if taken == 0 && !self.has_unsent() {
                return Err(io::ErrorKind::WriteZero.into());
            }
            bytes = &bytes[taken..];
            self.flush(socket)?;
        }
        Ok(())
    }

    /// Reads once from a blocking socket, and appends the content to `plain`. Returns false at the
    /// end of the stream.
    ///
    /// # Errors
    ///
    /// Fails if the socket does, or if one side rejects the other; see [`tls_failure`].
    pub(super) fn read(
        &mut self,
        socket: &mut (impl Read + Write),
        plain: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let mut records = core::mem::take(&mut self.records);
        records.resize(READ_BYTES, 0);
        match socket.read(&mut records) {
            Ok(0) if self.is_handshaking() => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(0) => return Ok(false),
            Ok(bytes) => self.decrypt(&records[..bytes], plain)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        self.records = records;
        self.flush(socket).map(|()| true)
    }
}

/// Describes an error of a [`TlsSession`]; `None` if the error is the socket's.
pub fn tls_failure(error: &io::Error) -> Option<String> {
    Some(explain(error.get_ref()?.downcast_ref::<rustls::Error>()?, false))
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
