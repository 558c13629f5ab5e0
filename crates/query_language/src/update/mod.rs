//! Single-document updates: replacements and update modifiers, with MongoDB's semantics and
//! messages.
//!
//! An update is parsed once and applied to raw documents in one pass; untouched fields are copied
//! as bytes. Existing fields keep their position, new ones are appended in name order, and `_id`
//! never changes and stays first. Application is deterministic: time and generated ids come in
//! through [`UpdateContext`] and arguments.
//!
//! Modifiers are entries of the registry in `operators`. Pipelines as updates run on the stages of
//! `aggregation`.

mod array_filters;
mod conditions;
mod describe;
mod diff;
mod operator;
mod operators;
mod path_lookup;
mod pipeline;
mod positional;
mod rewrite;
#[cfg(test)]
mod tests;
mod tree;
mod upsert;
mod values;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{Bson, RawDocumentBuf};
use document::raw::{DocumentWriter, elements, identical};
use document::{DocumentError, Edition, ErrorKind, display, order, validate, work};

use crate::aggregation::Pipeline;
use crate::context::{Comparison, Context};
use crate::filter::Filter;
use crate::{failure, resources};
use array_filters::ArrayFilters;
pub use conditions::check_upsert_filter;
use conditions::comparing;
pub use diff::Diff;
use operator::PathChange;
pub use operator::{TimestampSource, UpdateContext};
pub(crate) use operators::modifier_names;
use path_lookup::RequestedPaths;
pub use positional::matched_element_of_first_edition;
use rewrite::{Surroundings, dollar_at_top};
use tree::Node;
pub use tree::compare_field_names;

/// A parsed update.
#[derive(Debug, Clone)]
pub struct Update {
    body: Body,
    /// The edition whose semantics apply.
    edition: Edition,
    /// See [`Update::keep_id_type`], which the frozen editions imply.
    keeps_id_type: bool,
}

#[derive(Debug, Clone)]
enum Body {
    Replacement(RawDocumentBuf),
    Modifiers(Modifiers),
    Pipeline(Box<Pipeline>),
}

#[derive(Debug, Clone)]
struct Modifiers {
    /// Kept to rebuild the tree for each matched element; empty unless `positional`.
    changes: Vec<PathChange>,
    positional: bool,
    fields: Vec<(String, Node)>,
    filters: ArrayFilters,
    /// The paths that modifiers read in addition to their own.
    requested: RequestedPaths,
}

