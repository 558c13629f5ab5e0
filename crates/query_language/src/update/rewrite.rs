//! Applies a tree of changes to a document in one pass; untouched fields are copied as bytes.

use std::fmt::{Display, Formatter};

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter, Element, elements, identical};
use document::validate::{DOCUMENT_BYTES_MAX, nesting_max};
use document::{DocumentError, Edition, ErrorKind, display, work};

use super::array_filters::ArrayFilters;
use super::operator::{Change, NonViable, Operator, Target, UpdateContext};
use super::path_lookup::Places;
use super::tree::{self, Node};
use crate::interruption;

/// The maximum number of nulls that setting an element past the end of an array may add.
const ARRAY_PADDING_MAX: usize = 1_500_000;
/// Extra output capacity in bytes, enough for most updates.
const GROWTH: usize = 64;

/// The location of an existing field or array element.
struct Place<'a> {
    name: &'a str,
    in_array: bool,
}

/// The value a missing field would be created in.
struct Parent<'a> {
    name: &'a str,
    value: RawBsonRef<'a>,
}

/// The context shared by all changes to a document.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a> {
    /// The document before the update.
    pub document: &'a RawDocument,
    pub filters: &'a ArrayFilters,
    /// The values at the paths that modifiers requested.
    pub places: &'a Places<'a>,
    pub context: &'a UpdateContext<'a>,
    pub edition: Edition,
}

struct Rewrite<'a> {
    of: Surroundings<'a>,
    out: DocumentWriter,
    /// Components from the root to the field being changed.
    path: Vec<String>,
}

/// The document after the changes.
pub(super) fn rewrite(
    fields: &[(String, Node)],
    of: Surroundings<'_>,
) -> Result<RawDocumentBuf, DocumentError> {
    let document = of.document;
    let mut rewrite = Rewrite {
        of,
        out: DocumentWriter::with_capacity(document.as_bytes().len() + GROWTH),
        path: Vec::new(),
    };
    rewrite.fields(fields, document)?;
    let result = rewrite.out.finish();
    check_size(&result)?;
    Ok(result)
}

pub(super) fn check_size(document: &RawDocument) -> Result<(), DocumentError> {
    check_length(document.as_bytes().len())
}

fn check_length(bytes: usize) -> Result<(), DocumentError> {
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::location(
            17419,
            format!("Resulting document after update is larger than {DOCUMENT_BYTES_MAX}"),
        ));
    }
    Ok(())
}

impl<'a> Surroundings<'a> {
    pub(super) fn target<'t>(&self, field: &'t str, path: &'t [String]) -> Target<'t>
    where
        'a: 't,
    {
        Target {
            document: self.document,
            field,
            path,
            context: self.context,
            edition: self.edition,
            places: self.places,
        }
    }
}

impl<'a> Rewrite<'a> {
    fn fields(
        &mut self,
        fields: &[(String, Node)],
        document: &'a RawDocument,
    ) -> Result<(), DocumentError> {
        let mut found = vec![false; fields.len()];
        // If several fields fail, MongoDB reports the one whose name sorts first. So after an
        // error, keep trying the fields whose names sort before the failed one.
        let (mut outcome, mut end) = (Ok(()), fields.len());
        let depth = self.path.len();
        for element in elements(document) {
            match tree::find(fields, element.name, self.of.edition) {
                Some(index) if index < end && !found[index] => {
                    found[index] = true;
                    let place = Place {
                        name: element.name,
                        in_array: false,
                    };
                    let start = self.out.len();
                    if let Err(error) = self.existing(&fields[index].1, &element, &place) {
                        if self.of.edition < Edition::Third {
                            return Err(error);
                        }
                        (outcome, end) = (Err(error), index);
                        self.path.truncate(depth);
                        self.out.truncate(start);
                    }
                }
                _ => self.out.copy(&element),
            }
        }
        let tried = fields[..end].iter().zip(&found);
        for ((name, node), _) in tried.filter(|(_, found)| !**found) {
            self.missing(node, name)?;
        }
        outcome
    }

