//! A stable sort that is compiled once, for listings, reports and other code that runs rarely.
//!
//! Each call of the standard library's sort adds about 6 KB of machine code to optimize. These
//! methods give the same order, at the cost of an allocation and an indirect call per comparison.
#![forbid(unsafe_code)]

use std::cmp::Ordering;

/// Replacements for the stable sorts of a slice.
pub trait ColdSort<T> {
    /// Like [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Like [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.cold_sort_by(|left, right| key(left).cmp(&key(right)));
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let mut sources = sorted_positions(self.len(), &|left, right| {
            compare(&self[left], &self[right])
        });
        // Rotate each cycle of the permutation. A finished position becomes its own source.
        for start in 0..self.len() {
            let mut position = start;
            loop {
                let source = std::mem::replace(&mut sources[position], position);
                if source == start {
                    break;
                }
                self.swap(position, source);
                position = source;
            }
        }
    }
}

fn sorted_positions(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..count).collect();
    positions.sort_by(|left, right| compare(*left, *right));
    positions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_gets_the_order_of_the_standard_stable_sort() {
        for length in 0..=6_u32 {
            for keys in 0..length.pow(length) {
                let item = |position| (keys / length.pow(position) % length, position);
                let mut items: Vec<_> = (0..length).map(item).collect();
                let mut expected = items.clone();
                expected.sort_by_key(|item| item.0);
                items.cold_sort_by_key(|item| item.0);
                assert_eq!(items, expected);
            }
        }
    }
}
