//! Builds the document that an upsert inserts: the filter's equalities, then the update.

use std::collections::BTreeMap;
use std::str::Split;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::raw::{DocumentWriter, elements};
use document::{DocumentError, Edition, ErrorKind, display, order};

use super::operator::UpdateContext;
use super::rewrite::{check_nesting, check_size};
use super::tree::{Component, parse_path};
use super::{Body, Update};
use crate::filter::Filter;

impl Update {
    pub(super) fn upserted(
        &self,
        filter: &Filter,
        id: Option<RawBson>,
        context: &UpdateContext<'_>,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let context = UpdateContext {
            inserting: true,
            ..*context
        };
        let equalities = filter.equality_fields_in(self.edition);
        let document = match &self.body {
            Body::Replacement(replacement) => {
                let filter_id = match self.edition {
                    Edition::First => equalities.iter().find(|(path, _)| *path == "_id").copied(),
                    Edition::Second | Edition::Third | Edition::Fourth => only_id(&equalities)?,
                };
                replacement_with_id(replacement, filter_id.map(|(_, id)| id))?
            }
            _ => {
                let base = from_equalities(&equalities, self.edition)?;
                self.apply(&base, &context)?.unwrap_or(base)
            }
        };
        with_id_first(document, id)
    }
}

fn replacement_with_id(
    replacement: &RawDocument,
    filter_id: Option<RawBsonRef<'_>>,
) -> Result<RawDocumentBuf, DocumentError> {
    let Some(filter_id) = filter_id else {
        return Ok(replacement.to_owned());
    };
    if let Ok(Some(id)) = replacement.get("_id") {
        if order::compare(id, filter_id).is_ne() {
            return Err(DocumentError::new(
                ErrorKind::ImmutableField,
                format!(
                    "The _id field cannot be changed from {{{}}} to {{{}}}.",
                    display::element("_id", filter_id),
                    display::element("_id", id)
                ),
            ));
        }
        return Ok(replacement.to_owned());
    }
    let mut writer = DocumentWriter::with_capacity(replacement.as_bytes().len() + 32);
    writer.append("_id", filter_id);
    for element in elements(replacement) {
        writer.copy(&element);
    }
    Ok(writer.finish())
}

/// The filter's single `_id` equality, for a replacement.
fn only_id<'f>(
    equalities: &[(&'f str, RawBsonRef<'f>)],
) -> Result<Option<(&'f str, RawBsonRef<'f>)>, DocumentError> {
    let mut only = None;
    for (path, id) in equalities {
        if path.starts_with("_id.") {
            return Err(DocumentError::new(
                ErrorKind::NotExactValueField,
                format!(
                    "field at '_id' must be exactly specified, field at sub-path '{path}' found"
                ),
            ));
        }
        if *path == "_id" && only.replace((*path, *id)).is_some() {
            return Err(matched_twice(path));
        }
    }
    Ok(only)
}

fn matched_twice(path: &str) -> DocumentError {
    DocumentError::new(
        ErrorKind::NotSingleValueField,
        format!("cannot infer query fields to set, path '{path}' is matched twice"),
    )
}

/// Fields in insertion order.
#[derive(Default)]
struct Fields<'f> {
    fields: Vec<(&'f str, Field<'f>)>,
    places: BTreeMap<&'f str, usize>,
}

enum Field<'f> {
    Value(RawBsonRef<'f>),
    Below(Fields<'f>),
}

impl<'f> Fields<'f> {
    /// Inserts a value; returns false if its path equals, extends or is a prefix of another.
    fn insert(&mut self, mut names: Split<'f, char>, value: RawBsonRef<'f>) -> bool {
        let Some(mut name) = names.next() else {
            return false;
        };
        let mut level = self;
        for next in names {
            let place = *level.places.entry(name).or_insert_with(|| {
                level.fields.push((name, Field::Below(Fields::default())));
                level.fields.len() - 1
            });
            let Field::Below(below) = &mut level.fields[place].1 else {
                return false;
            };
            (level, name) = (below, next);
        }
        level.fields.push((name, Field::Value(value)));
        level.places.insert(name, level.fields.len() - 1).is_none()
    }

    /// Writes the fields to `out`. The depth of the paths was checked, which bounds the recursion.
    fn write(&self, out: &mut DocumentWriter) {
        for (name, field) in &self.fields {
            match field {
                Field::Value(value) => out.append(name, *value),
                Field::Below(below) => {
                    let begun = out.begin_document(name);
                    below.write(out);
                    out.end(begun);
                }
            }
        }
    }
}

fn from_equalities(
    equalities: &[(&str, RawBsonRef<'_>)],
    edition: Edition,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut fields = Fields::default();
    for (path, value) in equalities {
        // A filter's path is literal: its names can be empty, or look like positional operators.
        if edition <= Edition::LAST_FROZEN || path.is_empty() {
            check_as_update_path(path, edition)?;
        }
        check_nesting(path.matches('.').count(), *value, path, edition)?;
        if !fields.insert(path.split('.'), *value) {
            return Err(matched_twice(path));
        }
    }
    let mut out = DocumentWriter::with_capacity(128);
    fields.write(&mut out);
    let document = out.finish();
    check_size(&document)?;
    Ok(document)
}

fn check_as_update_path(path: &str, edition: Edition) -> Result<(), DocumentError> {
    let components = parse_path(path, edition)?;
    let is_dynamic =
        |component: &Component<'_>| matches!(component, Component::All | Component::Selected(_));
    if components.iter().any(is_dynamic) {
        return Err(DocumentError::bad_value(format!(
            "cannot infer query fields to set from the path '{path}'"
        )));
    }
    Ok(())
}

/// Moves the document's `_id` to the front, or inserts `id` there if it has none.
fn with_id_first(
    document: RawDocumentBuf,
    id: Option<RawBson>,
) -> Result<RawDocumentBuf, DocumentError> {
    let first = elements(&document)
        .next()
        .map(|element| element.name == "_id");
    if first == Some(true) {
        return Ok(document);
    }
    let mut writer = DocumentWriter::with_capacity(document.as_bytes().len() + 32);
    match document.get("_id") {
        Ok(Some(own)) => writer.append("_id", own),
        _ => {
            let id = id.ok_or_else(|| {
                DocumentError::new(
                    ErrorKind::InvalidIdField,
                    "The document to upsert has no _id and none was generated",
                )
            })?;
            writer.append("_id", id.as_raw_bson_ref());
        }
    }
    for element in elements(&document).filter(|element| element.name != "_id") {
        writer.copy(&element);
    }
    Ok(writer.finish())
}
