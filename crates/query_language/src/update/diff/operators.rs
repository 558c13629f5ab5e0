//! The diff of an operator update: follows the update's paths through the old and new documents.
//!
//! Writes are listed in the order of the update tree, which is the order in which MongoDB applies
//! and logs them. A path that had to be created is reported from its first new component.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::Edition;
use document::raw::{Element, array_as_document, elements, members};

use super::sections::{Sections, begin_array_diff, is_identical};
use crate::update::operator::{Change, Operator, Report};
use crate::update::rewrite::Surroundings;
use crate::update::tree::{self, Node};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Field(&'a str),
    Index(usize),
}

struct Write<'a> {
    path: Vec<Part<'a>>,
    kind: WriteKind<'a>,
}

enum WriteKind<'a> {
    Remove,
    Update(RawBsonRef<'a>),
    Insert(RawBsonRef<'a>),
    /// Appends the elements of this array, starting at the index that ends the path.
    Append(&'a RawArray),
}

struct Walk<'a, 's> {
    of: Surroundings<'s>,
    path: Vec<Part<'a>>,
    writes: Vec<Write<'a>>,
    /// For each source of a `$rename`, the position of its destination in `writes`.
    renamed: BTreeMap<String, usize>,
}

/// The diff that the operators in `fields` produced; `None` if they wrote nothing.
pub(super) fn diff(
    fields: &[(String, Node)],
    of: Surroundings<'_>,
    after: &RawDocument,
    generated: &[&str],
) -> Option<RawDocumentBuf> {
    let mut walk = Walk {
        of,
        path: Vec::new(),
        writes: Vec::new(),
        renamed: BTreeMap::new(),
    };
    walk.fields(fields, of.document, after);
    walk.order_renames();
    for name in generated {
        walk.generated(name, of.document, after);
    }
    let writes: Vec<&Write<'_>> = walk.writes.iter().collect();
    (!writes.is_empty()).then(|| encode(&writes, 0))
}

impl<'a> Walk<'a, '_> {
    fn fields(
        &mut self,
        fields: &[(String, Node)],
        before: &'a RawDocument,
        after: &'a RawDocument,
    ) {
        let edition = self.of.edition;
        let values = select(fields, before, edition).zip(select(fields, after, edition));
        for ((_, node), (old, new)) in fields.iter().zip(values) {
            if let Some(name) = old.as_ref().or(new.as_ref()).map(|field| field.name) {
                self.visit(Part::Field(name), node, old.as_ref(), new.as_ref());
            }
        }
    }

    fn visit(
        &mut self,
        part: Part<'a>,
        node: &Node,
        old: Option<&Element<'a>>,
        new: Option<&Element<'a>>,
    ) {
        self.path.push(part);
        match (old, new) {
            (Some(old), Some(new)) => self.existing(node, old, new),
            (Some(_), None) => self.record(WriteKind::Remove),
            (None, Some(new)) => {
                self.note_renames(node);
                self.record(WriteKind::Insert(new.value()));
            }
            (None, None) => {}
        }
        self.path.pop();
    }

    fn existing(&mut self, node: &Node, old: &Element<'a>, new: &Element<'a>) {
        match (node, old.value(), new.value()) {
            (Node::Change(operator), _, _) => {
                self.note_renames(node);
                self.change(operator.as_ref(), old, new);
            }
            (Node::Fields(fields), RawBsonRef::Document(old), RawBsonRef::Document(new)) => {
                self.fields(fields, old, new);
            }
            (Node::Fields(fields), RawBsonRef::Array(old), RawBsonRef::Array(new)) => {
                self.elements_by_index(fields, old, new);
            }
            (Node::Members(selections), RawBsonRef::Array(old), RawBsonRef::Array(new)) => {
                self.selected_elements(selections, old, new);
            }
            _ if is_identical(old, new) => {}
            (_, _, value) => self.record(WriteKind::Update(value)),
        }
    }

    fn change(&mut self, operator: &dyn Operator, old: &Element<'a>, new: &Element<'a>) {
        let report = operator.report(old.value(), &self.of.target(old.name, &[]));
        if report != Report::Always && is_identical(old, new) {
            return;
        }
        match (report, old.value(), new.value()) {
            (Report::Appended, RawBsonRef::Array(old), RawBsonRef::Array(new)) => {
                self.path.push(Part::Index(members(old).count()));
                self.record(WriteKind::Append(new));
                self.path.pop();
            }
            (_, _, value) => self.record(WriteKind::Update(value)),
        }
    }

    fn elements_by_index(
        &mut self,
        fields: &[(String, Node)],
        before: &'a RawArray,
        after: &'a RawArray,
    ) {
        let indexed = fields.iter();
        let indexed = indexed.filter_map(|(name, node)| Some((tree::array_index(name)?, node)));
        let mut pending = indexed.peekable();
        let mut old_elements = elements(array_as_document(before)).fuse();
        for (index, new) in elements(array_as_document(after)).enumerate() {
            let old = old_elements.next();
            let first = self.writes.len();
            let mut nodes = 0;
            while let Some((_, node)) = pending.next_if(|(next, _)| *next == index) {
                if old.is_some() || !self.is_padding(node, &new) {
                    self.visit(Part::Index(index), node, old.as_ref(), Some(&new));
                    nodes += 1;
                }
            }
            // Two spellings of one index must not report the element twice.
            if nodes > 1 && self.writes.len() > first {
                self.writes.truncate(first);
                self.record_element(index, &new);
            }
            if pending.peek().is_none() {
                break;
            }
        }
    }

    /// Whether a new element only fills the gap before a later one. Padding is not reported.
    fn is_padding(&self, node: &Node, new: &Element<'a>) -> bool {
        let creates = || match node {
            Node::Change(operator) => matches!(
                operator.create(&self.of.target(new.name, &[])),
                Ok(Change::Borrowed(_) | Change::Owned(_))
            ),
            Node::Fields(_) | Node::Members(_) => false,
        };
        matches!(new.value(), RawBsonRef::Null) && !creates()
    }

    /// Reports the writes of `$[]` and `$[identifier]`. If they select a single element, the paths
    /// inside it are reported. If they select several but modify one, that element is reported
    /// whole. If they modify several, the whole array is reported.
    fn selected_elements(
        &mut self,
        selections: &[(Option<String>, Node)],
        before: &'a RawArray,
        after: &'a RawArray,
    ) {
        let first = self.writes.len();
        let (mut selected, mut modified) = (0, None);
        let pairs = elements(array_as_document(before)).zip(elements(array_as_document(after)));
        for (index, (old, new)) in pairs.enumerate() {
            let Some(node) = self.node_for(selections, &old) else {
                continue;
            };
            selected += 1;
            let recorded = self.writes.len();
            self.visit(Part::Index(index), &node, Some(&old), Some(&new));
            if self.writes.len() > recorded && modified.replace((index, new)).is_some() {
                self.writes.truncate(first);
                return self.record(WriteKind::Update(RawBsonRef::Array(after)));
            }
        }
        if let Some((index, new)) = modified.filter(|_| selected > 1) {
            self.writes.truncate(first);
            self.record_element(index, &new);
        }
    }

    /// The changes of all selections that include `element`.
    fn node_for<'n>(
        &self,
        selections: &'n [(Option<String>, Node)],
        element: &Element<'a>,
    ) -> Option<Cow<'n, Node>> {
        let selects = |identifier: &String| self.of.filters.selects(identifier, element.value());
        let mut nodes = selections
            .iter()
            .filter(|(identifier, _)| identifier.as_ref().is_none_or(selects));
        let first = Cow::Borrowed(&nodes.next()?.1);
        // The merge cannot fail here, because a conflict would have failed the update.
        nodes.try_fold(first, |merged, (_, node)| {
            tree::merge(&merged, node, "", self.of.edition)
                .ok()
                .map(Cow::Owned)
        })
    }

    fn note_renames(&mut self, node: &Node) {
        match node {
            Node::Change(operator) => {
                if let Some(source) = operator.source() {
                    self.renamed.insert(source.to_owned(), self.writes.len());
                }
            }
            Node::Fields(fields) => fields.iter().for_each(|(_, node)| self.note_renames(node)),
            Node::Members(_) => {}
        }
    }

    /// Reorders the writes so that the source of a `$rename` is removed right after its destination
    /// is written.
    fn order_renames(&mut self) {
        if self.renamed.is_empty() {
            return;
        }
        let mut numbered: Vec<_> = self.writes.drain(..).enumerate().collect();
        numbered.sort_by_cached_key(|(position, write)| {
            let source = matches!(write.kind, WriteKind::Remove).then(|| dotted(&write.path));
            match source.and_then(|source| self.renamed.get(&source)) {
                Some(destination) => (*destination, true),
                None => (*position, false),
            }
        });
        self.writes = numbered.into_iter().map(|(_, write)| write).collect();
    }

    /// Reports a top-level field by its final value, whatever the operators did to it.
    fn generated(&mut self, name: &'a str, before: &'a RawDocument, after: &'a RawDocument) {
        let part = Part::Field(name);
        self.writes.retain(|write| write.path[0] != part);
        let [old, new] = [before, after].map(|it| elements(it).find(|field| field.name == name));
        let kind = match (old, new) {
            (Some(old), Some(new)) if !is_identical(&old, &new) => WriteKind::Update(new.value()),
            (None, Some(new)) => WriteKind::Insert(new.value()),
            (Some(_), None) => WriteKind::Remove,
            _ => return,
        };
        let path = vec![part];
        self.writes.push(Write { path, kind });
    }

    fn record_element(&mut self, index: usize, element: &Element<'a>) {
        self.path.push(Part::Index(index));
        self.record(WriteKind::Update(element.value()));
        self.path.pop();
    }

    fn record(&mut self, kind: WriteKind<'a>) {
        let path = self.path.clone();
        self.writes.push(Write { path, kind });
    }
}

