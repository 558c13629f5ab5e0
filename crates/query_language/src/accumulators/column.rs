//! The values of one field in consecutive documents. Loops over a column of one type compile to
//! vector instructions.

use bson::raw::RawBsonRef;

/// A column of numbers, dates, Booleans and nulls.
#[derive(Debug, Clone, Copy)]
pub enum Column<'a> {
    /// Every document has a 32-bit integer.
    Integers(&'a [i32]),
    /// Every document has a double.
    Doubles(&'a [f64]),
    /// Values of any of the types; `None` where a document lacks the field.
    Mixed(&'a [Option<RawBsonRef<'static>>]),
}

impl Column<'_> {
    /// The first value. The column must not be empty.
    pub fn first(self) -> Option<RawBsonRef<'static>> {
        match self {
            Column::Integers(values) => Some(RawBsonRef::Int32(values[0])),
            Column::Doubles(values) => Some(RawBsonRef::Double(values[0])),
            Column::Mixed(values) => values[0],
        }
    }

    #[inline]
    pub(super) fn try_for_each<E>(
        self,
        mut visit: impl FnMut(Option<RawBsonRef<'static>>) -> Result<(), E>,
    ) -> Result<(), E> {
        match self {
            Column::Integers(values) => values
                .iter()
                .try_for_each(|it| visit(Some(RawBsonRef::Int32(*it)))),
            Column::Doubles(values) => values
                .iter()
                .try_for_each(|it| visit(Some(RawBsonRef::Double(*it)))),
            Column::Mixed(values) => values.iter().try_for_each(|it| visit(*it)),
        }
    }
}
