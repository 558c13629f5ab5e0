//! A shape as MongoDB's `$queryStats` writes it, and as a short text.

use bson::{Bson, Document, RawBsonRef, RawDocument, doc};
use document::raw;

const SUMMARY_BYTES_MAX: usize = 400;

/// The `queryShapeHash` of a shape.
pub fn hash_text(hash: u64) -> String {
    format!("{hash:016X}")
}

/// For example `filter: {a: ?number}, sort: {b: -1}`.
pub(crate) fn summary(shape: &RawDocument) -> String {
    let mut text = String::new();
    write_elements(shape, true, &mut text);
    if text.len() > SUMMARY_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SUMMARY_BYTES_MAX));
        text.push('…');
    }
    text
}

fn write_elements(elements: &RawDocument, has_names: bool, text: &mut String) {
    for (at, element) in raw::elements(elements).enumerate() {
        text.extend((at > 0).then_some(", "));
        if has_names {
            text.extend([element.name, ": "]);
        }
        let value = element.value();
        match (value, raw::as_container(value)) {
            (RawBsonRef::String(name), _) => text.push_str(name),
            (_, None) => text.push_str(&document::display::value(value)),
            (_, Some(inner)) => {
                let is_document = value.as_document().is_some();
                text.push(if is_document { '{' } else { '[' });
                write_elements(inner, is_document, text);
                text.push(if is_document { '}' } else { ']' });
            }
        }
    }
}

/// The shape with explicit `$and` and `$eq` in its filters.
pub(crate) fn explicit(shape: &RawDocument) -> Document {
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
