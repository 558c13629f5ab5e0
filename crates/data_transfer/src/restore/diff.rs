//! Applies the diff of a `$v: 2` oplog entry to a bucket, a user or a role.
//!
//! Besides the sections of an ordinary diff, MongoDB 8 logs `b: {name: {o: offset, d: bytes}}`,
//! which replaces the end of a compressed column. The dumped bucket may be newer than the diff.
//! A part that does not fit it is therefore not an error: a later entry supersedes it.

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
            column.bytes.truncate(offset);
            column.bytes.extend_from_slice(&new.bytes);
        }
        // Invalidate the column, so that unpacking fails instead of omitting values unless a later
        // entry repairs it. Columns can shrink, and that entry then needs the leading bytes.
        Some(Bson::Binary(column)) => column.bytes.push(0xff),
        _ => drop(columns.insert(name, Bson::Null)),
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use bson::{Binary, doc, spec::BinarySubtype};

    #[test]
    fn column_patches_give_the_last_state_from_any_dumped_state() {
        let column = |text: &str| Binary {
            subtype: BinarySubtype::Column,
            bytes: text.into(),
        };
        for dumped in ["abcde.", "abcdef.", "aX.", "aXY."] {
            let mut data = doc! { "v": column(dumped) };
            for (offset, end) in [(5, "f."), (1, "X."), (2, "Y.")] {
                let diff = doc! { "b": { "v": { "o": offset, "d": column(end) } } };
                super::apply(&mut data, &diff).expect("well-formed");
            }
            assert_eq!(data, doc! { "v": column("aXY.") }, "{dumped}");
        }
    }
}
