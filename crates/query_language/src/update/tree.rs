//! The changes of one update as a tree of path components, so that a document is rewritten in one
//! pass.
//!
//! Two changes at one path, or at a path and one below it, conflict. New fields are created in the
//! order of the tree: see [`compare_field_names`].

mod builder;

use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::Arc;

use document::validate::nesting_max;
use document::{DocumentError, Edition, ErrorKind};

use super::operator::{Operator, PathChange};

/// The changes at one path of a document.
#[derive(Debug, Clone)]
pub(super) enum Node {
    /// A modifier.
    Change(Arc<dyn Operator>),
    /// Changes of named fields, or of members by index; sorted by [`compare_names`].
    Fields(Vec<(String, Node)>),
    /// Changes of all members (`None`, from `$[]`) or of those an array filter selects.
    Members(Vec<(Option<String>, Node)>),
}

/// One component of an update path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Component<'a> {
    /// A field name or index.
    Name(&'a str),
    /// `$`: the member that the filter matched.
    Positional,
    /// `$[]`.
    All,
    /// `$[identifier]`.
    Selected(&'a str),
}

/// Whether a path component is `$`, `$[]` or `$[identifier]`.
pub(super) fn is_placeholder(part: &str) -> bool {
    part == "$" || part.starts_with("$[") && part.ends_with(']')
}

/// Splits and checks a path.
pub(super) fn parse_path(
    path: &str,
    edition: Edition,
) -> Result<Vec<Component<'_>>, DocumentError> {
    if path.is_empty() {
        return Err(DocumentError::new(
            ErrorKind::EmptyFieldName,
            "An empty update path is not valid.",
        ));
    }
    let mut components = Vec::with_capacity(4);
    for part in path.split('.') {
        if part.is_empty() {
            return Err(DocumentError::new(
                ErrorKind::EmptyFieldName,
                format!(
                    "The update path '{path}' contains an empty field name, which is not allowed."
                ),
            ));
        }
        components.push(parse_component(path, part, edition)?);
    }
    // No document is this deep, and the limit bounds later recursion over the path.
    let levels = nesting_max(edition);
    if components.len() > levels + 1 && edition > Edition::First {
        return Err(DocumentError::new(
            ErrorKind::Overflow,
            format!(
                "An update path of {} components exceeds the maximum nesting depth ({levels} levels)",
                components.len()
            ),
        ));
    }
    if !matches!(components[0], Component::Name(_)) {
        let kind = match components[0] {
            Component::Positional => "positional (i.e. '$') element",
            _ => "array filter identifier (i.e. '$[<id>]') element",
        };
        return Err(DocumentError::bad_value(format!(
            "Cannot have {kind} in the first position in path '{path}'"
        )));
    }
    let positionals = components
        .iter()
        .filter(|component| **component == Component::Positional);
    if positionals.count() > 1 {
        return Err(DocumentError::bad_value(format!(
            "Too many positional (i.e. '$') elements found in path '{path}'"
        )));
    }
    Ok(components)
}

fn parse_component<'a>(
    path: &str,
    part: &'a str,
    edition: Edition,
) -> Result<Component<'a>, DocumentError> {
    let Some(rest) = part.strip_prefix('$') else {
        return Ok(Component::Name(part));
    };
    if rest.is_empty() {
        return Ok(Component::Positional);
    }
    if let Some(identifier) = rest.strip_prefix('[').and_then(|r| r.strip_suffix(']')) {
        return Ok(match identifier {
            "" => Component::All,
            identifier => Component::Selected(identifier),
        });
    }
    // Since MongoDB 5.0 names may begin with `$`; top-level names are checked when they are
    // written.
    if edition > Edition::First || matches!(rest, "ref" | "id" | "db") {
        return Ok(Component::Name(part));
    }
    Err(DocumentError::new(
        ErrorKind::DollarPrefixedFieldName,
        format!("The dollar ($) prefixed field '{part}' in '{path}' is not valid for storage."),
    ))
}

/// The order in which an update creates fields, as in MongoDB: by bytes, except that of two names
/// that begin with a digit from 1 to 9 the shorter comes first.
pub fn compare_field_names(left: &str, right: &str) -> Ordering {
    let is_number = |name: &str| matches!(name.bytes().next(), Some(b'1'..=b'9'));
    if is_number(left) && is_number(right) {
        (left.len(), left).cmp(&(right.len(), right))
    } else {
        left.cmp(right)
    }
}

