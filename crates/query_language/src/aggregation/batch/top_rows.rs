//! Finds the rows of each batch that can be among the first of a sort, so that only their documents
//! are read.

use std::collections::BinaryHeap;

use bson::raw::RawBsonRef;

use crate::aggregation::batch_stage::Output;
use crate::sort::SortSpec;

/// The longest sort key that is retained. With `keep`, it bounds the memory.
const KEY_BYTES_MAX: usize = 1 << 10;

/// The best sort keys of the batches so far.
pub struct TopRows {
    sort: SortSpec,
    keep: usize,
    /// Each key with the number of its batch and its row: among equal keys the earlier row wins.
    best: BinaryHeap<(Vec<u8>, u64, usize)>,
    batches: u64,
}

impl TopRows {
    /// For the first `keep` rows in the order of `sort`.
    pub fn new(sort: SortSpec, keep: usize) -> TopRows {
        TopRows {
            sort,
            keep,
            best: BinaryHeap::new(),
            batches: 0,
        }
    }

    /// The rows of the next batch that no `keep` rows so far precede, ascending. `None` if a key
    /// is long or has an array; all rows must then be sorted.
    pub fn select(&mut self, batch: &Output) -> Option<Vec<usize>> {
        self.batches += 1;
        let mut key = Vec::new();
        for row in 0..batch.rows {
            key.clear();
            let values = batch
                .values
                .iter()
                .map(|it| it.get(row).unwrap_or(RawBsonRef::Null));
            self.sort.encode_values(values, &mut key)?;
            if self.best.len() < self.keep {
                (key.len() <= KEY_BYTES_MAX).then_some(())?;
                self.best.push((key.clone(), self.batches, row));
            } else if let Some(mut worst) = self.best.peek_mut().filter(|it| key < it.0) {
                (key.len() <= KEY_BYTES_MAX).then_some(())?;
                std::mem::swap(&mut worst.0, &mut key);
                (worst.1, worst.2) = (self.batches, row);
            }
        }
        let of_batch = self.best.iter().filter(|it| it.1 == self.batches);
        let mut rows: Vec<usize> = of_batch.map(|it| it.2).collect();
        rows.sort_unstable();
        Some(rows)
    }
}