impl Update {
    /// Like [`Update::parse_in`], with an empty context.
    pub fn parse<'a>(
        update: impl Into<RawBsonRef<'a>>,
        array_filters: &[RawDocumentBuf],
    ) -> Result<Update, DocumentError> {
        Update::parse_in(update, array_filters, &Context::none())
    }

    /// Parses a replacement document, a document of modifiers or a pipeline.
    pub fn parse_in<'a>(
        update: impl Into<RawBsonRef<'a>>,
        array_filters: &[RawDocumentBuf],
        context: &Context,
    ) -> Result<Update, DocumentError> {
        let update = update.into();
        resources::parsing(|| Update::parse_body(update, array_filters, context))
    }

    fn parse_body(
        update: RawBsonRef<'_>,
        array_filters: &[RawDocumentBuf],
        context: &Context,
    ) -> Result<Update, DocumentError> {
        let edition = context.edition();
        let comparing = comparing(context);
        let filters = ArrayFilters::parse(array_filters, &comparing)?;
        let document = match update {
            RawBsonRef::Document(document) => document,
            RawBsonRef::Array(stages) => {
                if !filters.is_empty() {
                    return Err(DocumentError::failed_to_parse(
                        "arrayFilters may not be specified for pipeline-style updates",
                    ));
                }
                let body = Body::Pipeline(Box::new(pipeline::parse(stages, context)?));
                return Ok(Update::of(body, edition));
            }
            _ => {
                return Err(DocumentError::failed_to_parse(
                    "Update argument must be either an object or an array",
                ));
            }
        };
        let first = elements(document).next();
        let body = if first.is_some_and(|first| first.name.starts_with('$')) {
            Body::Modifiers(Modifiers::parse(document, filters, &comparing)?)
        } else {
            if !filters.is_empty() {
                filters.check_against(&[], update, edition)?;
            }
            if edition == Edition::First {
                check_top_level(document)?;
            }
            Body::Replacement(document.to_owned())
        };
        Ok(Update::of(body, edition))
    }

    fn of(body: Body, edition: Edition) -> Update {
        Update {
            body,
            edition,
            keeps_id_type: edition < Edition::Fourth,
        }
    }

    /// Makes a replacement or a pipeline keep the stored `_id` if it gives an equal one.
    pub fn keep_id_type(&mut self) {
        self.keeps_id_type = true;
    }

    /// Whether this replaces whole documents, which cannot be combined with `multi`.
    pub fn is_replacement(&self) -> bool {
        matches!(self.body, Body::Replacement(_))
    }

    /// Whether [`UpdateContext::matched_element`] is needed.
    pub fn is_positional(&self) -> bool {
        matches!(&self.body, Body::Modifiers(modifiers) if modifiers.positional)
    }

    /// The updated document; `None` for a no-op. A replacement is a no-op if it is identical to the
    /// document, including `_id`.
    pub fn apply(
        &self,
        document: &RawDocument,
        context: &UpdateContext<'_>,
    ) -> Result<Option<RawDocumentBuf>, DocumentError> {
        let updated = match &self.body {
            Body::Replacement(replacement) if self.edition == Edition::First => {
                replace(document, replacement, self.edition, self.keeps_id_type)?
            }
            Body::Replacement(replacement) => {
                let is_already_empty = self.edition >= Edition::Third
                    && replacement.is_empty()
                    && elements(document).all(|field| field.name == "_id");
                if is_already_empty || replacement.as_bytes() == document.as_bytes() {
                    return Ok(None);
                }
                check_top_level(replacement)?;
                return replace(document, replacement, self.edition, self.keeps_id_type).map(Some);
            }
            // In the frozen editions, a condition that is aborted fails the update only through the
            // `document::work` limit, so `failure::checked` is not used.
            Body::Modifiers(modifiers) if self.edition < Edition::Fourth => {
                modifiers.apply(document, context, self.edition)?
            }
            Body::Modifiers(modifiers) => {
                failure::checked(|| modifiers.apply(document, context, self.edition))?
            }
            Body::Pipeline(stages) => {
                return pipeline::apply(stages, document, self.edition, self.keeps_id_type);
            }
        };
        Ok((updated.as_bytes() != document.as_bytes()).then_some(updated))
    }

    /// Builds the document that an upsert inserts: the filter's equalities, with this update
    /// applied. `id` is used if neither supplies an `_id`; in that case `None` is an error.
    pub fn upsert(
        &self,
        filter: &Filter,
        id: Option<Bson>,
        context: &UpdateContext<'_>,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let id = id.map(RawBson::try_from).transpose()?;
        let document = self.upserted(filter, id, context)?;
        validate::document_in(&document, self.edition)?;
        Ok(document)
    }
}

impl Modifiers {
    fn parse(
        update: &RawDocument,
        filters: ArrayFilters,
        comparison: &Comparison,
    ) -> Result<Modifiers, DocumentError> {
        let edition = comparison.edition();
        let mut changes = Vec::new();
        for modifier in elements(update) {
            let parse = operators::find(modifier.name)?;
            let RawBsonRef::Document(fields) = modifier.value() else {
                return Err(DocumentError::failed_to_parse(format!(
                    "Modifiers operate on fields but we found type {} instead. For example: {{$mod: {{<field>: \
                     ...}}}} not {{{}}}",
                    display::type_name(modifier.kind()),
                    display::element(modifier.name, modifier.value())
                )));
            };
            for field in elements(fields) {
                parse(field.name, field.value(), comparison, &mut changes)?;
            }
        }
        filters.check_against(&changes, RawBsonRef::Document(update), edition)?;
        let fields = tree::build(&changes, None, edition)?;
        let mut requested = RequestedPaths::default();
        for change in &changes {
            change.operator.requests(&mut requested);
        }
        let positional = changes
            .iter()
            .any(|change| change.path.split('.').any(|part| part == "$"));
        if !positional {
            changes.clear();
        }
        Ok(Modifiers {
            changes,
            positional,
            fields,
            filters,
            requested,
        })
    }

