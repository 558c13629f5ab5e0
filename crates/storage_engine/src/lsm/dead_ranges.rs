//! Caches key ranges that hold only tombstones, so that scans can skip them.
//!
//! Compaction cannot solve this: it must keep tombstones while readers need the values under them,
//! and a queue workload keeps adding new ones to the memtable.
//!
//! Invariant: no key of a range, its ends included, has a value at any version from the range's
//! `since` on. Scans add the ranges that they have traversed, and the writer splits a range before
//! it puts a key into it. Ranges overlap only in their ends; those that share an end form a
//! *chain*, which a scan crosses with one seek. The cache is bounded and in memory only: a range
//! that is evicted, or lost in a restart, is scanned again.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::RwLock;

use crate::Slice;
use crate::engine::Version;
use crate::lsm::order::{Direction, compare};

const RANGES_MAX: usize = 128;
/// The maximum number of sample keys stored per range.
const SAMPLES_MAX: usize = 16;
/// A scan checks for a known range after every this many consecutive tombstones.
const CHECKPOINT_INTERVAL: usize = 4;
/// Shorter runs of tombstones cost less to scan than to cache.
const TOMBSTONES_MIN: usize = 32;

/// An engine's cache of *dead ranges*: key ranges that hold only tombstones.
#[derive(Default)]
pub(crate) struct DeadRanges {
    list: RwLock<RangeList>,
}

/// The target of a scan's jump over dead ranges.
pub(crate) struct Jump {
    /// The last key, in scan order, that is known to have no value.
    pub to: Slice,
    since: Version,
}

/// The consecutive tombstones that a scan has just stepped over: a candidate for a dead range.
#[derive(Default)]
pub(crate) struct Trail {
    /// Evenly spaced keys, in the order of the scan. The trail starts at the first.
    samples: Vec<Slice>,
    /// The last key of the trail: the latest at which the scan checked for a known range.
    last: Vec<u8>,
    /// The number of times that the distance between samples has doubled.
    thinnings: u32,
    tombstones: usize,
    since: Version,
    starts_at_range: bool,
    ends_in_range: bool,
}

#[derive(Default)]
struct RangeList {
    /// In key order.
    ranges: Vec<DeadRange>,
    /// The priority of the last range that was evicted, which is the aging clock of the GreedyDual
    /// policy.
    clock: u64,
}

struct DeadRange {
    /// At least two ascending keys of the range, including both ends. A put splits the range and
    /// shrinks each half to its nearest sample, so that further puts nearby need no split.
    samples: Vec<Slice>,
    since: Version,
    /// The estimated number of tombstones in the range.
    tombstones: u64,
    /// The eviction priority: `RangeList::clock` at the last use, plus `tombstones`. The range with
    /// the lowest is evicted (GreedyDual).
    priority: AtomicU64,
}

impl DeadRanges {
    /// Returns how far a scan at version `as_of` may skip from `key`; `None` if no usable range
    /// contains the key.
    pub fn jump(&self, key: &[u8], direction: Direction, as_of: Version) -> Option<Jump> {
        let list = self.list.read();
        let ranges = &list.ranges;
        let mut next = match direction {
            Direction::Forward => Some(ranges.partition_point(|it| it.last()[..] <= *key)),
            Direction::Backward => {
                let before = ranges.partition_point(|it| it.first()[..] < *key);
                before.checked_sub(1)
            }
        };
        let (mut reached, mut since): (Option<&Slice>, _) = (None, 0);
        while let Some(number) = next
            && let Some(range) = ranges.get(number)
            && range.since <= as_of
            && range.contains(reached.map_or(key, |reached| reached))
        {
            range.touch(list.clock);
            since = range.since;
            reached = Some(match direction {
                Direction::Forward => range.last(),
                Direction::Backward => range.first(),
            });
            next = direction.step(number, ranges.len());
        }
        reached.cloned().map(|to| Jump { to, since })
    }

