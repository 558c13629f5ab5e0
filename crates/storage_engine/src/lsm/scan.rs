//! Range reads: memtables and runs merged by key, from either end.
//!
//! Each end has its own merge iterator, created at first use. While consecutive keys come from the
//! same source (a memtable or a run), each row costs only one key comparison. Ranges of consecutive
//! tombstones are recorded in [`crate::lsm::dead_ranges`], and later scans jump over them. Where
//! dead and live entries alternate, they read [`crate::lsm::live_copies`] instead. A scan
//! pins its view, and so its memtables and files, until it is dropped.

mod copying;

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::engine::{EntryTest, ForwardScan, Version};
use crate::files::corrupt;
use crate::lsm::dead_ranges::Trail;
use crate::lsm::memtable::Mark;
use crate::lsm::order::{Direction, KeyRange, Versioned, prefix_end, successor};
use crate::lsm::source::{ScanContext, Source};
use crate::lsm::view::View;
use crate::lsm::{MARKER_KEY, Shared, key_limit, maintenance};
use crate::{Slice, StorageFault};
use copying::Copying;

/// Caching a range of tombstones blocks the writer while the entries written since the scan began
/// are checked. The range is not cached if those entries exceed this limit plus the number of its
/// tombstones.
const CHECKED_ENTRIES_MAX: usize = 1024;
/// Added to the size of each entry that is measured, which takes time however small it is.
const MEASURED_ENTRY_BYTES: u64 = 64;

/// The live keys of a range as of a version.
pub(crate) struct MergeScan {
    origin: Origin,
    range: KeyRange,
    as_of: Version,
    front: Option<Merge>,
    back: Option<Merge>,
    has_ended: bool,
}

/// The state of the engine when a scan began.
struct Origin {
    shared: Arc<Shared>,
    view: Arc<View>,
    /// The write position of the view's active memtable.
    mark: Mark,
    /// The total size of the larger scan that this scan is part of; 0 if there is none.
    scan_bytes: u64,
    may_meet_deleted_prefix: bool,
}

impl MergeScan {
    pub fn between(
        shared: &Arc<Shared>,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        as_of: Version,
        scan_bytes: u64,
    ) -> Self {
        let (from, to) = key_limit::cut(from, to);
        let low = match from {
            Bound::Included(key) if key > &MARKER_KEY[..] => Slice::from(key),
            Bound::Excluded(key) if key > &MARKER_KEY[..] => successor(key),
            _ => successor(&MARKER_KEY),
        };
        let high = match to {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(Slice::from(key)),
            Bound::Unbounded => None,
        };
        let (shared, range) = (Arc::clone(shared), KeyRange { low, high });
        let view = shared.views.current();
        let mark = view.active.mark();
        Self {
            origin: Origin {
                may_meet_deleted_prefix: !view.deleted.is_empty()
                    && view.deleted.may_overlap(&range),
                shared,
                view,
                mark,
                scan_bytes,
            },
            has_ended: !range.ends_after(&range.low),
            range,
            as_of,
            front: None,
            back: None,
        }
    }

    /// See [`crate::Engine::measure_scan`]. Ignores the cache of dead ranges, which the scan may
    /// not have. Also stops at an entry that is not `newer_than` a version.
    pub fn measure(
        self,
        newer_than: Option<Version>,
        budget_bytes: &mut u64,
    ) -> Result<Option<Slice>, StorageFault> {
        if self.has_ended {
            return Ok(None);
        }
        let origin = &self.origin;
        let report = |error| maintenance::report(&origin.shared, "scan", error);
        let mut merge = Merge::new(origin, &self.range, Direction::Forward, self.as_of);
        while merge.next_key(&origin.view).map_err(report)? {
            let mut bytes = std::mem::take(&mut merge.context.skipped) * MEASURED_ENTRY_BYTES;
            let mut is_old = false;
            for (_, source) in &mut merge.sources[..merge.on_key] {
                let entry = source.visible.take();
                is_old |= entry
                    .as_ref()
                    .is_some_and(|it| Some(it.version) <= newer_than);
                let value = entry.and_then(|it| it.value);
                let length = source.key.len() + value.map_or(0, |it| it.len());
                bytes += length as u64 + MEASURED_ENTRY_BYTES;
            }
            if !is_old {
                *budget_bytes = budget_bytes.saturating_sub(bytes);
            }
            if is_old || *budget_bytes == 0 {
                return Ok(Some(Slice::from(merge.key())));
            }
        }
        Ok(None)
    }

