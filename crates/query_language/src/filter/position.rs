//! Finds the array member that a document matched by, for the positional operator `$` of updates
//! and projections.
//!
//! The position comes from the last condition that matched by traversing an array; with nested
//! arrays, it is the position in the outermost one. Explicit positions in a path and negated
//! conditions yield no position. Neither do disjunctions, unless all branches test one path for
//! equality.
//!
//! As in MongoDB, conditions are ordered by [`Rank`], then by path, then by the conditions inside
//! them, and then as they were written. The frozen editions (see `document::Edition`) use only the
//! written order.

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::path::{LeafArrays, Path, array_position, field_to_match};
use document::{DocumentError, Edition, work};

use super::node::{MemberCondition, Node, Predicate};
use super::rank::Rank;
use super::{Filter, ValueForm};
use crate::{failure, interruption};

impl Filter {
    /// The position of the matched array member in a matching document.
    pub fn matched_element(&self, document: &RawDocument) -> Option<usize> {
        if self.edition < Edition::Fourth {
            return self.root.matched_element(document);
        }
        let mut conjuncts = self.conjuncts();
        // Ordering a large negation or disjunction for every document would be wasted.
        conjuncts.retain(|node| match node {
            Node::Or(nodes) => equalities_on_one_path(nodes).is_some(),
            node => matches!(node, Node::Test(..)),
        });
        conjuncts.sort_by_cached_key(|node| node.precedence());
        let mut conjuncts = conjuncts.into_iter().rev();
        conjuncts.find_map(|node| node.matched_element(document))
    }

    /// Like `matched_element`, but an interrupted search fails instead of returning a wrong
    /// position.
    pub fn try_matched_element(
        &self,
        document: &RawDocument,
    ) -> Result<Option<usize>, DocumentError> {
        failure::checked(|| Ok(self.matched_element(document)))
    }
}

/// The key by which conditions are ordered.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Precedence<'a> {
    rank: Rank,
    path: &'a str,
    /// The conditions inside `$elemMatch` or a logical operator, in order.
    parts: Vec<Precedence<'a>>,
}

impl<'a> Precedence<'a> {
    fn new(rank: Rank, path: &'a str, parts: impl IntoIterator<Item = &'a Node>) -> Precedence<'a> {
        let mut parts: Vec<_> = parts.into_iter().filter_map(Node::precedence).collect();
        parts.sort();
        Precedence { rank, path, parts }
    }

    /// Nested disjunctions count as one, and equalities on one path as an `$in`.
    fn of_disjunction(branches: &'a [Node]) -> Precedence<'a> {
        let mut parts = Vec::new();
        for part in branches.iter().filter_map(Node::precedence) {
            match part.rank {
                Rank::Or => parts.extend(part.parts),
                _ => parts.push(part),
            }
        }
        let is_equality = |it: &Precedence<'_>| matches!(it.rank, Rank::Equal | Rank::In);
        parts.sort_by_key(|it| (is_equality(it), it.path));
        parts.dedup_by(|next, kept| {
            let is_merged = is_equality(next) && is_equality(kept) && next.path == kept.path;
            if is_merged {
                kept.rank = Rank::In;
            }
            is_merged
        });
        parts.sort();
        Precedence {
            rank: Rank::Or,
            path: "",
            parts,
        }
    }
}

impl Node {
    /// `None` for a condition that is neither on a path nor a logical operator.
    fn precedence(&self) -> Option<Precedence<'_>> {
        let conjuncts_of = |node| {
            let mut conjuncts = Vec::new();
            Node::collect_conjuncts(node, &mut conjuncts);
            conjuncts
        };
        Some(match self {
            Node::Test(path, predicate) => {
                let parts = match predicate.member_condition() {
                    Some(MemberCondition(node, ValueForm::Operators)) => conjuncts_of(node),
                    Some(MemberCondition(node, ValueForm::Fields)) => vec![node],
                    None => Vec::new(),
                };
                Precedence::new(predicate.rank(), path.as_str(), parts)
            }
            Node::Or(nodes) => match (equalities_on_one_path(nodes), &nodes[..]) {
                (_, [only]) => return only.precedence(),
                (None, nodes) => Precedence::of_disjunction(nodes),
                (Some((path, predicates)), _) => {
                    let value = predicates.first()?.only_value();
                    let is_equality =
                        value.is_some() && predicates.iter().all(|it| it.only_value() == value);
                    let rank = if is_equality { Rank::Equal } else { Rank::In };
                    Precedence::new(rank, path.as_str(), [])
                }
            },
            Node::And(_) | Node::EqualitySet(_) => match &conjuncts_of(self)[..] {
                [only] => return only.precedence(),
                nodes => Precedence::new(Rank::And, "", nodes.iter().copied()),
            },
            Node::Not(node) => match node.as_ref() {
                Node::Or(nodes) if nodes.len() > 1 => Precedence::new(Rank::Nor, "", &nodes[..]),
                node => Precedence::new(Rank::Not, "", [node]),
            },
            _ => return None,
        })
    }

    fn matched_element(&self, document: &RawDocument) -> Option<usize> {
        match self {
            Node::And(nodes) => {
                let mut nodes = nodes.iter().rev();
                nodes.find_map(|node| node.matched_element(document))
            }
            Node::Or(nodes) => match &nodes[..] {
                [only] => only.matched_element(document),
                _ => {
                    let (path, predicates) = equalities_on_one_path(nodes)?;
                    Search::run(path, &predicates, document)
                }
            },
            Node::Test(path, predicate) if !predicate.is_implied() => {
                Search::run(path, &[predicate.as_ref()], document)
            }
            _ => None,
        }
    }
}

