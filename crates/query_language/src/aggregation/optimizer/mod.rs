//! Predicate pushdown: moves `$match` conditions before stages that do not modify the fields they
//! read, so that an index can serve them and the intermediate stages process fewer documents.
//!
//! A condition moves only if it provably matches the same documents: each stage maps a path of its
//! output to the equivalent path of its input
//! ([`RunStage::origin`](super::stage::RunStage::origin)). Other stages keep their order. As in
//! MongoDB, a stage no longer fails on a document that a moved condition filters out.

mod coalescence;
mod implied;
mod slices;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::{self, DocumentWriter, elements};

use super::needs::is_operator;
use super::stage::Stage;
use crate::context::Context;
use crate::expression::Expression;
use crate::filter::Filter;

/// A stage and its index in the original pipeline; `None` for a moved filter or an internal stage.
pub(super) type PlacedStage = (Arc<Stage>, Option<usize>);

/// One condition of a filter, as a document of one field.
#[derive(Debug, Clone)]
struct Condition {
    document: RawDocumentBuf,
    looks_at: Dependence,
}

/// What a condition depends on.
#[derive(Debug, Clone)]
enum Dependence {
    /// The values at these paths. The condition can be rewritten if a stage renames them.
    Paths(BTreeSet<String>),
    /// The top-level fields of a condition with `$expr`. Its evaluation can fail, so it must not
    /// move to a position where it would see more documents.
    Fields(BTreeSet<String>),
    Anything,
}

/// Moves every condition, and then every [slice](slices) (`$skip`, `$limit`, or `$sort` with a
/// limit), as early as possible. A filter that is only implied is added if it `is_worthwhile`.
pub(super) fn reorder(
    stages: &[Arc<Stage>],
    written: &[Option<usize>],
    context: &Context,
    is_worthwhile: &dyn Fn(&RawDocument) -> bool,
) -> Result<Vec<PlacedStage>, DocumentError> {
    let mut placed: Vec<PlacedStage> = Vec::with_capacity(stages.len());
    for (stage, written) in stages.iter().zip(written) {
        let stays = (Arc::clone(stage), *written);
        match stage.as_ref() {
            Stage::Match { specification, .. } if !is_one_find(&placed) => {
                let conditions = conditions(specification, context);
                let moves = conditions.into_iter().map(|one| destination(one, &placed));
                let moves: Vec<(usize, Condition)> = moves.collect();
                let implied = moves.iter().filter_map(|(place, it)| {
                    implied::before_group(it, &placed[..*place], context, is_worthwhile)
                        .or_else(|| implied::inherited(it, &placed[..*place]))
                });
                let mut inserted = Vec::from_iter(implied);
                if moves.iter().all(|(place, _)| *place == placed.len()) {
                    placed.push(stays);
                } else {
                    inserted.extend(moves);
                }
                insert(&mut placed, inserted, context)?;
            }
            _ => placed.push(stays),
        }
    }
    slices::move_forward(&mut placed);
    let mut placed = coalescence::coalesce(placed, context);
    implied::inform(&mut placed, context);
    Ok(placed)
}

/// Whether one find can replace all of these stages and a filter after them, so that pushdown is
/// unnecessary.
fn is_one_find(placed: &[PlacedStage]) -> bool {
    let mut stages = placed.iter().map(|(stage, _)| stage.as_ref());
    stages.all(|stage| matches!(stage, Stage::Match { .. } | Stage::Sort(_)))
}

/// The earliest position for the condition, and the condition rewritten for that position.
fn destination(condition: Condition, placed: &[PlacedStage]) -> (usize, Condition) {
    let mut best = (placed.len(), condition.clone());
    let mut moving = condition;
    for (position, (stage, _)) in placed.iter().enumerate().rev() {
        match stage.as_ref() {
            // A fallible condition must not see documents that another filter rejects.
            Stage::Match { .. } if matches!(moving.looks_at, Dependence::Paths(_)) => continue,
            Stage::Sort(_) => {}
            Stage::Other(_) => match moving.before(stage) {
                Some(before) => moving = before,
                None => break,
            },
            Stage::Match { .. } | Stage::Skip(_) | Stage::Limit(_) => break,
        }
        best = (position, moving.clone());
    }
    best
}

/// Inserts the conditions at their positions, as one `$match` per position.
fn insert(
    placed: &mut Vec<PlacedStage>,
    mut moves: Vec<(usize, Condition)>,
    context: &Context,
) -> Result<(), DocumentError> {
    // A stable sort: conditions keep their order.
    moves.sort_by_key(|(place, _)| *place);
    for together in moves.chunk_by(|left, right| left.0 == right.0).rev() {
        let specification = filter_of(together.iter().map(|(_, condition)| condition));
        let filter = Filter::parse_in(&specification, context)?;
        let stage = Stage::Match {
            filter,
            specification,
        };
        placed.insert(together[0].0, (Arc::new(stage), None));
    }
    Ok(())
}

/// Combines conditions into one filter, using `$and` only if a field name repeats.
fn filter_of<'c>(conditions: impl Iterator<Item = &'c Condition>) -> RawDocumentBuf {
    let documents: Vec<&RawDocumentBuf> = conditions.map(|condition| &condition.document).collect();
    let all = || documents.iter().flat_map(|document| elements(document));
    let names: BTreeSet<&str> = all().map(|element| element.name).collect();
    if names.len() < documents.len() {
        return conjunction(&documents);
    }
    let mut out = DocumentWriter::with_capacity(128);
    for element in all() {
        out.copy(&element);
    }
    out.finish()
}