    fn existing(
        &mut self,
        node: &Node,
        element: &Element<'a>,
        place: &Place<'_>,
    ) -> Result<(), DocumentError> {
        charge(place.name.len())?;
        self.path.push(place.name.to_owned());
        match (node, element.kind()) {
            (Node::Change(operator), _) => self.change(operator.as_ref(), element, place)?,
            (Node::Fields(fields), bson::spec::ElementType::EmbeddedDocument) => {
                let begun = self.out.begin_document(place.name);
                if let RawBsonRef::Document(document) = element.value() {
                    self.fields(fields, document)?;
                }
                self.out.end(begun);
            }
            (Node::Fields(fields), bson::spec::ElementType::Array) => {
                let begun = self.out.begin_array(place.name);
                if let RawBsonRef::Array(array) = element.value() {
                    self.members_by_index(fields, array, place.name)?;
                }
                self.out.end(begun);
            }
            (Node::Members(selections), bson::spec::ElementType::Array) => {
                let begun = self.out.begin_array(place.name);
                if let RawBsonRef::Array(array) = element.value() {
                    self.selected_members(selections, array)?;
                }
                self.out.end(begun);
            }
            (Node::Fields(fields), _) => {
                let parent = Parent {
                    name: place.name,
                    value: element.value(),
                };
                for (name, node) in fields {
                    self.non_viable(node, name, &mut vec![name.clone()], &parent)?;
                }
                self.out.copy_as(place.name, element);
            }
            (Node::Members(_), _) => {
                return Err(DocumentError::bad_value(format!(
                    "Cannot apply array updates to non-array element {}",
                    display::element(place.name, element.value())
                )));
            }
        }
        self.path.pop();
        Ok(())
    }

    fn change(
        &mut self,
        operator: &dyn Operator,
        element: &Element<'a>,
        place: &Place<'_>,
    ) -> Result<(), DocumentError> {
        let target = self.of.target(place.name, &self.path);
        let owned;
        let value = match operator.update(element.value(), &target)? {
            Change::Keep => {
                self.out.copy_as(place.name, element);
                return Ok(());
            }
            Change::Remove => {
                if place.in_array {
                    self.out.append(place.name, RawBsonRef::Null);
                }
                return Ok(());
            }
            Change::Borrowed(value) => value,
            Change::Owned(value) => {
                owned = value;
                owned.as_raw_bson_ref()
            }
        };
        if self.path.len() == 1 && place.name.starts_with('$') && !identical(value, element.value())
        {
            self.check_top_level(place.name)?;
        }
        write(
            &mut self.out,
            &self.path,
            place.name,
            value,
            self.of.edition,
        )
    }

    /// Rejects creating or changing a `$`-prefixed top-level field, unless an upsert is inserting
    /// the document. The first edition checks such names in `parse_path` instead.
    fn check_top_level(&self, name: &str) -> Result<(), DocumentError> {
        let is_refused = self.of.edition > Edition::First && !self.of.context.inserting;
        match is_refused && name.starts_with('$') {
            true => Err(dollar_at_top(name)),
            false => Ok(()),
        }
    }

    /// Applies `node` to a missing field; writes nothing if no field is created.
    fn missing(&mut self, node: &Node, name: &str) -> Result<(), DocumentError> {
        let start = self.out.len();
        charge(name.len())?;
        self.path.push(name.to_owned());
        match node {
            Node::Change(operator) => {
                let target = self.of.target(name, &self.path);
                match operator.create(&target)? {
                    Change::Keep | Change::Remove => {}
                    Change::Borrowed(value) => {
                        write(&mut self.out, &self.path, name, value, self.of.edition)?
                    }
                    Change::Owned(value) => write(
                        &mut self.out,
                        &self.path,
                        name,
                        value.as_raw_bson_ref(),
                        self.of.edition,
                    )?,
                }
            }
            Node::Fields(fields) => {
                let begun = self.out.begin_document(name);
                for (name, node) in fields {
                    self.missing(node, name)?;
                }
                if self.out.nothing_since(begun) {
                    self.out.undo(begun);
                } else {
                    self.out.end(begun);
                }
            }
            Node::Members(_) => return Err(array_must_exist(&self.path)),
        }
        if self.path.len() == 1 && self.out.len() > start {
            self.check_top_level(name)?;
        }
        self.path.pop();
        Ok(())
    }

