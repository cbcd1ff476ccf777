//! Block-aligned, append-only memory that can be shared while it grows.
//!
//! A [`Buffer`] is the only writer, and it writes only past its current length. A [`MemoryRange`]
//! covers bytes before that length and keeps the memory alive until the send or write that uses it
//! completes, even on another core. No byte is ever read and written at the same time; all `unsafe`
//! code below relies on this.

use core::mem::ManuallyDrop;
use core::ptr::NonNull;
use core::{fmt, ops::Deref, ops::Range, slice};
use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::sync::Arc;

/// The unit of direct I/O and of torn writes: 4 KiB on every supported device.
pub const BLOCK_BYTES: usize = 4096;

/// The alignment of [contiguous buffers](Buffer::contiguous), by which the allocator knows them.
pub const CONTIGUOUS_BYTES: usize = 1 << 20;

/// Rounds `bytes` down to a multiple of [`BLOCK_BYTES`].
pub const fn round_down_to_block(bytes: u64) -> u64 {
    bytes & !(BLOCK_BYTES as u64 - 1)
}

/// Rounds `bytes` up to a multiple of [`BLOCK_BYTES`].
pub const fn round_up_to_block(bytes: u64) -> u64 {
    round_down_to_block(bytes + BLOCK_BYTES as u64 - 1)
}

/// A block-aligned, zero-initialised allocation, or the allocation of a `Vec`.
struct Memory {
    start: NonNull<u8>,
    /// A `Vec`'s memory has an alignment of 1. No [`Buffer`] may have it: it is not aligned, and its
    /// end is not initialised.
    layout: Layout,
}

// SAFETY: the memory is plain bytes owned by this value. `Buffer` and `MemoryRange` control all
// access, as the module documentation describes.
unsafe impl Send for Memory {}
// SAFETY: as above; shared access reads only bytes that are no longer written.
unsafe impl Sync for Memory {}

impl Memory {
    /// Allocates at least `capacity` bytes, rounded up to whole blocks.
    fn new(capacity: usize, alignment: usize) -> Self {
        let capacity = capacity.max(1).next_multiple_of(BLOCK_BYTES);
        let layout =
            Layout::from_size_align(capacity, alignment).expect("a capacity far below isize::MAX");
        // SAFETY: the layout's size is not zero.
        let start = unsafe { alloc_zeroed(layout) };
        let Some(start) = NonNull::new(start) else { handle_alloc_error(layout) };
        Self { start, layout }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: allocated with the same layout, and freed only here.
        unsafe { dealloc(self.start.as_ptr(), self.layout) }
    }
}

/// An append-only buffer. It is not `Clone`, so that there is only one writer.
pub struct Buffer {
    memory: Arc<Memory>,
    len: usize,
}

impl Buffer {
    /// An empty buffer of at least `capacity` bytes, rounded up to whole blocks.
    pub fn with_capacity(capacity: usize) -> Self {
        Self { memory: Arc::new(Memory::new(capacity, BLOCK_BYTES)), len: 0 }
    }

    /// Like [`Buffer::with_capacity`], but from [`CONTIGUOUS_BYTES`] on, the binary's allocator puts
    /// the buffer into huge pages. That makes direct writes faster, and the allocation slower: use
    /// it for buffers that are reused.
    pub fn contiguous(capacity: usize) -> Self {
        let alignment = if capacity >= CONTIGUOUS_BYTES { CONTIGUOUS_BYTES } else { BLOCK_BYTES };
        Self { memory: Arc::new(Memory::new(capacity, alignment)), len: 0 }
    }

    pub fn is_contiguous(&self) -> bool {
        self.memory.layout.align() == CONTIGUOUS_BYTES
    }

    /// Turns a range's memory back into an empty buffer, if no other reference to it exists.
    pub fn reuse(range: MemoryRange) -> Option<Self> {
        let mut memory = range.memory;
        Arc::get_mut(&mut memory).filter(|it| it.layout.align() >= BLOCK_BYTES)?;
        Some(Self { memory, len: 0 })
    }

    /// Whether no [`MemoryRange`] refers to this buffer's memory.
    pub fn is_unshared(&self) -> bool {
        Arc::strong_count(&self.memory) == 1
    }

