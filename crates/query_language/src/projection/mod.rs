//! Inclusion and exclusion projections on raw BSON, for `find`, `findAndModify` and plain
//! `$project`.
//!
//! Fields keep their document order. A path descends into embedded documents and into every
//! document in an array. `$slice`, `$elemMatch` and the positional `a.$` are operators of `find`
//! only. Computed fields follow the others.

mod array_operators;
mod parse;
mod plain_paths;
mod positional;
mod reads;
mod selection;
#[cfg(test)]
mod tests;
mod top_level;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::DocumentError;
use document::path::array_position;
use document::raw::{self, DocumentWriter, Element, elements};

use crate::assignments::{Assignment, Assignments};
use crate::context::Context;
use crate::expression::Expression;
use crate::field_list::FieldList;
use crate::filter::Filter;
use array_operators::ArrayOperator;
pub(crate) use parse::{Dialect, PathSpecification, computed, specified};
pub(crate) use selection::Selection;
pub use top_level::TopLevelFields;

/// A parsed projection.
#[derive(Debug, Clone)]
pub struct Projection {
    mode: Mode,
    root: Fields,
    /// Fields of `find` that are computed from the document.
    computed: Arc<Assignments<Expression>>,
    /// Whether a path ends with `.$`.
    positional: bool,
    /// Whether an inclusion has `$elemMatch`, whose result is placed like a computed field.
    appends_element_matches: bool,
    /// Whether `root` has no operator.
    has_only_paths: bool,
    /// The positions in `root` of the fields to find, as bits, if the projection ends early.
    included: Option<u64>,
}

/// Decides which of the fields that the projection does not list are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Unlisted fields are dropped, except `_id`.
    Inclusion,
    /// Unlisted fields are kept.
    Exclusion,
}

/// Named fields at one level, in the order of the specification.
type Fields = FieldList<Node>;

#[derive(Debug, Clone)]
enum Node {
    Include,
    Exclude,
    Below(Fields),
    Operator(ArrayOperator),
}

impl Node {
    fn children(&self) -> Option<&Fields> {
        match self {
            Node::Below(fields) => Some(fields),
            _ => None,
        }
    }

    /// Adds the included paths at or below `path`, which is this node's. Returns false if there is
    /// an operator among them.
    fn add_included(&self, path: String, paths: &mut BTreeSet<String>) -> bool {
        match self {
            Node::Include => {
                paths.insert(path);
                true
            }
            Node::Exclude => true,
            Node::Below(fields) => fields
                .iter()
                .all(|(name, node)| node.add_included(format!("{path}.{name}"), paths)),
            Node::Operator(_) => false,
        }
    }
}

/// The part of the projection that applies to one embedded document.
#[derive(Clone, Copy)]
struct Level<'p> {
    fields: &'p Fields,
    /// The computed fields at this level. A scalar on their path is kept, to be replaced by a
    /// document.
    computed: Option<&'p Assignments<Expression>>,
    /// Whether the document is in an array that is directly inside another, where `$slice` has no
    /// effect.
    is_in_nested_array: bool,
}

/// The path of the positional operator.
fn positional_path(fields: &Fields) -> Option<String> {
    fields.iter().find_map(|(name, node)| match node {
        Node::Operator(ArrayOperator::Positional) => Some(name.to_owned()),
        Node::Below(below) => Some(format!("{name}.{}", positional_path(below)?)),
        _ => None,
    })
}

impl Projection {
    /// Like [`Projection::parse_in`], with an empty context.
    pub fn parse(specification: &RawDocument) -> Result<Projection, DocumentError> {
        Projection::parse_in(specification, &Context::none())
    }

    /// Parses the `projection` document of a find.
    pub fn parse_in(
        specification: &RawDocument,
        context: &Context,
    ) -> Result<Projection, DocumentError> {
        parse::projection(specification, context)
    }

    /// Lets an inclusion ignore the rest of a document once it has found each of its fields, as in
    /// MongoDB. That can omit a field whose name repeats, so the frozen editions must not use it.
    pub fn ending_early(mut self) -> Projection {
        self.included = plain_paths::included(&self.root).filter(|_| self.mode == Mode::Inclusion);
        self
    }

