//! Parses a filter. As in MongoDB, a filter that would be invalid in any query gets the query
//! language's error code, and one that is only unsupported in a vector search gets code 8.

use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::{DocumentError, raw};
use search_syntax::{invalid, type_name};

use super::key::Class;
use super::{Comparison, ParsedFilter, Tree};

/// The maximum number of operators in a filter, each of which can cost a pass over the index. An
/// `$in` counts once, however long it is.
const OPERATORS_MAX: usize = 1024;

/// Bounds the recursion, and the number of bit sets that an evaluation holds at once.
const DEPTH_MAX: usize = 50;

/// The field operators of the query language that a vector search filter does not support.
const UNSUPPORTED_OPERATORS: &[&str] = &[
    "$all",
    "$bitsAllClear",
    "$bitsAllSet",
    "$bitsAnyClear",
    "$bitsAnySet",
    "$elemMatch",
    "$geoIntersects",
    "$geoWithin",
    "$mod",
    "$options",
    "$regex",
    "$size",
    "$type",
];

impl ParsedFilter {
    pub fn parse(filter: &RawDocument) -> Result<ParsedFilter, DocumentError> {
        Parser { operators: 0 }.filter(filter, 0)
    }
}

struct Parser {
    operators: usize,
}

impl Parser {
    fn filter(
        &mut self,
        filter: &RawDocument,
        depth: usize,
    ) -> Result<ParsedFilter, DocumentError> {
        if filter.is_empty() {
            self.count(depth)?;
        }
        let mut clauses = Vec::new();
        for element in raw::elements(filter) {
            let (name, value) = (element.name, element.value());
            clauses.push(match name {
                "$and" => Tree::all_of(self.clauses(name, value, depth)?),
                "$or" => Tree::Or(self.clauses(name, value, depth)?),
                "$nor" => Tree::Or(self.clauses(name, value, depth)?).negated(),
                "$comment" => continue,
                "$expr" | "$jsonSchema" | "$alwaysTrue" | "$alwaysFalse" | "$sampleRate" => {
                    return Err(invalid(not_allowed(name)));
                }
                "$text" | "$where" => return Err(DocumentError::bad_value(not_allowed(name))),
                _ if name.starts_with('$') => {
                    let message = format!("unknown top level operator: {name}");
                    return Err(DocumentError::bad_value(message));
                }
                path => match value.as_document().filter(|it| has_operators(it)) {
                    Some(operators) => self.operators(&path.into(), operators, depth)?,
                    None => self.operator(&path.into(), "$eq", value, depth)?,
                },
            });
        }
        Ok(Tree::all_of(clauses))
    }

    fn clauses(
        &mut self,
        operator: &str,
        argument: RawBsonRef<'_>,
        depth: usize,
    ) -> Result<Vec<ParsedFilter>, DocumentError> {
        self.count(depth)?;
        let malformed =
            || DocumentError::bad_value(format!("{operator} must be a nonempty array of objects"));
        let clauses = argument.as_array().filter(|array| !array.is_empty());
        raw::members(clauses.ok_or_else(malformed)?)
            .map(|clause| self.filter(clause.as_document().ok_or_else(malformed)?, depth + 1))
            .collect()
    }

    fn operators(
        &mut self,
        path: &Arc<str>,
        operators: &RawDocument,
        depth: usize,
    ) -> Result<ParsedFilter, DocumentError> {
        let clauses = raw::elements(operators);
        let clauses = clauses.map(|it| self.operator(path, it.name, it.value(), depth));
        Ok(Tree::all_of(clauses.collect::<Result<_, _>>()?))
    }

