//! Sets computed values at paths of a document: `$addFields`, computed fields of `$project`,
//! `$unwind`.
//!
//! A path creates missing intermediate documents, replaces intermediate scalars by documents, and
//! applies to every member of an intermediate array. Existing fields keep their position; new ones
//! follow in the order given.

use bson::raw::{RawBsonRef, RawDocument};
use document::path::split_first;
use document::raw::{self, DocumentWriter, elements};
use document::{DocumentError, ErrorKind, work};

use crate::expression::{Evaluation, Expression, budget};
use crate::field_list::FieldList;
use crate::resources::MEMORY_BYTES_MAX;
use crate::resources::TransientMemory;
use crate::wanted::{ReadPaths, Wanted};

/// The maximum size of a stage's output document. Writing fails as soon as it is exceeded.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2 * MEMORY_BYTES_MAX;

/// The maximum number of assignments at one level that `write` tracks without allocating.
const INLINE_FIELDS: usize = 32;

/// A tree of paths with the assigned values at its leaves.
#[derive(Debug, Clone)]
pub(crate) struct Assignments<L> {
    fields: FieldList<Assignment<L>>,
}

#[derive(Debug, Clone)]
pub(crate) enum Assignment<L> {
    Value(L),
    Below(Assignments<L>),
}

impl<L> Assignments<L> {
    pub fn new() -> Assignments<L> {
        Assignments {
            fields: FieldList::default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Whether the path's top-level field is left unchanged.
    pub fn spares(&self, path: &str) -> bool {
        let (name, _) = split_first(path);
        self.fields.position(name).is_none()
    }

    /// The assignments at this level.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Assignment<L>)> {
        self.fields.iter()
    }

    /// The assignments below the field `name`.
    pub fn below(&self, name: &str) -> Option<&Assignments<L>> {
        match self.fields.get(name)? {
            Assignment::Value(_) => None,
            Assignment::Below(nested) => Some(nested),
        }
    }

    /// Sorts the fields at every level into their order in `tree`. `children` returns the next
    /// level below a node of `tree`.
    pub fn order_like<N>(
        &mut self,
        tree: &FieldList<N>,
        children: fn(&N) -> Option<&FieldList<N>>,
    ) {
        let mut fields: Vec<_> = std::mem::take(&mut self.fields).into_iter().collect();
        fields.sort_by_key(|(name, _)| tree.position(name));
        for (name, assignment) in &mut fields {
            if let (Assignment::Below(nested), Some(subtree)) =
                (assignment, tree.get(name).and_then(children))
            {
                nested.order_like(subtree, children);
            }
        }
        self.fields = fields.into_iter().collect();
    }

    /// All assigned values, at any depth, with the names of their paths.
    pub fn leaves(&self) -> Vec<(Vec<&str>, &L)> {
        let mut found = Vec::new();
        self.add_leaves(&mut Vec::new(), &mut found);
        found
    }

    fn add_leaves<'a>(&'a self, path: &mut Vec<&'a str>, found: &mut Vec<(Vec<&'a str>, &'a L)>) {
        for (name, assignment) in self.fields.iter() {
            path.push(name);
            match assignment {
                Assignment::Value(leaf) => found.push((path.clone(), leaf)),
                Assignment::Below(nested) => nested.add_leaves(path, found),
            }
            path.pop();
        }
    }

    /// Adds an assignment. Fails if its path equals, contains or lies within an earlier one.
    pub fn insert(&mut self, path: &str, leaf: L) -> Result<(), DocumentError> {
        self.insert_rest(path, path, leaf)
    }