    /// Empties the buffer.
    ///
    /// # Panics
    ///
    /// Panics if a range of this buffer is still held.
    pub fn clear(&mut self) {
        assert!(Arc::get_mut(&mut self.memory).is_some(), "a range of this buffer is in use");
        self.len = 0;
    }

    pub fn capacity(&self) -> usize {
        self.memory.layout.size()
    }

    /// The number of bytes written so far.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of bytes that still fit.
    pub fn remaining(&self) -> usize {
        self.memory.layout.size() - self.len
    }

    /// Appends `bytes`.
    ///
    /// # Panics
    ///
    /// Panics if the bytes do not fit.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.spare()[..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Appends `count` zeros.
    ///
    /// # Panics
    ///
    /// Panics if the zeros do not fit.
    pub fn extend_zeros(&mut self, count: usize) {
        self.spare()[..count].fill(0);
        self.len += count;
    }

    /// Appends zeros up to the next block boundary.
    pub fn pad_to_block(&mut self) {
        self.extend_zeros(self.len.next_multiple_of(BLOCK_BYTES) - self.len);
    }

    /// Overwrites bytes that are not shared yet, such as a header that is filled in last.
    ///
    /// # Panics
    ///
    /// Panics if a range of this buffer exists, or if `bytes` would extend past the written length.
    pub fn rewrite(&mut self, at: usize, bytes: &[u8]) {
        assert!(at + bytes.len() <= self.len);
        assert!(Arc::get_mut(&mut self.memory).is_some(), "a range of this buffer is in use");
        // SAFETY: no range exists and this buffer is borrowed mutably, so there is no other reader.
        let filled = unsafe { slice::from_raw_parts_mut(self.memory.start.as_ptr(), self.len) };
        filled[at..at + bytes.len()].copy_from_slice(bytes);
    }

    /// The unwritten part of the buffer. The caller fills it and then calls [`Buffer::advance`].
    pub fn spare(&mut self) -> &mut [u8] {
        // SAFETY: ranges end at or before `len`, there is one `Buffer`, and it is borrowed
        // mutably, so these bytes have no other reader or writer. They are initialised.
        unsafe {
            slice::from_raw_parts_mut(self.memory.start.as_ptr().add(self.len), self.remaining())
        }
    }

    /// Marks `count` bytes of [`Buffer::spare`] as written.
    ///
    /// # Panics
    ///
    /// Panics if `count` exceeds the remaining capacity.
    pub fn advance(&mut self, count: usize) {
        assert!(count <= self.remaining());
        self.len += count;
    }

    /// The bytes written so far.
    pub fn filled(&self) -> &[u8] {
        // SAFETY: the bytes before `len` are never written again while this buffer is borrowed.
        unsafe { slice::from_raw_parts(self.memory.start.as_ptr(), self.len) }
    }

    /// Returns a shared view of part of the written bytes.
    ///
    /// # Panics
    ///
    /// Panics if `range` extends past the written length.
    pub fn range(&self, range: Range<usize>) -> MemoryRange {
        assert!(range.start <= range.end && range.end <= self.len);
        MemoryRange {
            memory: Arc::clone(&self.memory),
            start: u32::try_from(range.start).expect("buffers stay below 4 GiB"),
            end: u32::try_from(range.end).expect("buffers stay below 4 GiB"),
        }
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffer({} of {})", self.len, self.capacity())
    }
}

/// An immutable view of bytes that keeps the underlying allocation alive.
#[derive(Clone)]
pub struct MemoryRange {
    memory: Arc<Memory>,
    start: u32,
    end: u32,
}

impl MemoryRange {
    /// Copies `bytes` into a new allocation.
    pub fn copy_of(bytes: &[u8]) -> Self {
        let mut buffer = Buffer::with_capacity(bytes.len());
        buffer.extend(bytes);
        buffer.range(0..bytes.len())
    }

    /// Takes the allocation of `bytes`. It is not aligned for direct I/O.
    ///
    /// # Panics
    ///
    /// Panics if there are 4 GiB or more.
    pub fn from_vec(bytes: Vec<u8>) -> Self {
        if bytes.is_empty() {
            return Self::copy_of(&[]);
        }
        let end = u32::try_from(bytes.len()).expect("less than 4 GiB");
        let mut bytes = ManuallyDrop::new(bytes);
        let start = NonNull::new(bytes.as_mut_ptr()).expect("it is allocated");
        let layout = Layout::array::<u8>(bytes.capacity()).expect("the Vec has it");
        Self { memory: Arc::new(Memory { start, layout }), start: 0, end }
    }

