//! `partialFilterExpression`: which documents a partial index holds.
//!
//! The expression may use the operators that MongoDB allows there: equality, `$exists: true`,
//! `$gt $gte $lt $lte`, `$type`, `$in`, `$geoWithin`, `$geoIntersects`, `$all`, `$and`, `$or` and
//! `$comment`. All of them depend only on the document, so every member keeps the same entries.
//!
//! The filter determines which entries are stored, so its meaning must never change. It is always
//! evaluated in [`Edition::LAST_FROZEN`], a fixed version of the query language, and gives the same
//! answer on a client's thread as in apply.

use bson::{RawArrayBuf, RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use document::{Collation, DocumentError, Edition, display, order};
use query_language::Context;
use query_language::filter::syntax::{Clause, Tests, any_clause};
use query_language::filter::{Disjunct, Filter, PathBounds};
use query_language::interruption::uninterrupted;
use query_language::resources::outside_operation;

use crate::CommandError;
use crate::error::cannot_create;

/// The option's name.
pub(super) const OPTION: &str = "partialFilterExpression";

/// The maximum nesting depth of conditions.
const NESTING_MAX: usize = 10;

/// The geospatial operators, which are allowed from the third edition on.
const GEOSPATIAL: [&str; 3] = ["$geoIntersects", "$geoWithin", "$within"];

/// The names that begin with `$` and are fields.
const DBREF_FIELDS: [&str; 3] = ["$ref", "$id", "$db"];

/// The filter of a partial index.
#[derive(Debug, Clone)]
pub struct PartialFilter {
    document: RawDocumentBuf,
    filter: Filter,
    is_geospatial: bool,
    syntax: Syntax,
}

/// The conditions that a filter may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// Below feature level 11. It is frozen, because it decides which old log entries fail.
    Original,
    /// Adds `$all`, `$comment`, and `$` names that are no operators.
    Extended,
}

impl PartialEq for PartialFilter {
    fn eq(&self, other: &Self) -> bool {
        self.document == other.document
    }
}

impl PartialFilter {
    /// Reads the option's value.
    pub(super) fn parse(
        value: RawBsonRef<'_>,
        edition: Edition,
    ) -> Result<PartialFilter, CommandError> {
        let RawBsonRef::Document(document) = value else {
            return Err(DocumentError::type_mismatch(format!(
                "The field '{OPTION}' must be an object"
            ))
            .into());
        };
        let check = |syntax| check_conditions(document, 0, edition, syntax).map(|()| syntax);
        let syntax = check(Syntax::Original).or_else(|_| check(Syntax::Extended))?;
        Ok(PartialFilter {
            filter: frozen_filter(document, None)?,
            document: document.to_owned(),
            is_geospatial: is_geospatial(document),
            syntax,
        })
    }

    /// The filter of a stored specification, which was validated before it was stored.
    pub(super) fn of_specification(
        spec: &RawDocument,
        collation: Option<&Collation>,
    ) -> Option<PartialFilter> {
        let parsed = PartialFilter::parse(spec.get(OPTION).ok()??, Edition::LAST_FROZEN).ok()?;
        parsed.in_collation(collation).ok()
    }

    /// Whether every indexed document satisfies the condition from which `bounds` were derived.
    pub fn implies_condition(&self, bounds: &PathBounds<'_>) -> bool {
        self.filter.implies_condition(bounds)
    }

    /// This filter with strings compared by the index's collation.
    pub(super) fn in_collation(
        self,
        collation: Option<&Collation>,
    ) -> Result<PartialFilter, CommandError> {
        Ok(PartialFilter {
            filter: frozen_filter(&self.document, collation)?,
            ..self
        })
    }

    /// The expression as it was given.
    pub fn document(&self) -> &RawDocument {
        &self.document
    }

    /// Whether the filter has a geospatial condition. Evaluating one validates the document's
    /// geometries, which can cost much more than reading them.
    pub(crate) fn is_geospatial(&self) -> bool {
        self.is_geospatial
    }

    /// Whether the filter needs feature level 11.
    pub(crate) fn is_extended(&self) -> bool {
        self.syntax == Syntax::Extended
    }

    /// Whether the filter has a condition on a path that passes `test`.
    pub(super) fn reads_any(&self, test: &dyn Fn(&str) -> bool) -> bool {
        any_clause(
            &self.document,
            &|it| matches!(it, Clause::Field(path, _) if test(path)),
        )
    }

    /// Whether the index holds `document`.
    pub fn holds(&self, document: &RawDocument) -> bool {
        uninterrupted(|| self.filter.matches(document))
    }

    /// Whether the index holds everything that `query` matches.
    pub fn is_implied_by(&self, query: &Filter) -> bool {
        query.implies(&self.filter)
    }

    /// Whether the index holds everything that one branch of a query matches.
    pub fn is_implied_by_disjunct(&self, branch: &Disjunct<'_>) -> bool {
        branch.implies(&self.filter)
    }
}

fn frozen_filter(
    conditions: &RawDocument,
    collation: Option<&Collation>,
) -> Result<Filter, DocumentError> {
    let context = Context::none()
        .in_edition(Edition::LAST_FROZEN)
        .with_collation(collation.cloned());
    outside_operation(|| uninterrupted(|| Filter::parse_in(conditions, &context)))
}

