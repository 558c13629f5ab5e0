//! Filters that the optimizer can split, rename and combine without parsing them again.
//!
//! Every decision is made on the parsed tree. The text is kept up to date for `explain`, for query
//! shapes, and for the parser of another collection's query.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::RawDocument;
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{DocumentError, Edition};

use super::node::{Node, Operands};
use super::syntax::{self, Clause, Connective};
use super::{Filter, text};
use crate::context::Context;

/// A filter and its text. The tree mirrors the text: a document, like an `$and`, is the
/// `Node::all` of one node for each of its elements.
#[derive(Debug, Clone)]
pub struct WrittenFilter {
    filter: Filter,
    text: RawDocumentBuf,
}

/// One of the conditions that a filter requires. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Conjunct(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    node: Node,
    /// A document of one element.
    text: RawDocumentBuf,
    dependence: Dependence,
}

/// The inputs of a condition.
#[derive(Debug, Clone)]
pub(crate) enum Dependence {
    /// The values at these paths. The condition cannot fail, and can be renamed.
    Paths(BTreeSet<String>),
    /// The top-level fields of a condition with `$expr`. Its evaluation can fail, so it must not
    /// move to a position where it would see more documents.
    Fields(BTreeSet<String>),
    /// Any field, a random number or metadata. A condition that reads no field counts too, because
    /// moving it gains nothing.
    Anything,
}

impl WrittenFilter {
    /// See [`Filter::parse_in`].
    pub fn parse(text: RawDocumentBuf, context: &Context) -> Result<WrittenFilter, DocumentError> {
        let filter = Filter::parse_in(&text, context)?;
        Ok(WrittenFilter { filter, text })
    }

    /// The conjunction of `filters`, of which none has `$near` and at most one has `$text`.
    pub(crate) fn all(filters: &[&WrittenFilter], edition: Edition) -> WrittenFilter {
        if let [single] = filters {
            return (*single).clone();
        }
        let texts = Vec::from_iter(filters.iter().map(|it| it.document()));
        let roots = filters.iter().map(|it| Node::clone(&it.filter.root));
        WrittenFilter::new(roots.collect(), syntax::conjunction(&texts), edition)
    }

    /// Like [`WrittenFilter::all`]. The text has `$and` only if a name repeats.
    pub(crate) fn of(conjuncts: &[Conjunct], edition: Edition) -> WrittenFilter {
        let texts = Vec::from_iter(conjuncts.iter().map(|it| &*it.0.text));
        let elements = || texts.iter().flat_map(|it| raw::elements(it));
        let text = if BTreeSet::from_iter(elements().map(|it| it.name)).len() < texts.len() {
            syntax::conjunction(&texts)
        } else {
            let mut out = DocumentWriter::with_capacity(128);
            elements().for_each(|it| out.copy(&it));
            out.finish()
        };
        let nodes = conjuncts.iter().map(|it| it.0.node.clone());
        WrittenFilter::new(nodes.collect(), text, edition)
    }

    fn new(nodes: Vec<Node>, text: RawDocumentBuf, edition: Edition) -> WrittenFilter {
        let root = Node::all(nodes);
        let filter = Filter {
            has_text: text::occurs_in(&root),
            root: Arc::new(root),
            is_behind_text_index: false,
            near: None,
            edition,
        };
        WrittenFilter { filter, text }
    }

    pub(crate) fn edition(&self) -> Edition {
        self.filter.edition
    }

    /// The filter as a document.
    pub fn document(&self) -> &RawDocument {
        &self.text
    }

    /// The parsed filter and its text.
    pub fn into_parts(self) -> (Filter, RawDocumentBuf) {
        (self.filter, self.text)
    }

    /// Whether a parser accepts the text. The optimizer may have nested it too deeply, or given a
    /// path a name that looks like an operator.
    pub(crate) fn is_portable(&self, context: &Context) -> bool {
        Filter::parse_in(&self.text, context).is_ok()
    }

    /// The inputs of the filter as a whole.
    pub(crate) fn dependence(&self) -> Dependence {
        Dependence::of(&self.filter.root)
    }

    /// The conditions, with each `$and` replaced by those of its branches.
    pub(crate) fn split(&self) -> Vec<Conjunct> {
        let mut found = Vec::new();
        split(&self.text, &self.filter.root, &mut found);
        found
    }
}

impl Deref for WrittenFilter {
    type Target = Filter;

    fn deref(&self) -> &Filter {
        &self.filter
    }
}

