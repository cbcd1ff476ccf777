//! Formats on disk that are not Kafka's: FlatBuffers generated from `schema/internal/`.

/// Code that flatc wrote; `schema/generate --check` keeps it fresh.
#[allow(
    unused_imports,
    unreachable_pub,
    rust_2018_idioms,
    clippy::all,
    clippy::missing_errors_doc,
    clippy::undocumented_unsafe_blocks,
    clippy::unwrap_used,
    clippy::too_many_lines
)]
mod generated {
    pub mod wal_file {
        include!("../../../schema/generated/wal_generated.rs");
    }
    pub mod checkpoint_file {
        include!("../../../schema/generated/checkpoint_generated.rs");
    }
    pub mod tier_file {
        include!("../../../schema/generated/tier_generated.rs");
    }
    pub mod history_file {
        include!("../../../schema/generated/history_generated.rs");
    }
    pub mod metadata_file {
        include!("../../../schema/generated/metadata_generated.rs");
    }
}

use core::fmt;

pub use generated::checkpoint_file::checkpoint;
pub use generated::history_file::history;
pub use generated::metadata_file::metadata;
pub use generated::tier_file::tier;
pub use generated::wal_file::wal;

/// The version of all of them, as each file names it. Each change of a format raises it, and adds
/// data to `tests/released`.
pub const VERSION: u32 = 16;

/// Whether this release reads files of `version`.
pub fn is_readable(version: u32) -> bool {
    (1..=VERSION).contains(&version)
}

/// A file of a version that this release does not read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnknownVersion(pub u32);

impl fmt::Display for UnknownVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(version) = self;
        write!(
            f,
            "has format version {version}, and this release reads 1 to {VERSION}: start the \
             release that wrote it, or a later one"
        )
    }
}
