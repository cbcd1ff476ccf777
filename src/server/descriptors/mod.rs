//! Keeps the process within `ulimit -n`.
//!
//! [`DescriptorBudget`] divides the limit among connections, ports and files. Each disk's share for
//! files is a [`FilePool`]. A shard may hold any number of files, each a [`ReopenableFile`], and the
//! pool keeps only the recently used ones open. So no shard counts descriptors, and none ever gets
//! the error "too many open files": its requests only take longer.

mod budget;
mod paths;
mod permit;
mod pool;
mod reopenable;
#[cfg(test)]
mod tests;

pub(super) use self::budget::{
    DescriptorBudget, DescriptorUsers, admin_connections, descriptor_limit, freeing_files,
    registry_connections,
};
pub(super) use self::permit::{Permit, PermitCount};
pub(super) use self::pool::{FileClass, FilePool};
pub(super) use self::reopenable::{FileUse, ReopenableFile};

use std::sync::{Mutex, MutexGuard};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with it")
}
