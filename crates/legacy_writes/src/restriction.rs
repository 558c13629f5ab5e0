//! Keeps a statement within a hinted index that omits documents ([`restricting_index`]).
//!
//! The log carries the statement without its hint, so the index's conditions are added to the
//! filter. Where that is not exact, the proposer also tests the candidates.

use std::sync::Arc;

use bson::raw::cstr;
use bson::{RawArrayBuf, RawBsonRef, RawDocumentBuf, rawbson, rawdoc};
use document::Collation;
use document::collation::holds_strings;
use document::raw::DocumentWriter;
use query::{FindRequest, deciding_paths, restricting_index};
use state_machine::{IndexEntry, IndexKind, ReadableState};

/// A hinted index that may omit documents that the filter matches.
#[derive(Debug)]
pub(super) struct Restriction {
    pub index: Arc<IndexEntry>,
    /// Filters that match only omitted documents.
    omitted: RawArrayBuf,
    /// Whether evaluation recognizes every omitted document.
    pub is_exact: bool,
}

impl Restriction {
    /// An invalid hint or filter is left for the search to report.
    pub fn of(state: &dyn ReadableState, search: &FindRequest) -> Option<Restriction> {
        // An update moves a measurement to another key, where only a new search finds it.
        if state.catalog().time_series(&search.namespace).is_some() {
            return None;
        }
        let (index, collation) = restricting_index(state, search)?;
        let mut restriction = Restriction {
            index,
            omitted: RawArrayBuf::new(),
            is_exact: true,
        };
        restriction.add_partial_filter(collation.as_ref());
        restriction.add_required_fields();
        Some(restriction)
    }

    /// The id of the index, unless the narrowed filter is equivalent to it.
    pub fn index_to_test(&self) -> Option<u32> {
        (self.omitted.is_empty() || !self.is_exact).then_some(self.index.id)
    }

    /// Adds to a statement's filter what apply cannot know otherwise. A negation gives an upsert no
    /// fields, and the operator `$` no position.
    pub fn narrow(&self, filter: &mut RawDocumentBuf, has_candidates: bool) {
        if !self.is_exact && !has_candidates {
            filter.append(cstr!("$alwaysFalse"), 1);
        } else if !self.omitted.is_empty() {
            filter.append(cstr!("$nor"), RawBsonRef::Array(&self.omitted));
        }
    }

    fn add_partial_filter(&mut self, collation: Option<&Collation>) {
        let Some(filter) = self.index.partial.as_ref().map(|it| it.document()) else {
            return;
        };
        if self.index.collation.as_ref() != collation && holds_strings(filter.into()) {
            self.is_exact = false;
        } else {
            self.omitted.push(rawdoc! { "$nor": [filter.to_owned()] });
        }
    }

    fn add_required_fields(&mut self) {
        let mut unfiltered = IndexEntry::clone(&self.index);
        unfiltered.partial = None;
        if !unfiltered.omits(&RawDocumentBuf::new()) {
            return;
        }
        let is_geospatial = matches!(self.index.kind, IndexKind::Geo(_));
        let absent = if is_geospatial {
            rawbson!({ "$not": { "$type": ["object", "array"] } })
        } else {
            rawbson!({ "$exists": false })
        };
        let mut lacks_all = DocumentWriter::new();
        for path in deciding_paths(&self.index) {
            // Filters and index keys treat array positions differently, so stop before one.
            let is_position = |at: &usize| path[at + 1..].starts_with(|c: char| c.is_ascii_digit());
            let end = path.match_indices('.').map(|it| it.0).find(is_position);
            self.is_exact &= end.is_none() && !is_geospatial;
            lacks_all.append(&path[..end.unwrap_or(path.len())], absent.as_raw_bson_ref());
        }
        self.omitted.push(lacks_all.finish());
    }
}
