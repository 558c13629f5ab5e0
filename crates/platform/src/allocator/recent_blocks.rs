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
/// A few larger blocks are kept too, up to this size. mimalloc may otherwise free and create a page
/// each time that a loop frees and allocates one.
const MEDIUM_BYTES_MAX: usize = 16 << 10;
/// A prime, so that round sizes get different slots.
const MEDIUM_SLOTS: usize = 13;

/// For each class, a stack of blocks. The first word of a block points to the next.
struct Stacks {
    tops: [Cell<*mut u8>; CLASSES],
    /// How many more blocks each stack takes. Zero before `Release` exists, and after its end.
    room: [Cell<u8>; CLASSES],
    /// A block and its size, in the slot of that size; null and 0 for none.
    medium: [Cell<(*mut u8, usize)>; MEDIUM_SLOTS],
    /// Zero before `Release` exists, and after its end.
    medium_bytes_max: Cell<usize>,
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
            medium: [const { Cell::new((ptr::null_mut(), 0)) }; MEDIUM_SLOTS],
            medium_bytes_max: Cell::new(0),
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
        let Some(top) = stacks.tops.get(class) else {
            let slot = Some(&stacks.medium[size % MEDIUM_SLOTS]).filter(|it| it.get().1 == size)?;
            return NonNull::new(slot.take().0);
        };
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
        None if size <= stacks.medium_bytes_max.get() => {
            let (evicted, _) = stacks.medium[size % MEDIUM_SLOTS].replace((block, size));
            // SAFETY: it is null, or a live block that this thread owned.
            unsafe { mi_free(evicted.cast()) };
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
            self.medium_bytes_max.set(MEDIUM_BYTES_MAX);
        }
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        STACKS.with(|stacks| {
            stacks.medium_bytes_max.set(0);
            for slot in &stacks.medium {
                // SAFETY: as in `keep`.
                unsafe { mi_free(slot.take().0.cast()) };
            }
        });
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
        assert_eq!(offer(MEDIUM_BYTES_MAX + 1), None);
        let [_, medium] = [1_000 + MEDIUM_SLOTS, 1_000].map(|it| offer(it).expect("it is kept"));
        assert_eq!(take(1_000 + MEDIUM_SLOTS), None, "it was evicted");
        assert_eq!((take(1_000), take(1_000)), (NonNull::new(medium), None));
        // SAFETY: the block is live and unused.
        assert!(unsafe { keep(medium, 1_000) });
        drop(Release);
        assert_eq!((take(1_000), offer(1_000)), (None, None));
        assert_eq!((take(24), offer(24)), (None, None));
    }
}