    /// Returns a sub-range; `range` is relative to the start of this range.
    ///
    /// # Panics
    ///
    /// Panics if `range` is out of bounds.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.len());
        let start = self.start + u32::try_from(range.start).expect("within the range");
        let end = self.start + u32::try_from(range.end).expect("within the range");
        Self { memory: Arc::clone(&self.memory), start, end }
    }

    /// Whether this range is the only reference to its allocation.
    pub fn is_unshared(&self) -> bool {
        Arc::strong_count(&self.memory) == 1
    }

    /// The address of the allocation, and the index of this range's first byte in it.
    pub fn allocation(&self) -> (usize, usize) {
        (self.memory.start.addr().get(), self.start as usize)
    }

    /// The size of the allocation that this range keeps alive.
    pub fn pinned_bytes(&self) -> usize {
        self.memory.layout.size()
    }

    /// The total size of the allocations that `ranges` keep alive, counting each allocation once.
    /// Takes quadratic time, so `ranges` should be short.
    pub fn pinned_together(ranges: &[Self]) -> usize {
        let is_first = |at: usize| {
            !ranges[..at].iter().any(|earlier| Arc::ptr_eq(&earlier.memory, &ranges[at].memory))
        };
        (0..ranges.len()).filter(|at| is_first(*at)).map(|at| ranges[at].pinned_bytes()).sum()
    }
}

impl Deref for MemoryRange {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let (start, end) = (self.start as usize, self.end as usize);
        // SAFETY: a range covers only written bytes. A `Buffer` overwrites them only after
        // `Arc::get_mut` has proved that no range exists.
        unsafe { slice::from_raw_parts(self.memory.start.as_ptr().add(start), end - start) }
    }
}

impl fmt::Debug for MemoryRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryRange({} bytes)", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_vec_never_becomes_a_buffer() {
        let range = MemoryRange::from_vec(b"abc".to_vec());
        assert_eq!(&*range.slice(1..3), b"bc");
        assert!(Buffer::reuse(range).is_none());
        assert!(MemoryRange::from_vec(Vec::new()).is_empty());
    }

    #[test]
    fn appending_goes_on_behind_a_shared_range() {
        let mut buffer = Buffer::with_capacity(10);
        assert_eq!(buffer.capacity(), BLOCK_BYTES);
        buffer.extend(b"abc");
        let shared = buffer.range(1..3);
        let reader = std::thread::spawn(move || shared.to_vec());
        buffer.extend(b"defg");
        assert_eq!(reader.join().unwrap(), b"bc");
        assert_eq!(buffer.filled(), b"abcdefg");
        assert_eq!(&*buffer.range(2..6).slice(1..3), b"de");
    }

    #[test]
    fn memory_is_reused_only_when_nobody_refers_to_it() {
        let mut buffer = Buffer::with_capacity(1);
        buffer.extend(b"x");
        let (one, two) = (buffer.range(0..1), buffer.range(0..1));
        drop(buffer);
        assert!(Buffer::reuse(one).is_none());
        let again = Buffer::reuse(two).unwrap();
        assert!(again.is_empty() && again.is_unshared());
    }

    #[test]
    #[should_panic(expected = "in use")]
    fn clearing_a_shared_buffer_is_refused() {
        let mut buffer = Buffer::with_capacity(1);
        buffer.extend(b"x");
        let _held = buffer.range(0..1);
        buffer.clear();
    }

    #[test]
    fn memory_is_aligned_and_padded_with_zeros() {
        let mut buffer = Buffer::with_capacity(5000);
        buffer.extend(&[7; 4097]);
        assert_eq!(buffer.filled().as_ptr().addr() % BLOCK_BYTES, 0);
        buffer.pad_to_block();
        assert_eq!(buffer.len(), 8192);
        assert!(buffer.filled()[4097..].iter().all(|byte| *byte == 0));
        assert_eq!(round_down_to_block(8191), 4096);
        assert_eq!(round_up_to_block(4097), 8192);
    }
}