/// The order of names in the tree. The frozen editions sort numeric names by value, and before all
/// other names.
fn compare_names(left: &str, right: &str, edition: Edition) -> Ordering {
    if edition >= Edition::Fourth {
        return compare_field_names(left, right);
    }
    match (is_numeric(left), is_numeric(right)) {
        (true, true) => {
            let (l, r) = (left.trim_start_matches('0'), right.trim_start_matches('0'));
            (l.len(), l, left).cmp(&(r.len(), r, right))
        }
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
        (false, false) => left.cmp(right),
    }
}

pub(super) fn is_numeric(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses a component as an array index: digits without leading zeros.
pub(super) fn array_index(name: &str) -> Option<usize> {
    let canonical = name == "0" || is_numeric(name) && !name.starts_with('0');
    if canonical { name.parse().ok() } else { None }
}

/// Builds the tree, substituting `matched_element` for `$`.
pub(super) fn build(
    changes: &[PathChange],
    matched_element: Option<&str>,
    edition: Edition,
) -> Result<Vec<(String, Node)>, DocumentError> {
    builder::build(changes, matched_element, edition)
}

/// Merges two nodes that apply to the same array element.
pub(super) fn merge(
    left: &Node,
    right: &Node,
    path: &str,
    edition: Edition,
) -> Result<Node, DocumentError> {
    match (left, right) {
        (Node::Fields(left), Node::Fields(right)) => {
            let mut merged = Vec::with_capacity(left.len() + right.len());
            let (mut left, mut right) = (left.iter().peekable(), right.iter().peekable());
            while let Some((name, ordering)) = lower_name(&mut left, &mut right, edition) {
                let node = match ordering {
                    Ordering::Less => left.next().map(|(_, node)| node.clone()),
                    Ordering::Greater => right.next().map(|(_, node)| node.clone()),
                    Ordering::Equal => match (left.next(), right.next()) {
                        (Some((_, left)), Some((_, right))) => {
                            Some(merge(left, right, &format!("{path}.{name}"), edition)?)
                        }
                        _ => None,
                    },
                };
                merged.extend(node.map(|node| (name.clone(), node)));
            }
            Ok(Node::Fields(merged))
        }
        (Node::Members(left), Node::Members(right)) => {
            let mut merged = left.clone();
            for (identifier, node) in right {
                match merged.iter_mut().find(|(known, _)| known == identifier) {
                    Some((_, known)) => *known = merge(known, node, path, edition)?,
                    None => merged.push((identifier.clone(), node.clone())),
                }
            }
            Ok(Node::Members(merged))
        }
        _ => Err(DocumentError::new(
            ErrorKind::ConflictingUpdateOperators,
            format!("Update created a conflict at '{path}'"),
        )),
    }
}

/// The lower of the next names of `left` and `right`, and which side has it: `Less` for left,
/// `Greater` for right, `Equal` for both.
fn lower_name<'n>(
    left: &mut Peekable<impl Iterator<Item = &'n (String, Node)>>,
    right: &mut Peekable<impl Iterator<Item = &'n (String, Node)>>,
    edition: Edition,
) -> Option<(&'n String, Ordering)> {
    match (left.peek(), right.peek()) {
        (None, None) => None,
        (Some((name, _)), None) => Some((name, Ordering::Less)),
        (None, Some((name, _))) => Some((name, Ordering::Greater)),
        (Some((left, _)), Some((right, _))) => {
            let ordering = compare_names(left, right, edition);
            Some((if ordering.is_le() { left } else { right }, ordering))
        }
    }
}

/// The position of field `name` in `fields`.
pub(super) fn find(fields: &[(String, Node)], name: &str, edition: Edition) -> Option<usize> {
    /// Up to this many fields, a linear search is faster than a binary search.
    const FEW: usize = 8;
    if fields.len() <= FEW {
        return fields.iter().position(|(known, _)| known == name);
    }
    fields
        .binary_search_by(|(known, _)| compare_names(known, name, edition))
        .ok()
}
