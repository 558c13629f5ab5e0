//! Vectors that grow by a quarter instead of doubling, and estimates of their memory.

/// The estimated size of an allocation of `bytes`, which allocators round up.
pub(super) fn allocated(bytes: usize) -> usize {
    bytes.next_multiple_of(8)
}

pub(super) fn heap_bytes<T>(vector: &Vec<T>) -> usize {
    allocated(vector.capacity() * size_of::<T>())
}

#[inline]
pub(super) fn reserve<T>(vector: &mut Vec<T>, additional: usize) {
    if vector.capacity() - vector.len() < additional {
        grow(vector, additional);
    }
}

#[inline]
pub(super) fn push<T>(vector: &mut Vec<T>, item: T) {
    reserve(vector, 1);
    vector.push(item);
}

/// Grows by a quarter. Small vectors still double, because most postings lists are small and each
/// step costs a reallocation.
#[cold]
fn grow<T>(vector: &mut Vec<T>, additional: usize) {
    let small = vector.len().clamp(8 / size_of::<T>(), 128 / size_of::<T>());
    vector.reserve_exact(additional.max(vector.len() / 4).max(small));
}
