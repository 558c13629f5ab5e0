//! `$concatArrays` and `$setUnion`: `$push` and `$addToSet` of the members of arrays.

use bson::raw::{RawArray, RawBson, RawBsonRef};
use document::{DocumentError, display, raw};

use super::accumulator::Accumulator;

struct Flattening {
    name: &'static str,
    members: Box<dyn Accumulator>,
}

pub(super) fn start(name: &'static str, members: Box<dyn Accumulator>) -> Box<dyn Accumulator> {
    Box::new(Flattening { name, members })
}

/// Checks an input of the accumulator `name`. Unlike a missing value, null is an error.
pub(crate) fn array_input<'a>(
    name: &str,
    value: RawBsonRef<'a>,
) -> Result<&'a RawArray, DocumentError> {
    value.as_array().ok_or_else(|| {
        let found = display::type_name(value.element_type());
        DocumentError::type_mismatch(format!("{name} accumulates arrays, not {found}"))
    })
}

impl Accumulator for Flattening {
    fn add(&mut self, value: Option<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        let Some(value) = value else {
            return Ok(());
        };
        raw::members(array_input(self.name, value)?).try_for_each(|it| self.members.add(Some(it)))
    }

    fn finish(self: Box<Self>) -> RawBson {
        self.members.finish()
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.members.bytes()
    }
}
