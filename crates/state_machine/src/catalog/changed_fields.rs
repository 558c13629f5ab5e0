//! Which indexes an update can affect, from a comparison of the two versions of the document.
//!
//! The answer is conservative: an index that is reported as unaffected has the same keys, multikey
//! flag and errors for both versions. It does not depend on how the update was written, so it also
//! serves replacements, pipelines and commits.

use bson::spec::ElementType;
use bson::{RawBsonRef, RawDocument};
use document::raw::{self, Element};

use super::wildcard::overlap;
use super::{IndexEntry, IndexKind};

/// With more changed fields than this, every index counts as affected.
const FIELDS_MAX: usize = 32;
/// A change nested deeper than this is attributed to its ancestor at this depth, which bounds how
/// often a byte is compared.
const DEPTH_MAX: usize = 4;

/// The fields in which two documents differ. Arrays are compared as a whole.
pub struct ChangedFields {
    /// `None` means that all fields count as changed.
    fields: Option<Vec<ChangedField>>,
}

struct ChangedField {
    path: String,
    /// Whether its old or new value is a string or can contain one.
    may_hold_text: bool,
}

impl ChangedFields {
    /// Compares two versions of a document.
    pub fn between(old: &RawDocument, new: &RawDocument) -> ChangedFields {
        let mut fields = Vec::new();
        let compared = compare(old, new, &mut Vec::new(), &mut fields);
        ChangedFields {
            fields: compared.map(|()| fields),
        }
    }

    /// The top-level fields that contain the changes; `None` for all.
    pub fn top_level(&self) -> Option<impl Iterator<Item = &str>> {
        let fields = self.fields.as_ref()?.iter();
        Some(fields.filter_map(|it| it.path.split('.').next()))
    }

    /// Returns false only if both versions of the document have the same keys in `index`.
    pub fn affect(&self, index: &IndexEntry) -> bool {
        let fields = self.fields.as_ref();
        fields.is_none_or(|fields| fields.iter().any(|field| field.affects(index)))
    }
}

impl ChangedField {
    fn affects(&self, index: &IndexEntry) -> bool {
        let is_read = |path: &str| overlap(path, &self.path);
        let partial = index.partial.as_ref();
        if index.fields.iter().any(|(path, _)| is_read(path.as_str()))
            || partial.is_some_and(|partial| partial.reads_any(&is_read))
        {
            return true;
        }
        match &index.kind {
            IndexKind::Ordered | IndexKind::Hashed { .. } | IndexKind::Geo(_) => false,
            IndexKind::Wildcard(wildcard) => wildcard.may_read(&self.path),
            IndexKind::Text(text) => {
                let rules = text.rules();
                let is_indexed = || rules.paths().is_none_or(|mut paths| paths.any(is_read));
                self.path.ends_with(rules.language_field()) || self.may_hold_text && is_indexed()
            }
            IndexKind::WildcardPath { .. } | IndexKind::WildcardPrefix { .. } => true,
        }
    }
}

/// Pairs the elements of both documents in order, and adds those that differ or have no partner to
/// `changed`. This is exact for fields that were set, removed or appended; a moved field counts as
/// changed. Returns `None` if the changes cannot be listed, in which case all fields count as
/// changed.
fn compare<'d>(
    old: &'d RawDocument,
    new: &'d RawDocument,
    parents: &mut Vec<&'d str>,
    changed: &mut Vec<ChangedField>,
) -> Option<()> {
    let mut new = raw::elements(new).peekable();
    for before in raw::elements(old) {
        let Some(after) = new.next_if(|after| after.name == before.name) else {
            add(parents, before.name, may_hold_text(&before), changed)?;
            continue;
        };
        if before.bytes == after.bytes {
            continue;
        }
        // Do not descend into an empty document: a wildcard index stores it as a value.
        if let (RawBsonRef::Document(old), RawBsonRef::Document(new)) =
            (before.value(), after.value())
            && parents.len() < DEPTH_MAX
            && !old.is_empty()
            && !new.is_empty()
        {
            parents.push(before.name);
            compare(old, new, parents, changed)?;
            parents.pop();
        } else {
            let has_text = may_hold_text(&before) || may_hold_text(&after);
            add(parents, before.name, has_text, changed)?;
        }
    }
    new.try_for_each(|after| add(parents, after.name, may_hold_text(&after), changed))
}

fn add(
    parents: &[&str],
    name: &str,
    may_hold_text: bool,
    changed: &mut Vec<ChangedField>,
) -> Option<()> {
    /// A limit on field names, because a parent's name is copied into each changed path below it.
    const NAME_BYTES_MAX: usize = 1024;
    let mut path = String::new();
    for name in parents.iter().chain([&name]) {
        // Text and wildcard indexes omit a leading empty name from their paths, so a path with an
        // empty name cannot be compared with theirs.
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return None;
        }
        if !path.is_empty() {
            path.push('.');
        }
        path.push_str(name);
    }
    (changed.len() < FIELDS_MAX).then(|| {
        changed.push(ChangedField {
            path,
            may_hold_text,
        });
    })
}

fn may_hold_text(element: &Element<'_>) -> bool {
    element.kind() == ElementType::String || raw::is_container(element.kind())
}
