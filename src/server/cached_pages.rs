//! Tracks which parts of a file are in the page cache. A core sends only cached parts; worker
//! threads read the others from disk first.

use std::ffi::c_void;
use std::os::fd::BorrowedFd;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};

use super::clock;

/// The smallest page size on Linux; some ARM kernels have pages of 16 or 64 KiB.
const PAGE_BYTES_MIN: usize = 4096;
/// Size of the largest page (folio) that the page cache uses.
const LARGE_PAGE_BYTES: u64 = 2 << 20;
/// Size of a piece, the unit in which files are checked for page cache residency. One send covers
/// at most one piece, which bounds how long the send blocks the core.
pub(super) const PIECE_BYTES: u64 = 256 << 10;
const PIECE_PAGES_MAX: usize = PIECE_BYTES as usize / PAGE_BYTES_MIN;
/// Number of pieces per file that are remembered as cached. Each reader needs one, so this many
/// readers can be at different positions.
const PIECES_MAX: usize = 64;
/// Minimum length of a file's memory mapping. It covers any segment, since `segment.bytes` is a
/// signed 32-bit number, and unused address space costs nothing.
const FILE_BYTES_MIN: usize = 2 << 30;
/// The most bytes read from disk before sending resumes.
const COLD_BYTES_MAX: u64 = 1 << 20;

/// Page cache residency of one file.
#[derive(Debug)]
pub(super) struct CachedPages {
    /// A mapping of the file that is never accessed, only passed to `mincore` and `madvise`.
    map: OnceLock<Option<Map>>,
    /// Pieces of the file that were recently found fully cached. Each entry holds the piece number
    /// plus 1 in its upper 32 bits, and the time of the check in seconds in its lower 32 bits.
    ///
    /// This avoids a check for every reader, which would cost a tenth as much as sending. If the
    /// kernel evicts a page right after the check, the core waits for the disk once.
    whole: [AtomicU64; PIECES_MAX],
}

impl Default for CachedPages {
    fn default() -> Self {
        Self { map: OnceLock::new(), whole: [const { AtomicU64::new(0) }; PIECES_MAX] }
    }
}

impl CachedPages {
    /// Whether a range of `file` is fully in the page cache. The range must not cross a multiple of
    /// `PIECE_BYTES`. If the kernel cannot tell, because a sandbox forbids `mincore` or the file
    /// cannot be mapped, only ranges just read by `bring` count as cached.
    pub(super) fn have(&self, file: BorrowedFd<'_>, position: u64, len: u64) -> bool {
        let (known, found) = self.memory_of(position);
        if found.wrapping_sub(known.load(Ordering::Relaxed)) <= 1 {
            return true;
        }
        let Some(map) = self.map(file) else { return false };
        // Remember the piece as cached only if the range reaches the piece's end. Otherwise the
        // piece may still be appended to, and those writes may drop its pages from the cache.
        let is_end = (position + len).is_multiple_of(PIECE_BYTES);
        if is_end && map.is_resident(position + len - PIECE_BYTES, PIECE_BYTES) {
            known.store(found, Ordering::Relaxed);
            return true;
        }
        map.is_resident(position, len)
    }

    /// The slot in `whole` for the piece at `position`, and the value that marks the piece as
    /// cached now.
    fn memory_of(&self, position: u64) -> (&AtomicU64, u64) {
        let piece = position / PIECE_BYTES;
        let second = clock::instant().get() / 1_000_000_000;
        (&self.whole[piece as usize % PIECES_MAX], (piece + 1) << 32 | second)
    }

    /// Reads the start of a range into the page cache, blocking until that succeeds or fails.
    /// Further read-ahead is left to the kernel, which then uses larger pages that are cheaper to
    /// send.
    pub(super) fn bring(&self, file: BorrowedFd<'_>, position: u64, len: u64) {
        let len = len.min(COLD_BYTES_MAX);
        // Mark the range as cached even if loading fails. The send then goes ahead and reports the
        // error, instead of asking for the range to be loaded again forever.
        let remember = || {
            let first = position / PIECE_BYTES;
            for piece in first..((position + len) / PIECE_BYTES).max(first + 1) {
                let (known, found) = self.memory_of(piece * PIECE_BYTES);
                known.store(found, Ordering::Relaxed);
            }
        };
        let Some(map) = self.map(file) else {
            read(file, position, len);
            return remember();
        };
        let Some((start, bytes)) = map.pages(position, len) else { return };
        // SAFETY: the range is mapped and never accessed, and neither call modifies the file.
        let populated = unsafe { madvise(start, bytes, Advice::LinuxPopulateRead) };
        if populated == Err(rustix::io::Errno::INVAL) {
            // Linux knows this advice since 5.14.
            read(file, position, len);
        }
        remember();
        // Unmap the pages, including neighbours that the kernel mapped too, so that they do not
        // count as this process's memory. They stay in the page cache.
        let around =
            map.pages(position.saturating_sub(LARGE_PAGE_BYTES), len + 2 * LARGE_PAGE_BYTES);
        let Some((start, bytes)) = around else { return };
        // SAFETY: as above.
        let _ = unsafe { madvise(start, bytes, Advice::LinuxDontNeed) };
    }

    fn map(&self, file: BorrowedFd<'_>) -> Option<&Map> {
        self.map.get_or_init(|| Map::new(file)).as_ref()
    }
}

