//! Filters as `explain` shows them: with explicit `$eq` and `$and`, and one comparison a clause.
//! MongoDB also reorders clauses and rewrites negations; this module does not.

use bson::{Bson, Document, RawDocument, doc};
use document::DocumentError;
use query_language::filter::syntax::{self, Clause};

use crate::error::QueryError;
use crate::find::ParsedFind;

/// Operators that can be split into separate clauses, unlike `$regex` and its `$options`.
const INDEPENDENT: &[&str] = &[
    "$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$exists", "$type",
];

/// The size limit for rewriting a filter; a larger filter is shown as it was sent. The explicit
/// form can be ten times as large, and a reply repeats it for every plan.
const EXPLICIT_BYTES_MAX: usize = 16 << 10;

/// The filter of `find` as `explain` shows it.
pub(super) fn shown_filter(find: &ParsedFind) -> Result<Document, QueryError> {
    let filter = &*find.filter_document;
    let shown = if filter.as_bytes().len() > EXPLICIT_BYTES_MAX {
        Document::try_from(filter)
    } else {
        explicit(filter)
    };
    Ok(shown.map_err(DocumentError::from)?)
}

fn explicit(filter: &RawDocument) -> bson::error::Result<Document> {
    let is_independent = |(operator, _): (&str, _)| INDEPENDENT.contains(&operator);
    let mut clauses = Vec::new();
    for clause in syntax::conjuncts(filter) {
        match clause {
            Clause::Logical(connective, branches) => {
                let branches: Result<Vec<_>, _> = branches.iter().map(explicit).collect();
                clauses.push(doc! { connective.name(): branches? });
            }
            Clause::Field(path, tests)
                if tests.operators().is_none() || tests.iter().all(is_independent) =>
            {
                for (operator, operand) in tests.iter() {
                    clauses.push(doc! { path: { operator: Bson::try_from(operand)? } });
                }
            }
            other => clauses.push(Document::try_from(other.to_filter())?),
        }
    }
    Ok(match clauses.len() {
        0 | 1 => clauses.pop().unwrap_or_default(),
        _ => doc! { "$and": clauses },
    })
}