pub(super) fn conjunction(filters: &[&RawDocumentBuf]) -> RawDocumentBuf {
    match filters {
        [] => RawDocumentBuf::new(),
        [single] => (*single).clone(),
        several => {
            let mut writer = DocumentWriter::with_capacity(256);
            let begun = writer.begin_array("$and");
            for (index, filter) in several.iter().enumerate() {
                let filter: &bson::RawDocument = filter;
                writer.append(&index.to_string(), filter.into());
            }
            writer.end(begun);
            writer.finish()
        }
    }
}

/// Splits a filter into its conjuncts.
fn conditions(filter: &RawDocument, context: &Context) -> Vec<Condition> {
    let mut found = Vec::new();
    for element in elements(filter) {
        if let ("$and", RawBsonRef::Array(clauses)) = (element.name, element.value()) {
            let clauses = raw::members(clauses).filter_map(|clause| clause.as_document());
            found.extend(clauses.flat_map(|clause| conditions(clause, context)));
            continue;
        }
        let mut document = DocumentWriter::with_capacity(64);
        document.copy(&element);
        let document = document.finish();
        found.push(Condition {
            looks_at: looks_at(&document, context),
            document,
        });
    }
    found
}

fn looks_at(filter: &RawDocument, context: &Context) -> Dependence {
    let mut paths = BTreeSet::new();
    let mut fields = BTreeSet::new();
    for element in elements(filter) {
        match (element.name, element.value()) {
            ("$and" | "$or" | "$nor", RawBsonRef::Array(clauses)) => {
                for clause in raw::members(clauses) {
                    match clause.as_document().map(|clause| looks_at(clause, context)) {
                        Some(Dependence::Paths(more)) => paths.extend(more),
                        Some(Dependence::Fields(more)) => fields.extend(more),
                        _ => return Dependence::Anything,
                    }
                }
            }
            ("$expr", expression) if !contains_rand_or_meta(expression) => {
                let expression = Expression::parse(expression, context);
                if !expression.is_ok_and(|expression| expression.add_needs(&mut fields)) {
                    return Dependence::Anything;
                }
            }
            (name, _) if is_operator(name) => return Dependence::Anything,
            (name, _) => {
                paths.insert(name.to_owned());
            }
        }
    }
    match (paths.is_empty(), fields.is_empty()) {
        (false, true) => Dependence::Paths(paths),
        (true, false) => Dependence::Fields(fields),
        (true, true) => Dependence::Anything,
        (false, false) => {
            let first = |path: &String| path.split('.').next().unwrap_or_default().to_owned();
            fields.extend(paths.iter().map(first));
            Dependence::Fields(fields)
        }
    }
}

/// Whether the value contains a random operator or `$meta`.
fn contains_rand_or_meta(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::Document(document) => elements(document).any(|element| {
            matches!(
                element.name,
                "$rand" | "$createObjectId" | "$createUUID" | "$meta"
            ) || contains_rand_or_meta(element.value())
        }),
        RawBsonRef::Array(array) => raw::members(array).any(contains_rand_or_meta),
        _ => false,
    }
}

impl Condition {
    /// The equivalent condition on the stage's input, if there is one.
    fn before(&self, stage: &Stage) -> Option<Condition> {
        let Stage::Other(stage) = stage else {
            return None;
        };
        let Dependence::Fields(fields) = &self.looks_at else {
            return self.renamed(&|path| stage.origin(path));
        };
        let stays = |field: &String| stage.origin(field).as_ref() == Some(field);
        (stage.gives_one_for_each() && fields.iter().all(stays)).then(|| self.clone())
    }

    /// The same condition on the `origin` of each path, if it only tests paths.
    fn renamed(&self, origin: &dyn Fn(&str) -> Option<String>) -> Option<Condition> {
        let Dependence::Paths(paths) = &self.looks_at else {
            return None;
        };
        let origins: Option<Vec<String>> = paths.iter().map(|path| origin(path)).collect();
        let origins = origins?;
        if origins.iter().eq(paths) {
            return Some(self.clone());
        }
        let mut document = DocumentWriter::with_capacity(self.document.as_bytes().len() + 16);
        rename(&self.document, origin, &mut document)?;
        Some(Condition {
            document: document.finish(),
            looks_at: Dependence::Paths(origins.into_iter().collect()),
        })
    }
}

/// Writes the filter with each path replaced by its `origin`.
fn rename(
    filter: &RawDocument,
    origin: &dyn Fn(&str) -> Option<String>,
    out: &mut DocumentWriter,
) -> Option<()> {
    for element in elements(filter) {
        let RawBsonRef::Array(clauses) = element.value() else {
            out.append(&origin(element.name)?, element.value());
            continue;
        };
        if !is_operator(element.name) {
            out.append(&origin(element.name)?, element.value());
            continue;
        }
        let begun = out.begin_array(element.name);
        for (index, clause) in raw::members(clauses).enumerate() {
            let clause_begun = out.begin_document(&index.to_string());
            rename(clause.as_document()?, origin, out)?;
            out.end(clause_begun);
        }
        out.end(begun);
    }
    Some(())
}