/// The path and predicates of a disjunction whose branches all test one path for equality.
fn equalities_on_one_path(branches: &[Node]) -> Option<(&Path, Vec<&dyn Predicate>)> {
    let mut common = None;
    let mut predicates = Vec::with_capacity(branches.len());
    for branch in branches {
        let Node::Test(path, predicate) = branch else {
            return None;
        };
        predicate.one_of()?;
        if *common.get_or_insert(path) != path {
            return None;
        }
        predicates.push(predicate.as_ref());
    }
    Some((common?, predicates))
}

/// Traverses a path like [`Path::any`], but tracks the position in the outermost array.
struct Search<'s> {
    /// A value matches if at least one of these predicates holds.
    predicates: &'s [&'s dyn Predicate],
    leaf_arrays: LeafArrays,
}

/// `None` if no value matches. Otherwise the position of the array member that led to the first
/// matching value, if there was an array.
type SearchResult = Option<Option<usize>>;

impl Search<'_> {
    fn run(path: &Path, predicates: &[&dyn Predicate], document: &RawDocument) -> Option<usize> {
        let leaf_arrays = predicates.first()?.leaf_arrays();
        let search = Search {
            predicates,
            leaf_arrays,
        };
        search.document(document, path.as_str(), None).flatten()
    }

    fn value(&self, value: Option<RawBsonRef<'_>>, through: Option<usize>) -> SearchResult {
        work::charge_steps(self.predicates.len()).ok()?;
        interruption::count(self.predicates.len()).ok()?;
        let holds = |predicate: &&&dyn Predicate| predicate.matches(value);
        let predicate = self.predicates.iter().find(holds)?;
        Some(through.or_else(|| predicate.member(value?)))
    }

    fn document(&self, document: &RawDocument, path: &str, through: Option<usize>) -> SearchResult {
        let (mut document, mut path) = (document, path);
        loop {
            let (name, rest) = match path.split_once('.') {
                Some((name, rest)) => (name, Some(rest)),
                None => (path, None),
            };
            match (field_to_match(document, name, rest.is_none()), rest) {
                (Some(RawBsonRef::Array(array)), None) => return self.leaf(array, through),
                (Some(RawBsonRef::Array(array)), Some(rest)) => {
                    return self.members(array, rest, through);
                }
                (Some(RawBsonRef::Document(inner)), Some(rest)) => (document, path) = (inner, rest),
                (Some(value), None) => return self.value(Some(value), through),
                (Some(_), Some(_)) | (None, _) => return self.value(None, through),
            }
        }
    }

    fn leaf(&self, array: &RawArray, through: Option<usize>) -> SearchResult {
        let mut in_members = None;
        if self.leaf_arrays == LeafArrays::Traverse {
            let mut members = array.into_iter().map_while(Result::ok).enumerate();
            in_members = members
                .find_map(|(index, member)| self.value(Some(member), through.or(Some(index))));
        }
        in_members.or_else(|| self.value(Some(RawBsonRef::Array(array)), through))
    }

    /// Continues `path` in the members of `array`.
    fn members(&self, array: &RawArray, path: &str, through: Option<usize>) -> SearchResult {
        let (name, rest) = match path.split_once('.') {
            Some((name, rest)) => (name, Some(rest)),
            None => (path, None),
        };
        let position = array_position(name);
        let mut members = array.into_iter().map_while(Result::ok).enumerate();
        members.find_map(|(index, member)| {
            if let RawBsonRef::Document(document) = member {
                let found = self.document(document, path, through.or(Some(index)));
                if found.is_some() {
                    return found;
                }
            }
            if position != Some(index) {
                return None;
            }
            match (member, rest) {
                (_, None) => self.value(Some(member), through),
                (RawBsonRef::Document(document), Some(rest)) => {
                    self.document(document, rest, through)
                }
                (RawBsonRef::Array(inner), Some(rest)) => self.members(inner, rest, through),
                _ => None,
            }
        })
    }
}
