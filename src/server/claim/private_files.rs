//! Closes the parts of the first log directory that hold metadata to other users. Metadata includes
//! SCRAM keys and the passwords among dynamic settings. All other files follow the umask.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use crate::consensus::METADATA_DIRECTORY;

/// The permission bits of the group and of other users.
const SHARED_BITS: u32 = 0o077;

fn is_private(path: &Path) -> bool {
    const NAMES: [&str; 4] = ["wal", "metadata", METADATA_DIRECTORY, "bootstrap.checkpoint"];
    // `cluster recover` leaves copies of the metadata log, named by its end. The last prefix is that
    // of the directories in which an import or export keeps files out of Kafka's sight.
    const COPIES: [&str; 3] = ["before-recovery.", "before-rejoin.", "__cluster_metadata-0."];
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    NAMES.contains(&name) || COPIES.iter().any(|prefix| name.starts_with(prefix))
}

/// Creates a directory, closed to other users if it will hold metadata.
///
/// # Errors
///
/// As for [`fs::create_dir`].
pub fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(if is_private(path) { 0o700 } else { 0o777 }).create(path)
}

/// Restricts what earlier releases, Kafka's tools or a restored backup have left open in `root`. A
/// failure is only logged, because some volumes have fixed modes or another owner.
pub fn restrict_existing(root: &Path) {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()).filter(|path| is_private(path)) {
        if let Err(error) = restrict(&path) {
            tracing::warn!(
                target: "millstream::runtime::claim",
                path = %path.display(),
                %error,
                "other users may be able to read credentials here: run `chmod go=` on it as its owner"
            );
        }
    }
}

fn restrict(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & SHARED_BITS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !SHARED_BITS))
}
