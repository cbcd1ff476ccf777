//! The ring's disk requests as blocking system calls, with the same results.

use std::os::fd::BorrowedFd;

use rustix::io::{Errno, pread, pwrite, retry_on_intr};

use crate::blocking::allocate;
use crate::file::RuntimeFile;
use crate::io::{Buffer, DiskDone, DiskResult, round_up_to_block};
use crate::ring::{RingOp, error_from, zeros_for_allocation};

/// `buffer` is the destination of a read.
pub(super) fn run(op: &RingOp, buffer: Option<Buffer>) -> DiskResult {
    let done = |()| DiskDone::Done;
    let result = match op {
        RingOp::Write { file, position, bytes } => {
            write_all(RuntimeFile::of(file), *position, bytes).map(done)
        }
        RingOp::Read { file, position, len } => {
            read(RuntimeFile::of(file), *position, *len, buffer.expect("a read has a buffer"))
        }
        RingOp::Sync { file } => {
            retry_on_intr(|| rustix::fs::fdatasync(RuntimeFile::of(file))).map(done)
        }
        RingOp::Allocate { file, position, len } => match allocate(file, *position, *len) {
            Some(result) => return result,
            None => write_zeros(RuntimeFile::of(file), *position, position + len).map(done),
        },
    };
    result.map_err(|errno| error_from(errno.raw_os_error()))
}

fn write_all(file: BorrowedFd<'_>, position: u64, bytes: &[u8]) -> Result<(), Errno> {
    let mut done = 0;
    while done < bytes.len() {
        match retry_on_intr(|| pwrite(file, &bytes[done..], position + done as u64))? {
            0 => return Err(Errno::IO),
            written => done += written,
        }
    }
    Ok(())
}

fn read(
    file: BorrowedFd<'_>,
    position: u64,
    len: usize,
    mut buffer: Buffer,
) -> Result<DiskDone, Errno> {
    while buffer.len() < len {
        let (at, left) = (position + buffer.len() as u64, len - buffer.len());
        match retry_on_intr(|| pread(file, &mut buffer.spare()[..left], at))? {
            0 => break,
            read => buffer.advance(read),
        }
    }
    Ok(DiskDone::Read(buffer.range(0..buffer.len())))
}

/// Emulates `fallocate` by writing zeros after the file's existing data.
fn write_zeros(file: BorrowedFd<'_>, position: u64, end: u64) -> Result<(), Errno> {
    let present = round_up_to_block(rustix::fs::fstat(file)?.st_size.cast_unsigned());
    let zeros = zeros_for_allocation();
    (position.max(present)..end)
        .step_by(zeros.len())
        .try_for_each(|at| write_all(file, at, &zeros[..zeros.len().min((end - at) as usize)]))
}
