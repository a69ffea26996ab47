//! Tunes the allocator of glibc for binaries that allocate a buffer for each batch.

/// Makes glibc reuse freed blocks of up to this size, and keep twice as much free memory at the end of a heap. By default it returns
/// them to the kernel, and the next batch takes a page fault for every 4 KiB. Other allocators are not affected.
pub fn reuse_blocks(bytes: usize) {
    // Freeing a mapped block raises both thresholds: see M_MMAP_THRESHOLD in mallopt(3). Its pages are never touched.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(bytes)));
}