/// For each of `fields`, the first element of that name.
fn select<'a>(
    fields: &[(String, Node)],
    document: &'a RawDocument,
    edition: Edition,
) -> impl Iterator<Item = Option<Element<'a>>> + use<'a> {
    let mut found: Vec<_> = fields.iter().map(|_| None).collect();
    for element in elements(document) {
        if let Some(position) = tree::find(fields, element.name, edition) {
            found[position].get_or_insert(element);
        }
    }
    found.into_iter()
}

fn dotted(path: &[Part<'_>]) -> String {
    let parts = path.iter().map(|part| match part {
        Part::Field(name) => Cow::Borrowed(*name),
        Part::Index(index) => Cow::Owned(index.to_string()),
    });
    parts.collect::<Vec<_>>().join(".")
}

/// Encodes the diff of the container at `depth`. `writes` must not be empty, and all their paths
/// must lead through that container.
fn encode(writes: &[&Write<'_>], depth: usize) -> RawDocumentBuf {
    let mut groups: Vec<Vec<&Write<'_>>> = Vec::new();
    let mut positions = BTreeMap::new();
    for write in writes {
        let position = *positions.entry(write.path[depth]).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(write),
            None => groups.push(vec![write]),
        }
    }
    let mut document = Sections::default();
    let mut array = None;
    for group in groups {
        let Write { path, kind } = group[0];
        let nested = (path.len() > depth + 1).then(|| encode(&group, depth + 1));
        match (path[depth], nested, kind) {
            (Part::Field(name), Some(diff), _) => document.nested.push((name, diff)),
            (Part::Field(name), None, WriteKind::Update(it)) => document.updated.push((name, *it)),
            (Part::Field(name), None, WriteKind::Insert(it)) => document.inserted.push((name, *it)),
            (Part::Field(name), None, _) => document.removed.push(name),
            (Part::Index(index), nested, kind) => {
                let out = array.get_or_insert_with(begin_array_diff);
                match (nested, kind) {
                    (Some(diff), _) => out.document(&format!("s{index}"), &diff),
                    (None, WriteKind::Update(value) | WriteKind::Insert(value)) => {
                        out.append(&format!("u{index}"), *value);
                    }
                    (None, WriteKind::Append(array)) => {
                        for (index, value) in members(array).enumerate().skip(index) {
                            out.append(&format!("u{index}"), value);
                        }
                    }
                    (None, WriteKind::Remove) => unreachable!("a removed element becomes null"),
                }
            }
        }
    }
    array.map_or_else(|| document.encode(), |array| array.finish())
}
