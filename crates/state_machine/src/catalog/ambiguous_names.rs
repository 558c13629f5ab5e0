//! Whether the entries of a wildcard index prove that their documents have a value at their path.
//!
//! They do not if a field name is empty, has a dot or is repeated: `{"a.b": 1}` has the same entry
//! as `{a: {b: 1}}`, `{"": {a: 1}}` the same as `{a: 1}`, and a filter reads only the first of two
//! fields with one name. An index that was created from feature level 10 on treats such a document
//! as if it had an array at [`MARKER_PATH`]. So builds, verification and strict transactions handle
//! it like any other array path.

use bson::{RawBsonRef, RawDocument};
use document::raw;

use super::{IndexEntry, Wildcard};

/// A real array can have this path only below an empty name, which is ambiguous too.
pub(super) const MARKER_PATH: &str = "";

impl IndexEntry {
    /// Returns false only if no document of this wildcard index has had an ambiguous field name.
    pub fn may_have_ambiguous_names(&self) -> bool {
        !self.records_ambiguous_names || self.may_be_array(MARKER_PATH)
    }

    /// Whether `document` has an ambiguous name that this index must record.
    pub(super) fn finds_ambiguous_names(
        &self,
        wildcard: &Wildcard,
        document: &RawDocument,
    ) -> bool {
        self.records_ambiguous_names && has_any(wildcard, document, &mut String::new())
    }
}

/// Considers only the paths that the index may read, so that an update which skips the index cannot
/// change the result. Arrays are not entered, because they are recorded themselves. The nesting of
/// the document bounds the recursion.
fn has_any(wildcard: &Wildcard, document: &RawDocument, path: &mut String) -> bool {
    let (above, mut names) = (path.len(), Vec::new());
    for field in raw::elements(document) {
        if above > 0 {
            path.push('.');
        }
        path.push_str(field.name);
        if field.name.is_empty() {
            return true;
        }
        if wildcard.may_read(path) {
            names.push(field.name);
            if field.name.contains('.')
                || matches!(field.value(), RawBsonRef::Document(it) if has_any(wildcard, it, path))
            {
                return true;
            }
        }
        path.truncate(above);
    }
    names.sort_unstable();
    names.windows(2).any(|pair| pair[0] == pair[1])
}
