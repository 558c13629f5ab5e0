//! `$pull` and `$pullAll`: remove the elements that match a condition or equal one of the values.

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::{DocumentError, Edition, raw};

use crate::context::Comparison;
use crate::filter::Filter;
use crate::update::conditions::condition_on_members;
use crate::update::operator::{
    Change, NonViable, Operator, ParseResult, PathChange, Target, require_array, type_of,
};
use crate::update::values::DistinctValues;

/// The field that wraps an array element while a value predicate tests it.
const MEMBER: &str = "member";

#[derive(Debug)]
enum Pull {
    /// Removes the members that are documents and match the filter.
    Documents(Filter),
    /// Removes the members of any type that match the filter, which tests the field [`MEMBER`].
    Values(Filter),
    /// Removes the members that equal one of these values.
    Equal(DistinctValues),
}

pub(super) fn parse(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    let pull = match argument {
        RawBsonRef::Document(condition) if !is_value_predicate(condition, comparison.edition()) => {
            Pull::Documents(condition_on_members(condition, comparison)?)
        }
        RawBsonRef::Document(_) | RawBsonRef::RegularExpression(_) => {
            Pull::Values(condition_on_members(&wrap(argument), comparison)?)
        }
        value => {
            let values = vec![raw::owned(value)];
            Pull::Equal(DistinctValues::new(values, comparison.value_order()))
        }
    };
    changes.push(PathChange::new(path, pull));
    Ok(())
}

pub(super) fn parse_all(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    let values = argument.as_array().ok_or_else(|| {
        DocumentError::bad_value(format!(
            "$pullAll requires an array argument but was given a {}",
            type_of(argument)
        ))
    })?;
    let values = raw::members(values).map(raw::owned).collect();
    let values = DistinctValues::new(values, comparison.value_order());
    changes.push(PathChange::new(path, Pull::Equal(values)));
    Ok(())
}

/// Whether the condition tests the element itself, like `{$gt: 5}`, rather than its fields, like
/// `{a: 5}` and `{$or: [...]}`. From the third edition on, a leading `$not` counts as a condition
/// on fields, which makes it an error, as in MongoDB.
fn is_value_predicate(condition: &RawDocument, edition: Edition) -> bool {
    raw::elements(condition).next().is_some_and(|first| {
        first.name.starts_with('$')
            && (first.name != "$not" || edition < Edition::Third)
            && !matches!(
                first.name,
                "$and" | "$or" | "$nor" | "$expr" | "$where" | "$comment" | "$jsonSchema" | "$text"
            )
    })
}

fn wrap(value: RawBsonRef<'_>) -> RawDocumentBuf {
    let mut writer = raw::DocumentWriter::with_capacity(64);
    writer.append(MEMBER, value);
    writer.finish()
}

impl Pull {
    fn removes(&self, member: RawBsonRef<'_>) -> bool {
        match self {
            Pull::Documents(filter) => member
                .as_document()
                .is_some_and(|document| filter.matches(document)),
            Pull::Values(filter) => filter.matches(&wrap(member)),
            Pull::Equal(values) => values.contain(member),
        }
    }
}

impl Operator for Pull {
    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        _target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        let array = require_array(existing, || {
            DocumentError::bad_value("Cannot apply $pull to a non-array value")
        })?;
        let mut taken = false;
        let remaining = raw::array_of(raw::members(array).filter(|member| {
            let take = self.removes(*member);
            taken |= take;
            !take
        }));
        Ok(if taken {
            Change::Owned(RawBson::Array(remaining))
        } else {
            Change::Keep
        })
    }

    fn create<'a>(&'a self, _target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        Ok(Change::Keep)
    }

    fn non_viable(&self, _target: &Target<'_>) -> NonViable {
        NonViable::RefuseTraversal
    }
}