    fn apply(
        &self,
        document: &RawDocument,
        context: &UpdateContext<'_>,
        edition: Edition,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let resolved;
        let fields = if self.positional {
            let index = context.matched_element.ok_or_else(|| {
                DocumentError::bad_value(
                    "The positional operator did not find the match needed from the query.",
                )
            })?;
            for change in &self.changes {
                work::charge(change.path.len())?;
            }
            resolved = tree::build(&self.changes, Some(&index.to_string()), edition)?;
            &resolved
        } else {
            &self.fields
        };
        let surroundings = Surroundings {
            document,
            filters: &self.filters,
            places: &self.requested.find(document),
            context,
            edition,
        };
        let updated = rewrite::rewrite(fields, surroundings)?;
        if let Some(position) = tree::find(fields, "_id", edition) {
            check_id(document, &updated, &path_of_id(&fields[position].1))?;
        }
        Ok(updated)
    }
}

/// The first path at or below `_id` that the update names.
fn path_of_id(node: &Node) -> String {
    let mut path = "_id".to_owned();
    let mut node = node;
    while let Node::Fields(fields) = node {
        let (name, next) = &fields[0];
        path.push('.');
        path.push_str(name);
        node = next;
    }
    path
}

/// Checks that an existing `_id` has not changed.
fn check_id(before: &RawDocument, after: &RawDocument, path: &str) -> Result<(), DocumentError> {
    let Ok(Some(id)) = before.get("_id") else {
        return Ok(());
    };
    match after.get("_id") {
        Ok(Some(same)) if identical(id, same) => Ok(()),
        _ => Err(DocumentError::new(
            ErrorKind::ImmutableField,
            format!(
                "Performing an update on the path '{path}' would modify the immutable field '_id'"
            ),
        )),
    }
}

/// Rejects `$`-prefixed top-level names, which only an insert or a pipeline may create.
fn check_top_level(replacement: &RawDocument) -> Result<(), DocumentError> {
    match elements(replacement).find(|field| field.name.starts_with('$')) {
        Some(field) => Err(dollar_at_top(field.name)),
        None => Ok(()),
    }
}

/// The `_id` of a document that `replacement` replaces. It may change only to an equal value of
/// another type, such as `1.0` for `1`.
fn next_id<'a>(
    old: RawBsonRef<'a>,
    replacement: &'a RawDocument,
    keeps_type: bool,
) -> Result<RawBsonRef<'a>, DocumentError> {
    match replacement.get("_id") {
        Ok(Some(new)) if order::compare(old, new).is_ne() => Err(DocumentError::new(
            ErrorKind::ImmutableField,
            format!(
                "After applying the update, the (immutable) field '_id' was found to have been altered to {}",
                display::element("_id", new)
            ),
        )),
        Ok(Some(new)) if !keeps_type => Ok(new),
        _ => Ok(old),
    }
}

/// Builds the replacement, with `_id` first.
fn replace(
    document: &RawDocument,
    replacement: &RawDocument,
    edition: Edition,
    keeps_id_type: bool,
) -> Result<RawDocumentBuf, DocumentError> {
    let old_id = elements(document).find(|element| element.name == "_id");
    let mut writer = DocumentWriter::with_capacity(replacement.as_bytes().len() + 32);
    if let Some(old_id) = &old_id {
        writer.value("_id", next_id(old_id.value(), replacement, keeps_id_type)?);
    }
    for element in elements(replacement) {
        if element.name != "_id" || old_id.is_none() {
            writer.copy(&element);
        }
    }
    let replaced = writer.finish();
    validate::document_in(&replaced, edition)?;
    Ok(replaced)
}