    fn operator(
        &mut self,
        path: &Arc<str>,
        operator: &str,
        argument: RawBsonRef<'_>,
        depth: usize,
    ) -> Result<ParsedFilter, DocumentError> {
        self.count(depth)?;
        let comparison = match operator {
            "$eq" | "$ne" => Comparison::In(vec![operand(path, argument)?]),
            "$in" | "$nin" => Comparison::In(operands(path, operator, argument)?),
            "$gt" | "$gte" => Comparison::Above {
                value: operand(path, argument)?,
                or_equal: operator == "$gte",
            },
            "$lt" | "$lte" => Comparison::Below {
                value: operand(path, argument)?,
                or_equal: operator == "$lte",
            },
            "$exists" if argument.as_bool().is_some() => Comparison::Exists,
            "$exists" => return Err(invalid(format!("$exists on '{path}' needs a boolean"))),
            "$not" => {
                return match argument {
                    RawBsonRef::Document(operators) if !operators.is_empty() => {
                        Ok(self.operators(path, operators, depth + 1)?.negated())
                    }
                    RawBsonRef::RegularExpression(_) => Err(invalid(not_allowed("$regex"))),
                    _ => Err(DocumentError::bad_value("$not needs a nonempty object")),
                };
            }
            _ => return Err(rejection(operator)),
        };
        let test = Tree::Test((Arc::clone(path), comparison));
        let is_negated = match operator {
            "$exists" => argument.as_bool() == Some(false),
            other => matches!(other, "$ne" | "$nin"),
        };
        Ok(if is_negated { test.negated() } else { test })
    }

    fn count(&mut self, depth: usize) -> Result<(), DocumentError> {
        self.operators += 1;
        if self.operators > OPERATORS_MAX {
            return Err(invalid(format!(
                "a vector search filter can have at most {OPERATORS_MAX} operators; use $in for lists"
            )));
        }
        if depth > DEPTH_MAX {
            return Err(invalid(format!(
                "a vector search filter can nest at most {DEPTH_MAX} operators"
            )));
        }
        Ok(())
    }
}

fn has_operators(document: &RawDocument) -> bool {
    let first = raw::elements(document).next();
    first.is_some_and(|first| first.name.starts_with('$'))
}

fn operand(path: &str, value: RawBsonRef<'_>) -> Result<RawBson, DocumentError> {
    if matches!(value, RawBsonRef::Decimal128(_)) || Class::of(value).is_none() {
        return Err(invalid(format!(
            "the filter on '{path}' needs a string, int, long, double, boolean, date, objectId, \
             UUID or null, not {}",
            type_name(value)
        )));
    }
    Ok(raw::owned(value))
}

fn operands(
    path: &str,
    operator: &str,
    argument: RawBsonRef<'_>,
) -> Result<Vec<RawBson>, DocumentError> {
    let Some(array) = argument.as_array() else {
        let message = format!("{operator} needs an array");
        return Err(DocumentError::bad_value(message));
    };
    let values = raw::members(array).map(|value| operand(path, value));
    let values: Vec<RawBson> = values.collect::<Result<_, _>>()?;
    let mut classes = raw::members(array)
        .filter_map(Class::of)
        .map(|it| match it {
            Class::NaN => Class::Number,
            other => other,
        });
    let problem = match classes.next() {
        None => "must not be empty",
        Some(first) if classes.any(|class| class != first) => "needs values of a single type",
        Some(Class::Null) => "must not contain null",
        Some(_) => return Ok(values),
    };
    Err(invalid(format!("{operator} on '{path}' {problem}")))
}

/// The error for an unsupported or unknown field operator.
fn rejection(operator: &str) -> DocumentError {
    const NEAR_NOT_ALLOWED: i32 = 5_626_500;
    if matches!(operator, "$near" | "$nearSphere" | "$geoNear") {
        DocumentError::location(NEAR_NOT_ALLOWED, not_allowed(operator))
    } else if UNSUPPORTED_OPERATORS.contains(&operator) {
        invalid(not_allowed(operator))
    } else {
        DocumentError::bad_value(format!("unknown operator: {operator}"))
    }
}

fn not_allowed(operator: &str) -> String {
    format!(
        "{operator} is not allowed in a vector search filter; use $eq, $ne, $gt, $gte, $lt, $lte, \
         $in, $nin, $exists, $not, $and, $or or $nor"
    )
}
