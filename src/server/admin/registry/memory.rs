//! Bounds the memory of request bodies, and that of responses which clients have not read yet.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use slab::Slab;

use super::connections::RegistryConnection;
use super::refusal::RegistryRefusal;
use crate::admin::lock;
use crate::admin::places::ConnectionPhase;

const POOL_BYTES: usize = 64 << 20;
/// A body up to this size always has room. The limit on connections bounds their sum.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;
/// A listing may exceed the pool. Two such responses fit, and leave room for ordinary ones.
const COUNTED_BYTES_MAX: usize = POOL_BYTES / 5 * 2;
/// A full pool closes connections that have been sending or reading one body for this long.
const SLOW: Duration = Duration::from_secs(2);
/// A full pool also closes connections whose body is this many times larger than the new one.
const MUCH_LARGER: usize = 4;

#[derive(Default)]
struct BodyHolders {
    /// A holder has 0 bytes once its connection has been closed.
    holders: Slab<(Arc<RegistryConnection>, usize)>,
    used_bytes: usize,
}

impl BodyHolders {
    /// Closes the largest holder that must give way to the holder `own`, if there is one.
    fn displace(&mut self, own: usize, expected_bytes: usize) -> Option<()> {
        let others = self.holders.iter_mut().filter(|(key, _)| *key != own).map(|(_, it)| it);
        let yielding = others.filter(|(connection, bytes)| {
            let (phase, since) = connection.phase();
            *bytes > 0
                && phase != ConnectionPhase::Working
                && (*bytes / MUCH_LARGER >= expected_bytes || since.elapsed() > SLOW)
        });
        let (connection, bytes) = yielding.max_by_key(|(_, bytes)| *bytes)?;
        connection.close();
        self.used_bytes -= std::mem::take(bytes);
        Some(())
    }
}

#[derive(Default)]
pub(super) struct BodyPool(Arc<Mutex<BodyHolders>>);

impl BodyPool {
    pub(super) fn share(&self) -> BodyShare {
        BodyShare { pool: Arc::clone(&self.0), key: None }
    }
}

/// The memory of one body. Dropping it returns the memory to the pool.
pub(super) struct BodyShare {
    pool: Arc<Mutex<BodyHolders>>,
    key: Option<usize>,
}

impl BodyShare {
    /// Grows the share to `bytes`, of a body that will have `expected_bytes`. It never waits, since
    /// incomplete bodies would wait for each other.
    pub(super) fn grow(
        &mut self,
        connection: &Arc<RegistryConnection>,
        bytes: usize,
        expected_bytes: usize,
    ) -> Result<(), RegistryRefusal> {
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(());
        }
        let mut pool = lock(&self.pool);
        let key = *self.key.get_or_insert_with(|| pool.holders.insert((Arc::clone(connection), 0)));
        let added = bytes.min(COUNTED_BYTES_MAX).saturating_sub(pool.holders[key].1);
        while pool.used_bytes + added > POOL_BYTES {
            pool.displace(key, expected_bytes).ok_or(RegistryRefusal::Busy)?;
        }
        pool.used_bytes += added;
        pool.holders[key].1 += added;
        Ok(())
    }
}

impl Drop for BodyShare {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            let mut pool = lock(&self.pool);
            let (_, bytes) = pool.holders.remove(key);
            pool.used_bytes -= bytes;
        }
    }
}

/// The body of a response, which keeps its share until the socket has taken the last byte.
pub(super) struct UnsentBody {
    pub(super) bytes: Vec<u8>,
    pub(super) _share: BodyShare,
}

impl AsRef<[u8]> for UnsentBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_pool_admits_small_bodies_and_displaces_only_waiting_holders() {
        let pool = BodyPool::default();
        let connection = RegistryConnection::new([127, 0, 0, 1].into());
        let take = |bytes| {
            let mut share = pool.share();
            share.grow(&connection, bytes, bytes).ok().map(|()| share)
        };
        connection.enter(ConnectionPhase::Working);
        let held = Vec::from_iter((0..20).filter_map(|_| take(POOL_BYTES / 16)));
        assert_eq!(held.len(), 16);
        assert!(take(UNCOUNTED_BYTES_MAX).is_some() && take(UNCOUNTED_BYTES_MAX + 1).is_none());
        connection.enter(ConnectionPhase::Sending);
        assert!(take(UNCOUNTED_BYTES_MAX + 1).is_some());
        assert_eq!(lock(&pool.0).used_bytes, POOL_BYTES / 16 * 15);
        drop(held);
        assert!(take(2 * POOL_BYTES).is_some());
        assert_eq!(lock(&pool.0).used_bytes, 0);
    }
}
