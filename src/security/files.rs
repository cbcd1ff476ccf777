//! Reads the files that TLS and SASL settings name.
//!
//! A command may read them from a pipe. A node must not: clients can alter the paths, and a pipe or
//! a device would block the thread that logs others in or renews certificates.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

const BYTES_MAX: u64 = 16 << 20;

/// Holds for the whole process, so that it also covers the clients inside a node.
static NEEDS_REGULAR: AtomicBool = AtomicBool::new(false);

/// Refuses all but regular files from now on. A node calls this before it loads its settings.
pub fn require_regular() {
    NEEDS_REGULAR.store(true, Ordering::Relaxed);
}

fn check_kind(found: &Metadata) -> io::Result<()> {
    if NEEDS_REGULAR.load(Ordering::Relaxed) && !found.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(())
}

/// Checks the kind of a file without opening it. A missing file passes.
pub(crate) fn check(path: &Path) -> io::Result<()> {
    fs::metadata(path).map_or(Ok(()), |found| check_kind(&found))
}

pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    // Opening a device can have an effect of its own.
    check(path.as_ref())?;
    // A pipe may have replaced the file since the check.
    let flags = if NEEDS_REGULAR.load(Ordering::Relaxed) { libc::O_NONBLOCK } else { 0 };
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    check_kind(&file.metadata()?)?;
    let mut bytes = Vec::new();
    if file.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other("it is too large: the limit is 16 MiB"));
    }
    Ok(bytes)
}

pub(crate) fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(io::Error::other)
}