    /// Splits the ranges that contain keys about to get a value. Only the engine's writer calls
    /// this.
    pub fn cut<'a>(&self, puts: impl Iterator<Item = &'a [u8]>) {
        let list = self.list.read();
        if list.ranges.is_empty() {
            return;
        }
        let hits: Vec<_> = puts.filter(|key| list.find(key).is_some()).collect();
        drop(list);
        if !hits.is_empty() {
            let mut list = self.list.write();
            hits.into_iter().for_each(|key| list.cut(key));
            list.evict();
        }
    }

    /// Caches a trail as a dead range that is valid from version `floor` on at the earliest. `puts`
    /// are the keys written since the scan began, which are cut out of the range. The caller must
    /// hold the writer lock.
    pub fn add<'a>(
        &self,
        trail: Trail,
        direction: Direction,
        floor: Version,
        puts: impl Iterator<Item = &'a [u8]>,
    ) {
        let mut samples = trail.samples;
        samples.push(trail.last.into());
        samples.dedup();
        if direction == Direction::Backward {
            samples.reverse();
        }
        let walked = DeadRange::new(samples, trail.since.max(floor), trail.tombstones as u64);
        let mut pieces = RangeList::default();
        pieces.ranges.extend(walked);
        puts.for_each(|key| pieces.cut(key));
        let mut list = self.list.write();
        for piece in &pieces.ranges {
            list.fill(piece);
        }
        list.coalesce();
        list.evict();
    }
}

impl Trail {
    /// Records a key whose newest version is a tombstone. Returns true every `CHECKPOINT_INTERVAL`
    /// keys, when the scan should check for a known range.
    #[inline]
    pub fn pass(&mut self, key: &[u8], version: Version) -> bool {
        self.tombstones += 1;
        self.since = self.since.max(version);
        if !self.tombstones.is_multiple_of(CHECKPOINT_INTERVAL) {
            return false;
        }
        key.clone_into(&mut self.last);
        let distance = CHECKPOINT_INTERVAL << self.thinnings;
        if self.tombstones.is_multiple_of(distance) {
            self.samples.push(key.into());
            if self.samples.len() > SAMPLES_MAX {
                self.samples = self.samples.iter().step_by(2).cloned().collect();
                self.thinnings += 1;
            }
        }
        true
    }

    /// Ends the trail because the scan jumps, and returns it. A new trail starts at the jump's
    /// target.
    pub fn jump(&mut self, jump: Jump) -> Trail {
        self.ends_in_range = true;
        let next = Trail {
            samples: vec![jump.to],
            since: jump.since,
            starts_at_range: true,
            ..Trail::default()
        };
        std::mem::replace(self, next)
    }

    pub fn tombstones(&self) -> usize {
        self.tombstones
    }

    /// Whether the trail is long, or joins two known ranges.
    #[inline]
    pub fn is_worth_recording(&self) -> bool {
        self.tombstones >= TOMBSTONES_MIN || (self.starts_at_range && self.ends_in_range)
    }
}

impl RangeList {
    /// The first range that contains the key.
    fn find(&self, key: &[u8]) -> Option<usize> {
        let ranges = &self.ranges;
        let number = ranges.partition_point(|range| compare(range.last(), key).is_lt());
        compare(ranges.get(number)?.first(), key)
            .is_le()
            .then_some(number)
    }

    fn cut(&mut self, key: &[u8]) {
        while let Some(number) = self.find(key) {
            let range = self.ranges.remove(number);
            let sides = [std::cmp::Ordering::Less, std::cmp::Ordering::Greater].map(|side| {
                let samples = range.samples.iter().filter(|it| compare(it, key) == side);
                range.part(samples.cloned().collect(), self.clock)
            });
            self.ranges
                .splice(number..number, sides.into_iter().flatten());
        }
    }

