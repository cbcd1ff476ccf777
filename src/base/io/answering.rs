//! A fake disk for unit tests. Requests complete immediately. It tracks file lengths but stores no
//! data, so reads return zeros.

use core::any::Any;
use std::collections::BTreeMap;

use super::{
    DiskDone, DiskError, DiskOp, DiskResult, FileHandle, FileName, FreeSpace, MemoryRange, OpenFile,
};

#[derive(Debug)]
struct AnsweringFile(FileName);

impl OpenFile for AnsweringFile {
    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// A fake disk that tracks only each file's length and the free space to report.
#[derive(Debug)]
pub struct AnsweringDisk {
    pub lengths: BTreeMap<String, u64>,
    pub free: FreeSpace,
}

impl AnsweringDisk {
    /// Creates an empty disk with the given capacity.
    pub fn new(total_bytes: u64) -> Self {
        let free = FreeSpace { free_bytes: total_bytes, total_bytes, ..FreeSpace::default() };
        Self { lengths: BTreeMap::new(), free }
    }

    /// Executes a request.
    ///
    /// # Errors
    ///
    /// Returns `NotFound` if a file to remove does not exist.
    pub fn answer(&mut self, op: DiskOp) -> DiskResult {
        match op {
            DiskOp::Open { path, .. } => {
                let len = *self.lengths.entry(path.to_string()).or_default();
                return Ok(DiskDone::Opened { file: FileHandle::new(AnsweringFile(path)), len });
            }
            DiskOp::Write { file, position, bytes } => {
                let len = self.length_of(&file);
                *len = (*len).max(position + bytes.len() as u64);
            }
            DiskOp::Allocate { file, position, len } => *self.length_of(&file) = position + len,
            DiskOp::SetLength { file, len } => *self.length_of(&file) = len,
            DiskOp::Remove { path } => {
                self.lengths.remove(&path.to_string()).ok_or(DiskError::NotFound)?;
            }
            DiskOp::Rename { from, to } => self.rename(&from, Some(&to)),
            DiskOp::RemoveDirectory { path } => self.rename(&path, None),
            DiskOp::Read { file, position, len } => {
                let left = self.length_of(&file).saturating_sub(position);
                let len = len.min(usize::try_from(left).expect("small files"));
                return Ok(DiskDone::Read(MemoryRange::copy_of(&vec![0; len])));
            }
            DiskOp::FreeSpace { .. } => return Ok(DiskDone::Free(self.free)),
            op @ (DiskOp::ReadFile { .. } | DiskOp::List { .. } | DiskOp::Modified { .. }) => {
                unreachable!("it keeps no byte: {op:?}")
            }
            _ => {}
        }
        Ok(DiskDone::Done)
    }

    /// Renames a file or a directory tree, or removes it if `to` is `None`.
    fn rename(&mut self, from: &str, to: Option<&FileName>) {
        let inside = |path: &String| {
            path.strip_prefix(from).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let renamed: Vec<_> = self.lengths.extract_if(.., |path, _| inside(path)).collect();
        for (path, len) in renamed {
            let name = to.map(|to| format!("{to}{}", &path[from.len()..]));
            self.lengths.extend(name.map(|name| (name, len)));
        }
    }

    fn length_of(&mut self, file: &FileHandle) -> &mut u64 {
        let file: &AnsweringFile = file.downcast().expect("opened here");
        self.lengths.get_mut(&file.0.to_string()).expect("not removed")
    }
}
