//! A collection's field paths and their types, from a random sample, and the names of operators.

use std::collections::BTreeMap;

use bson::{RawBsonRef, RawDocumentBuf, rawdoc};
use document::display::type_name;
use document::raw;
use query_language::Vocabulary;
use serde_json::{Value, json};

use super::request::{Reply, Request};
use crate::tree;

const SAMPLE_DOCUMENTS: i32 = 1_000;
const SAMPLE_BYTES: usize = 8 << 20;
const PATHS_MAX: usize = 500;
/// Only the first members of an array are examined.
const MEMBERS_MAX: usize = 100;
const EXAMPLES_MAX: usize = 3;

#[derive(Default)]
struct Field {
    documents: usize,
    /// The document that was counted last, since a path repeats within an array.
    last_document: Option<usize>,
    types: BTreeMap<&'static str, usize>,
    examples: Vec<String>,
}

pub(super) fn sample(request: &mut Request<'_>) -> Reply {
    let command = request.aggregate(vec![rawdoc! { "$sample": { "size": SAMPLE_DOCUMENTS } }]);
    let documents = request
        .link
        .read(request.database, &command, SAMPLE_BYTES)?
        .documents;
    Ok(summary(&documents))
}

/// The operators that the editors complete, by where they may stand.
pub(super) fn operators(_: &mut Request<'_>) -> Reply {
    Ok(json!({
        "filter": Vocabulary::FilterOperators.supported_names(),
        "clause": Vocabulary::FilterClauses.supported_names(),
        "stage": Vocabulary::Stages.supported_names(),
        "expression": Vocabulary::ExpressionOperators.supported_names(),
        "accumulator": Vocabulary::Accumulators.supported_names(),
    }))
}

pub(super) fn summary(documents: &[RawDocumentBuf]) -> Value {
    let mut fields = BTreeMap::new();
    for (number, document) in documents.iter().enumerate() {
        for element in raw::elements(document) {
            record(
                &mut fields,
                number,
                &tree::shortened(element.name),
                element.value(),
            );
        }
    }
    let rows = fields.iter().map(|(path, it)| {
        json!({ "path": path, "documents": it.documents, "types": it.types, "examples": it.examples })
    });
    json!({ "sampled": documents.len(), "truncated": fields.len() == PATHS_MAX, "fields": rows.collect::<Value>() })
}

fn record(
    fields: &mut BTreeMap<String, Field>,
    document: usize,
    path: &str,
    value: RawBsonRef<'_>,
) {
    if fields.len() == PATHS_MAX && !fields.contains_key(path) {
        return;
    }
    let field = fields.entry(path.to_owned()).or_default();
    field.documents += usize::from(field.last_document.replace(document) != Some(document));
    *field
        .types
        .entry(type_name(value.element_type()))
        .or_default() += 1;
    match value {
        RawBsonRef::Document(nested) => {
            for element in raw::elements(nested).take(PATHS_MAX) {
                record(
                    fields,
                    document,
                    &format!("{path}.{}", tree::shortened(element.name)),
                    element.value(),
                );
            }
        }
        RawBsonRef::Array(array) => {
            for member in raw::members(array).take(MEMBERS_MAX) {
                record(fields, document, &format!("{path}[]"), member);
            }
        }
        _ if field.examples.len() < EXAMPLES_MAX => {
            let (Ok(text) | Err(text)) = tree::short_text(value);
            if !field.examples.contains(&text) {
                field.examples.push(text);
            }
        }
        _ => {}
    }
}