    /// Orders `computed` like the specification. A parent field takes the position of its first
    /// mention, even if that is in an included path.
    pub(crate) fn order(&self, computed: &mut Assignments<Expression>) {
        computed.order_like(&self.root, Node::children);
    }

    /// Whether [`Projection::apply_to_match`] needs the query.
    pub fn is_positional(&self) -> bool {
        self.positional
    }

    /// Whether every document passes unchanged.
    pub fn is_identity(&self) -> bool {
        self.mode == Mode::Exclusion && self.root.is_empty() && self.computed.is_empty()
    }

    /// Whether the projection only includes or excludes top-level fields.
    pub fn is_plain(&self) -> bool {
        let mut nodes = self.root.iter().map(|(_, node)| node);
        let is_plain = nodes.all(|node| matches!(node, Node::Include | Node::Exclude));
        is_plain && self.computed.is_empty()
    }

    /// The included paths, if the result consists of nothing else. An index on those paths can
    /// cover the projection.
    pub fn included_paths(&self) -> Option<BTreeSet<String>> {
        let mut paths = BTreeSet::new();
        let mut fields = self.root.iter();
        let is_inclusion = self.mode == Mode::Inclusion && self.computed.is_empty();
        (is_inclusion && fields.all(|(name, node)| node.add_included(name.to_owned(), &mut paths)))
            .then_some(paths)
    }

    /// The dotted input paths that `later` needs. `computed` are the fields that a `$project`
    /// assigns after this projection.
    pub(crate) fn needed_paths(
        &self,
        later: Option<BTreeSet<String>>,
        computed: &Assignments<Expression>,
    ) -> Option<BTreeSet<String>> {
        if self.mode == Mode::Exclusion {
            return later;
        }
        let mut paths = BTreeSet::new();
        for (name, node) in self.root.iter() {
            let is_in_field = |path: &String| document::path::split_first(path).0 == name;
            if computed.below(name).is_some() {
                // The assignment descends into the field's old value, if that is an array.
                paths.insert(name.to_owned());
            } else if later.as_ref().is_none_or(|it| it.iter().any(is_in_field))
                && !node.add_included(name.to_owned(), &mut paths)
            {
                return None;
            }
        }
        Some(paths)
    }

    /// Whether every condition on `path` gives the same answer before and after the projection.
    pub(crate) fn keeps(&self, path: &str) -> bool {
        let mut fields = &self.root;
        let mut names = path.split('.').peekable();
        while let Some(name) = names.next() {
            match fields.get(name) {
                None => return self.mode == Mode::Exclusion,
                Some(Node::Include) => return true,
                Some(Node::Exclude | Node::Operator(_)) => return false,
                Some(Node::Below(below)) => fields = below,
            }
            // The projection may have shifted array elements, so a position may select another one.
            if names
                .peek()
                .is_some_and(|next| array_position(next).is_some())
            {
                return false;
            }
        }
        false
    }

    /// The projected document, without computed fields.
    pub(crate) fn apply(&self, document: &RawDocument) -> RawDocumentBuf {
        self.plain(document, None)
    }

    /// Like `apply`, but keeps the scalars that `computed` will replace with documents.
    pub(crate) fn apply_before(
        &self,
        document: &RawDocument,
        computed: &Assignments<Expression>,
    ) -> RawDocumentBuf {
        self.plain(document, Some(computed))
    }

    /// Projects a document that matched `query`, which only the positional operator needs.
    pub fn apply_to_match(
        &self,
        document: &RawDocument,
        query: Option<&Filter>,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let mut projected =
            crate::failure::checked(|| Ok(self.apply_before(document, &self.computed)))?;
        if !self.computed.is_empty() {
            let mut out = DocumentWriter::with_capacity(projected.as_bytes().len() + 64);
            self.computed.write(
                &projected,
                &mut |expression| expression.evaluate(document),
                &mut out,
            )?;
            projected = out.finish();
        }
        if self.appends_element_matches {
            projected = self.with_element_matches_last(document, &projected);
        }
        match self
            .positional
            .then(|| positional_path(&self.root))
            .flatten()
        {
            Some(path) => {
                let matched = query.and_then(|query| query.matched_element(document));
                positional::apply(&projected, &path, matched)
            }
            None => Ok(projected),
        }
    }

