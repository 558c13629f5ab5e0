//! Extracts an instant from a date, timestamp or ObjectId.

use bson::raw::RawBsonRef;
use document::{DocumentError, Edition, display};

use crate::expression::operands::fail;

/// The instant in a value, if its type has one.
pub(crate) fn instant_of(value: RawBsonRef<'_>, edition: Edition) -> Option<i64> {
    match value {
        RawBsonRef::DateTime(date) => Some(date.timestamp_millis()),
        RawBsonRef::Timestamp(timestamp) => Some(i64::from(timestamp.time) * 1000),
        RawBsonRef::ObjectId(id) if edition < Edition::Third => {
            Some(id.timestamp().timestamp_millis())
        }
        RawBsonRef::ObjectId(id) => {
            // MongoDB reads the seconds as signed.
            let [a, b, c, d, ..] = id.bytes();
            Some(i64::from(i32::from_be_bytes([a, b, c, d])) * 1000)
        }
        _ => None,
    }
}

pub(crate) fn require_instant(
    value: RawBsonRef<'_>,
    edition: Edition,
) -> Result<i64, DocumentError> {
    match instant_of(value, edition) {
        Some(millis) => Ok(millis),
        None => fail(
            16006,
            format!(
                "can't convert from BSON type {} to Date",
                display::type_name(value.element_type())
            ),
        ),
    }
}