/// Runs `read` and returns its result with the number of bytes that the device read for it,
/// including read-ahead. The number is 0 if the kernel does not track it.
pub(super) fn counting_device_reads<T>(read: impl FnOnce() -> T) -> (T, u64) {
    const SECTOR_BYTES: u64 = 512;
    let sectors = || {
        // SAFETY: all zeros is a valid value of this struct of numbers.
        let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
        // SAFETY: the kernel writes only to `usage`, which outlives the call.
        unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
        usage.ru_inblock as u64
    };
    let before = sectors();
    (read(), sectors().saturating_sub(before) * SECTOR_BYTES)
}

/// Loads a range into the page cache with `pread`, where a mapping cannot do it.
fn read(file: BorrowedFd<'_>, position: u64, len: u64) {
    let mut piece = vec![0; PIECE_BYTES as usize];
    for at in (position..position + len).step_by(piece.len()) {
        if !matches!(rustix::io::pread(file, &mut piece[..], at), Ok(1..)) {
            return;
        }
    }
}

/// A read-only memory mapping of a file, long enough to cover the file's future growth.
#[derive(Debug)]
struct Map {
    start: *mut c_void,
    len: usize,
    page_bytes: usize,
}

// SAFETY: the mapped memory is never read or written here. Its address is only passed to system
// calls, which any thread may make.
unsafe impl Send for Map {}
// SAFETY: as above.
unsafe impl Sync for Map {}

impl Map {
    fn new(file: BorrowedFd<'_>) -> Option<Self> {
        let len = usize::try_from(rustix::fs::fstat(file).ok()?.st_size).ok()?.max(FILE_BYTES_MIN);
        // SAFETY: a new mapping at an address that the kernel chooses touches no other memory.
        let start =
            unsafe { mmap(ptr::null_mut(), len, ProtFlags::READ, MapFlags::SHARED, file, 0) };
        Some(Self { start: start.ok()?, len, page_bytes: rustix::param::page_size() })
    }

    /// The page-aligned address and the length of a range, clipped to the mapping.
    fn pages(&self, position: u64, len: u64) -> Option<(*mut c_void, usize)> {
        let start = usize::try_from(position).ok()? & !(self.page_bytes - 1);
        let end = usize::try_from(position + len).ok()?.min(self.len);
        // SAFETY: within the mapping.
        (start < end).then(|| (unsafe { self.start.byte_add(start) }, end - start))
    }

    fn is_resident(&self, position: u64, len: u64) -> bool {
        let Some((start, bytes)) = self.pages(position, len) else { return true };
        let mut states = [0u8; PIECE_PAGES_MAX];
        let count = bytes.div_ceil(self.page_bytes);
        assert!(count <= PIECE_PAGES_MAX, "a part of one piece");
        // SAFETY: the range is mapped, and the vector has a byte for each of its pages.
        let answer = unsafe { libc::mincore(start, bytes, states.as_mut_ptr()) };
        answer == 0 && states[..count].iter().all(|state| state & 1 == 1)
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        // SAFETY: mapped in `new` with this length, and unmapped only here.
        let _ = unsafe { munmap(self.start, self.len) };
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use super::*;

    /// Creates a file of 1.5 times `PIECE_BYTES`.
    fn file(name: &str) -> std::fs::File {
        let path = std::env::temp_dir().join(format!("millstream-{}-{name}", std::process::id()));
        std::fs::write(&path, vec![7; PIECE_BYTES as usize * 3 / 2]).unwrap();
        let file = std::fs::File::open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        file
    }

    #[test]
    fn what_was_just_written_is_there_and_what_is_behind_the_end_is_not() {
        let (file, pages) = (file("there"), CachedPages::default());
        assert!(pages.have(file.as_fd(), 0, PIECE_BYTES));
        assert!(pages.have(file.as_fd(), PIECE_BYTES, PIECE_BYTES / 2));
        assert!(!pages.have(file.as_fd(), 2 * PIECE_BYTES, 1));
    }

    /// A file may be truncated or unreadable. The sender must not retry loading it forever.
    #[test]
    fn what_cannot_be_brought_is_asked_for_once() {
        let (file, pages) = (file("brought"), CachedPages::default());
        let position = 5 * PIECE_BYTES;
        assert!(!pages.have(file.as_fd(), position, 1));
        pages.bring(file.as_fd(), position, 1);
        assert!(pages.have(file.as_fd(), position, 1));
    }

    /// Simulates a sandbox that forbids `mincore`, or a file system without `mmap`.
    #[test]
    fn what_nothing_is_known_of_is_brought_once() {
        let file = file("unknown");
        let pages = CachedPages { map: OnceLock::from(None), ..CachedPages::default() };
        assert!(!pages.have(file.as_fd(), 0, 10));
        pages.bring(file.as_fd(), 0, PIECE_BYTES + 5);
        assert!(pages.have(file.as_fd(), 0, PIECE_BYTES));
        assert!(!pages.have(file.as_fd(), PIECE_BYTES, 5), "only a part of it was brought");
        pages.bring(file.as_fd(), PIECE_BYTES, 5);
        assert!(pages.have(file.as_fd(), PIECE_BYTES, 5));
    }

    /// Positions are rounded to the kernel's page size, which need not be 4 KiB.
    #[test]
    fn large_pages_are_asked_for_as_a_whole() {
        let file = file("pages");
        let mut map = Map::new(file.as_fd()).unwrap();
        map.page_bytes = 64 << 10;
        let (start, bytes) = map.pages((64 << 10) + 5, 100).unwrap();
        assert_eq!(start.addr() - map.start.addr(), 64 << 10);
        assert_eq!(bytes, 105);
    }
}