    /// Moves the results of `$elemMatch` among the computed fields, in specification order.
    fn with_element_matches_last(
        &self,
        document: &RawDocument,
        projected: &RawDocument,
    ) -> RawDocumentBuf {
        let stored: BTreeSet<&str> = elements(document).map(|field| field.name).collect();
        let is_appended = |name: &str| match self.root.get(name) {
            Some(Node::Exclude | Node::Operator(ArrayOperator::ElementMatch(_))) => true,
            _ => !stored.contains(name),
        };
        let mut fields: Vec<_> = elements(projected).collect();
        fields.sort_by_key(|field| is_appended(field.name).then(|| self.root.position(field.name)));
        let mut out = DocumentWriter::with_capacity(projected.as_bytes().len());
        fields.iter().for_each(|field| out.copy(field));
        out.finish()
    }

    fn plain(
        &self,
        document: &RawDocument,
        computed: Option<&Assignments<Expression>>,
    ) -> RawDocumentBuf {
        if self.mode == Mode::Exclusion && self.root.is_empty() {
            return document.to_owned();
        }
        let mut out = DocumentWriter::with_capacity(document.as_bytes().len());
        let has_parents = |it: &Assignments<Expression>| {
            it.iter().any(|(_, it)| matches!(it, Assignment::Below(_)))
        };
        if self.has_only_paths && !computed.is_some_and(has_parents) {
            let start = out.len();
            let bytes = document.as_bytes();
            let written = match self.included {
                Some(all) => plain_paths::write_until_found(&self.root, all, bytes, &mut out),
                None => plain_paths::write(self.mode, &self.root, bytes, &mut out),
            };
            if written.is_some() {
                return out.finish();
            }
            out.truncate(start);
        }
        let level = Level {
            fields: &self.root,
            computed,
            is_in_nested_array: false,
        };
        self.fields(level, document, &mut out);
        out.finish()
    }

    fn fields(&self, level: Level<'_>, document: &RawDocument, out: &mut DocumentWriter) {
        for element in elements(document) {
            match level.fields.get(element.name) {
                None if self.mode == Mode::Exclusion => out.copy(&element),
                None | Some(Node::Exclude) => {}
                Some(Node::Include) => out.copy(&element),
                Some(Node::Operator(_)) if level.is_in_nested_array => out.copy(&element),
                Some(Node::Operator(operator)) => operator.apply(&element, out),
                Some(Node::Below(fields)) => {
                    let below = Level {
                        fields,
                        computed: level.computed.and_then(|it| it.below(element.name)),
                        ..level
                    };
                    if self.passes(below, &element) {
                        self.below(below, element.name, &element, out);
                    }
                }
            }
        }
    }

    /// Whether `element` stays in the output when a projected path continues below it.
    fn passes(&self, level: Level<'_>, element: &Element<'_>) -> bool {
        let is_container = raw::as_container(element.value()).is_some();
        is_container || self.mode == Mode::Exclusion || level.computed.is_some()
    }

    fn below(&self, level: Level<'_>, name: &str, element: &Element<'_>, out: &mut DocumentWriter) {
        match element.value() {
            RawBsonRef::Document(embedded) => {
                let begun = out.begin_document(name);
                self.fields(level, embedded, out);
                out.end(begun);
            }
            RawBsonRef::Array(array) => {
                let begun = out.begin_array(name);
                self.members(level, array, out);
                out.end(begun);
            }
            _ => out.copy_as(name, element),
        }
    }

    fn members(&self, level: Level<'_>, array: &RawArray, out: &mut DocumentWriter) {
        let members = elements(raw::array_as_document(array));
        for (index, element) in members.filter(|it| self.passes(level, it)).enumerate() {
            let mut level = level;
            level.is_in_nested_array |= element.value().as_array().is_some();
            self.below(level, &index.to_string(), &element, out);
        }
    }
}
