//! The global allocator of the `cstore` program.

mod recent_blocks;

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{
    mi_free, mi_malloc, mi_malloc_aligned, mi_realloc_aligned, mi_zalloc, mi_zalloc_aligned,
};

/// The alignment that every block of mimalloc has.
const BLOCK_ALIGNMENT: usize = align_of::<usize>();

/// mimalloc, which is asked for an alignment only if its blocks may lack it.
///
/// The `mimalloc` crate always asks. Unless the size class is a power of two, the aligned functions
/// then take a slow path and a larger block whenever a page has no free one.
pub struct Allocator;

// SAFETY: mimalloc returns null or a block of the requested size that no one else uses. The block
// has the requested alignment, or `BLOCK_ALIGNMENT` where that is enough.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: any size is valid, and the alignment of a `Layout` is a power of two.
        unsafe {
            match layout.align() {
                ..=BLOCK_ALIGNMENT => match recent_blocks::take(layout.size()) {
                    Some(block) => block.as_ptr(),
                    None => mi_malloc(layout.size()).cast(),
                },
                alignment => mi_malloc_aligned(layout.size(), alignment).cast(),
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe {
            match layout.align() {
                ..=BLOCK_ALIGNMENT => mi_zalloc(layout.size()).cast(),
                alignment => mi_zalloc_aligned(layout.size(), alignment).cast(),
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller passes a live block of this allocator. Only a stricter alignment can
        // make it start inside a block of mimalloc.
        unsafe {
            if layout.align() > BLOCK_ALIGNMENT || !recent_blocks::keep(block, layout.size()) {
                mi_free(block.cast());
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if layout.align() <= BLOCK_ALIGNMENT
            && let Some(recent) = recent_blocks::take(size)
        {
            // SAFETY: the blocks are distinct, and both have the copied length.
            unsafe {
                block.copy_to_nonoverlapping(recent.as_ptr(), size.min(layout.size()));
                self.dealloc(block, layout);
            }
            return recent.as_ptr();
        }
        // SAFETY: as in `dealloc`. This function skips the slow path for small alignments itself.
        unsafe { mi_realloc_aligned(block.cast(), size, layout.align()).cast() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_keep_their_contents_when_they_grow() {
        for alignment in [1, 2, 4, 8, 16, 64, 4096] {
            for size in (1..300).chain([5_000, 70_000, 3 << 20]) {
                let layout = Layout::from_size_align(size, alignment).unwrap();
                let grown = Layout::from_size_align(3 * size, alignment).unwrap();
                let is_aligned = |it: *mut u8| !it.is_null() && it.addr().is_multiple_of(alignment);
                // SAFETY: each block is used within its size, and freed once with its layout.
                unsafe {
                    let (plain, zeroed) = (Allocator.alloc(layout), Allocator.alloc_zeroed(layout));
                    assert!(is_aligned(plain) && is_aligned(zeroed), "{layout:?}");
                    assert!(
                        std::slice::from_raw_parts(zeroed, size)
                            .iter()
                            .all(|it| *it == 0)
                    );
                    plain.write_bytes(7, size);
                    let moved = Allocator.realloc(plain, layout, grown.size());
                    assert!(is_aligned(moved), "{grown:?}");
                    assert!(
                        std::slice::from_raw_parts(moved, size)
                            .iter()
                            .all(|it| *it == 7)
                    );
                    Allocator.dealloc(moved, grown);
                    Allocator.dealloc(zeroed, layout);
                }
            }
        }
    }
}
