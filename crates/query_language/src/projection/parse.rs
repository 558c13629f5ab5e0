//! Parses a projection: flattens nested objects into paths, determines the mode, and rejects mixed
//! inclusion and exclusion.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, raw};

use super::array_operators::{self, ArrayOperator};
use super::{Fields, Mode, Node, Projection};
use crate::assignments::Assignments;
use crate::context::Context;
use crate::expression::{Expression, is_operator};
use crate::field_path::check_path;
use crate::resources;

/// The specification of one path.
#[derive(Debug, Clone)]
pub(crate) enum PathSpecification {
    Include,
    Exclude,
    /// `$slice` or `$elemMatch` of `find`.
    Operator(ArrayOperatorSpecification),
    /// A literal or an expression.
    Computed(RawBson),
    /// `$meta`, which is allowed in both modes.
    Meta(RawBson),
}

/// A parsed array operator, wrapped so that its contents stay private to the projection module.
#[derive(Debug, Clone)]
pub(crate) struct ArrayOperatorSpecification(ArrayOperator);

/// Where the projection is used. In a pipeline, `$slice` is an expression and `$elemMatch` is
/// invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Find,
    Pipeline,
}

/// Flattens a specification into paths, in order; `{a: {b: 1}}` equals `{"a.b": 1}`.
pub(crate) fn specified(
    specification: &RawDocument,
    dialect: Dialect,
    context: &Context,
) -> Result<Vec<(String, PathSpecification)>, DocumentError> {
    let mut paths = Vec::new();
    flatten(specification, (dialect, context), "", &mut paths)?;
    // Unlike in `find`, `$meta` alone makes `$project` an inclusion.
    if dialect == Dialect::Pipeline && !paths.iter().any(is_exclusion) {
        for (_, said) in &mut paths {
            if let PathSpecification::Meta(expression) = said {
                *said = PathSpecification::Computed(expression.clone());
            }
        }
    }
    Ok(paths)
}

fn flatten(
    specification: &RawDocument,
    (dialect, context): (Dialect, &Context),
    prefix: &str,
    paths: &mut Vec<(String, PathSpecification)>,
) -> Result<(), DocumentError> {
    for field in raw::elements(specification) {
        let path = match prefix {
            "" => field.name.to_owned(),
            prefix => format!("{prefix}.{}", field.name),
        };
        resources::hold_copy(path.len())?;
        if let Some(array) = path.strip_suffix(".$") {
            check_positional(field.value(), dialect)?;
            check_path(array)?;
            let operator = ArrayOperatorSpecification(ArrayOperator::Positional);
            paths.push((array.to_owned(), PathSpecification::Operator(operator)));
            continue;
        }
        if path.contains(".$.") {
            return Err(DocumentError::location(
                31394,
                "As of 4.4, it's illegal to specify positional operator in the middle of a path.Positional projection may \
                 only be used at the end, for example: a.b.$.",
            ));
        }
        check_path(&path)?;
        let value = field.value();
        let said = match value {
            RawBsonRef::Boolean(true) => PathSpecification::Include,
            RawBsonRef::Boolean(false) => PathSpecification::Exclude,
            RawBsonRef::Document(nested) => match raw::elements(nested).next() {
                None => {
                    return Err(DocumentError::location(
                        51270,
                        format!(
                            "An empty sub-projection is not a valid value. Found empty object at path {path}"
                        ),
                    ));
                }
                Some(first) if first.name.starts_with('$') => {
                    operator(&path, nested, dialect, context)?
                }
                Some(_) => {
                    flatten(nested, (dialect, context), &path, paths)?;
                    continue;
                }
            },
            other => match Numeric::of(other) {
                Some(number) if number.is_zero() => PathSpecification::Exclude,
                Some(_) => PathSpecification::Include,
                None => PathSpecification::Computed(raw::owned(other)),
            },
        };
        paths.push((path, said));
    }
    Ok(())
}

fn check_positional(value: RawBsonRef<'_>, dialect: Dialect) -> Result<(), DocumentError> {
    let (code, place) = match (value, Numeric::of(value).map(Numeric::is_zero)) {
        (RawBsonRef::Document(_), _) => (31271, "with an expression or sub object"),
        (RawBsonRef::Boolean(false), _) | (_, Some(true)) => (31395, "with exclusion"),
        (RawBsonRef::Boolean(true), _) | (_, Some(false)) => match dialect {
            Dialect::Find => return Ok(()),
            Dialect::Pipeline => (31324, "in an aggregation projection"),
        },
        (_, None) => (31308, "with a literal"),
    };
    let message = format!("positional projection cannot be used {place}");
    Err(DocumentError::location(code, message))
}

