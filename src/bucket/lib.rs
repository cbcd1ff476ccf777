//! Carries out the requests of tiered storage, on threads of its own: the clients of object stores,
//! the store in a directory, and the cache of downloaded chunks. It makes no decisions about records.

mod admission;
mod cache;
mod clients;
mod cloud;
mod credentials;
mod directory;
mod failures;
mod listings;
mod pacer;
mod pieces;
mod pool;
mod probe;
mod proxy;
mod read_ahead;
mod service;
mod transport;
mod trial;

use millstream_base::{io, record};
use millstream_settings::config;
use millstream_storage::{log, tier};

pub use self::cache::CacheFiles;
pub use self::failures::BucketFailure;
pub use self::service::{Bucket, open_store};
pub use self::trial::try_store;

#[cfg(test)]
mod tests;