    /// Adds the parts of `new` that no range covers.
    fn fill(&mut self, new: &DeadRange) {
        let mut from = new.first().clone();
        let mut number = self.ranges.partition_point(|range| *range.last() <= from);
        while from < *new.last() {
            let next = self.ranges.get(number);
            let to = next.map_or(new.last(), |next| next.first().min(new.last()));
            let resume = next.map_or(new.last(), DeadRange::last).clone();
            if from < *to {
                let inner = new.samples.iter().filter(|it| from < **it && *it < to);
                let samples = [&from].into_iter().chain(inner).chain([to]);
                let part = new.part(samples.cloned().collect(), self.clock);
                self.ranges.splice(number..number, part);
                number += 1;
            }
            from = resume;
            number += 1;
        }
    }

    /// Joins adjacent ranges that together have no more tombstones than the ranges of their chain
    /// with a later `since`. This keeps a chain's length logarithmic, and a snapshot that is too
    /// old for a joined range steps over no more tombstones than were written after the snapshot.
    fn coalesce(&mut self) {
        let ranges = std::mem::take(&mut self.ranges);
        let mut joins = Vec::with_capacity(ranges.len());
        for chain in ranges.chunk_by(|left, right| left.last() == right.first()) {
            joins.push(false);
            for pair in chain.windows(2) {
                let since = pair[0].since.max(pair[1].since);
                let younger = chain.iter().filter(|range| range.since > since);
                let younger: u64 = younger.map(|range| range.tombstones).sum();
                let is_small = pair[0].tombstones + pair[1].tombstones <= younger;
                let is_free = pair[0].since == pair[1].since;
                joins.push(is_free || (is_small && joins.last() == Some(&false)));
            }
        }
        for (range, joins) in ranges.into_iter().zip(joins) {
            match self.ranges.last_mut() {
                Some(previous) if joins => previous.append(range, self.clock),
                _ => self.ranges.push(range),
            }
        }
    }

    fn evict(&mut self) {
        while self.ranges.len() > RANGES_MAX {
            let priorities = self.ranges.iter().map(|it| it.priority.load(Relaxed));
            let lowest = priorities.zip(0..).min();
            let (priority, number) = lowest.expect("the list is not empty");
            self.clock = priority;
            self.ranges.remove(number);
        }
    }
}

impl DeadRange {
    fn new(samples: Vec<Slice>, since: Version, tombstones: u64) -> Option<Self> {
        (samples.len() >= 2).then(|| Self {
            samples,
            since,
            tombstones,
            priority: AtomicU64::new(0),
        })
    }

    fn first(&self) -> &Slice {
        &self.samples[0]
    }

    fn last(&self) -> &Slice {
        &self.samples[self.samples.len() - 1]
    }

    fn contains(&self, key: &[u8]) -> bool {
        compare(self.first(), key).is_le() && compare(key, self.last()).is_le()
    }

    fn touch(&self, clock: u64) {
        self.priority.store(clock + self.tombstones, Relaxed);
    }

    /// The subrange from the first to the last of `samples`, with a proportional tombstone count.
    fn part(&self, samples: Vec<Slice>, clock: u64) -> Option<Self> {
        let intervals = samples.len().saturating_sub(1) as u64;
        let tombstones = (self.tombstones * intervals).div_ceil(self.samples.len() as u64 - 1);
        Self::new(samples, self.since, tombstones).inspect(|part| part.touch(clock))
    }

    /// Extends this range by `next`, which starts at its last key.
    fn append(&mut self, next: DeadRange, clock: u64) {
        self.since = self.since.max(next.since);
        self.tombstones += next.tombstones;
        self.samples.extend(next.samples.into_iter().skip(1));
        if self.samples.len() > SAMPLES_MAX {
            let last = self.samples.len() - 1;
            let kept = (0..SAMPLES_MAX).map(|number| number * last / (SAMPLES_MAX - 1));
            self.samples = kept.map(|at| self.samples[at].clone()).collect();
        }
        self.touch(clock);
    }
}

#[cfg(test)]
mod tests;
