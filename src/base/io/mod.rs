//! Types shared by the broker's state machines and the I/O drivers (runtime and simulator): memory
//! that the kernel may hold during I/O, and disk requests. This module performs no I/O.

mod disk;
mod memory;

pub use disk::{
    DirectoryEntry, DiskDone, DiskError, DiskOp, DiskQueue, DiskRequest, DiskResult, EntryKind,
    FileHandle, FileName, FreeSpace, OpenFile, OpenMode,
};
pub use memory::{
    BLOCK_BYTES, Buffer, CONTIGUOUS_BYTES, MemoryRange, round_down_to_block, round_up_to_block,
};

mod answering;
pub use answering::AnsweringDisk;
pub mod simulated;
