//! `$set` and `$setOnInsert`: set a field; the latter only when an upsert inserts the document.

use bson::raw::{RawBson, RawBsonRef};
use document::{DocumentError, Edition, raw};

use crate::context::Comparison;
use crate::update::operator::{Change, NonViable, Operator, ParseResult, PathChange, Target};

#[derive(Debug)]
struct Set {
    value: RawBson,
    on_insert_only: bool,
}

pub(super) fn parse(
    path: &str,
    argument: RawBsonRef<'_>,
    _: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    push(path, argument, changes, false)
}

pub(super) fn parse_on_insert(
    path: &str,
    argument: RawBsonRef<'_>,
    _: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    push(path, argument, changes, true)
}

fn push(
    path: &str,
    argument: RawBsonRef<'_>,
    changes: &mut Vec<PathChange>,
    on_insert_only: bool,
) -> ParseResult {
    let value = raw::owned(argument);
    changes.push(PathChange::new(
        path,
        Set {
            value,
            on_insert_only,
        },
    ));
    Ok(())
}

impl Operator for Set {
    fn update<'a>(
        &'a self,
        _existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        self.create(target)
    }

    fn create<'a>(&'a self, target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        Ok(if self.on_insert_only && !target.context.inserting {
            Change::Keep
        } else {
            Change::Borrowed(self.value.as_raw_bson_ref())
        })
    }

    fn non_viable(&self, target: &Target<'_>) -> NonViable {
        // `$setOnInsert` ignores its path unless the upsert inserts. In that case the path can run
        // into a scalar that came from the filter.
        let looks =
            !self.on_insert_only || target.context.inserting && target.edition > Edition::First;
        match looks {
            true => NonViable::RefuseCreation,
            false => NonViable::Ignore,
        }
    }
}
