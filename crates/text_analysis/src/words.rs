//! Look-ups in word lists.

use crate::chars::{lower, lowercase};

/// A set of words, such as stop words.
#[derive(Debug)]
pub struct WordSet {
    /// Ordered by bucket and then by text, so collisions only cost a binary search.
    words: Vec<String>,
    /// The index in `words` at which each bucket starts, followed by their number.
    starts: Vec<u32>,
    ignores_case: bool,
}

impl WordSet {
    /// Builds the set.
    pub fn new(words: impl IntoIterator<Item = impl AsRef<str>>, ignores_case: bool) -> WordSet {
        let normalize = if ignores_case {
            lowercase
        } else {
            str::to_owned
        };
        let mut words: Vec<_> = words.into_iter().map(|it| normalize(it.as_ref())).collect();
        words.sort_unstable();
        words.dedup();
        let buckets = (16 * words.len()).clamp(1, 4096);
        words.sort_by_key(|word| bucket(word, buckets));
        let start = |number| words.partition_point(|word| bucket(word, buckets) < number) as u32;
        WordSet {
            starts: (0..=buckets).map(start).collect(),
            words,
            ignores_case,
        }
    }

    pub(crate) fn of(list: &str) -> WordSet {
        WordSet::new(list.split_ascii_whitespace(), false)
    }

    #[inline]
    pub(crate) fn contains(&self, word: &str) -> bool {
        if self.ignores_case && word.chars().any(|c| lower(c) != c) {
            return self.contains_exactly(&lowercase(word));
        }
        self.contains_exactly(word)
    }

    #[inline]
    fn contains_exactly(&self, word: &str) -> bool {
        let number = bucket(word, self.starts.len() - 1);
        let words = &self.words[self.starts[number] as usize..self.starts[number + 1] as usize];
        words.binary_search_by(|it| it.as_str().cmp(word)).is_ok()
    }
}

#[inline]
fn bucket(word: &str, buckets: usize) -> usize {
    let bytes = word.as_bytes();
    let Some(&last) = bytes.last() else {
        return 0;
    };
    let sample = [
        bytes[0],
        bytes[(bytes.len() - 1) / 2],
        last,
        bytes.len() as u8,
    ];
    let hash = u32::from_le_bytes(sample).wrapping_mul(0x9e37_79b1);
    ((u64::from(hash) * buckets as u64) >> 32) as usize
}

/// Reports the index of each word that is a prefix of `text`, shortest first. The words are sorted
/// and distinct. Returns the length of the longest prefix that `text` shares with any word.
pub(crate) fn each_prefix(mut words: &[String], text: &str, mut found: impl FnMut(usize)) -> usize {
    let mut skipped = 0;
    for (at, byte) in text.as_bytes().iter().enumerate() {
        let start = words.partition_point(|it| it.as_bytes().get(at) < Some(byte));
        let count = words[start..].partition_point(|it| it.as_bytes().get(at) == Some(byte));
        words = &words[start..start + count];
        skipped += start;
        match words.first() {
            None => return text.floor_char_boundary(at),
            Some(word) if word.len() == at + 1 => found(skipped),
            Some(_) => {}
        }
    }
    text.len()
}
