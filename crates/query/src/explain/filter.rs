//! Filters as `explain` shows them: with explicit `$eq` and `$and`, and one comparison a clause.
//! MongoDB also reorders clauses and rewrites negations; this module does not.

use bson::{Bson, Document, doc};
use document::DocumentError;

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
    let filter = Document::try_from(&*find.filter_document).map_err(DocumentError::from)?;
    if find.filter_document.as_bytes().len() > EXPLICIT_BYTES_MAX {
        return Ok(filter);
    }
    Ok(explicit(filter))
}

fn explicit(filter: Document) -> Document {
    let mut clauses = Vec::new();
    add_clauses(filter, &mut clauses);
    if clauses.len() > 1 {
        return doc! { "$and": clauses };
    }
    clauses.pop().unwrap_or_default()
}

fn add_clauses(filter: Document, clauses: &mut Vec<Document>) {
    let documents = |array: Vec<Bson>| {
        array.into_iter().filter_map(|member| match member {
            Bson::Document(clause) => Some(clause),
            _ => None,
        })
    };
    for (name, value) in filter {
        match (name.as_str(), value) {
            ("$and", Bson::Array(parts)) => {
                documents(parts).for_each(|part| add_clauses(part, clauses));
            }
            ("$or" | "$nor", Bson::Array(parts)) => {
                let parts: Vec<Document> = documents(parts).map(explicit).collect();
                clauses.push(doc! { name: parts });
            }
            (_, value) if name.starts_with('$') => clauses.push(doc! { name: value }),
            (_, Bson::Document(operators)) if are_operators(&operators) => {
                if operators
                    .keys()
                    .all(|it| INDEPENDENT.contains(&it.as_str()))
                {
                    let each = operators.into_iter();
                    clauses.extend(each.map(|(operator, it)| doc! { &name: { operator: it } }));
                } else {
                    clauses.push(doc! { name: operators });
                }
            }
            (_, value @ Bson::RegularExpression(_)) => {
                clauses.push(doc! { name: { "$regex": value } });
            }
            (_, value) => clauses.push(doc! { name: { "$eq": value } }),
        }
    }
}

/// Whether `value` is a document of query operators. A DBRef is not, although its field names begin
/// with `$`.
fn are_operators(value: &Document) -> bool {
    let first = value.keys().next().map(String::as_str);
    first.is_some_and(|name| name.starts_with('$') && !matches!(name, "$ref" | "$id" | "$db"))
}
