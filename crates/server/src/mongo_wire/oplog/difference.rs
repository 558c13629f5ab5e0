//! The `diff` of an oplog update entry. Current change history records store the diff; for older
//! records it is rebuilt from the dotted paths that they list.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bson::raw::{CString, RawBsonRef};
use bson::{RawBson, RawDocument, RawDocumentBuf};
use document::difference::Difference;
use state_machine::UpdateDescription;

#[derive(Default)]
struct Node {
    is_array: bool,
    length: Option<i32>,
    updated: Vec<(String, RawBson)>,
    deleted: Vec<String>,
    inside: BTreeMap<String, Node>,
}

impl Node {
    /// The parent node of a path, created if necessary, and the path's last part.
    fn parent_of<'p>(&mut self, parts: &'p [Part]) -> Option<(&mut Node, &'p Part)> {
        let (last, before) = parts.split_last()?;
        let mut node = self;
        for (place, part) in before.iter().enumerate() {
            node = node.inside.entry(part.name.clone()).or_default();
            node.is_array = parts[place + 1].is_place;
        }
        Some((node, last))
    }

    fn document(&self) -> RawDocumentBuf {
        let mut document = RawDocumentBuf::new();
        if self.is_array {
            append(&mut document, "a", true);
            if let Some(length) = self.length {
                append(&mut document, "l", length);
            }
            let nested = self.inside.iter();
            let nested: Vec<_> = nested
                .map(|(index, it)| (index, it.document().into()))
                .collect();
            let updated = self
                .updated
                .iter()
                .map(|(index, value)| (index, 'u', value));
            let nested = nested.iter().map(|(index, diff)| (*index, 's', diff));
            let mut elements: Vec<_> = updated.chain(nested).collect();
            // MongoDB rejects indexes that do not ascend numerically.
            elements.sort_by_key(|(index, _, _)| (index.len(), *index));
            for (index, letter, value) in elements {
                append(
                    &mut document,
                    &format!("{letter}{index}"),
                    value.as_raw_bson_ref(),
                );
            }
        } else {
            let mut part = RawDocumentBuf::new();
            for name in &self.deleted {
                append(&mut part, name, false);
            }
            if !part.is_empty() {
                append(&mut document, "d", &*part);
            }
            let mut part = RawDocumentBuf::new();
            for (name, value) in &self.updated {
                append(&mut part, name, value.as_raw_bson_ref());
            }
            if !part.is_empty() {
                append(&mut document, "u", &*part);
            }
            for (name, inside) in &self.inside {
                append(&mut document, &format!("s{name}"), &*inside.document());
            }
        }
        document
    }
}

fn append<'v>(document: &mut RawDocumentBuf, name: &str, value: impl Into<RawBsonRef<'v>>) {
    // Field names come from BSON, so they contain no null bytes.
    if let Ok(name) = CString::try_from(name) {
        document.append(name, value.into());
    }
}

struct Part {
    name: String,
    /// Whether the part is an array index.
    is_place: bool,
}

/// Splits a dotted path. A numeric part is an array index, unless `ambiguous` lists it as a name.
fn parts(path: &str, ambiguous: &RawDocument) -> Vec<Part> {
    if let Ok(parts) = ambiguous.get_array(path) {
        let parts = parts.into_iter().flatten().map(|part| match part {
            RawBsonRef::Int32(place) => Part {
                name: place.to_string(),
                is_place: true,
            },
            name => Part {
                name: name.as_str().unwrap_or_default().to_owned(),
                is_place: false,
            },
        });
        return parts.collect();
    }
    let parts = path.split('.').map(|name| Part {
        is_place: !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit()),
        name: name.to_owned(),
    });
    parts.collect()
}

/// The `diff` of an update.
pub(super) fn document(description: &UpdateDescription) -> Cow<'_, RawDocument> {
    match description {
        UpdateDescription::Diff(diff) => Cow::Borrowed(diff.as_document()),
        UpdateDescription::Paths(paths) => Cow::Owned(from_paths(paths)),
    }
}

fn from_paths(difference: &Difference) -> RawDocumentBuf {
    let mut root = Node::default();
    for (path, value) in difference.updated.iter().flatten() {
        let parts = parts(path.as_str(), &difference.ambiguous);
        if let Some((node, last)) = root.parent_of(&parts) {
            node.updated.push((last.name.clone(), value.into()));
        }
    }
    for path in &difference.removed {
        let parts = parts(path, &difference.ambiguous);
        if let Some((node, last)) = root.parent_of(&parts) {
            node.deleted.push(last.name.clone());
        }
    }
    for (path, length) in &difference.truncated {
        let parts = parts(path, &difference.ambiguous);
        if let Some((node, last)) = root.parent_of(&parts) {
            let array = node.inside.entry(last.name.clone()).or_default();
            array.is_array = true;
            array.length = Some(*length);
        }
    }
    root.document()
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};

    use super::*;

    fn raw(document: Document) -> RawDocumentBuf {
        RawDocumentBuf::try_from(&document).expect("it can be encoded")
    }

    #[test]
    fn a_diff_rebuilt_from_paths_mirrors_the_document_nesting() {
        let before = doc! {"_id": 1, "a": {"b": 1, "c": 2}, "l": [1, 2, 3, 4], "m": [1, 2], "z": 1};
        let after = doc! {"_id": 1, "a": {"b": 5}, "l": [1, 9, 3, 4, 5], "m": [1], "n": {"x": 1}};
        let difference = Difference::between(&raw(before), &raw(after)).expect("they differ");
        let told = Document::try_from(&from_paths(&difference)).expect("sound");
        let expected = doc! {
            "d": {"z": false},
            "u": {"n": {"x": 1}},
            "sa": {"d": {"c": false}, "u": {"b": 5}},
            "sl": {"a": true, "u1": 9, "u4": 5},
            "sm": {"a": true, "l": 1},
        };
        assert_eq!(told, expected);
    }

    #[test]
    fn array_indexes_ascend_numerically() {
        let array = |value: i32| {
            let mut elements = vec![bson::Bson::from(doc! {"a": 0}); 12];
            (elements[2], elements[10]) = (doc! {"a": value}.into(), doc! {"a": value}.into());
            elements[11] = value.into();
            raw(doc! {"l": elements})
        };
        let diff = from_paths(&Difference::between(&array(0), &array(1)).expect("they differ"));
        let keys = document::raw::elements(diff.get_document("sl").expect("a nested diff"));
        let keys: Vec<_> = keys.map(|key| key.name).collect();
        assert_eq!(keys, ["a", "s2", "s10", "u11"]);
    }
}
