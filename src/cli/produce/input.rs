//! Reads the input of `produce` as it arrives.

use core::time::Duration;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;

use clap::ValueEnum;

use super::returns::BareReturns;
use crate::cli::CliError;
use crate::cli::text::{Decoder, Encoding, Signs};

/// Size of each read.
const READ_BYTES: usize = 256 << 10;
/// Maximum number of reads buffered ahead of the producer.
const READS_AHEAD: usize = 8;
/// Idle time of the input after which buffered records are flushed.
const LINGER: Duration = Duration::from_millis(20);
/// Interval at which `Piece::Pause` is repeated while no input arrives, so that the caller can
/// check for signals.
const IDLE: Duration = Duration::from_millis(200);

/// How the input's bytes become records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum ReadAs {
    /// Without a byte order mark, UTF-16 as UTF-8, and `\r\n` as `\n`
    Text,
    /// Keep all bytes as they are
    Bytes,
}

/// The result of waiting for input: a chunk of bytes, a pause, or the end.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Piece {
    Bytes(Vec<u8>),
    /// No input arrived within the timeout.
    Pause,
    End,
}

/// The input, read from a file or a pipe by a background thread.
#[derive(Debug)]
pub(super) struct Input {
    name: String,
    reads: Receiver<io::Result<Vec<u8>>>,
    read_as: Option<ReadAs>,
    /// The first bytes, which were read early to detect the encoding.
    first: Option<Vec<u8>>,
    decoder: Option<Decoder>,
    is_paused: bool,
    /// True while a warning about Windows line endings may still be printed.
    may_warn: bool,
    returns: BareReturns,
    /// True once the notice about bare `\r` line endings has been printed.
    has_reported_returns: bool,
}

impl Input {
    /// Opens the file, or stdin, and starts reading ahead.
    pub(super) fn open(
        file: Option<&Path>,
        read_as: Option<ReadAs>,
        separator: &[u8],
    ) -> Result<Self, CliError> {
        let (name, input): (_, Box<dyn Read + Send>) = match file {
            None => ("standard input".to_owned(), Box::new(io::stdin())),
            Some(path) => {
                let file = File::open(path);
                let file = file.map_err(|error| CliError::io(path.display(), &error))?;
                (path.display().to_string(), Box::new(file))
            }
        };
        let (sender, reads) = sync_channel(READS_AHEAD);
        thread::spawn(move || read(input, &sender));
        let has_lines = separator.contains(&b'\n') && !separator.contains(&b'\r');
        let returns = match has_lines && read_as != Some(ReadAs::Bytes) {
            true => BareReturns::Undecided(Vec::new()),
            false => BareReturns::Unchanged,
        };
        Ok(Self {
            name,
            reads,
            read_as,
            first: None,
            decoder: None,
            is_paused: false,
            may_warn: read_as.is_none() && has_lines,
            returns,
            has_reported_returns: false,
        })
    }

    /// Waits for the first bytes and detects their encoding.
    ///
    /// # Errors
    ///
    /// Fails if the input is UTF-16 and `--read-as` is not given.
    pub(super) fn begin(&mut self) -> Result<(), CliError> {
        if self.first.is_some() {
            return Ok(());
        }
        let mut start = Vec::new();
        while Signs::may_follow(&start) {
            match self.reads.recv() {
                Ok(read) => start.extend(self.checked(read)?),
                Err(_) => break,
            }
        }
        let signs = Signs::of(&start);
        match (self.read_as, signs.encoding) {
            (Some(ReadAs::Text), encoding) => {
                self.decoder = Some(Decoder::new(encoding));
                start.drain(..signs.mark_bytes);
            }
            (None, Encoding::Utf16Le | Encoding::Utf16Be) => {
                bail!(
                    "{} is UTF-16, whose characters would be cut in half: nothing was sent; add \
                     --read-as text to convert it to UTF-8, or --read-as bytes to send it as it is",
                    self.name
                );
            }
            (None, Encoding::Utf8) => self.warn(signs.mark_bytes > 0, &start),
            (Some(ReadAs::Bytes), _) => {}
        }
        self.first = Some(start);
        Ok(())
    }