/// MongoDB allows a regular expression in `$in`. Its meaning would depend on the Unicode tables of
/// a library, and apply could not be interrupted while it backtracks.
fn is_pattern(value: RawBsonRef<'_>) -> bool {
    matches!(value, RawBsonRef::RegularExpression(_))
}

/// Whether a partial filter has a geospatial condition.
pub(super) fn is_geospatial(conditions: &RawDocument) -> bool {
    any_clause(conditions, &|clause| match clause {
        Clause::Field(_, Tests(RawBsonRef::Document(operators))) => {
            raw::elements(operators).any(|operator| GEOSPATIAL.contains(&operator.name))
        }
        _ => false,
    })
}

fn check_conditions(
    conditions: &RawDocument,
    depth: usize,
    edition: Edition,
    syntax: Syntax,
) -> Result<(), CommandError> {
    let is_extended = syntax == Syntax::Extended;
    if depth > NESTING_MAX {
        return Err(not_supported(conditions));
    }
    for element in conditions {
        let (name, value) = element.map_err(DocumentError::from)?;
        match (name.as_str(), value) {
            ("$and" | "$or", RawBsonRef::Array(clauses)) => {
                for clause in clauses {
                    match clause.map_err(DocumentError::from)? {
                        RawBsonRef::Document(clause) => {
                            check_conditions(clause, depth + 1, edition, syntax)?
                        }
                        _ => return Err(not_supported(conditions)),
                    }
                }
            }
            ("$comment", _) if is_extended => {}
            (name, _)
                if name.starts_with('$') && !(is_extended && DBREF_FIELDS.contains(&name)) =>
            {
                return Err(not_supported(conditions));
            }
            (_, RawBsonRef::RegularExpression(_)) => return Err(not_supported(conditions)),
            (_, literal) if is_extended && Tests(literal).operators().is_none() => {}
            (_, RawBsonRef::Document(operators)) => {
                check_operators(operators, conditions, edition, syntax)?
            }
            _ => {}
        }
    }
    Ok(())
}

/// Rejects unsupported operators in the condition on one field. `operators` may also be a literal
/// document in an equality match.
fn check_operators(
    operators: &RawDocument,
    whole: &RawDocument,
    edition: Edition,
    syntax: Syntax,
) -> Result<(), CommandError> {
    let is_extended = syntax == Syntax::Extended;
    let is_literal = |value| !is_pattern(value) && Tests(value).operators().is_none();
    for element in operators {
        let (name, value) = element.map_err(DocumentError::from)?;
        let allowed = match name.as_str() {
            "$eq" | "$gt" | "$gte" | "$lt" | "$lte" | "$type" => true,
            "$in" => value
                .as_array()
                .is_some_and(|values| !values.into_iter().flatten().any(is_pattern)),
            "$all" if is_extended => value.as_array().is_some_and(|values| {
                !values.is_empty() && values.into_iter().flatten().all(is_literal)
            }),
            "$exists" => is_plain_true(value),
            name if GEOSPATIAL.contains(&name) => edition >= Edition::Third,
            name => !name.starts_with('$'),
        };
        if !allowed {
            return Err(not_supported(whole));
        }
    }
    Ok(())
}

/// Whether apply accepts `value` as the operand of `$exists`.
fn is_plain_true(value: RawBsonRef<'_>) -> bool {
    matches!(
        value,
        RawBsonRef::Boolean(true) | RawBsonRef::Int32(1) | RawBsonRef::Int64(1)
    )
}

/// Rewrites every other true operand of `$exists`, such as `1.0`, to `1`, which every release
/// applies. The nesting limit of requests bounds the recursion.
pub(super) fn with_plain_exists(conditions: &RawDocument) -> RawDocumentBuf {
    let is_true = |value: RawBsonRef<'_>| match value {
        RawBsonRef::Boolean(false) | RawBsonRef::Null | RawBsonRef::Undefined => false,
        _ => order::compare(value, RawBsonRef::Int32(0)).is_ne(),
    };
    let mut rewritten = DocumentWriter::new();
    for condition in raw::elements(conditions) {
        match (condition.name, condition.value()) {
            (name @ ("$and" | "$or"), RawBsonRef::Array(clauses)) => {
                let clauses = raw::members(clauses).map(|clause| match clause {
                    RawBsonRef::Document(clause) => with_plain_exists(clause).into(),
                    other => raw::owned(other),
                });
                rewritten.append(name, RawBsonRef::Array(&clauses.collect::<RawArrayBuf>()));
            }
            (path, value)
                if path != "$comment"
                    && let Some(operators) = Tests(value).operators() =>
            {
                rewritten.open_document(path);
                for operator in raw::elements(operators) {
                    let value = operator.value();
                    if operator.name == "$exists" && is_true(value) && !is_plain_true(value) {
                        rewritten.i32("$exists", 1);
                    } else {
                        rewritten.copy(&operator);
                    }
                }
                rewritten.close();
            }
            _ => rewritten.copy(&condition),
        }
    }
    rewritten.finish()
}

fn not_supported(conditions: &RawDocument) -> CommandError {
    cannot_create(format!(
        "Expression not supported in partial index: {}",
        display::document(conditions)
    ))
}
