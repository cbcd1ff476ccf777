//! Carries out the decisions of [`SharedSyncs`](crate::shared_sync::SharedSyncs).

use rustix::io::Errno;

use super::{Name, Pump};
use crate::file::RuntimeFile;
use crate::io::{DiskDone, FileHandle};
use crate::ring::{RingOp, error_from};
use crate::shard::Input;
use crate::shared_sync::SyncStep;
use crate::types::Now;

impl Pump {
    pub(super) fn sync(&mut self, now: Now, name: Name, file: FileHandle) {
        let device = RuntimeFile::kind_of_file_system(&file).xfs_device();
        if let Some(errno) = device.and_then(|it| self.syncs.failure(it)) {
            return self.answer_sync(now, name, Err(errno));
        }
        device.into_iter().for_each(|it| self.syncs.add_device(it));
        match device.filter(|it| self.core.budgets.lacks_bytes(*it)) {
            Some(device) => self.syncs.gather(device, (name, file)),
            None => self.driver.start(name, RingOp::Sync { file }),
        }
    }

    pub(super) fn start_syncs(&mut self, now: Now) {
        self.syncs.take_steps(now.instant, |step| match step {
            SyncStep::Alone((name, file)) => self.driver.start(name, RingOp::Sync { file }),
            SyncStep::Shared { device, through: (_, file) } => {
                self.core.door.order_shared_sync(device, file);
            }
        });
    }

    pub(super) fn file_system_synced(
        &mut self,
        now: Now,
        device: u64,
        result: Option<Result<(), Errno>>,
    ) {
        let covered = self.syncs.ended(device, result);
        let Some(result) = result else { return };
        self.shared_syncs += covered.len() as u64;
        covered.into_iter().for_each(|(name, _)| self.answer_sync(now, name, result));
    }

    fn answer_sync(&mut self, now: Now, (owner, token): Name, result: Result<(), Errno>) {
        let result = result.map(|()| DiskDone::Done).map_err(|it| error_from(it.raw_os_error()));
        self.core.shard.handle(now, Input::Disk { owner, token, result });
    }
}
