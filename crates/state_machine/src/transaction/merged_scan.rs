//! A double-ended scan that merges a transaction's own writes with its snapshot.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use storage_engine::{Slice, StorageFault};

use crate::reader::EntryScan;

/// Keys and their new values; `None` for a deletion.
pub(super) type Writes = BTreeMap<Vec<u8>, Option<Slice>>;

/// The transaction's writes in a key range that the scan has not returned yet. It shares the map as
/// of the start of the scan and seeks for each write, which is cheaper than copying them all.
pub(super) struct OwnWrites {
    writes: Arc<Writes>,
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
}

impl OwnWrites {
    /// `None` if the range has no writes.
    pub(super) fn between(
        writes: &Arc<Writes>,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Option<OwnWrites> {
        let own = OwnWrites {
            writes: Arc::clone(writes),
            from: from.map(<[u8]>::to_vec),
            to: to.map(<[u8]>::to_vec),
        };
        (!own.is_over() && own.range().next().is_some()).then_some(own)
    }

    /// Whether the bounds are empty or inverted, for which `BTreeMap::range` can panic.
    fn is_over(&self) -> bool {
        match (&self.from, &self.to) {
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
            (Bound::Included(from), Bound::Included(to)) => from > to,
            (
                Bound::Included(from) | Bound::Excluded(from),
                Bound::Included(to) | Bound::Excluded(to),
            ) => from >= to,
        }
    }

    fn range(&self) -> impl DoubleEndedIterator<Item = (&Vec<u8>, &Option<Slice>)> {
        let range = (self.from.as_ref(), self.to.as_ref());
        debug_assert!(!self.is_over() && range.start_bound() == self.from.as_ref());
        self.writes.range::<Vec<u8>, _>(range)
    }

    fn take(&mut self, end: End) -> Option<(Slice, Option<Slice>)> {
        if self.is_over() {
            return None;
        }
        let (key, value) = match end {
            End::First => self.range().next(),
            End::Last => self.range().next_back(),
        }?;
        let (key, value) = (key.clone(), value.clone());
        let taken = Slice::from(key.as_slice());
        match end {
            End::First => self.from = Bound::Excluded(key),
            End::Last => self.to = Bound::Excluded(key),
        }
        Some((taken, value))
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    First,
    Last,
}

type Entry = Result<(Slice, Slice), StorageFault>;

/// The peeked item at each end of one input.
struct Ends<T> {
    first: Option<T>,
    last: Option<T>,
}

impl<T> Ends<T> {
    const NONE: Ends<T> = Ends {
        first: None,
        last: None,
    };

    /// Fills the peeked item at `end` from `next`. Once the input is exhausted, the item peeked at
    /// the other end is the only one left, and moves to `end`.
    fn fill(&mut self, end: End, next: impl FnOnce() -> Option<T>) {
        let (near, far) = match end {
            End::First => (&mut self.first, &mut self.last),
            End::Last => (&mut self.last, &mut self.first),
        };
        if near.is_none() {
            *near = next().or_else(|| far.take());
        }
    }

    fn at(&mut self, end: End) -> &mut Option<T> {
        match end {
            End::First => &mut self.first,
            End::Last => &mut self.last,
        }
    }
}

/// The merged scan, in which the transaction's writes override the snapshot's values at the same
/// keys.
pub(super) struct MergedScan {
    own: OwnWrites,
    below: EntryScan,
    next_own: Ends<(Slice, Option<Slice>)>,
    next_below: Ends<Entry>,
}

impl MergedScan {
    pub(super) fn new(own: OwnWrites, below: EntryScan) -> MergedScan {
        MergedScan {
            own,
            below,
            next_own: Ends::NONE,
            next_below: Ends::NONE,
        }
    }

    fn step(&mut self, end: End) -> Option<Entry> {
        loop {
            self.next_own.fill(end, || self.own.take(end));
            self.next_below.fill(end, || match end {
                End::First => self.below.next(),
                End::Last => self.below.next_back(),
            });
            let (own, below) = (self.next_own.at(end), self.next_below.at(end));
            let order = match (&*own, &*below) {
                (Some((own, _)), Some(Ok((below, _)))) => match end {
                    End::First => own.cmp(below),
                    End::Last => below.cmp(own),
                },
                (Some(_), None) => std::cmp::Ordering::Less,
                _ => std::cmp::Ordering::Greater,
            };
            if order.is_gt() {
                return below.take();
            }
            if order.is_eq() {
                *below = None;
            }
            if let Some((key, Some(value))) = own.take() {
                return Some(Ok((key, value)));
            }
        }
    }
}

impl Iterator for MergedScan {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        self.step(End::First)
    }
}

impl DoubleEndedIterator for MergedScan {
    fn next_back(&mut self) -> Option<Entry> {
        self.step(End::Last)
    }
}