impl Conjunct {
    fn new(node: Node, text: RawDocumentBuf) -> Conjunct {
        let dependence = Dependence::of(&node);
        Conjunct(Arc::new(Parts {
            node,
            text,
            dependence,
        }))
    }

    pub fn dependence(&self) -> &Dependence {
        &self.0.dependence
    }

    /// The same condition on the `new_name` of each path; `None` unless it only tests paths, and
    /// all of them have one.
    pub fn renamed(&self, new_name: &dyn Fn(&str) -> Option<String>) -> Option<Conjunct> {
        let Dependence::Paths(paths) = self.dependence() else {
            return None;
        };
        let names: Option<Vec<String>> = paths.iter().map(|it| new_name(it)).collect();
        if names?.iter().eq(paths) {
            return Some(self.clone());
        }
        let mut text = DocumentWriter::with_capacity(self.0.text.as_bytes().len() + 16);
        syntax::write_renamed(&self.0.text, new_name, &mut text);
        let node = renamed(&self.0.node, new_name)?;
        Some(Conjunct::new(node, text.finish()))
    }

    /// Whether a document can match only by having certain values, and never by lacking one.
    pub fn requires_values(&self, allowed: Operands) -> bool {
        requires_values(&self.0.node, allowed)
    }
}

impl Dependence {
    fn of(node: &Node) -> Dependence {
        let (mut paths, mut has_expression) = (BTreeSet::new(), false);
        let is_known = node.all_leaves(&mut |leaf| match leaf {
            Node::Test(path, _) => {
                if !paths.contains(path.as_str()) {
                    paths.insert(path.as_str().to_owned());
                }
                true
            }
            Node::Expression(_) => {
                has_expression = true;
                true
            }
            other => matches!(other, Node::Always(_)),
        });
        let mut fields = BTreeSet::new();
        match (is_known, has_expression) {
            (true, false) if !paths.is_empty() => Dependence::Paths(paths),
            (true, true) if node.add_needs(&mut fields) && !fields.is_empty() => {
                Dependence::Fields(fields)
            }
            _ => Dependence::Anything,
        }
    }
}

fn split(text: &RawDocument, node: &Node, found: &mut Vec<Conjunct>) {
    let nodes = parts(node, raw::elements(text).count());
    for (clause, node) in syntax::clauses(text).zip(nodes) {
        if let Clause::Logical(Connective::And, branches) = clause {
            for (branch, node) in branches.iter().zip(parts(node, branches.iter().count())) {
                split(branch, node, found);
            }
        } else {
            found.push(Conjunct::new(node.clone(), clause.to_filter()));
        }
    }
}

/// The `count` nodes of which `node` is the [`Node::all`].
fn parts(node: &Node, count: usize) -> &[Node] {
    match (count, node) {
        (0, _) => &[],
        (1, _) => std::slice::from_ref(node),
        (_, Node::And(nodes)) if nodes.len() == count => nodes,
        _ => unreachable!("the tree of a filter mirrors its text"),
    }
}

fn renamed(node: &Node, new_name: &dyn Fn(&str) -> Option<String>) -> Option<Node> {
    let all = |nodes: &[Node]| -> Option<Vec<Node>> {
        nodes.iter().map(|it| renamed(it, new_name)).collect()
    };
    Some(match node {
        Node::And(nodes) => Node::And(all(nodes)?),
        Node::EqualitySet(set) => set.with_tests(all(&set.tests)?),
        Node::Or(branches) => Node::Or(all(branches)?.into()),
        Node::Not(negated) => Node::not(renamed(negated, new_name)?),
        Node::Test(path, predicate) => {
            let path = Path::parse(new_name(path.as_str())?);
            let moved = predicate.for_path(&path);
            Node::Test(path, moved.unwrap_or_else(|| Arc::clone(predicate)))
        }
        Node::Always(answer) => Node::Always(*answer),
        Node::Expression(_) | Node::Text(_) | Node::Custom(_) => return None,
    })
}

fn requires_values(node: &Node, allowed: Operands) -> bool {
    match node {
        Node::Or(branches) => branches.iter().all(|it| requires_values(it, allowed)),
        Node::Test(_, predicate) => predicate.requires_value(allowed),
        _ => node.conjunction().is_some_and(|parts| {
            // These stand for `$options` and `$comment`.
            let tests = || parts.iter().filter(|it| !matches!(it, Node::Always(true)));
            tests().next().is_some() && tests().all(|it| requires_values(it, allowed))
        }),
    }
}
