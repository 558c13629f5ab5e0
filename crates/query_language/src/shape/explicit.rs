//! Writes filters as MongoDB shows them, with explicit `$and` and `$eq`.

use bson::{Bson, Document, RawDocument, doc};

use crate::filter::syntax::{self, Clause};

/// Operators that can be split into separate clauses, unlike `$regex` and its `$options`.
const INDEPENDENT: &[&str] = &[
    "$eq", "$ne", "$gt", "$gte", "$lt", "$lte", "$in", "$nin", "$exists", "$type",
];

/// A filter as `explain` shows it, with one comparison in each clause.
pub fn explicit_filter(filter: &RawDocument) -> bson::error::Result<Document> {
    let is_independent = |(operator, _): (&str, _)| INDEPENDENT.contains(&operator);
    let mut clauses = Vec::new();
    for clause in syntax::conjuncts(filter) {
        match clause {
            Clause::Logical(connective, branches) => {
                let branches: Result<Vec<_>, _> = branches.iter().map(explicit_filter).collect();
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

/// A shape, whose values are placeholders such as `?number`, as `$queryStats` shows it.
pub fn explicit_shape(shape: &RawDocument) -> Document {
    let mut shape = Document::try_from(shape).unwrap_or_default();
    shape.get_mut("filter").into_iter().for_each(expand);
    for stage in shape.get_array_mut("pipeline").into_iter().flatten() {
        let filter = stage.as_document_mut().and_then(|it| it.get_mut("$match"));
        filter.into_iter().for_each(expand);
    }
    shape
}

fn expand(filter: &mut Bson) {
    let Bson::Document(filter) = filter else {
        return;
    };
    let mut all = Vec::new();
    for (name, value) in std::mem::take(filter) {
        match value {
            Bson::Array(mut filters) => {
                filters.iter_mut().for_each(expand);
                all.push(doc! { name: filters });
            }
            _ if name.starts_with('$') => all.push(doc! { name: value }),
            Bson::Document(operators) if operators.contains_key("$options") => {
                all.push(doc! { name: operators })
            }
            Bson::Document(operators) => {
                for (operator, mut operand) in operators {
                    if operand
                        .as_document()
                        .is_some_and(|it| it.keys().any(|it| !it.starts_with('$')))
                    {
                        expand(&mut operand);
                    }
                    all.push(match &*operator {
                        "$ne" => doc! { &name: { "$not": { "$eq": operand } } },
                        "$nin" => doc! { &name: { "$not": { "$in": operand } } },
                        _ => doc! { &name: { operator: operand } },
                    });
                }
            }
            _ if value.as_str() == Some("?regex") => {
                all.push(doc! { name: { "$regex": "?string" } })
            }
            _ => all.push(doc! { name: { "$eq": value } }),
        }
    }
    *filter = if all.len() > 1 {
        doc! { "$and": all }
    } else {
        all.pop().unwrap_or_default()
    };
}
