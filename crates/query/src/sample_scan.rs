//! Draws the input of a leading `$sample` by random lookups (`MULTI_ITERATOR`).
//!
//! This is rejection sampling: a random number is drawn between the first and the last record id
//! (in a clustered collection, integer `_id`), and redrawn if no document has that id. Unlike
//! taking the next document after a random key, this is not biased toward documents that follow a
//! gap. If the ids are too sparse, or are not numbers, the collection is scanned.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use query_language::aggregation::LeadingSample;
use query_language::resources::MemoryShare;
use state_machine::catalog::Layout;
use state_machine::{EntryScan, ReadableState, Slice};

use crate::error::QueryError;
use crate::find::PlannedFind;
use crate::interrupt::Interrupt;
use crate::plan::Access;
use crate::row::Row;
use crate::scan::numbering::{Numbering, all_documents};
use crate::scan::step::ScanCounts;

/// A lookup costs about as much as scanning this many documents.
const DOCUMENTS_PER_LOOKUP: u128 = 10;
/// The memory for remembering one number that was drawn.
const BYTES_PER_DRAW: usize = 24;

/// A running sample. It cannot be suspended, because `$sample` reads all rows before it returns a
/// result.
pub(crate) struct SampleRows {
    state: Arc<dyn ReadableState>,
    interrupt: Interrupt,
    sample: LeadingSample,
    numbering: Numbering,
    /// The numbers that have yielded a document.
    taken: BTreeSet<i64>,
    /// The remaining lookup budget. The collection's document counter may be too high, and without
    /// a budget the sampling might then never end.
    lookups_left: u64,
    /// The remaining documents for the last number drawn, or of the whole collection once
    /// `is_scanning` is set.
    pending: Option<EntryScan>,
    /// Set once the lookup budget has run out, and a collection scan returns the documents that
    /// were not drawn.
    is_scanning: bool,
    counts: ScanCounts,
    _share: MemoryShare,
}

impl SampleRows {
    /// Prepares the sampling; `None` if a collection scan is needed or cheaper.
    pub fn of(
        planned: &PlannedFind,
        sample: LeadingSample,
        state: &dyn ReadableState,
    ) -> Result<Option<SampleRows>, QueryError> {
        let find = &planned.find;
        let reads_all = matches!(planned.plan.access, Access::Collection(_))
            && find.filter.is_always_true()
            && (find.skip, find.limit) == (0, None)
            && find.sort.is_none()
            && find.hint.is_none();
        let documents = state.counts(&find.namespace).map_or(0, |it| it.documents);
        let (size, documents) = (sample.size as u128, u128::from(documents));
        let is_cheap = |lookups: u128| lookups.saturating_mul(DOCUMENTS_PER_LOOKUP) <= documents;
        let Some(collection) = planned.collection.as_ref() else {
            return Ok(None);
        };
        if !reads_all || !is_cheap(size) || collection.layout == Layout::TimeSeries {
            return Ok(None);
        }
        let is_clustered = collection.layout == Layout::Clustered;
        let Some(numbering) = Numbering::of(state, collection.id, is_clustered)? else {
            return Ok(None);
        };
        let span = u128::from(numbering.span);
        let lookups = size * span / documents;
        let mut share = find.resources.optional_share(usize::MAX);
        // With more documents than integers in the span, many `_id`s must be fractional, so the
        // sample would be biased.
        if span < documents || !is_cheap(lookups) || !share.hold(sample.size * BYTES_PER_DRAW) {
            return Ok(None);
        }
        Ok(Some(SampleRows {
            state: state.pin(),
            interrupt: find.interrupt.clone(),
            sample,
            numbering,
            taken: BTreeSet::new(),
            lookups_left: u64::try_from(8 * lookups + 16).unwrap_or(u64::MAX),
            pending: None,
            is_scanning: false,
            counts: ScanCounts::default(),
            _share: share,
        }))
    }

    /// The scan statistics so far.
    pub fn counts(&self) -> ScanCounts {
        self.counts
    }

    /// The next document of the sample. If the lookup budget runs out, all remaining documents are
    /// returned, and the `$sample` stage samples from them.
    pub fn next_row(&mut self) -> Result<Option<Row>, QueryError> {
        loop {
            if let Some(reason) = self.interrupt.reason() {
                return Err(QueryError::Interrupted(reason));
            }
            let document = match self.pending.as_mut().and_then(Iterator::next) {
                Some(entry) => {
                    let (key, document) = entry?;
                    (!self.is_scanning || !self.is_taken(&key)).then_some(document)
                }
                None if self.is_scanning || self.taken.len() == self.sample.size => {
                    return Ok(None);
                }
                None => self.look_up()?,
            };
            if let Some(document) = document {
                self.counts.documents += 1;
                self.counts.matched += 1;
                self.interrupt.examined(0, 1);
                return Ok(Some(Row::stored(document)?));
            }
        }
    }

    fn look_up(&mut self) -> Result<Option<Slice>, QueryError> {
        let numbering = &self.numbering;
        self.pending = None;
        if self.lookups_left == 0 {
            self.pending = Some(all_documents(&*self.state, numbering.collection_id));
            self.is_scanning = true;
            return Ok(None);
        }
        self.lookups_left -= 1;
        let offset = self.sample.draw_below(numbering.span);
        let number = numbering.first.wrapping_add_unsigned(offset);
        if self.taken.contains(&number) {
            return Ok(None);
        }
        let key = numbering.key(number);
        let document = if numbering.is_clustered {
            // Fractional `_id`s are drawn together with the integer below them.
            let next = numbering.key(number + 1);
            let mut entries = self
                .state
                .range(Bound::Included(&key), Bound::Excluded(&next));
            let first = entries.next().transpose()?;
            self.pending = Some(entries);
            first.map(|(_, document)| document)
        } else {
            self.state.get_key(&key)?
        };
        if document.is_some() {
            self.taken.insert(number);
        }
        Ok(document)
    }

    /// Whether the document at `key` has been returned by a lookup.
    fn is_taken(&self, key: &[u8]) -> bool {
        let numbering = &self.numbering;
        // Binary search for the greatest number whose key is not above `key`.
        let (mut low, mut high) = (0, numbering.span);
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if *numbering.key(numbering.first.wrapping_add_unsigned(middle)) <= *key {
                low = middle;
            } else {
                high = middle;
            }
        }
        self.taken
            .contains(&numbering.first.wrapping_add_unsigned(low))
    }
}