/// Parses `{$operator: argument}` at `path`.
fn operator(
    path: &str,
    specification: &RawDocument,
    dialect: Dialect,
    context: &Context,
) -> Result<PathSpecification, DocumentError> {
    let mut clauses = raw::elements(specification);
    let (Some(clause), None) = (clauses.next(), clauses.next()) else {
        return Err(DocumentError::location(
            16410,
            "FieldPath field names may not start with '$'. Consider using $getField or $setField.",
        ));
    };
    let array_operator = match (clause.name, dialect) {
        ("$slice", Dialect::Find) => array_operators::parse_slice(clause.value()),
        ("$elemMatch", Dialect::Find) => Some(array_operators::parse_element_match(
            path,
            clause.value(),
            context,
        )?),
        _ => None,
    };
    let expression = || raw::owned(RawBsonRef::Document(specification));
    Ok(match array_operator {
        Some(operator) => PathSpecification::Operator(ArrayOperatorSpecification(operator)),
        None if clause.name == "$meta" => PathSpecification::Meta(expression()),
        None => PathSpecification::Computed(expression()),
    })
}

/// Parses the expressions of the computed paths.
pub(crate) fn computed(
    paths: &[(String, PathSpecification)],
    context: &Context,
) -> Result<Assignments<Expression>, DocumentError> {
    let mut computed = Assignments::new();
    for (path, said) in paths {
        if let PathSpecification::Computed(expression) | PathSpecification::Meta(expression) = said
        {
            let expression = expression.as_raw_bson_ref();
            let parsed = Expression::parse(expression, context)
                .map_err(|error| unknown_operator(expression, context).unwrap_or(error))?;
            computed.insert(path, parsed)?;
        }
    }
    Ok(computed)
}

/// The error for an unknown operator directly below a projected field, which has its own error
/// code. `None` if the operator is known.
fn unknown_operator(expression: RawBsonRef<'_>, context: &Context) -> Option<DocumentError> {
    let name = raw::elements(expression.as_document()?).next()?.name;
    let is_known = name == "$elemMatch" || is_operator(name, context.has_recent_syntax());
    (!is_known).then(|| DocumentError::location(31325, format!("Unknown expression {name}")))
}

/// Whether there is a positional operator. Fails if there are two, or if it is combined with
/// `$elemMatch`.
fn has_positional(paths: &[(String, PathSpecification)]) -> Result<bool, DocumentError> {
    const CONFLICT: &str = "Cannot specify positional operator and $elemMatch.";
    let (mut positional, mut element_match) = (false, false);
    for (_, said) in paths {
        let PathSpecification::Operator(ArrayOperatorSpecification(operator)) = said else {
            continue;
        };
        match operator {
            ArrayOperator::Positional if positional => {
                return Err(DocumentError::location(
                    31276,
                    "Cannot specify more than one positional projection per query.",
                ));
            }
            ArrayOperator::Positional if element_match => {
                return Err(DocumentError::location(31256, CONFLICT));
            }
            ArrayOperator::ElementMatch(_) if positional => {
                return Err(DocumentError::location(31255, CONFLICT));
            }
            ArrayOperator::Positional => positional = true,
            ArrayOperator::ElementMatch(_) => element_match = true,
            ArrayOperator::Slice { .. } => {}
        }
    }
    Ok(positional)
}

/// Parses the projection of `find`.
pub(super) fn projection(
    specification: &RawDocument,
    context: &Context,
) -> Result<Projection, DocumentError> {
    let paths = specified(specification, Dialect::Find, context)?;
    let positional = has_positional(&paths)?;
    let mut projection = Projection::from_specified(&paths)?;
    projection.positional = positional;
    let mut computed = computed(&paths, context)?;
    projection.order(&mut computed);
    projection.computed = Arc::new(computed);
    Ok(projection)
}

