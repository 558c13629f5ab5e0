//! The parts of a document that its readers depend on, as a tree of field names.
//!
//! A tree applies to each member of an array, as a path does. [`Wanted::narrow`] keeps the length
//! of arrays and the types of values along every wanted path, so filters, sorts and expressions on
//! those paths cannot tell a narrowed document from the whole one.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use bson::spec::ElementType;
use document::raw::{self, DocumentWriter, Element};

use crate::field_list::FieldList;

/// The name of an element that stands for fields that were set aside. No path can name it, and
/// narrowing keeps it.
pub(crate) const PLACEHOLDER: &str = ".";

/// A value at this depth is wanted whole, which bounds every recursion here.
const DEPTH_MAX: usize = 16;
/// A larger tree is not copied, because stages that rename fields could multiply its size.
const COPIED_NODES_MAX: usize = 128;
/// A tree that copies are added to becomes the whole value beyond this size.
const GROWN_NODES_MAX: usize = 1024;
/// A name counts as one more node for each multiple of this length.
const NODE_NAME_BYTES: usize = 64;

/// Collects the paths that an expression or a stage reads.
pub(crate) trait ReadPaths {
    /// Adds the whole value at the path of these names, of which there is at least one.
    fn add_read(&mut self, names: &mut dyn Iterator<Item = &str>);

    /// Adds the whole value at a dotted path.
    fn add_dotted(&mut self, path: &str) {
        self.add_read(&mut path.split('.'));
    }

    /// Notes that a [parameter](crate::context::Parameters) is read.
    fn add_parameter(&mut self) {}
}

/// Collects only the top-level fields.
impl ReadPaths for BTreeSet<String> {
    fn add_read(&mut self, names: &mut dyn Iterator<Item = &str>) {
        self.extend(names.next().map(str::to_owned));
    }
}

/// What is needed of one value.
#[derive(Debug, Clone)]
pub(crate) enum Wanted {
    /// Only its place among the other fields, because a stage replaces it.
    Position,
    /// A scalar, or these fields of a document or of each document in an array.
    Fields(FieldList<Wanted>),
    Whole,
}

impl ReadPaths for Wanted {
    fn add_read(&mut self, names: &mut dyn Iterator<Item = &str>) {
        self.add(names, Wanted::Whole);
    }
}

impl Wanted {
    /// The type of a value and the length of an array, but no field.
    pub fn shape() -> Wanted {
        Wanted::Fields(FieldList::default())
    }

    /// These top-level fields; the whole document for `None`.
    pub fn of_top_level(names: Option<BTreeSet<String>>) -> Wanted {
        names.map_or(Wanted::Whole, |names| {
            Wanted::Fields(names.into_iter().map(|it| (it, Wanted::Whole)).collect())
        })
    }

    /// The inverse of [`Wanted::of_top_level`].
    pub fn top_level(&self) -> Option<BTreeSet<String>> {
        let Wanted::Fields(fields) = self else {
            return None;
        };
        Some(fields.iter().map(|(name, _)| name.to_owned()).collect())
    }

    /// Whether [`Wanted::top_level`] wants no more than this.
    pub fn is_of_whole_fields(&self) -> bool {
        match self {
            Wanted::Fields(fields) => fields.iter().all(|it| !matches!(it.1, Wanted::Fields(_))),
            Wanted::Position | Wanted::Whole => true,
        }
    }

    pub fn is_whole(&self) -> bool {
        matches!(self, Wanted::Whole)
    }

    /// `self` if the reads that were added to it are all that there are, and otherwise everything.
    pub fn or_whole(self, is_complete: bool) -> Wanted {
        if is_complete { self } else { Wanted::Whole }
    }

    /// What is wanted of the field `name`, if anything.
    pub fn field(&self, name: &str) -> Option<&Wanted> {
        match self {
            Wanted::Position => None,
            Wanted::Fields(fields) => fields.get(name),
            Wanted::Whole => Some(self),
        }
    }

    /// What is wanted of the value at a path, and at least its shape.
    pub fn at<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> Wanted {
        match names.into_iter().try_fold(self, Wanted::field) {
            None | Some(Wanted::Position) => Wanted::shape(),
            Some(part) => part.copied(),
        }
    }

    /// A copy, or the whole value if the tree is large.
    pub fn copied(&self) -> Wanted {
        if self.nodes_left(COPIED_NODES_MAX).is_some() {
            self.clone()
        } else {
            Wanted::Whole
        }
    }

    fn nodes_left(&self, nodes: usize) -> Option<usize> {
        let left = nodes.checked_sub(1)?;
        match self {
            Wanted::Fields(fields) => fields.iter().try_fold(left, |left, it| {
                it.1.nodes_left(left.checked_sub(it.0.len() / NODE_NAME_BYTES)?)
            }),
            _ => Some(left),
        }
    }

