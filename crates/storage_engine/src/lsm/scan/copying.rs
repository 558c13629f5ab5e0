//! Decides when a scan caches a [live copy](crate::lsm::live_copies), and when it reads one.

use std::io;

use super::{Merge, Origin};
use crate::Slice;
use crate::lsm::live_copies::{Collector, Reader, SKIPPED_MIN, collected_bytes};
use crate::lsm::order::{Direction, KeyRange, successor};
use crate::lsm::source::Source;

/// The state of one end of a scan with respect to live copies.
pub(super) struct Copying {
    /// The number of skipped entries from which each step needs [`Merge::next_with_copies`].
    due_at: u64,
    /// The number at which the scan looks for a copy.
    lookup_at: u64,
    /// The number when it last left a copy. Only later skips count towards the cost of the next.
    skipped_before: u64,
    /// The size of the copies that it has read or cached.
    bytes: usize,
    state: State,
}

enum State {
    Merging,
    Collecting(Box<Collector>),
    /// The only source is a copy of this range.
    Reading(KeyRange),
}

impl Default for Copying {
    fn default() -> Copying {
        Copying::after(0, 0)
    }
}

impl Copying {
    fn after(skipped: u64, bytes: usize) -> Copying {
        Copying {
            due_at: skipped + SKIPPED_MIN,
            lookup_at: skipped + SKIPPED_MIN,
            skipped_before: skipped,
            bytes,
            state: State::Merging,
        }
    }

    #[inline]
    pub fn is_due(&self, skipped: u64) -> bool {
        skipped >= self.due_at
    }

    fn enter(&mut self, state: State) -> State {
        let is_merging = matches!(state, State::Merging);
        self.due_at = if is_merging { self.lookup_at } else { 0 };
        std::mem::replace(&mut self.state, state)
    }
}

impl Merge {
    /// [`Merge::next_live`] for a scan that is on a key, and has skipped many entries.
    pub(super) fn next_with_copies(&mut self, origin: &Origin) -> io::Result<Option<Slice>> {
        if self.context.skipped >= self.copying.lookup_at {
            self.look_for_copy(origin);
        }
        let value = self.next_live(origin)?;
        let skipped = self.context.skipped;
        match (&mut self.copying.state, &value) {
            (State::Collecting(collector), Some(value)) => {
                if !collector.push(&self.sources[0].1.key, value, skipped) {
                    self.copying.enter(State::Merging);
                } else if collector.is_full() {
                    self.end_collecting(origin, false);
                    // The next copy begins where this one ends.
                    self.copying.lookup_at = skipped;
                    self.copying.enter(State::Merging);
                }
            }
            (State::Collecting(_), None) => self.end_collecting(origin, true),
            (State::Reading(_), None) => return self.continue_after_copy(origin),
            _ => {}
        }
        Ok(value)
    }

    /// Caches the collected entries, if there are any.
    pub(super) fn end_collecting(&mut self, origin: &Origin, is_at_end: bool) {
        if matches!(self.copying.state, State::Collecting(_))
            && let State::Collecting(collector) = self.copying.enter(State::Merging)
        {
            self.copying.bytes += collector.bytes();
            let rest = is_at_end.then_some(&self.context.range);
            let copies = &origin.shared.live_copies;
            copies.add(*collector, self.context.skipped, rest, self.reader(origin));
        }
    }

    fn look_for_copy(&mut self, origin: &Origin) {
        let (copies, reader) = (&origin.shared.live_copies, self.reader(origin));
        let (skipped, before) = (self.context.skipped, self.copying.skipped_before);
        self.copying.lookup_at = skipped + (skipped - before).max(SKIPPED_MIN);
        match copies.find(self.key(), reader) {
            // The scan collects meanwhile, because it may end before it reaches that cost.
            Some((_, cost)) if skipped - before < cost => self.copying.lookup_at = before + cost,
            Some((copy, _)) if let Some(entries) = copies.read(&copy, reader) => {
                if let State::Collecting(collector) = &self.copying.state
                    && !collector.is_within(&copy, reader.direction)
                {
                    self.end_collecting(origin, false);
                }
                self.copying.bytes += collected_bytes(&entries);
                self.start_at(match reader.direction {
                    Direction::Forward => successor(self.key()),
                    Direction::Backward => self.key().into(),
                });
                let source = Source::of_batch(&entries, &self.context);
                self.sources = Vec::from_iter(source.map(|it| (0, Box::new(it))));
                self.on_key = 0;
                self.copying.enter(State::Reading(copy.range));
                return;
            }
            _ => {}
        }
        if matches!(self.copying.state, State::Merging) {
            let bytes_left = reader.bytes_max().checked_sub(self.copying.bytes + 1);
            let collector =
                bytes_left.and_then(|it| Collector::after(self.key(), skipped, it, reader));
            let collector = collector.map(Box::new);
            self.copying
                .enter(collector.map_or(State::Merging, State::Collecting));
        }
    }

    fn continue_after_copy(&mut self, origin: &Origin) -> io::Result<Option<Slice>> {
        let merging = Copying::after(self.context.skipped, self.copying.bytes);
        let left = std::mem::replace(&mut self.copying, merging);
        let State::Reading(copied) = left.state else {
            unreachable!("the caller has checked the state");
        };
        let range = &self.context.range;
        let bound = match self.context.direction {
            Direction::Forward => copied.high.filter(|it| range.ends_after(it)),
            Direction::Backward => Some(copied.low).filter(|it| *it > range.low),
        };
        let Some(bound) = bound else {
            return Ok(None);
        };
        self.start_at(bound);
        self.open_sources(&origin.view);
        self.next_live(origin)
    }

    fn reader<'o>(&self, origin: &'o Origin) -> Reader<'o> {
        Reader {
            view: &origin.view,
            cache: &origin.shared.store.cache,
            direction: self.context.direction,
            as_of: self.context.as_of,
            began_at: origin.mark,
        }
    }
}
