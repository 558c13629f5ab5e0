//! Keys and values in ascending order, in one flat array.

use crate::lsm::order::compare;

/// Values with distinct, ascending keys; the input of [`crate::Engine::write_sorted`].
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct SortedEntries {
    bytes: Vec<u8>,
    /// The offsets at which each entry's key starts and ends. Its value extends to the next key.
    keys: Vec<(u32, u32)>,
}

impl SortedEntries {
    /// Makes room for `entries` more, whose keys and values take `bytes`.
    pub fn reserve(&mut self, entries: usize, bytes: usize) {
        self.keys.reserve_exact(entries);
        self.bytes.reserve_exact(bytes);
    }

    /// Appends an entry. Panics unless its key is above the last one.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        assert!(
            self.last_key().is_none_or(|it| compare(it, key).is_lt()),
            "sorted keys ascend"
        );
        let start = self.bytes.len();
        let end = u32::try_from(start + key.len()).expect("a batch is far smaller than 4 GiB");
        self.keys.push((start as u32, end));
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The key at a position.
    #[inline]
    pub fn key(&self, at: usize) -> Option<&[u8]> {
        self.keys.get(at).map(|it| self.key_between(*it))
    }

    /// The number of keys below `key`.
    pub fn rank(&self, key: &[u8]) -> usize {
        self.keys
            .partition_point(|it| compare(self.key_between(*it), key).is_lt())
    }

    /// The keys and values in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let entries = self.keys.iter().enumerate();
        entries.map(|(at, key)| (self.key_between(*key), self.value(at)))
    }

    #[inline]
    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        self.keys.last().map(|it| self.key_between(*it))
    }

    #[inline]
    pub(crate) fn value(&self, at: usize) -> &[u8] {
        let end = self
            .keys
            .get(at + 1)
            .map_or(self.bytes.len(), |it| it.0 as usize);
        &self.bytes[self.keys[at].1 as usize..end]
    }

    /// The total length of the keys and values.
    pub(crate) fn content_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes of memory in use.
    pub(crate) fn size(&self) -> u64 {
        (self.bytes.len() + size_of_val(&self.keys[..])) as u64
    }

    #[inline]
    fn key_between(&self, (start, end): (u32, u32)) -> &[u8] {
        &self.bytes[start as usize..end as usize]
    }
}

impl<'a> FromIterator<(&'a [u8], &'a [u8])> for SortedEntries {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], &'a [u8])>>(entries: I) -> Self {
        let mut all = Self::default();
        for (key, value) in entries {
            all.push(key, value);
        }
        all
    }
}