    #[inline]
    fn take(&mut self, direction: Direction) -> Option<Result<(Slice, Slice), StorageFault>> {
        if self.has_ended {
            return None;
        }
        let (own, other) = match direction {
            Direction::Forward => (&mut self.front, &self.back),
            Direction::Backward => (&mut self.back, &self.front),
        };
        let origin = &self.origin;
        let own = own.get_or_insert_with(|| Merge::new(origin, &self.range, direction, self.as_of));
        let is_before =
            |own: &Merge, other: &Merge| direction.compare(own.key(), other.key()).is_lt();
        let fault = match own.next_visible(origin) {
            Ok(Some(value)) if other.as_ref().is_none_or(|other| is_before(own, other)) => {
                return Some(Ok((Slice::from(own.key()), value)));
            }
            Ok(_) => None,
            Err(error) => Some(maintenance::report(&origin.shared, "scan", error)),
        };
        self.has_ended = true;
        fault.map(Err)
    }
}

impl ForwardScan for MergeScan {
    fn next_where(
        &mut self,
        is_wanted: EntryTest<'_>,
    ) -> Option<Result<(Slice, Slice), StorageFault>> {
        assert!(self.back.is_none(), "a forward scan has one end");
        loop {
            if let Some(front) = &mut self.front
                && !(self.has_ended || self.origin.may_meet_deleted_prefix)
                && let Some(value) = front.next_in_block(is_wanted)
            {
                return Some(Ok((Slice::from(front.key()), value)));
            }
            match self.take(Direction::Forward)? {
                Ok((key, value)) if !is_wanted(&key, &value) => {}
                other => return Some(other),
            }
        }
    }
}

impl Iterator for MergeScan {
    type Item = Result<(Slice, Slice), StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take(Direction::Forward)
    }
}

impl DoubleEndedIterator for MergeScan {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take(Direction::Backward)
    }
}

impl Drop for MergeScan {
    fn drop(&mut self) {
        let mut skipped = 0;
        for merge in self.front.iter_mut().chain(&mut self.back) {
            merge.end_collecting(&self.origin, false);
            skipped += merge.context.skipped;
        }
        if skipped > 0 {
            let total = &self.origin.shared.entries_skipped;
            total.fetch_add(skipped, Relaxed);
        }
    }
}

/// The merge iterator for one end of a scan. It stays on the key that it returned last.
struct Merge {
    context: ScanContext,
    /// The sources that are not exhausted, with their ranks by age, sorted by key and then
    /// newest first. Boxed, because interleaved sources change places at every row.
    sources: Vec<(usize, Box<Source>)>,
    /// How many sources at the front of `sources` are on the current key.
    on_key: usize,
    copying: Copying,
}

impl Merge {
    fn new(origin: &Origin, range: &KeyRange, direction: Direction, as_of: Version) -> Self {
        let context = ScanContext {
            range: range.clone(),
            direction,
            as_of,
            allowance: origin
                .shared
                .store
                .cache
                .allowance_within(origin.scan_bytes),
            skipped: 0,
        };
        let view = &origin.view;
        let mut merge = Self {
            sources: Vec::new(),
            context,
            on_key: 0,
            copying: Copying::default(),
        };
        merge.open_sources(view);
        merge
    }

    /// Positions all sources of the view at the start of the range.
    fn open_sources(&mut self, view: &View) {
        let sources = Source::all(view, &self.context);
        self.sources = sources.map(Into::into).enumerate().collect();
        self.on_key = 0;
        self.sort();
    }

    #[inline]
    fn key(&self) -> &[u8] {
        &self.sources[0].1.key
    }

