//! Each thread's most recently freed small blocks, which are still in its CPU's cache.
//!
//! mimalloc reuses a freed block only after all other free blocks of its page. A request's hundreds of
//! short-lived allocations then each miss the cache, and evict other data from it.

use std::cell::Cell;
use std::ptr::{self, NonNull};

use libmimalloc_sys::mi_free;

/// mimalloc rounds every size up to a multiple of this, so all blocks of one class are interchangeable.
const CLASS_BYTES: usize = size_of::<usize>();
const CLASSES: usize = 64;
/// Few, because each block keeps its whole page from being freed.
const BLOCKS_PER_CLASS_MAX: u8 = 16;

/// For each class, a stack of blocks. The first word of a block points to the next.
struct Stacks {
    tops: [Cell<*mut u8>; CLASSES],
    /// How many more blocks each stack takes. Zero before `Release` exists, and after its end.
    room: [Cell<u8>; CLASSES],
    is_started: Cell<bool>,
}

/// Frees the blocks when the thread ends. `Stacks` has no destructor, so that it can be used until then
/// without a check.
struct Release;

thread_local! {
    static STACKS: Stacks = const {
        Stacks {
            tops: [const { Cell::new(ptr::null_mut()) }; CLASSES],
            room: [const { Cell::new(0) }; CLASSES],
            is_started: Cell::new(false),
        }
    };
    static RELEASE: Release = const { Release };
}

#[inline]
fn class_of(size: usize) -> usize {
    size.wrapping_sub(1) / CLASS_BYTES
}

/// A block of mimalloc with at least `size` bytes, if this thread has one.
#[inline]
pub(super) fn take(size: usize) -> Option<NonNull<u8>> {
    let class = class_of(size);
    STACKS.with(|stacks| {
        let top = stacks.tops.get(class)?;
        let block = NonNull::new(top.get())?;
        // SAFETY: `keep` has written the link, and no one else has used the block since.
        top.set(unsafe { block.cast::<*mut u8>().read() });
        stacks.room[class].update(|it| it + 1);
        Some(block)
    })
}

/// Takes over `block`, unless this returns false.
///
/// # Safety
///
/// `block` must be the start of a live block of mimalloc with at least `size` bytes, which the caller
/// must not use afterwards.
#[inline]
pub(super) unsafe fn keep(block: *mut u8, size: usize) -> bool {
    let class = class_of(size);
    STACKS.with(|stacks| match stacks.room.get(class) {
        Some(room) if room.get() > 0 => {
            room.update(|it| it - 1);
            // SAFETY: every block has the size and the alignment of a pointer.
            unsafe {
                block
                    .cast::<*mut u8>()
                    .write(stacks.tops[class].replace(block))
            };
            true
        }
        _ => {
            if !stacks.is_started.get() {
                stacks.start();
            }
            false
        }
    })
}

impl Stacks {
    #[cold]
    fn start(&self) {
        self.is_started.set(true);
        if RELEASE.try_with(|_| ()).is_ok() {
            self.room.iter().for_each(|it| it.set(BLOCKS_PER_CLASS_MAX));
        }
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        for class in 0..CLASSES {
            while let Some(block) = take((class + 1) * CLASS_BYTES) {
                // SAFETY: the block is live, and this thread owned it.
                unsafe { mi_free(block.as_ptr().cast()) };
            }
            STACKS.with(|stacks| stacks.room[class].set(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use libmimalloc_sys::mi_malloc;

    use super::*;

    fn offer(size: usize) -> Option<*mut u8> {
        // SAFETY: the block is new, and either kept or freed.
        unsafe {
            let block = mi_malloc(size).cast();
            keep(block, size).then_some(block).or_else(|| {
                mi_free(block.cast());
                None
            })
        }
    }

    #[test]
    fn a_few_blocks_of_a_class_are_reused_newest_first_until_the_thread_ends() {
        assert_eq!(offer(17), None, "the first block only starts the stacks");
        let kept = Vec::from_iter((0..100).map_while(|_| offer(17)));
        assert_eq!(kept.len(), BLOCKS_PER_CLASS_MAX.into());
        assert_eq!((take(16), take(25)), (None, None));
        let newest = take(24).expect("it has the same class").as_ptr();
        assert_eq!(Some(&newest), kept.last());
        // SAFETY: the block is live and unused.
        assert!(unsafe { keep(newest, 24) });
        assert_eq!(offer(CLASSES * CLASS_BYTES + 1), None);
        drop(Release);
        assert_eq!((take(24), offer(24)), (None, None));
    }
}
