//! Counts the keys of long index scans in place, at a small fraction of the cost of their rows.

use state_machine::{ReadableState, keyspace};

use crate::error::QueryError;
use crate::interrupt::Interrupt;
use crate::plan::Access;
use crate::plan::bounds::KeyRange;
use crate::plan::key_check::KeyCheck;
use crate::request::ScanDirection;
use crate::scan::range::RangeScan;

/// The maximum number of key ranges from which an estimate is extrapolated.
const SAMPLED_RANGES_MAX: usize = 4;
/// A range is abandoned once this many more of its keys have failed the key check than passed it,
/// because the scan may seek over most of them.
const FAILED_KEYS_MAX: u64 = 16;
/// The number of keys between two checks for interruption.
const KEYS_PER_CHECK: u64 = 4_096;

/// A count that proceeds only as far as it is asked to.
pub(super) struct KeyCount<'a> {
    state: &'a dyn ReadableState,
    interrupt: &'a Interrupt,
    ranges: Box<dyn Iterator<Item = (&'a KeyRange, Option<&'a KeyCheck>)> + 'a>,
    current: Option<(RangeScan, Option<&'a KeyCheck>)>,
    /// The number of ranges that each counted one stands for.
    weight: u64,
    /// The keys so far.
    keys: u64,
}

impl<'a> KeyCount<'a> {
    /// Counts in all ranges of `access`.
    pub fn new(state: &'a dyn ReadableState, access: &'a Access, interrupt: &'a Interrupt) -> Self {
        let scans = access.index_scans().iter();
        let ranges = scans.flat_map(|scan| scan.ranges.iter().map(|it| (it, scan.check.as_ref())));
        KeyCount {
            state,
            interrupt,
            ranges: Box::new(ranges),
            current: None,
            weight: 1,
            keys: 0,
        }
    }

    /// Extrapolates from a few ranges, because each costs a seek.
    pub fn sampled(
        state: &'a dyn ReadableState,
        access: &'a Access,
        interrupt: &'a Interrupt,
    ) -> Self {
        let ranges: usize = access.index_scans().iter().map(|it| it.ranges.len()).sum();
        let step = ranges.div_ceil(SAMPLED_RANGES_MAX).max(1);
        let all = KeyCount::new(state, access, interrupt);
        KeyCount {
            ranges: Box::new(all.ranges.step_by(step)),
            weight: step as u64,
            ..all
        }
    }

    /// Whether there are at least `keys_min` keys.
    pub fn reaches(&mut self, keys_min: u64) -> Result<bool, QueryError> {
        while self.keys < keys_min {
            let Some((entries, check)) = &mut self.current else {
                match self.ranges.next() {
                    None => return Ok(false),
                    Some((KeyRange::Point(_), _)) => self.keys += self.weight,
                    Some((KeyRange::Span(from, to), check)) => {
                        let (from, to) = (from.clone(), to.clone());
                        let entries = RangeScan::new(self.state, from, to, ScanDirection::Forward);
                        self.current = Some((entries, check));
                    }
                }
                continue;
            };
            if let Some(reason) = self.interrupt.reason() {
                return Err(QueryError::Interrupted(reason));
            }
            let wanted = (keys_min - self.keys)
                .div_ceil(self.weight)
                .min(KEYS_PER_CHECK);
            let (mut passed, mut failed) = (0, 0);
            entries.next_value(self.state, &mut |key, _| {
                if check.is_none_or(|it| it.passes(keyspace::id_part(key)).unwrap_or(true)) {
                    passed += 1;
                } else {
                    failed += 1;
                }
                passed == wanted || failed > passed + FAILED_KEYS_MAX
            })?;
            self.keys += passed * self.weight;
            if passed < wanted {
                self.current = None;
            }
        }
        Ok(true)
    }
}