    /// See [`Source::next_in_block`]. The order of the sources stays the same.
    #[inline]
    fn next_in_block(&mut self, is_wanted: EntryTest<'_>) -> Option<Slice> {
        let ((_, first), others) = self
            .sources
            .split_first_mut()
            .filter(|_| self.on_key == 1 && !self.copying.is_due(self.context.skipped))?;
        let next = others.first().map(|(_, source)| &source.key[..]);
        first.next_in_block(next, &mut self.context, is_wanted)
    }

    /// Like [`Merge::next_live`], but skips the keys under deleted prefixes.
    #[inline]
    fn next_visible(&mut self, origin: &Origin) -> io::Result<Option<Slice>> {
        if self.copying.is_due(self.context.skipped) && !origin.may_meet_deleted_prefix {
            return self.next_with_copies(origin);
        }
        loop {
            let value = self.next_live(origin)?;
            if !origin.may_meet_deleted_prefix || value.is_none() {
                return Ok(value);
            }
            let Some(prefix) = origin.view.deleted.covering(self.key(), self.context.as_of) else {
                return Ok(value);
            };
            let bound = match self.context.direction {
                Direction::Forward => prefix_end(prefix),
                Direction::Backward => Some(prefix.into()),
            };
            let Some(bound) = bound else {
                return Ok(None);
            };
            self.narrow(&origin.view, bound)?;
        }
    }

    /// Moves to the next key that has a value, and returns the value.
    #[inline]
    fn next_live(&mut self, origin: &Origin) -> io::Result<Option<Slice>> {
        if !self.next_key(&origin.view)? {
            return Ok(None);
        }
        match self.resolve() {
            Resolved::Live(value) => Ok(Some(value)),
            other => self.pass_dead_keys(origin, other),
        }
    }

    /// Continues [`Merge::next_live`] from a key without a value.
    fn pass_dead_keys(
        &mut self,
        origin: &Origin,
        mut current: Resolved,
    ) -> io::Result<Option<Slice>> {
        let (direction, as_of) = (self.context.direction, self.context.as_of);
        let mut trail = Trail::default();
        loop {
            match current {
                Resolved::Live(value) => {
                    origin.record(trail, direction);
                    return Ok(Some(value));
                }
                Resolved::Hidden => origin.record(std::mem::take(&mut trail), direction),
                Resolved::Deleted(version) => {
                    self.context.skipped += 1;
                    let known = &origin.shared.dead_ranges;
                    if trail.pass(self.key(), version)
                        && let Some(jump) = known.jump(self.key(), direction, as_of)
                    {
                        self.jump_past(&origin.view, &jump.to)?;
                        origin.record(trail.jump(jump), direction);
                    }
                }
            }
            if !self.next_key(&origin.view)? {
                origin.record(trail, direction);
                return Ok(None);
            }
            current = self.resolve();
        }
    }

    /// Determines the state of the current key from the newest source that has a visible version.
    #[inline]
    fn resolve(&mut self) -> Resolved {
        let mut has_newer = false;
        for (_, source) in &mut self.sources[..self.on_key] {
            has_newer |= source.has_newer;
            if let Some(Versioned { version, value }) = source.visible.take() {
                return match value {
                    Some(value) => Resolved::Live(value),
                    None if has_newer => Resolved::Hidden,
                    None => Resolved::Deleted(version),
                };
            }
        }
        Resolved::Hidden
    }

    /// Moves to the next key of any source; false at the end of the range.
    #[inline]
    fn next_key(&mut self, view: &View) -> io::Result<bool> {
        let mut is_alone = false;
        for at in (0..self.on_key).rev() {
            is_alone = self.advance(view, at)?;
        }
        loop {
            let Some((_, first)) = self.sources.first() else {
                return Ok(false);
            };
            if !self.context.reaches(&first.key) {
                return Ok(false);
            }
            self.on_key = 1;
            if !is_alone {
                let others = self.sources[1..].iter();
                self.on_key += others.take_while(|(_, it)| it.key == first.key).count();
            }
            let on_key = &self.sources[..self.on_key];
            let Some(closed) = on_key.iter().position(|(_, source)| !source.is_open()) else {
                return Ok(true);
            };
            is_alone = self.advance(view, closed)? && closed == 0;
        }
    }

