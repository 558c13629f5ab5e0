//! Decides when an index scan seeks over keys that fail its [`KeyCheck`].
//!
//! With a range on one index field and bounds on a later field, the keys that pass lie in
//! contiguous stretches, one for each value of the earlier field. A seek costs as much as many
//! steps, so the scan seeks only after several consecutive keys have fallen into the same gap
//! between two stretches.

use super::long_keys::{self, RUN_PREFIX_BYTES, Span};
use crate::plan::key_check::KeyCheck;
use crate::request::ScanDirection;

/// The end of a gap is computed after this many consecutive failed keys.
const FAILURES_BEFORE_GAP_LOOKUP: u32 = 2;
/// The scan seeks to the end of the gap if it is still inside it after this many consecutive failed
/// keys.
const FAILURES_BEFORE_SEEK: u32 = 8;

/// Tracks the consecutive keys that have failed the key check.
#[derive(Default)]
pub(super) struct Gap {
    keys: u32,
    end: Option<Vec<u8>>,
}

impl Gap {
    /// Records an untruncated key that failed the check. If the scan should seek, returns the part
    /// of `span` that remains to be scanned, as stored keys.
    pub fn rest_after(
        &mut self,
        key: &[u8],
        check: &KeyCheck,
        span: &Span,
        direction: ScanDirection,
    ) -> Option<Span> {
        self.keys += 1;
        if self.keys == FAILURES_BEFORE_GAP_LOOKUP {
            // Stored keys are in order only up to this length.
            let end = check.end_of_gap(key, direction);
            self.end = end.filter(|end| end.len() <= RUN_PREFIX_BYTES);
        }
        if self.keys < FAILURES_BEFORE_SEEK {
            return None;
        }
        let end = std::mem::take(self).end?;
        match direction {
            ScanDirection::Forward if key < &end[..] => Some((end, long_keys::widened(span).1)),
            ScanDirection::Backward if key >= &end[..] => {
                Some((long_keys::widened(span).0, Some(end)))
            }
            _ => None,
        }
    }
}
