//! Turns the column names of a CSV or TSV file into field paths, and checks that the paths do not
//! conflict. Builds documents from them.

use std::collections::BTreeSet;

use bson::{Bson, Document};
use document::validate::NESTING_MAX;

use super::csv_records::COLUMNS_MAX;

/// The path of each column; empty for a column without a name.
pub(super) fn paths(names: &[String], array_indexes: bool) -> Result<Vec<Vec<String>>, String> {
    let (mut paths, mut components) = (Vec::new(), 0);
    for (number, name) in (1..).zip(names) {
        let depth = name.split('.').count();
        components += depth;
        if depth > NESTING_MAX {
            return Err(format!(
                "the name of column {number} has {depth} path components; the limit is \
                 {NESTING_MAX}"
            ));
        }
        if components > COLUMNS_MAX {
            return Err(format!(
                "the names have more than {COLUMNS_MAX} path components"
            ));
        }
        if name.is_empty() {
            paths.push(Vec::new());
        } else if name.contains('\0') || name.split('.').any(str::is_empty) {
            return Err(format!(
                "the name {name:?} of column {number} contains an empty path component or a NUL \
                 byte"
            ));
        } else {
            paths.push(name.split('.').map(str::to_owned).collect());
        }
    }
    let mut taken = BTreeSet::new();
    for path in paths.iter().filter(|path| !path.is_empty()) {
        if !taken.insert(path.as_slice()) {
            return Err(format!(
                "duplicate column name {:?}; rename one column, or name all columns with \
                 --fields and --headerline",
                path.join(".")
            ));
        }
    }
    for path in &taken {
        if let Some(outer) = (1..path.len()).find_map(|length| taken.get(&path[..length])) {
            return Err(format!(
                "columns {:?} and {:?} conflict: a field cannot be both a value and a subdocument",
                outer.join("."),
                path.join(".")
            ));
        }
    }
    if array_indexes {
        check_indexes(&taken)?;
    }
    Ok(paths)
}

/// Whether a path component is an array index.
fn is_index(name: &str) -> bool {
    name == "0"
        || (!name.starts_with('0')
            && !name.is_empty()
            && name.bytes().all(|it| it.is_ascii_digit()))
}

/// Checks that array indexes start at 0, have no gaps and are not mixed with field names.
fn check_indexes(paths: &BTreeSet<&[String]>) -> Result<(), String> {
    let mut siblings = std::collections::BTreeMap::<&[String], BTreeSet<&str>>::new();
    for path in paths {
        for length in 1..path.len() {
            let (outer, name) = (&path[..length], path[length].as_str());
            siblings.entry(outer).or_default().insert(name);
        }
    }
    for (outer, names) in siblings {
        let positions = names.iter().filter(|name| is_index(name)).count();
        let whole = (0..names.len()).all(|at| names.contains(at.to_string().as_str()));
        if positions > 0 && !whole {
            return Err(format!(
                "the indexes of array {:?} must start at 0 and have no gaps; found {}",
                outer.join("."),
                Vec::from_iter(names).join(", ")
            ));
        }
    }
    Ok(())
}

/// Sets the field at `path`, which must not be empty.
pub(super) fn set(document: &mut Document, path: &[String], value: Bson) {
    let (first, rest) = path.split_first().expect("named columns only");
    if rest.is_empty() {
        document.insert(first, value);
        return;
    }
    let inner = document
        .entry(first.clone())
        .or_insert_with(|| Bson::Document(Document::new()));
    if let Bson::Document(inner) = inner {
        set(inner, rest, value);
    }
}

/// Converts subdocuments whose field names are all array indexes to arrays. Returns whether a gap
/// in the indexes was closed.
pub(super) fn with_arrays(document: &mut Document) -> bool {
    let mut has_gap = false;
    for (_, value) in document.iter_mut() {
        if let Bson::Document(inner) = value {
            has_gap |= with_arrays(inner);
            if !inner.is_empty() && inner.keys().all(|name| is_index(name)) {
                let mut members = Vec::from_iter(std::mem::take(inner));
                members.sort_by_key(|(name, _)| name.parse::<usize>().ok());
                let last = members.last().and_then(|(name, _)| name.parse().ok());
                has_gap |= last != Some(members.len() - 1);
                *value = Bson::Array(members.into_iter().map(|(_, member)| member).collect());
            }
        }
    }
    has_gap
}
