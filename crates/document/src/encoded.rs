//! Values as their type and their bytes, for code that moves many values and decodes few.

use bson::raw::RawBsonRef;
use bson::spec::{BinarySubtype, ElementType};

use crate::elements::{Span, plain_value};
use crate::raw::append_value;

/// A value that has not been decoded.
#[derive(Debug, Clone, Copy)]
pub struct Encoded<'d> {
    /// The type.
    pub kind: ElementType,
    /// The bytes that follow the element's name.
    pub bytes: &'d [u8],
}

impl<'d> Encoded<'d> {
    /// Whether [`Encoded::decode`] supports the type. It omits the deprecated types, regular
    /// expressions, `MinKey` and `MaxKey`.
    #[inline]
    pub fn is_common(self) -> bool {
        use ElementType as T;
        match self.kind {
            T::Double | T::String | T::EmbeddedDocument | T::Array | T::ObjectId | T::Boolean => {
                true
            }
            T::DateTime | T::Null | T::Int32 | T::Timestamp | T::Int64 | T::Decimal128 => true,
            T::Binary => self.bytes.get(4) != Some(&BinarySubtype::BinaryOld.into()),
            _ => false,
        }
    }

    /// The value; `None` if it is corrupt, or its type is not common.
    #[inline]
    pub fn decode(self) -> Option<RawBsonRef<'d>> {
        plain_value(self.kind, self.bytes)
    }

    /// Encodes `value` into `buffer`, whose content is replaced.
    #[inline]
    pub fn of(value: RawBsonRef<'_>, buffer: &'d mut Vec<u8>) -> Encoded<'d> {
        buffer.clear();
        append_value(value, buffer);
        Encoded {
            kind: value.element_type(),
            bytes: buffer,
        }
    }

    /// Calls `visit` with the name and value of each element of this document or array, until it
    /// returns false. `None` if corruption is reached first.
    #[inline]
    pub fn each_element(self, mut visit: impl FnMut(&'d [u8], Encoded<'d>) -> bool) -> Option<()> {
        let mut at = 4;
        while at + 1 < self.bytes.len() {
            let span = Span::at(self.bytes, at)?;
            let end = span.end()?;
            let (kind, bytes) = (span.kind, self.bytes.get(at + span.name.len() + 2..end)?);
            if !visit(span.name, Encoded { kind, bytes }) {
                break;
            }
            at = end;
        }
        Some(())
    }
}