    /// Also wants what `result` does of the value at a path.
    pub fn add_copy<'n>(&mut self, names: impl IntoIterator<Item = &'n str>, result: &Wanted) {
        if self.is_whole() {
            return;
        }
        self.add(names, result.at([]));
        let has_fields = matches!(result, Wanted::Fields(fields) if !fields.is_empty());
        if has_fields && self.nodes_left(GROWN_NODES_MAX).is_none() {
            *self = Wanted::Whole;
        }
    }

    /// Also wants `part` of the value at a path.
    pub fn add<'n>(&mut self, names: impl IntoIterator<Item = &'n str>, part: Wanted) {
        let (mut node, mut depth) = (self, 0);
        for name in names {
            let Some(below) = node.child(name, depth) else {
                return;
            };
            (node, depth) = (below, depth + 1);
        }
        node.merge(part, depth);
    }

    /// Also wants what `other` does.
    pub fn unite(&mut self, other: Wanted) {
        self.merge(other, 0);
    }

    fn merge(&mut self, other: Wanted, depth: usize) {
        match other {
            Wanted::Position => {}
            Wanted::Whole => *self = Wanted::Whole,
            Wanted::Fields(fields) => {
                if let Wanted::Position = self {
                    *self = Wanted::shape();
                }
                for (name, part) in fields {
                    if let Some(below) = self.child(&name, depth) {
                        below.merge(part, depth + 1);
                    }
                }
            }
        }
    }

    /// The node of the field `name`, which is created if need be; `None` if all is wanted.
    fn child(&mut self, name: &str, depth: usize) -> Option<&mut Wanted> {
        // Below the top level, a number may be a position in an array.
        if depth >= DEPTH_MAX || depth > 0 && name.bytes().all(|it| it.is_ascii_digit()) {
            *self = Wanted::Whole;
        } else if let Wanted::Position = self {
            *self = Wanted::shape();
        }
        let Wanted::Fields(fields) = self else {
            return None;
        };
        if fields.position(name).is_none() {
            fields.push(name, Wanted::Position);
        }
        fields.get_mut(name)
    }

    /// Turns what is wanted after a stage that replaces the value at a path into what is wanted
    /// before it, apart from the stage's own reads.
    pub fn replace<'n>(&mut self, names: impl IntoIterator<Item = &'n str>) {
        let mut node = self;
        for (depth, name) in names.into_iter().enumerate() {
            let Some(below) = node.child(name, depth) else {
                return;
            };
            node = below;
        }
        *node = Wanted::Position;
    }

    /// Like [`Wanted::replace`], for a stage that removes the value.
    pub fn remove<'n>(&mut self, names: impl IntoIterator<Item = &'n str> + Clone) {
        if names
            .clone()
            .into_iter()
            .try_fold(&*self, Wanted::field)
            .is_some()
        {
            self.replace(names);
        }
    }

    /// `document` without the parts that are not wanted.
    pub fn narrow(&self, document: RawDocumentBuf) -> RawDocumentBuf {
        match self {
            Wanted::Fields(fields) if may_omit(fields, &document) => {
                let mut out = DocumentWriter::with_capacity(document.as_bytes().len().min(256));
                write_fields(fields, &document, &mut out);
                out.finish()
            }
            _ => document,
        }
    }
}

fn may_omit(fields: &FieldList<Wanted>, document: &RawDocument) -> bool {
    raw::elements(document).any(|it| match (fields.get(it.name), it.kind()) {
        (None, _) => it.name != PLACEHOLDER,
        (Some(Wanted::Position), kind) => kind != ElementType::Null,
        (Some(Wanted::Fields(below)), ElementType::EmbeddedDocument) => it
            .value()
            .as_document()
            .is_some_and(|it| may_omit(below, it)),
        (Some(Wanted::Fields(_)), ElementType::Array) => true,
        _ => false,
    })
}

fn write_fields(fields: &FieldList<Wanted>, document: &RawDocument, out: &mut DocumentWriter) {
    for element in raw::elements(document) {
        match fields.get(element.name) {
            None if element.name != PLACEHOLDER => {}
            None | Some(Wanted::Whole) => out.copy(&element),
            Some(Wanted::Position) => out.append(element.name, RawBsonRef::Null),
            Some(Wanted::Fields(below)) => write_value(below, &element, true, out),
        }
    }
}

/// An array directly inside an array is copied whole, because no path enters it.
fn write_value(
    fields: &FieldList<Wanted>,
    element: &Element<'_>,
    enters_array: bool,
    out: &mut DocumentWriter,
) {
    let value = raw::is_container(element.kind()).then(|| element.value());
    match value {
        Some(RawBsonRef::Document(document)) => {
            let begun = out.begin_document(element.name);
            write_fields(fields, document, out);
            out.end(begun);
        }
        Some(RawBsonRef::Array(array)) if enters_array => {
            let begun = out.begin_array(element.name);
            for member in raw::elements(raw::array_as_document(array)) {
                write_value(fields, &member, false, out);
            }
            out.end(begun);
        }
        _ => out.copy(element),
    }
}