    /// Waits for the next chunk of input, and returns it or reports a pause or the end.
    ///
    /// # Errors
    ///
    /// Fails on a read error or invalid UTF-16.
    pub(super) fn next(&mut self) -> Result<Piece, CliError> {
        let piece = match self.next_decoded()? {
            Piece::Bytes(bytes) => Piece::Bytes(self.returns.push(bytes)),
            Piece::Pause => Piece::Pause,
            Piece::End => match self.returns.release() {
                rest if rest.is_empty() => Piece::End,
                rest => Piece::Bytes(rest),
            },
        };
        let note = match &self.returns {
            _ if self.has_reported_returns => return Ok(piece),
            BareReturns::Converting { .. } if self.read_as.is_none() => {
                "has no \\n, so \\r ends its lines; --read-as bytes sends it as one record"
            }
            returns if piece == Piece::Pause && returns.holds_lines() => {
                "has \\r and no \\n so far: if none comes, \\r ends its lines, which are sent when it \
                 ends; --separator '\\r' sends them at once"
            }
            _ => return Ok(piece),
        };
        eprintln!("millstream: {} {note}", self.name);
        self.has_reported_returns = true;
        Ok(piece)
    }

    fn next_decoded(&mut self) -> Result<Piece, CliError> {
        let bytes = match self.first.take() {
            Some(first) => first,
            None => match self.receive() {
                Ok(read) => {
                    let bytes = self.checked(read)?;
                    self.warn(false, &bytes);
                    bytes
                }
                Err(RecvTimeoutError::Timeout) => return Ok(Piece::Pause),
                Err(RecvTimeoutError::Disconnected) => return self.end(),
            },
        };
        let text = match &mut self.decoder {
            None => Some(bytes),
            Some(decoder) => decoder.push(&bytes),
        };
        text.map(Piece::Bytes).ok_or_else(|| self.damaged())
    }

    /// Waits for the next read: up to `LINGER`, or up to `IDLE` if the input is already paused.
    fn receive(&mut self) -> Result<io::Result<Vec<u8>>, RecvTimeoutError> {
        let received = self.reads.recv_timeout(if self.is_paused { IDLE } else { LINGER });
        self.is_paused = matches!(received, Err(RecvTimeoutError::Timeout));
        received
    }

    fn end(&mut self) -> Result<Piece, CliError> {
        let rest = self.decoder.take().map_or(Some(&b""[..]), Decoder::finish);
        match rest.ok_or_else(|| self.damaged())? {
            b"" => Ok(Piece::End),
            rest => Ok(Piece::Bytes(rest.to_vec())),
        }
    }

    fn checked(&self, read: io::Result<Vec<u8>>) -> Result<Vec<u8>, CliError> {
        read.map_err(|error| CliError::io(&self.name, &error))
    }

    fn damaged(&self) -> CliError {
        failure!("{} is damaged UTF-16", self.name)
    }

    /// Warns once that a byte order mark or Windows line endings will remain in the records.
    fn warn(&mut self, has_mark: bool, bytes: &[u8]) {
        let has_returns = self.may_warn && has_windows_lines(bytes);
        let seen = match (has_mark, has_returns) {
            (false, false) => return,
            (true, false) => "begins with a byte order mark, which stays in the first record",
            (false, true) => "has Windows line ends, whose \\r stays in the records",
            (true, true) => {
                "has a byte order mark and Windows line ends, which stay in the records"
            }
        };
        self.may_warn &= !has_returns;
        eprintln!("millstream: {} {seen}; --read-as text removes them", self.name);
    }
}

fn has_windows_lines(bytes: &[u8]) -> bool {
    bytes.contains(&b'\r') && is_text(bytes) && bytes.windows(2).any(|pair| pair == b"\r\n")
}

/// Returns true if the bytes look like text: their first 4 KiB contain no control characters that
/// indicate binary data.
pub(super) fn is_text(bytes: &[u8]) -> bool {
    let start = &bytes[..bytes.len().min(4 << 10)];
    start.iter().all(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | 0x0c | 0x1b | b' '..))
}

/// Body of the reader thread: sends chunks of `input` to `sender` until the input ends or fails, or
/// the receiver is dropped.
fn read(mut input: impl Read, sender: &SyncSender<io::Result<Vec<u8>>>) {
    loop {
        let mut bytes = vec![0; READ_BYTES];
        let read = match input.read(&mut bytes) {
            Ok(0) => return,
            Ok(read) => {
                bytes.truncate(read);
                Ok(bytes)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
        let failed = read.is_err();
        if sender.send(read).is_err() || failed {
            return;
        }
    }
}
