//! `$addToSet`, with `$each`: appends the values that are not yet in the array.

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, display, raw};

use crate::context::Comparison;
use crate::update::operator::{
    Change, Operator, ParseResult, PathChange, Report, Target, require_array, type_of,
};
use crate::update::values::DistinctValues;

#[derive(Debug)]
struct AddToSet {
    values: DistinctValues,
}

pub(super) fn parse(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    let values = match argument {
        RawBsonRef::Document(clauses) => {
            let mut fields = raw::elements(clauses);
            match fields.next() {
                Some(first) if first.name == "$each" => {
                    if fields.next().is_some() {
                        return Err(DocumentError::bad_value(format!(
                            "Found unexpected fields after $each in $addToSet: {}",
                            display::document(clauses)
                        )));
                    }
                    parse_each(first.value())?
                }
                _ => vec![raw::owned(argument)],
            }
        }
        value => vec![raw::owned(value)],
    };
    let values = DistinctValues::new(values, comparison.value_order());
    changes.push(PathChange::new(path, AddToSet { values }));
    Ok(())
}

fn parse_each(value: RawBsonRef<'_>) -> Result<Vec<RawBson>, DocumentError> {
    let array = value.as_array().ok_or_else(|| {
        DocumentError::type_mismatch(format!(
            "The argument to $each in $addToSet must be an array but it was of type {}",
            type_of(value)
        ))
    })?;
    Ok(raw::members(array).map(raw::owned).collect())
}

impl Operator for AddToSet {
    fn report(&self, _existing: RawBsonRef<'_>, _target: &Target<'_>) -> Report {
        Report::Appended
    }

    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        let array = require_array(existing, || {
            DocumentError::bad_value(format!(
                "Cannot apply $addToSet to non-array field. Field named '{}' has non-array type {}",
                target.field,
                type_of(existing)
            ))
        })?;
        let missing = self.values.missing_from(raw::members(array));
        if missing.is_empty() {
            return Ok(Change::Keep);
        }
        let members = raw::members(array).chain(missing);
        Ok(Change::Owned(RawBson::Array(raw::array_of(members))))
    }

    fn create<'a>(&'a self, _target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        let members = self.values.missing_from(std::iter::empty());
        Ok(Change::Owned(RawBson::Array(raw::array_of(members))))
    }
}
