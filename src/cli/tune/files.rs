//! File operations of `tune`. Root acts on these files later, so no umask may open them to others.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{Access, access};

use crate::cli::CliError;

/// Fails unless `path` is below `root`, and this process may write to it or create it.
pub(super) fn ensure_writable(root: &Path, path: &Path) -> Result<(), CliError> {
    let probe = || {
        let real = path.ancestors().find(|it| it.exists()).unwrap_or(path).canonicalize()?;
        if !real.starts_with(root) {
            return Err(io::Error::other(format!("it is outside of {}", root.display())));
        }
        // `access` lets root pass, but sysfs does not.
        if real.is_file() && real.metadata()?.permissions().readonly() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(access(&real, Access::WRITE_OK)?)
    };
    probe().map_err(|error| refusal(path, &error))
}

pub(super) fn refusal(path: &Path, error: &io::Error) -> CliError {
    failure!(
        "nothing was changed: cannot write to {}: {error}; run this as root, and on the host \
         instead of in a container",
        path.display()
    )
}

pub(super) fn create_parent(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o755).create(parent(path))
}

pub(super) fn create(path: &Path, mode: u32) -> io::Result<File> {
    create_parent(path)?;
    File::options().write(true).create(true).truncate(true).mode(mode).open(path)
}

/// Replaces a file atomically and durably.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = create(&temporary, 0o644)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    sync_parent(path)
}

/// Removes a file durably, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