    /// Changes elements by index; an index past the end pads the array with nulls.
    fn members_by_index(
        &mut self,
        fields: &[(String, Node)],
        array: &'a RawArray,
        array_name: &str,
    ) -> Result<(), DocumentError> {
        let mut indexed = Vec::with_capacity(fields.len());
        for (name, node) in fields {
            match tree::array_index(name) {
                Some(index) => indexed.push((index, name, node)),
                None => {
                    let parent = Parent {
                        name: array_name,
                        value: RawBsonRef::Array(array),
                    };
                    self.non_viable(node, name, &mut vec![name.clone()], &parent)?;
                }
            }
        }
        let mut pending = indexed.into_iter().peekable();
        let mut length = 0;
        for element in elements(raw::array_as_document(array)) {
            match pending.next_if(|(index, _, _)| *index == length) {
                Some((_, name, node)) => {
                    let place = Place {
                        name,
                        in_array: true,
                    };
                    self.existing(node, &element, &place)?;
                }
                None => self.out.copy(&element),
            }
            length += 1;
        }
        for (index, name, node) in pending {
            self.member_beyond_end(index, name, node, &mut length)?;
        }
        Ok(())
    }

    fn member_beyond_end(
        &mut self,
        index: usize,
        name: &str,
        node: &Node,
        length: &mut usize,
    ) -> Result<(), DocumentError> {
        let start = self.out.len();
        // Try without padding first: usually none is needed, and the node may create nothing.
        self.missing(node, name)?;
        if self.out.len() == start {
            return Ok(());
        }
        if index > *length {
            if index - *length > ARRAY_PADDING_MAX {
                return Err(DocumentError::bad_value(format!(
                    "can't backfill more than {ARRAY_PADDING_MAX} elements"
                )));
            }
            work::charge_steps(index - *length)?;
            self.out.truncate(start);
            for padding in *length..index {
                self.out.append(&padding.to_string(), RawBsonRef::Null);
            }
            self.missing(node, name)?;
        }
        *length = index + 1;
        Ok(())
    }

    /// Changes all members, or those that array filters select.
    fn selected_members(
        &mut self,
        selections: &[(Option<String>, Node)],
        array: &'a RawArray,
    ) -> Result<(), DocumentError> {
        for element in elements(raw::array_as_document(array)) {
            let mut merged: Option<Node> = None;
            let mut single: Option<&Node> = None;
            for (identifier, node) in selections {
                charge(element.bytes.len() + identifier.as_ref().map_or(0, String::len))?;
                let selected = match identifier {
                    None => true,
                    Some(identifier) => self.of.filters.selects(identifier, element.value()),
                };
                if !selected {
                    continue;
                }
                match merged.as_ref().or(single) {
                    None => single = Some(node),
                    Some(before) => {
                        let path = format!("{}.{}", self.path.join("."), element.name);
                        charge_copy(before, path.len())?;
                        charge_copy(node, path.len())?;
                        merged = Some(tree::merge(before, node, &path, self.of.edition)?);
                    }
                }
            }
            let place = Place {
                name: element.name,
                in_array: true,
            };
            match merged.as_ref().or(single) {
                Some(node) => self.existing(node, &element, &place)?,
                None => self.out.copy(&element),
            }
        }
        Ok(())
    }

