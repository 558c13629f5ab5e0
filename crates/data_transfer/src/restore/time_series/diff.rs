//! Applies the diff of a `$v: 2` oplog entry to a bucket.
//!
//! Besides the sections of an ordinary diff, MongoDB 8 logs `b: {name: {o: offset, d: bytes}}`,
//! which overwrites and extends a compressed column. The dumped bucket may be newer than the diff.
//! A part that does not fit it is therefore not an error: a later entry replaces that field.

use bson::{Bson, Document};

/// MongoDB does not pad an array beyond this length.
const ARRAY_LENGTH_MAX: usize = 1_500_000;

/// Returns `None` if the diff is malformed.
pub(super) fn apply(document: &mut Document, diff: &Document) -> Option<()> {
    for (section, fields) in diff {
        let fields = fields.as_document()?;
        if let Some(name) = section.strip_prefix('s') {
            apply_nested(document.get_mut(name), fields)?;
            continue;
        }
        for (name, value) in fields {
            match section.as_str() {
                "d" => drop(document.remove(name)),
                "u" => drop(document.insert(name, value)),
                "i" => {
                    document.remove(name);
                    document.insert(name, value);
                }
                "b" => patch_column(document, name, value.as_document()?)?,
                _ => return None,
            }
        }
    }
    Some(())
}

fn apply_nested(value: Option<&mut Bson>, diff: &Document) -> Option<()> {
    match (value, diff.contains_key("a")) {
        (Some(Bson::Document(document)), false) => apply(document, diff),
        (Some(Bson::Array(array)), true) => apply_to_array(array, diff),
        _ => Some(()),
    }
}

fn apply_to_array(array: &mut Vec<Bson>, diff: &Document) -> Option<()> {
    let bounded = |number: Option<usize>| number.filter(|it| *it <= ARRAY_LENGTH_MAX);
    for (name, value) in diff {
        let (section, index) = name.split_at_checked(1)?;
        match (section, bounded(index.parse().ok())) {
            ("a", None) => {}
            ("l", None) => array.resize(bounded(value.as_i32()?.try_into().ok())?, Bson::Null),
            ("s", Some(index)) => apply_nested(array.get_mut(index), value.as_document()?)?,
            ("u", Some(index)) => {
                array.resize(array.len().max(index + 1), Bson::Null);
                array[index] = value.clone();
            }
            _ => return None,
        }
    }
    Some(())
}

fn patch_column(columns: &mut Document, name: &str, patch: &Document) -> Option<()> {
    let offset = usize::try_from(patch.get_i32("o").ok()?).ok()?;
    let Bson::Binary(new) = patch.get("d")? else {
        return None;
    };
    match columns.get_mut(name) {
        Some(Bson::Binary(column)) if offset <= column.bytes.len() => {
            let end = offset + new.bytes.len();
            column.bytes.resize(column.bytes.len().max(end), 0);
            column.bytes[offset..end].copy_from_slice(&new.bytes);
        }
        // Unless a later entry replaces the column, unpacking fails instead of omitting values.
        _ => drop(columns.insert(name, Bson::Null)),
    }
    Some(())
}
