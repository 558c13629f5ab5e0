//! Builds the update tree one change at a time. Fields are kept in ordered maps until it is
//! complete, which avoids quadratic time for many changes.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use document::{DocumentError, Edition, ErrorKind};

use super::{Component, Node, compare_names, parse_path};
use crate::update::operator::{Operator, PathChange};

/// A [`Node`] under construction.
enum GrowingNode {
    Change(Arc<dyn Operator>),
    Fields(Fields),
    Members(Members),
}

type Fields = BTreeMap<FieldName, GrowingNode>;

/// The `$[]` and `$[identifier]` branches of an array, in the order of their first use.
#[derive(Default)]
struct Members {
    nodes: Vec<(Option<String>, GrowingNode)>,
    places: BTreeMap<Option<String>, usize>,
}

/// A field name that sorts in the tree's order.
#[derive(PartialEq, Eq)]
struct FieldName(String, Edition);

impl Ord for FieldName {
    fn cmp(&self, other: &Self) -> Ordering {
        compare_names(&self.0, &other.0, self.1)
    }
}

impl PartialOrd for FieldName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One change and its parsed path.
struct Path<'c> {
    change: &'c PathChange,
    components: Vec<Component<'c>>,
    edition: Edition,
}

pub(super) fn build(
    changes: &[PathChange],
    matched_element: Option<&str>,
    edition: Edition,
) -> Result<Vec<(String, Node)>, DocumentError> {
    let mut root = Fields::new();
    for change in changes {
        let mut components = parse_path(&change.path, edition)?;
        if let Some(index) = matched_element {
            for component in &mut components {
                if *component == Component::Positional {
                    *component = Component::Name(index);
                }
            }
        }
        Path {
            change,
            components,
            edition,
        }
        .insert_field(&mut root, 0)?;
    }
    Ok(finish_fields(root))
}

impl Path<'_> {
    /// Adds component `position` and what follows it to `fields`.
    fn insert_field(&self, fields: &mut Fields, position: usize) -> Result<(), DocumentError> {
        let name = match self.components[position] {
            Component::Name(name) => name,
            // Kept as a name until the matched member is known.
            Component::Positional => "$",
            Component::All | Component::Selected(_) => return Err(self.conflict(position - 1)),
        };
        let name = FieldName(name.to_owned(), self.edition);
        match fields.get_mut(&name) {
            Some(known) => self.insert_below(known, position),
            None => {
                fields.insert(name, self.branch(position));
                Ok(())
            }
        }
    }

    /// Inserts the change below `node`, the existing node of component `position`.
    fn insert_below(&self, node: &mut GrowingNode, position: usize) -> Result<(), DocumentError> {
        let next = position + 1;
        if next == self.components.len() {
            return Err(self.conflict(position));
        }
        let members = match node {
            GrowingNode::Change(_) => return Err(self.conflict(position)),
            GrowingNode::Fields(fields) => return self.insert_field(fields, next),
            GrowingNode::Members(members) => members,
        };
        let identifier = match self.components[next] {
            Component::All => None,
            Component::Selected(identifier) => Some(identifier.to_owned()),
            _ => return Err(self.conflict(position)),
        };
        match members.places.get(&identifier) {
            Some(place) => self.insert_below(&mut members.nodes[*place].1, next),
            None => {
                members.add(identifier, self.branch(next));
                Ok(())
            }
        }
    }

    /// The chain of nodes for the components after `position`.
    fn branch(&self, position: usize) -> GrowingNode {
        let mut node = GrowingNode::Change(Arc::clone(&self.change.operator));
        for component in self.components[position + 1..].iter().rev() {
            let name = match component {
                Component::Name(name) => *name,
                Component::Positional => "$",
                Component::All | Component::Selected(_) => {
                    let identifier = match component {
                        Component::Selected(identifier) => Some((*identifier).to_owned()),
                        _ => None,
                    };
                    let mut members = Members::default();
                    members.add(identifier, node);
                    node = GrowingNode::Members(members);
                    continue;
                }
            };
            node = GrowingNode::Fields(Fields::from([(
                FieldName(name.to_owned(), self.edition),
                node,
            )]));
        }
        node
    }

    /// The error for a conflict with another change at component `position`.
    fn conflict(&self, position: usize) -> DocumentError {
        let path = &self.change.path;
        let end = path.match_indices('.').nth(position);
        let at = &path[..end.map_or(path.len(), |(dot, _)| dot)];
        DocumentError::new(
            ErrorKind::ConflictingUpdateOperators,
            format!("Updating the path '{path}' would create a conflict at '{at}'"),
        )
    }
}

impl Members {
    fn add(&mut self, identifier: Option<String>, node: GrowingNode) {
        self.places.insert(identifier.clone(), self.nodes.len());
        self.nodes.push((identifier, node));
    }
}

fn finish_fields(fields: Fields) -> Vec<(String, Node)> {
    let fields = fields.into_iter();
    fields
        .map(|(name, node)| (name.0, finish_node(node)))
        .collect()
}

fn finish_node(node: GrowingNode) -> Node {
    match node {
        GrowingNode::Change(operator) => Node::Change(operator),
        GrowingNode::Fields(fields) => Node::Fields(finish_fields(fields)),
        GrowingNode::Members(members) => {
            let members = members.nodes.into_iter();
            Node::Members(
                members
                    .map(|(name, node)| (name, finish_node(node)))
                    .collect(),
            )
        }
    }
}