    /// Handles the changes below `node` when their path runs into a value that cannot contain the
    /// next field. Each operator decides whether that is an error.
    fn non_viable(
        &self,
        node: &Node,
        first: &str,
        rest: &mut Vec<String>,
        parent: &Parent<'_>,
    ) -> Result<(), DocumentError> {
        charge(rest.last().map_or(0, String::len))?;
        match node {
            Node::Change(operator) => match operator.non_viable(&self.of.target(first, &self.path))
            {
                NonViable::Ignore => Ok(()),
                NonViable::Fail(error) => Err(error),
                NonViable::RefuseCreation => Err(DocumentError::new(
                    ErrorKind::PathNotViable,
                    format!(
                        "Cannot create field '{first}' in element {{{}}}",
                        display::element(parent.name, parent.value)
                    ),
                )),
                NonViable::RefuseTraversal => Err(DocumentError::new(
                    ErrorKind::PathNotViable,
                    format!(
                        "Cannot use the part ({first}) of ({}.{}) to traverse the element ({{{}}})",
                        self.path.join("."),
                        rest.join("."),
                        display::element(parent.name, parent.value)
                    ),
                )),
            },
            Node::Fields(fields) => {
                for (name, node) in fields {
                    rest.push(name.clone());
                    self.non_viable(node, first, rest, parent)?;
                    rest.pop();
                }
                Ok(())
            }
            Node::Members(_) if self.of.edition >= Edition::Third => {
                Err(array_must_exist(&[&self.path[..], &rest[..]].concat()))
            }
            Node::Members(selections) => {
                for (identifier, node) in selections {
                    rest.push(format!("$[{}]", identifier.as_deref().unwrap_or_default()));
                    self.non_viable(node, first, rest, parent)?;
                    rest.pop();
                }
                Ok(())
            }
        }
    }
}

fn array_must_exist(path: &[String]) -> DocumentError {
    DocumentError::bad_value(format!(
        "The path '{}' must exist in the document in order to apply array updates.",
        DottedPath(path)
    ))
}

/// Charges one step over `bytes` to `document::work`, and checks for an interruption.
fn charge(bytes: usize) -> Result<(), DocumentError> {
    work::charge(bytes)?;
    interruption::count_bytes(bytes)
}

/// Charges for merging `node`, which copies it and formats the paths in it.
fn charge_copy(node: &Node, path_bytes: usize) -> Result<(), DocumentError> {
    charge(path_bytes)?;
    match node {
        Node::Change(_) => Ok(()),
        Node::Fields(fields) => fields
            .iter()
            .try_for_each(|(name, node)| charge_copy(node, path_bytes + name.len())),
        Node::Members(selections) => selections.iter().try_for_each(|(name, node)| {
            work::charge_steps(selections.len())?;
            interruption::note(selections.len());
            charge_copy(node, path_bytes + name.as_ref().map_or(0, String::len))
        }),
    }
}

fn write(
    out: &mut DocumentWriter,
    path: &[String],
    name: &str,
    value: RawBsonRef<'_>,
    edition: Edition,
) -> Result<(), DocumentError> {
    check_nesting(path.len() - 1, value, &DottedPath(path), edition)?;
    out.append(name, value);
    work::charge_value(value)?;
    // Check the size after every write, because `$[]` and array padding can make the result
    // arbitrarily larger than the update.
    check_length(out.len())
}

/// Checks that `value`, written at depth `level`, stays within the nesting limit.
pub(super) fn check_nesting(
    level: usize,
    value: RawBsonRef<'_>,
    path: &dyn Display,
    edition: Edition,
) -> Result<(), DocumentError> {
    let levels = nesting_max(edition);
    if level + raw::depth(value) > levels {
        return Err(DocumentError::new(
            ErrorKind::Overflow,
            format!("The update would nest the document deeper than {levels} levels at '{path}'"),
        ));
    }
    Ok(())
}

/// Displays path components joined by dots.
struct DottedPath<'p>(&'p [String]);

impl Display for DottedPath<'_> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0.join("."))
    }
}

pub(super) fn dollar_at_top(name: &str) -> DocumentError {
    DocumentError::new(
        ErrorKind::DollarPrefixedFieldName,
        format!(
            "The dollar ($) prefixed field '{name}' in '{name}' is not allowed in the context of an update's replacement \
             document. Consider using an aggregation pipeline with $replaceWith."
        ),
    )
}
