//! Sliding-window aggregation with the two-stacks algorithm. It needs no inverse operation, so
//! rounding errors do not accumulate.
//!
//! A summary is the partial aggregate of consecutive positions. The window has two halves. The
//! later half is a single summary, which new positions are appended to. The earlier half is a stack
//! of summaries, each from some position to the end of that half. When the window has moved past
//! the earlier half, the whole window becomes the new earlier half. For a wide window the stack
//! holds only every √n-th position and the gaps are filled when they are reached, so memory is
//! O(√n) and each position is read O(log log n) times.

use std::ops::Range;

use document::DocumentError;

/// The longest gap in the stack that is filled with a summary for every position.
const DENSE_POSITIONS_MAX: usize = 32;

/// The aggregate of consecutive positions.
pub(super) trait Summary: Clone {
    /// Memory usage in bytes.
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

/// The two-stack aggregation state of one window.
pub(super) struct SlidingWindow<T> {
    /// The stack of the earlier half: each summary with its start position, the lowest on top.
    earlier: Vec<(usize, T)>,
    earlier_bytes: usize,
    /// Where the later half begins.
    middle: usize,
    later: Option<T>,
    end: usize,
}

impl<T: Summary> SlidingWindow<T> {
    pub fn new() -> Self {
        SlidingWindow {
            earlier: Vec::new(),
            earlier_bytes: 0,
            middle: 0,
            later: None,
            end: 0,
        }
    }

    /// The summary of `window`, or `None` if it is empty. Neither end may move backward between
    /// calls. `of` summarizes one position and is only called inside the window; `join` combines
    /// adjacent summaries.
    pub fn over(
        &mut self,
        window: Range<usize>,
        mut of: impl FnMut(usize) -> Result<T, DocumentError>,
        join: impl Fn(&T, &T) -> T,
    ) -> Result<Option<T>, DocumentError> {
        assert!(self.end <= window.end, "a window only moves forward");
        while let Some((_, left)) = self.earlier.pop_if(|(start, _)| *start < window.start) {
            self.earlier_bytes -= left.bytes();
        }
        if window.start > self.middle {
            (self.middle, self.end, self.later) = (window.end, window.end, None);
        }
        for position in self.end..window.end {
            let one = of(position)?;
            self.later = Some(match &self.later {
                Some(later) => join(later, &one),
                None => one,
            });
        }
        self.end = window.end;
        self.extend_earlier(window.start, of, &join)?;
        Ok(match (self.earlier.last(), &self.later) {
            (Some((_, earlier)), Some(later)) => Some(join(earlier, later)),
            (Some((_, earlier)), None) => Some(earlier.clone()),
            (None, later) => later.clone(),
        })
    }

    /// The memory usage of the summaries in bytes.
    pub fn bytes(&self) -> usize {
        self.earlier_bytes + self.later.as_ref().map_or(0, Summary::bytes)
    }

    /// Pushes summaries until the top of the stack is the summary that begins at `start`.
    fn extend_earlier(
        &mut self,
        start: usize,
        mut of: impl FnMut(usize) -> Result<T, DocumentError>,
        join: impl Fn(&T, &T) -> T,
    ) -> Result<(), DocumentError> {
        let gap = start..self.earlier.last().map_or(self.middle, |(start, _)| *start);
        let stride = match gap.len() {
            0..=DENSE_POSITIONS_MAX => 1,
            positions => positions.isqrt(),
        };
        let mut unstacked = None;
        for position in gap.rev() {
            let one = of(position)?;
            let joined = match unstacked.as_ref().or(self.earlier.last().map(|top| &top.1)) {
                Some(rest) => join(&one, rest),
                None => one,
            };
            if (position - start).is_multiple_of(stride) {
                self.earlier_bytes += joined.bytes();
                self.earlier.push((position, joined));
                unstacked = None;
            } else {
                unstacked = Some(joined);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl Summary for Vec<usize> {}
    impl Summary for usize {}

    proptest! {
        #[test]
        fn a_summary_covers_its_window_in_order(
            steps in prop::collection::vec((0usize..4, 0usize..4), 0..60), width in 0usize..100,
        ) {
            let mut sliding = SlidingWindow::new();
            let (mut start, mut end) = (0, width);
            for (first, last) in steps {
                (start, end) = (start + first, (end + last).max(start + first));
                let of = |position| {
                    assert!((start..end).contains(&position));
                    Ok(vec![position])
                };
                let join = |left: &Vec<usize>, right: &Vec<usize>| [&left[..], right].concat();
                let found = sliding.over(start..end, of, join).expect("nothing fails");
                prop_assert_eq!(found.unwrap_or_default(), Vec::from_iter(start..end));
            }
        }
    }

    #[test]
    fn a_wide_window_takes_few_reads_and_little_memory() {
        let (mut sliding, mut reads) = (SlidingWindow::new(), 0);
        for index in 0..30_000 {
            let of = |_| {
                reads += 1;
                Ok(1)
            };
            let count = sliding.over(index..index + 10_000, of, |left: &usize, right| {
                left + right
            });
            assert_eq!(count, Ok(Some(10_000)));
            assert!(sliding.bytes() <= 200 * size_of::<usize>());
        }
        assert!(reads <= 4 * 40_000, "{reads}");
    }
}
