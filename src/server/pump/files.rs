//! Starts disk requests: on the core's driver if they do not block and their file is open, and
//! otherwise on a worker.

use super::Pump;
use crate::blocking::for_ring;
use crate::descriptors::{FileUse, ReopenableFile};
use crate::io::{DiskOp, DiskRequest, FileHandle};
use crate::shard::Input;
use crate::types::{ConnectionId, Now};
use crate::workers::Work;

impl Pump {
    pub(super) fn start_disk_request(&mut self, now: Now, request: DiskRequest) {
        let DiskRequest { owner, token, mut op } = request;
        // A request must not borrow a descriptor while it is queued for a worker, since the workers
        // may be waiting for that descriptor.
        let is_for_worker = match op {
            // The kernel may queue the allocations of unrelated files behind each other, by a hash
            // of their inodes. One on a hung disk would then block those on the others.
            DiskOp::Allocate { .. } => self.core.door.devices() > 1,
            DiskOp::SetLength { .. } => true,
            _ => false,
        };
        if !is_for_worker
            && let Some((file, usage)) = FileUse::of(&mut op)
            && let Some(borrowed) = ReopenableFile::try_borrow(file, usage)
        {
            *file = borrowed;
            return self.start_on_open_file(now, DiskRequest { owner, token, op });
        }
        self.core.door.order(Work::Disk { owner, token, op });
    }

    #[inline]
    pub(super) fn start_on_open_file(&mut self, now: Now, request: DiskRequest) {
        let name = (request.owner, request.token);
        match request.op {
            DiskOp::Sync { file } => self.sync(now, name, file),
            op => self.driver.start(name, for_ring(op).expect("a request that does not block")),
        }
    }

    /// Ends a connection whose response refers to a file that cannot be reopened, usually because
    /// the segment was deleted. The response's length is sent already. The client fetches again.
    pub(super) fn abandon_response(
        &mut self,
        now: Now,
        token: u64,
        failure: Option<(FileHandle, u64, i32)>,
    ) {
        if let Some((file, position, errno)) = failure {
            self.unreadable(now, &file, position, errno);
        }
        if self.sockets.contains_key(&token) {
            self.core.shard.handle(now, Input::Closed(ConnectionId::new(token)));
            self.close(token);
        }
    }
}