impl Projection {
    /// Builds the non-computed part of a projection. Computed paths are marked as excluded, because
    /// their values are added in a later step.
    pub(crate) fn from_specified(
        paths: &[(String, PathSpecification)],
    ) -> Result<Projection, DocumentError> {
        let mode = settle_mode(paths)?;
        let mut root = Fields::default();
        for (at, (path, said)) in paths.iter().enumerate() {
            let node = match said {
                PathSpecification::Include => Node::Include,
                PathSpecification::Exclude
                | PathSpecification::Computed(_)
                | PathSpecification::Meta(_) => Node::Exclude,
                PathSpecification::Operator(operator) => Node::Operator(operator.0.clone()),
            };
            insert(&mut root, path, path, node).map_err(|it| collision(it, said, &paths[..at]))?;
        }
        if mode == Mode::Inclusion && root.position("_id").is_none() {
            root.push("_id", Node::Include);
        }
        if mode == Mode::Exclusion {
            // In `{a: 0, _id: 1}`, `_id: 1` is redundant.
            let said = root.into_iter();
            root = said
                .filter(|(_, node)| !matches!(node, Node::Include))
                .collect();
        }
        let is_element_match =
            |node: &Node| matches!(node, Node::Operator(ArrayOperator::ElementMatch(_)));
        Ok(Projection {
            appends_element_matches: mode == Mode::Inclusion
                && root.iter().any(|(_, node)| is_element_match(node)),
            has_only_paths: super::plain_paths::supports(&root),
            mode,
            root,
            computed: Arc::new(Assignments::new()),
            positional: false,
            included: None,
        })
    }
}

/// MongoDB parses a `$slice` whose path collides again as an expression, and reports the code of
/// that failure.
fn collision(
    error: DocumentError,
    said: &PathSpecification,
    before: &[(String, PathSpecification)],
) -> DocumentError {
    let PathSpecification::Operator(ArrayOperatorSpecification(ArrayOperator::Slice {
        is_pair,
        ..
    })) = said
    else {
        return error;
    };
    if before.iter().any(is_exclusion) {
        DocumentError::location(31252, error.message)
    } else if *is_pair {
        error
    } else {
        DocumentError::location(28667, error.message)
    }
}

fn is_exclusion((path, said): &(String, PathSpecification)) -> bool {
    path != "_id" && matches!(said, PathSpecification::Exclude)
}

fn settle_mode(paths: &[(String, PathSpecification)]) -> Result<Mode, DocumentError> {
    let mut mode = None;
    for (path, said) in paths {
        let wanted = match said {
            PathSpecification::Include | PathSpecification::Exclude if path == "_id" => continue,
            PathSpecification::Computed(value) if mode == Some(Mode::Exclusion) => {
                let is_operator = value.as_document().is_some();
                return Err(DocumentError::location(
                    if is_operator { 31252 } else { 31310 },
                    "Cannot use an expression other than $meta in exclusion projection",
                ));
            }
            PathSpecification::Include
            | PathSpecification::Computed(_)
            | PathSpecification::Operator(ArrayOperatorSpecification(ArrayOperator::Positional)) => {
                Mode::Inclusion
            }
            PathSpecification::Exclude => Mode::Exclusion,
            PathSpecification::Operator(_) | PathSpecification::Meta(_) => continue,
        };
        match mode {
            Some(Mode::Inclusion) if wanted == Mode::Exclusion => {
                return Err(DocumentError::location(
                    31254,
                    format!("Cannot do exclusion on field {path} in inclusion projection"),
                ));
            }
            Some(Mode::Exclusion) if wanted == Mode::Inclusion => {
                return Err(DocumentError::location(
                    31253,
                    format!("Cannot do inclusion on field {path} in exclusion projection"),
                ));
            }
            _ => mode = Some(wanted),
        }
    }
    let only_id = || match paths.iter().find(|(path, _)| path == "_id") {
        Some((_, PathSpecification::Include)) => Mode::Inclusion,
        _ => Mode::Exclusion,
    };
    let matches_elements = paths.iter().any(|(_, said)| {
        matches!(
            said,
            PathSpecification::Operator(ArrayOperatorSpecification(ArrayOperator::ElementMatch(_)))
        )
    });
    Ok(match mode {
        Some(mode) => mode,
        None if matches_elements => Mode::Inclusion,
        None => only_id(),
    })
}

fn insert(fields: &mut Fields, path: &str, rest: &str, node: Node) -> Result<(), DocumentError> {
    let (name, below) = match rest.split_once('.') {
        Some((name, below)) => (name, Some(below)),
        None => (rest, None),
    };
    match (fields.get_mut(name), below) {
        (None, None) => fields.push(name, node),
        (None, Some(below)) => {
            let mut nested = Fields::default();
            insert(&mut nested, path, below, node)?;
            fields.push(name, Node::Below(nested));
        }
        (Some(Node::Below(nested)), Some(below)) => insert(nested, path, below, node)?,
        (Some(_), Some(below)) => {
            return Err(DocumentError::location(
                31249,
                format!("Path collision at {path} remaining portion {below}"),
            ));
        }
        (Some(_), None) => {
            return Err(DocumentError::location(
                31250,
                format!("Path collision at {path}"),
            ));
        }
    }
    Ok(())
}
