//! Puts [contiguous buffers](crate::io::Buffer::contiguous) into transparent huge pages. A direct
//! write of a megabyte from small pages pins 256 of them, and hands the device as many segments.
//!
//! No other memory asks for huge pages, so that an idle broker stays small.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::null_mut;

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

use crate::io::CONTIGUOUS_BYTES;

/// The size of a huge page on x86-64, and on ARM with pages of 4 KiB.
const HUGE_PAGE_BYTES: usize = 2 * CONTIGUOUS_BYTES;

thread_local! {
    /// The unused second half of this thread's last huge page, or null. Each thread has its own, so
    /// that a page is on the NUMA node of the shard that uses it.
    static SPARE_HALF: Cell<*mut u8> = const { Cell::new(null_mut()) };
}

/// Maps the allocations that are aligned to [`CONTIGUOUS_BYTES`] itself, and leaves all others to
/// the inner allocator.
#[derive(Debug)]
pub struct HugePages<A>(pub A);

#[inline]
fn is_contiguous(layout: Layout) -> bool {
    layout.align() == CONTIGUOUS_BYTES
}

fn mapped_bytes(size: usize) -> usize {
    match size {
        ..=CONTIGUOUS_BYTES => CONTIGUOUS_BYTES,
        _ => size.next_multiple_of(HUGE_PAGE_BYTES),
    }
}

/// Returns zeroed memory, or null.
#[cold]
fn allocate(size: usize) -> *mut u8 {
    if size > CONTIGUOUS_BYTES {
        return map(mapped_bytes(size));
    }
    let spare = SPARE_HALF.replace(null_mut());
    if !spare.is_null() {
        return spare;
    }
    let page = map(HUGE_PAGE_BYTES);
    if !page.is_null() {
        SPARE_HALF.set(page.wrapping_add(CONTIGUOUS_BYTES));
    }
    page
}

/// Maps whole huge pages. Returns null if there is no memory.
fn map(bytes: usize) -> *mut u8 {
    // Before Linux 6.7 a mapping may begin anywhere, so map a page more and trim both ends.
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses the address, so no existing memory is replaced.
    let mapped =
        unsafe { mmap_anonymous(null_mut(), bytes + HUGE_PAGE_BYTES, access, MapFlags::PRIVATE) };
    let Ok(mapped) = mapped.map(<*mut _>::cast::<u8>) else { return null_mut() };
    let before = mapped.addr().next_multiple_of(HUGE_PAGE_BYTES) - mapped.addr();
    let start = mapped.wrapping_add(before);
    // SAFETY: all three ranges are parts of the new mapping, which nothing else refers to.
    unsafe {
        unmap(mapped, before);
        unmap(start.add(bytes), HUGE_PAGE_BYTES - before);
        // This fails on a kernel without transparent huge pages. Small pages work too.
        let _ = madvise(start.cast(), bytes, Advice::LinuxHugepage);
    }
    start
}

/// # Safety
///
/// The range must be mapped by [`map`], and never be used again.
unsafe fn unmap(start: *mut u8, bytes: usize) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        // A hole in a mapping is refused at `vm.max_map_count`. The memory can still be freed.
        if bytes > 0 && munmap(start.cast(), bytes).is_err() {
            let _ = madvise(start.cast(), bytes, Advice::LinuxDontNeed);
        }
    }
}

// SAFETY: an allocation keeps its alignment for life, so it always goes back to where it came from.
// Mapped ranges are aligned, zeroed and at least as large as their layout, and are handed out once.
unsafe impl<A: GlobalAlloc> GlobalAlloc for HugePages<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match is_contiguous(layout) {
            true => allocate(layout.size()),
            // SAFETY: the caller's guarantees are passed on.
            false => unsafe { self.0.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match is_contiguous(layout) {
            true => allocate(layout.size()),
            // SAFETY: the caller's guarantees are passed on.
            false => unsafe { self.0.alloc_zeroed(layout) },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        // SAFETY: the caller allocated `start` with this layout, and no longer uses it.
        unsafe {
            match is_contiguous(layout) {
                true => unmap(start, mapped_bytes(layout.size())),
                false => self.0.dealloc(start, layout),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, start: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if !is_contiguous(layout) {
            // SAFETY: the caller's guarantees are passed on.
            return unsafe { self.0.realloc(start, layout, size) };
        }
        let moved = allocate(size);
        if !moved.is_null() {
            // SAFETY: both allocations have the copied length, and the caller gives the old one up.
            unsafe {
                moved.copy_from_nonoverlapping(start, size.min(layout.size()));
                self.dealloc(start, layout);
            }
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::slice;

    use super::*;

    const MIB: usize = 1 << 20;
    static ALLOCATOR: HugePages<System> = HugePages(System);

    fn layout(size: usize) -> Layout {
        Layout::from_size_align(size, CONTIGUOUS_BYTES).unwrap()
    }

    /// Whether the kernel has `address` in a mapping that asks for huge pages.
    fn is_advised(address: *mut u8) -> bool {
        let mut is_inside = false;
        std::fs::read_to_string("/proc/self/smaps").unwrap().lines().any(|line| {
            let number = |text| usize::from_str_radix(text, 16).ok();
            let range = line.split(' ').next().and_then(|word| word.split_once('-'));
            if let Some((from, to)) = range.and_then(|(from, to)| number(from).zip(number(to))) {
                is_inside = (from..to).contains(&address.addr());
            }
            is_inside && line.starts_with("VmFlags:") && line.contains(" hg")
        })
    }

    #[test]
    fn contiguous_allocations_share_huge_pages_and_are_freed_alone() {
        let has_huge_pages = std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists();
        // SAFETY: each allocation is used within its size, and freed once with its layout.
        unsafe {
            let [first, second] = [MIB, MIB].map(|size| ALLOCATOR.alloc_zeroed(layout(size)));
            assert!(first.addr().is_multiple_of(HUGE_PAGE_BYTES));
            assert_eq!(second, first.add(MIB));
            assert_eq!([first, second].map(is_advised), [has_huge_pages; 2]);
            first.write_bytes(1, MIB);
            assert!(slice::from_raw_parts(second, MIB).iter().all(|byte| *byte == 0));
            second.write_bytes(2, MIB);
            ALLOCATOR.dealloc(first, layout(MIB));
            assert!(!is_advised(first));

            let grown = ALLOCATOR.realloc(second, layout(MIB), 3 * MIB);
            assert!(grown.addr().is_multiple_of(HUGE_PAGE_BYTES));
            assert!(slice::from_raw_parts(grown, MIB).iter().all(|byte| *byte == 2));
            grown.write_bytes(3, 3 * MIB);
            ALLOCATOR.dealloc(grown, layout(3 * MIB));
            assert!(!is_advised(grown) && !is_advised(grown.wrapping_add(4 * MIB - 1)));

            let ordinary = Layout::from_size_align(MIB, 4096).unwrap();
            let small = ALLOCATOR.alloc(ordinary);
            assert!(!is_advised(small));
            ALLOCATOR.dealloc(small, ordinary);
        }
    }
}
