//! Finds the most frequent strings of a facet in bounded memory. If the distinct strings do not fit,
//! they are partitioned by hash, and the search is repeated for each partition.

use std::cmp::Reverse;

use search_segments::StringSet;

/// The memory for the distinct strings of all facets.
pub(super) const STRINGS_BYTES_MAX: usize = 32 << 20;
/// The memory of a distinct string besides its bytes.
const STRING_BYTES: usize = 32;
/// A string longer than the limit must not be partitioned for ever.
const STRINGS_MIN: usize = 8;

pub(super) struct StringCounts {
    partition: Partition,
    strings: StringSet,
    counts: Vec<i64>,
    bytes: usize,
    bytes_max: usize,
}

/// The strings whose hash leaves `remainder` when divided by `divisor`, a power of two.
#[derive(Clone, Copy)]
pub(super) struct Partition {
    divisor: u64,
    remainder: u64,
}

impl Partition {
    pub const ALL: Partition = Partition {
        divisor: 1,
        remainder: 0,
    };

    #[inline]
    fn contains(self, string: &[u8]) -> bool {
        let step =
            |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.divisor == 1
            || string.iter().fold(1, step) >> 32 & (self.divisor - 1) == self.remainder
    }
}

impl StringCounts {
    pub fn new(partition: Partition, bytes_max: usize) -> StringCounts {
        StringCounts {
            partition,
            strings: StringSet::default(),
            counts: Vec::new(),
            bytes: 0,
            bytes_max,
        }
    }

    #[inline]
    pub fn add(&mut self, string: &[u8]) {
        if self.has_overflowed() || !self.partition.contains(string) {
            return;
        }
        let (number, is_new) = self.strings.insert(string);
        if is_new {
            self.counts.push(0);
            self.bytes += STRING_BYTES + string.len();
        }
        self.counts[number as usize] += 1;
    }

    #[inline]
    fn has_overflowed(&self) -> bool {
        self.bytes > self.bytes_max
            && self.counts.len() > STRINGS_MIN
            && self.partition.divisor < 1 << 32
    }

    /// Adds to `best`, which keeps the `count_max` most frequent strings in order. After an overflow,
    /// returns the partitions to count instead.
    pub fn finish(
        self,
        best: &mut Vec<(Reverse<i64>, Vec<u8>)>,
        count_max: usize,
    ) -> Vec<Partition> {
        if self.has_overflowed() && self.bytes_max < STRINGS_BYTES_MAX {
            return vec![self.partition];
        } else if self.has_overflowed() {
            let Partition { divisor, remainder } = self.partition;
            let quarter = |at| Partition {
                divisor: divisor * 4,
                remainder: remainder + at * divisor,
            };
            return (0..4).map(quarter).collect();
        }
        let rank = |it: &u32| (Reverse(self.counts[*it as usize]), self.strings.get(*it));
        let mut numbers = Vec::from_iter(0..self.counts.len() as u32);
        if numbers.len() > count_max {
            numbers.select_nth_unstable_by_key(count_max, rank);
        }
        let ranked = numbers.iter().take(count_max).map(rank);
        best.extend(ranked.map(|(count, string)| (count, string.to_vec())));
        best.sort_unstable();
        best.truncate(count_max);
        Vec::new()
    }
}
