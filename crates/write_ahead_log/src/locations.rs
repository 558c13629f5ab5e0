//! The index of one group: where each of its consecutive entries is stored.
//!
//! The index uses [`crate::INDEX_BYTES_PER_ENTRY`] per entry, and grows and shrinks by pages. So
//! the writer never waits for a large index to be reallocated, and memory is freed when the log is
//! truncated.
//!
//! A *thinned* index keeps only its last page, and finds older entries from *anchors*. From an
//! anchor to the next one, the group's entries follow each other in one segment, and none of them
//! is superseded. Its size then depends on the bytes of the log, not on the number of entries.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Tests use small pages, so that short histories cross them.
const PAGE_ENTRIES: usize = if cfg!(test) { 4 } else { 1024 };
/// The distance between anchors, which bounds the search for an entry in a thinned index.
const ANCHOR_BYTES: u32 = if cfg!(test) { 1 << 10 } else { 1 << 20 };

/// The location of a record on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// The segment's sequence number; 32 bits suffice for 64 PiB of log.
    pub segment: u32,
    pub offset: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Locations {
    first: u64,
    count: u64,
    /// Each entry's offset within its segment, in pages keyed by page number. Slots for indexes
    /// outside `range()` are meaningless.
    offsets: BTreeMap<u64, Box<[u32; PAGE_ENTRIES]>>,
    /// Maps the index of the first entry in each segment to that segment's sequence number.
    segments: BTreeMap<u64, u32>,
    /// The offsets of some entries, by index. The first anchor may precede `first`.
    anchors: BTreeMap<u64, u32>,
    /// The entries before this one are not in `offsets`.
    paged_from: u64,
}

fn page_and_slot(index: u64) -> (u64, usize) {
    let entries = PAGE_ENTRIES as u64;
    let slot = usize::try_from(index % entries).expect("within a page");
    (index / entries, slot)
}

impl Locations {
    /// The indexes of the entries, if there are any.
    pub fn range(&self) -> Option<RangeInclusive<u64>> {
        (self.count > 0).then(|| self.first..=self.end() - 1)
    }

    /// The index of the first entry, if there is any.
    pub fn first(&self) -> Option<u64> {
        (self.count > 0).then_some(self.first)
    }

    fn end(&self) -> u64 {
        self.first + self.count
    }

    /// The index and location of entry `index` or, in a thinned index, of the anchor before it.
    pub fn nearest(&self, index: u64) -> Option<(u64, Location)> {
        if !(self.first..self.end()).contains(&index) {
            return None;
        }
        let (page, slot) = page_and_slot(index);
        let (known, offset) = if index >= self.paged_from {
            (index, self.offsets.get(&page)?[slot])
        } else {
            let (anchor, offset) = self.anchors.range(..=index).next_back()?;
            (*anchor, *offset)
        };
        let segment = *self.segments.range(..=index).next_back()?.1;
        Some((known, Location { segment, offset }))
    }

    /// Frees every page but the last.
    pub fn thin(&mut self) {
        let (last_page, _) = page_and_slot(self.end().saturating_sub(1));
        self.paged_from = self.paged_from.max(last_page * PAGE_ENTRIES as u64);
        while let Some(page) = self
            .offsets
            .first_entry()
            .filter(|it| *it.key() < last_page)
        {
            page.remove();
        }
    }

    /// Each segment's sequence number with the range of entries that it holds, in order. Offsets
    /// ascend within a segment.
    pub fn by_segment(&self) -> impl Iterator<Item = (u32, RangeInclusive<u64>)> {
        let ends = self.segments.keys().skip(1).copied().chain([self.end()]);
        let runs = self.segments.iter().zip(ends);
        runs.map(|((first, segment), end)| (*segment, *first..=end - 1))
    }

    /// Stores the location of entry `index`, and discards the entries from `index` on. If `index`
    /// would leave a gap, all earlier entries are discarded too.
    pub fn put(&mut self, index: u64, location: Location) {
        if index <= self.first || index > self.end() {
            *self = Locations {
                first: index,
                ..Locations::default()
            };
        }
        let supersedes = index < self.end();
        self.truncate(index);
        let (page, slot) = page_and_slot(index);
        let offsets = self.offsets.entry(page);
        offsets.or_insert_with(|| Box::new([0; PAGE_ENTRIES]))[slot] = location.offset;
        let begins_segment = self.segments.values().next_back() != Some(&location.segment);
        if begins_segment {
            self.segments.insert(index, location.segment);
        }
        let is_far = |anchor: &u32| location.offset - anchor >= ANCHOR_BYTES;
        if begins_segment || supersedes || self.anchors.values().next_back().is_none_or(is_far) {
            self.anchors.insert(index, location.offset);
        }
        self.count += 1;
    }

    /// Removes the entries from `index` on. `index` must not be below the first entry's.
    fn truncate(&mut self, index: u64) {
        if index < self.end() {
            self.count = index - self.first;
            self.offsets.split_off(&(page_and_slot(index).0 + 1));
            self.segments.split_off(&index);
            self.anchors.split_off(&index);
            self.paged_from = self.paged_from.min(index);
        }
    }

    pub fn remove_through(&mut self, index: u64) {
        if index < self.first {
            return;
        }
        let first = index + 1;
        let Some((_, location)) = self.nearest(first) else {
            *self = Locations::default();
            return;
        };
        self.count = self.end() - first;
        self.first = first;
        self.offsets = self.offsets.split_off(&page_and_slot(first).0);
        self.segments = self.segments.split_off(&first);
        self.segments.insert(first, location.segment);
        let anchor = self.anchors.range(..=first).next_back().map(|it| *it.0);
        self.anchors = self.anchors.split_off(&anchor.unwrap_or(first));
    }

    /// Prepends `older`, the locations from earlier segments, except for the entries that `self`
    /// supersedes. Returns false, and changes nothing, if there is a gap between `older` and
    /// `self`.
    pub fn prepend(&mut self, mut older: Locations) -> bool {
        if older.first().is_none_or(|first| first >= self.first) {
            return true;
        }
        if older.end() < self.first {
            return false;
        }
        older.truncate(self.first);
        let (page, slot) = page_and_slot(self.first);
        if let (Some(shared), Some(own)) =
            (older.offsets.remove(&page), self.offsets.get_mut(&page))
        {
            own[..slot].copy_from_slice(&shared[..slot]);
        }
        self.offsets.extend(older.offsets);
        self.segments.extend(older.segments);
        self.anchors.extend(older.anchors);
        self.first = older.first;
        self.count += older.count;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thinned_index_grows_with_the_bytes_and_not_with_the_entries() {
        let mut locations = Locations::default();
        for index in 1..=10_000 {
            let (segment, offset) = (1, index * 8);
            locations.put(index.into(), Location { segment, offset });
            locations.thin();
        }
        assert_eq!(locations.offsets.len(), 1);
        assert_eq!(
            locations.anchors.len(),
            80_000_u32.div_ceil(ANCHOR_BYTES) as usize
        );
        locations.remove_through(9_000);
        assert!(locations.anchors.len() < 10);
        let (anchor, location) = locations.nearest(9_001).unwrap();
        assert!(anchor <= 9_001 && u64::from(location.offset) == anchor * 8);
    }
}