    fn insert_rest(&mut self, path: &str, rest: &str, leaf: L) -> Result<(), DocumentError> {
        let (name, below) = match rest.split_once('.') {
            Some((name, below)) => (name, Some(below)),
            None => (rest, None),
        };
        match (self.fields.get_mut(name), below) {
            (None, None) => self.fields.push(name, Assignment::Value(leaf)),
            (None, Some(below)) => {
                let mut nested = Assignments::new();
                nested.insert_rest(path, below, leaf)?;
                self.fields.push(name, Assignment::Below(nested));
            }
            (Some(Assignment::Below(nested)), Some(below)) => {
                nested.insert_rest(path, below, leaf)?;
            }
            (Some(_), _) => {
                return Err(DocumentError::location(
                    40176,
                    format!(
                        "specification contains two conflicting paths. Cannot specify both '{path}' and a path that it is a prefix of or that is a prefix of it"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Writes `document` with the assignments applied; a missing value removes its field.
    pub fn write<'a>(
        &'a self,
        document: &'a RawDocument,
        evaluate: &mut dyn FnMut(&'a L) -> Evaluation<'a>,
        out: &mut DocumentWriter,
    ) -> Result<(), DocumentError> {
        let (mut inline, mut spilled) = ([false; INLINE_FIELDS], Vec::new());
        let done = match inline.get_mut(..self.fields.len()) {
            Some(done) => done,
            None => {
                spilled.resize(self.fields.len(), false);
                &mut spilled[..]
            }
        };
        let mut elements = elements(document);
        loop {
            out.copy_elements(elements.skip_until(|it| self.fields.get_by_bytes(it).is_some()));
            let Some(element) = elements.next() else {
                break;
            };
            match self.fields.position(element.name) {
                None => out.copy(&element),
                Some(position) if done[position] => {}
                Some(position) => {
                    done[position] = true;
                    let assignment = self.fields.at(position);
                    assignment.write(element.name, Some(element.value()), evaluate, out)?;
                }
            }
        }
        for ((name, assignment), _) in self.fields.iter().zip(done).filter(|(_, done)| !**done) {
            assignment.write(name, None, evaluate, out)?;
        }
        Ok(())
    }
}

impl Assignments<Expression> {
    /// What the expressions read of the input, if `later` is wanted of the output.
    pub fn reads(&self, later: &Wanted) -> Wanted {
        let mut reads = Wanted::shape();
        for (path, expression) in self.leaves() {
            expression.add_wanted(&later.at(path), &mut reads);
        }
        reads
    }

    /// Adds the paths that are read or assigned. Returns false if any field may be read.
    pub fn add_touched(&self, paths: &mut dyn ReadPaths) -> bool {
        self.leaves().into_iter().all(|(path, expression)| {
            paths.add_read(&mut path.into_iter());
            expression.add_needs(paths)
        })
    }

    /// The input path whose value appears at `path` in the output; `None` if it is computed.
    pub fn origin(&self, path: &str) -> Option<String> {
        let (name, below) = split_first(path);
        match self.fields.get(name) {
            None => Some(path.to_owned()),
            Some(Assignment::Below(_)) => None,
            Some(Assignment::Value(expression)) => match (expression.as_path()?, below) {
                ([field], None) => Some(field.clone()),
                ([field], Some(below)) => Some(format!("{field}.{below}")),
                _ => None,
            },
        }
    }
}

impl<L> Assignment<L> {
    fn write<'a>(
        &'a self,
        name: &str,
        existing: Option<RawBsonRef<'a>>,
        evaluate: &mut dyn FnMut(&'a L) -> Evaluation<'a>,
        out: &mut DocumentWriter,
    ) -> Result<(), DocumentError> {
        work::charge(name.len())?;
        crate::interruption::count(1)?;
        check_output(out.len())?;
        let below = match self {
            Assignment::Value(leaf) => {
                if let Some(value) = evaluate(leaf)? {
                    out.append(name, value.as_ref());
                }
                return Ok(());
            }
            Assignment::Below(below) => below,
        };
        match existing {
            Some(RawBsonRef::Array(array)) => {
                let begun = out.begin_array(name);
                let mut memory = TransientMemory::default();
                for (index, member) in raw::members(array).enumerate() {
                    let before = out.len();
                    self.write(&index.to_string(), Some(member), evaluate, out)?;
                    memory.add(out.len() - before)?;
                }
                out.end(begun);
            }
            Some(RawBsonRef::Document(document)) => {
                let begun = out.begin_document(name);
                below.write(document, evaluate, out)?;
                out.end(begun);
            }
            _ => {
                let begun = out.begin_document(name);
                for (name, assignment) in below.fields.iter() {
                    assignment.write(name, None, evaluate, out)?;
                }
                out.end(begun);
            }
        }
        Ok(())
    }
}

/// Fails if the output has grown too large. It can grow quickly, because an assignment below an
/// array is repeated for each member.
fn check_output(bytes: usize) -> Result<(), DocumentError> {
    if work::is_metered() {
        budget::check_bytes(bytes)?;
    }
    if bytes > OUTPUT_BYTES_MAX {
        return Err(DocumentError::new(
            ErrorKind::BsonObjectTooLarge,
            format!("A stage produced a document of more than {OUTPUT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}
