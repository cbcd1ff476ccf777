//! The files of the audit log, and their shares of `audit.log.bytes`.
//!
//! `PATH` and its predecessor `PATH.1` have all events, so any client can fill them. Changes and
//! successful logins are therefore also copied to extracts, which other events cannot fill.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use super::extract;
use crate::audit::AuditEvent;

/// Limit on an extract, and thus on the time and the memory that thinning it takes.
const EXTRACT_BYTES_MAX: u64 = 64 << 20;

pub(super) struct EventLine<'a> {
    /// `None` for the line that counts dropped events.
    pub(super) event: Option<&'a AuditEvent>,
    pub(super) text: String,
}

pub(super) struct AuditFiles {
    pub(super) path: String,
    /// `PATH` and `PATH.1` get a third each, the changes a sixth and the logins a twelfth. The last
    /// twelfth is for the new copy of an extract that is being thinned.
    bytes_max: u64,
}

impl AuditFiles {
    pub(super) fn open(path: &str, bytes_max: u64) -> io::Result<Self> {
        open_private(path).map(|_| Self { path: path.to_owned(), bytes_max })
    }

    pub(super) fn append(&self, lines: &[EventLine<'_>]) -> io::Result<()> {
        let rotate = || fs::rename(&self.path, format!("{}.1", self.path));
        append(&self.path, self.bytes_max / 3, lines.iter(), rotate)
    }

    /// Copies the changes and the successful logins among `lines` to their extracts.
    pub(super) fn append_extracts(&self, lines: &[EventLine<'_>]) -> Result<(), String> {
        // No files belong beside a pipe or `/dev/stdout`, which may lead to a regular file.
        let is_standard_stream =
            ["/dev/std", "/dev/fd/", "/proc/"].iter().any(|it| self.path.starts_with(it));
        if is_standard_stream || fs::metadata(&self.path).is_ok_and(|it| !it.is_file()) {
            return Ok(());
        }
        let copy = |suffix: &str, share_bytes: u64, takes: fn(Option<&AuditEvent>) -> bool| {
            let mut lines = lines.iter().filter(|line| takes(line.event)).peekable();
            if lines.peek().is_none() {
                return Ok(());
            }
            let path = format!("{}.{suffix}", self.path);
            let bytes_max = share_bytes.min(EXTRACT_BYTES_MAX);
            append(&path, bytes_max, lines, || extract::thin(&path, bytes_max / 2)).map_err(
                |error| {
                    format!("cannot write {path}: {error}: other events can push out the {suffix}")
                },
            )
        };
        let changes = copy("changes", self.bytes_max / 6, |event| {
            matches!(event, None | Some(AuditEvent::Change { .. }))
        });
        let logins = copy("logins", self.bytes_max / 12, |event| {
            matches!(event, Some(AuditEvent::Login { failure: None, .. }))
        });
        changes.and(logins)
    }
}

pub(super) fn open_private(path: &str) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Appends lines, and calls `make_room` whenever the file is full. The file is opened each time, so
/// that logrotate may move it.
fn append<'a>(
    path: &str,
    bytes_max: u64,
    lines: impl Iterator<Item = &'a EventLine<'a>>,
    make_room: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let mut file = BufWriter::new(open_private(path)?);
    let found = file.get_ref().metadata()?;
    let mut bytes = found.len();
    for EventLine { text, .. } in lines {
        if found.is_file() && bytes + text.len() as u64 > bytes_max {
            file.flush()?;
            make_room()?;
            file = BufWriter::new(open_private(path)?);
            bytes = file.get_ref().metadata()?.len();
        }
        file.write_all(text.as_bytes())?;
        bytes += text.len() as u64;
    }
    file.flush()
}