    /// Advances the source at index `at`, and restores the sort order from that index on. Returns
    /// true if the source keeps its index and its key precedes that of the next source.
    #[inline]
    fn advance(&mut self, view: &View, at: usize) -> io::Result<bool> {
        if !self.sources[at].1.advance(view, &mut self.context)? {
            self.sources.remove(at);
            return Ok(false);
        }
        let mut place = at;
        while let [(number, own), (other_number, other), ..] = &self.sources[place..] {
            let order = self.context.direction.compare(&own.key, &other.key);
            if order.then(number.cmp(other_number)).is_lt() {
                return Ok(place == at && order.is_lt());
            }
            self.sources.swap(place, place + 1);
            place += 1;
        }
        Ok(place == at)
    }

    /// Moves every source beyond `key`.
    fn jump_past(&mut self, view: &View, key: &Slice) -> io::Result<()> {
        match self.context.direction {
            Direction::Forward => self.narrow(view, successor(key)),
            Direction::Backward => self.narrow(view, key.clone()),
        }
    }

    /// Moves the start of the range (in scan order) forward to `bound`, and repositions the sources
    /// that are before it.
    fn narrow(&mut self, view: &View, bound: Slice) -> io::Result<()> {
        let context = &self.context;
        let advances = match context.direction {
            Direction::Forward => bound > context.range.low,
            Direction::Backward => context.range.ends_after(&bound),
        };
        // A bound that does not advance would make the scan loop on the same key forever.
        if !advances {
            return Err(corrupt("an SSTable whose keys are out of order"));
        }
        self.start_at(bound.clone());
        let context = &self.context;
        self.sources.retain_mut(|(_, source)| {
            if (source.key[..] >= bound[..]) == (context.direction == Direction::Forward) {
                return true;
            }
            let moved = source.restarted(view, context);
            moved.map(|moved| **source = moved).is_some()
        });
        self.on_key = 0;
        self.sort();
        Ok(())
    }

    /// Sets the start of the range, in scan order.
    fn start_at(&mut self, bound: Slice) {
        match self.context.direction {
            Direction::Forward => self.context.range.low = bound,
            Direction::Backward => self.context.range.high = Some(bound),
        }
    }

    fn sort(&mut self) {
        let direction = self.context.direction;
        self.sources
            .sort_unstable_by(|(number, own), (other_number, other)| {
                let order = direction.compare(&own.key, &other.key);
                order.then(number.cmp(other_number))
            });
    }
}

/// The state of a key for a scan.
enum Resolved {
    Live(Slice),
    /// The key's newest version is a tombstone, at this version.
    Deleted(Version),
    /// The key has no value for this scan, but may have one at a later version.
    Hidden,
}

impl Origin {
    /// Caches a range of consecutive tombstones for later scans, unless that would mean waiting for
    /// the writer.
    #[inline]
    fn record(&self, trail: Trail, direction: Direction) {
        if !trail.is_worth_recording() {
            return;
        }
        // While we hold the writer lock, every put is either already in the memtable, and checked
        // below, or will split the cached range later.
        let Some(_writer) = self.shared.writer.try_lock() else {
            return;
        };
        let (active, current) = (&self.view.active, self.shared.views.current());
        if !Arc::ptr_eq(active, &current.active)
            || self.view.active_batches.len() != current.active_batches.len()
            || active.entries_since(self.mark) > CHECKED_ENTRIES_MAX + trail.tombstones()
        {
            return;
        }
        // The range is valid only from `Readers::since` on, because compaction may have dropped
        // keys that were live at older versions.
        let floor = self.shared.maintenance.state.lock().readers.since();
        let puts = active.puts_since(self.mark);
        self.shared.dead_ranges.add(trail, direction, floor, puts);
    }
}
