//! Filters as `explain` shows them: with explicit `$eq` and `$and`, and one comparison a clause.
//! MongoDB also reorders clauses and rewrites negations; this module does not.

use bson::Document;
use document::DocumentError;
use query_language::shape::explicit_filter;

use crate::error::QueryError;
use crate::find::ParsedFind;

/// The size limit for rewriting a filter; a larger filter is shown as it was sent. The explicit
/// form can be ten times as large, and a reply repeats it for every plan.
const EXPLICIT_BYTES_MAX: usize = 16 << 10;

/// The filter of `find` as `explain` shows it.
pub(super) fn shown_filter(find: &ParsedFind) -> Result<Document, QueryError> {
    let filter = &*find.filter_document;
    let shown = if filter.as_bytes().len() > EXPLICIT_BYTES_MAX {
        Document::try_from(filter)
    } else {
        explicit_filter(filter)
    };
    Ok(shown.map_err(DocumentError::from)?)
}
