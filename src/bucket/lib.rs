//! Carries out the requests of tiered storage, on threads of its own: the S3 client, the store in a
//! directory, and the cache of downloaded chunks. It makes no decisions about records.

mod cache;
mod credentials;
mod directory;
mod pacer;
mod pieces;
mod pool;
mod probe;
mod s3;
mod service;
mod transport;

use millstream_base::{config, io, record};
use millstream_storage::{log, tier};

pub use self::cache::CacheFiles;
pub use self::service::{Bucket, open_store};

#[cfg(test)]
mod tests;
