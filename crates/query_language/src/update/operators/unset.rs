//! `$unset`: removes the field; a missing path is not an error.

use bson::raw::RawBsonRef;
use document::DocumentError;

use crate::context::Comparison;
use crate::update::operator::{
    Change, NonViable, Operator, ParseResult, PathChange, Report, Target,
};

#[derive(Debug)]
pub(super) struct Unset;

pub(super) fn parse(
    path: &str,
    _argument: RawBsonRef<'_>,
    _: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    changes.push(PathChange::new(path, Unset));
    Ok(())
}

impl Operator for Unset {
    fn report(&self, _existing: RawBsonRef<'_>, _target: &Target<'_>) -> Report {
        Report::Always
    }

    fn update<'a>(
        &'a self,
        _existing: RawBsonRef<'a>,
        _target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        Ok(Change::Remove)
    }

    fn create<'a>(&'a self, _target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        Ok(Change::Keep)
    }

    fn non_viable(&self, _target: &Target<'_>) -> NonViable {
        NonViable::Ignore
    }
}
