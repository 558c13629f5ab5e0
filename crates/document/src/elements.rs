//! Finds where the elements of a document begin and end, and reads their values.
//!
//! An element is *plain* if it has an ASCII name, a common type, and a valid length and terminator.
//! Plain elements are decoded inline here. All others are left to the `bson` library, so that
//! [`elements`] and the `sound_` functions return exactly what the library does, even on corrupt
//! bytes. Applying the log depends on that to give the same results in every release.

use bson::raw::{RawArray, RawBinaryRef, RawBsonRef, RawDocument, RawElement, RawIter};
use bson::spec::{BinarySubtype, ElementType};
use serde::Deserialize;
use serde::de::value::{BorrowedBytesDeserializer, Error};

use crate::encoded::Encoded;
use crate::raw::array_as_document;
use crate::steps;

/// The type of each tag. The library's conversion is not inlined, and a call for each element would
/// dominate a search in a wide document.
static TYPES: [Option<ElementType>; 256] = {
    use ElementType as T;
    let all = [
        T::Double,
        T::String,
        T::EmbeddedDocument,
        T::Array,
        T::Binary,
        T::Undefined,
        T::ObjectId,
        T::Boolean,
        T::DateTime,
        T::Null,
        T::RegularExpression,
        T::DbPointer,
        T::JavaScriptCode,
        T::Symbol,
        T::JavaScriptCodeWithScope,
        T::Int32,
        T::Timestamp,
        T::Int64,
        T::Decimal128,
        T::MaxKey,
        T::MinKey,
    ];
    let (mut types, mut at) = ([None; 256], 0);
    while at < all.len() {
        types[all[at] as usize] = Some(all[at]);
        at += 1;
    }
    types
};

/// One element and its encoded bytes.
pub struct Element<'a> {
    /// The field's name; an index in arrays.
    pub name: &'a str,
    /// Type byte, name and value.
    pub bytes: &'a [u8],
    kind: ElementType,
    /// The element as parsed by the `bson` library; `None` for a plain element.
    unusual: Option<RawElement<'a>>,
}

impl<'a> Element<'a> {
    /// The value; null if its bytes are corrupt.
    #[inline]
    pub fn value(&self) -> RawBsonRef<'a> {
        let value = match &self.unusual {
            None => plain_value(self.kind, self.value_bytes()),
            Some(element) => element.value().ok(),
        };
        value.unwrap_or(RawBsonRef::Null)
    }

    /// The type, without decoding the value.
    #[inline]
    pub fn kind(&self) -> ElementType {
        self.kind
    }

    /// The bytes after the type and name.
    #[inline]
    pub fn value_bytes(&self) -> &'a [u8] {
        &self.bytes[self.name.len() + 2..]
    }
}

/// Iterates over a document; stops at corruption.
pub struct Elements<'a> {
    document: &'a [u8],
    offset: usize,
    library: RawIter<'a>,
    /// The number of plain elements that were consumed without advancing `library`. That iterator
    /// catches up on demand and never restarts, so iteration stays linear.
    library_lag: usize,
}

/// The elements of `document`.
#[inline]
pub fn elements(document: &RawDocument) -> Elements<'_> {
    Elements {
        document: document.as_bytes(),
        offset: 4,
        library: document.iter_elements(),
        library_lag: 0,
    }
}

/// The value of the first field with this name. Also `None` if the value is corrupt, or if an
/// earlier field has a corrupt name, length or terminator.
pub fn sound_field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    let mut elements = elements(document);
    while !elements.is_at_end() {
        match elements.next_plain() {
            Some((span, value)) if span.is_named(name) => return plain_value(span.kind, value),
            Some(_) => {}
            None => {
                let element = elements.next_unusual()?;
                if element.key().as_str() == name {
                    return element.value().ok();
                }
            }
        }
    }
    None
}

/// The members of an array before the first corrupt one. Does not decode their names.
#[inline]
pub fn sound_members(array: &RawArray) -> impl Iterator<Item = RawBsonRef<'_>> {
    let mut elements = elements(array_as_document(array));
    std::iter::from_fn(move || {
        if elements.is_at_end() {
            return None;
        }
        match elements.next_plain() {
            Some((span, value)) => plain_value(span.kind, value),
            None => elements.next_unusual()?.value().ok(),
        }
    })
}

/// Visits the name, the value and all bytes of each element of an encoded document, as [`elements`]
/// finds them. Returns `None` at an element of a rare type, at corruption, or if `visit` does.
#[inline(always)]
pub fn each_plain<'d>(
    document: &'d [u8],
    mut visit: impl FnMut(&'d [u8], Encoded<'d>, &'d [u8]) -> Option<()>,
) -> Option<()> {
    let mut at = 4;
    while at + 1 < document.len() {
        let span = Span::at(document, at)?;
        (span.is_name_ascii || str::from_utf8(span.name).is_ok()).then_some(())?;
        let (kind, bytes) = (span.kind, plain_frame(span.kind, span.rest)?);
        let end = at + span.name.len() + 2 + bytes.len();
        visit(span.name, Encoded { kind, bytes }, &document[at..end])?;
        at = end;
    }
    Some(())
}

impl<'a> Elements<'a> {
    #[inline]
    fn is_at_end(&self) -> bool {
        self.offset + 1 >= self.document.len()
    }

    /// Consumes plain elements up to the first whose name `is_wanted`, and returns their bytes. This
    /// is faster than iterating over them.
    #[inline]
    pub fn skip_until(&mut self, is_wanted: impl Fn(&[u8]) -> bool) -> &'a [u8] {
        let start = self.offset;
        while !self.is_at_end()
            && let Some(span) = Span::at(self.document, self.offset)
            && !is_wanted(span.name)
            && let Some(value) = span.plain_bytes()
        {
            self.offset += span.name.len() + 2 + value.len();
            self.library_lag += 1;
        }
        self.document.get(start..self.offset).unwrap_or_default()
    }

    /// If the next element is plain, consumes it and returns it with the bytes of its value.
    #[inline(always)]
    fn next_plain(&mut self) -> Option<(Span<'a>, &'a [u8])> {
        let span = Span::at(self.document, self.offset)?;
        let value = span.plain_bytes()?;
        self.offset += span.name.len() + 2 + value.len();
        self.library_lag += 1;
        Some((span, value))
    }

    #[cold]
    fn next_unusual(&mut self) -> Option<RawElement<'a>> {
        let lag = std::mem::take(&mut self.library_lag);
        let element = self.library.nth(lag)?.ok()?;
        self.offset += element.key().len() + 2 + element.size();
        Some(element)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.is_at_end() {
            return None;
        }
        let start = self.offset;
        let (name, kind, unusual) = match self.next_plain() {
            Some((span, _)) => (str::from_utf8(span.name).ok()?, span.kind, None),
            None => {
                let element = self.next_unusual()?;
                (
                    element.key().as_str(),
                    element.element_type(),
                    Some(element),
                )
            }
        };
        Some(Element {
            name,
            bytes: self.document.get(start..self.offset)?,
            kind,
            unusual,
        })
    }
}

/// The position, type and name of an element, with its value not yet validated.
pub(crate) struct Span<'d> {
    at: usize,
    pub kind: ElementType,
    pub name: &'d [u8],
    is_name_ascii: bool,
    /// The bytes from the value to the end of the document.
    rest: &'d [u8],
}

impl<'d> Span<'d> {
    #[inline(always)]
    pub fn at(bytes: &'d [u8], at: usize) -> Option<Span<'d>> {
        steps::add(1);
        let (tag, rest) = bytes.get(at..)?.split_first()?;
        let kind = TYPES[usize::from(*tag)]?;
        let (name_bytes, is_name_ascii) = measure_name(rest)?;
        Some(Span {
            at,
            kind,
            name: &rest[..name_bytes],
            is_name_ascii,
            rest: &rest[name_bytes + 1..],
        })
    }

    #[inline(always)]
    pub fn is_named(&self, name: &str) -> bool {
        // Comparing the first byte avoids most calls of `memcmp`.
        let name = name.as_bytes();
        self.name.len() == name.len() && self.name.first() == name.first() && self.name == name
    }

    /// The offset of the next element.
    #[inline]
    pub fn end(&self) -> Option<usize> {
        Some(self.at + self.name.len() + 2 + value_size(self.kind, self.rest)?)
    }

    /// Like [`Span::end`], and clears `is_plain` unless the element is plain.
    #[inline(always)]
    pub fn skip(&self, is_plain: &mut bool) -> Option<usize> {
        if let Some(value) = self.plain_bytes() {
            return Some(self.at + self.name.len() + 2 + value.len());
        }
        *is_plain = false;
        self.end()
    }

    /// Decodes the value; `None` if the caller must fall back to [`sound_field`]. For
    /// compatibility, some types are decoded even after a corrupt element. The other types are
    /// decoded only if `follows_plain`, which means that all preceding elements are plain.
    #[inline(always)]
    pub fn value(&self, follows_plain: bool) -> Option<RawBsonRef<'d>> {
        use ElementType as T;
        let ignores_earlier = || {
            let is_number = matches!(self.kind, T::Double | T::Int32 | T::Int64);
            let is_fixed = is_number || matches!(self.kind, T::DateTime | T::ObjectId | T::Null);
            is_fixed || matches!(self.kind, T::String | T::EmbeddedDocument)
        };
        if !follows_plain && !ignores_earlier() {
            return None;
        }
        plain_value(self.kind, plain_frame(self.kind, self.rest)?)
    }

    /// The bytes of the value, if the element is plain.
    #[inline(always)]
    pub fn plain_bytes(&self) -> Option<&'d [u8]> {
        plain_frame(self.kind, self.rest).filter(|_| self.is_name_ascii)
    }
}

/// The number of bytes before the first zero, and whether all of them are ASCII.
#[inline(always)]
fn measure_name(bytes: &[u8]) -> Option<(usize, bool)> {
    const LOW_BITS: u64 = u64::from_le_bytes([0x01; 8]);
    const HIGH_BITS: u64 = u64::from_le_bytes([0x80; 8]);
    let (mut length, mut seen) = (0, 0);
    while let Some(word) = bytes[length..].first_chunk() {
        let word = u64::from_le_bytes(*word);
        // The lowest bit that is set here is the high bit of the first zero byte.
        let zeros = word.wrapping_sub(LOW_BITS) & !word & HIGH_BITS;
        if zeros != 0 {
            seen |= word & (zeros ^ (zeros - 1));
            let length = length + zeros.trailing_zeros() as usize / 8;
            return Some((length, seen & HIGH_BITS == 0));
        }
        seen |= word;
        length += 8;
    }
    for byte in &bytes[length..] {
        if *byte == 0 {
            return Some((length, seen & HIGH_BITS == 0));
        }
        seen |= u64::from(*byte);
        length += 1;
    }
    None
}

/// The value at the start of `bytes`, if its type is common and its length and terminator are
/// valid.
#[inline(always)]
fn plain_frame(kind: ElementType, bytes: &[u8]) -> Option<&[u8]> {
    use ElementType as T;
    let length = || usize::try_from(i32::from_le_bytes(*bytes.first_chunk()?)).ok();
    let terminated = |size: usize| {
        bytes
            .get(..size)
            .filter(|it| size >= 5 && it[size - 1] == 0)
    };
    match kind {
        T::Null => Some(&bytes[..0]),
        T::Boolean => bytes.get(..1),
        T::Int32 => bytes.get(..4),
        T::Double | T::DateTime | T::Timestamp | T::Int64 => bytes.get(..8),
        T::ObjectId => bytes.get(..12),
        T::Decimal128 => bytes.get(..16),
        T::String => terminated(4 + length()?),
        T::EmbeddedDocument | T::Array => terminated(length()?),
        T::Binary => {
            let value = bytes.get(..5 + length()?)?;
            (BinarySubtype::from(value[4]) != BinarySubtype::BinaryOld).then_some(value)
        }
        _ => None,
    }
}

/// Decodes a result of [`plain_frame`]; `None` if its content is corrupt.
#[inline(always)]
pub(crate) fn plain_value(kind: ElementType, bytes: &[u8]) -> Option<RawBsonRef<'_>> {
    use {ElementType as T, RawBsonRef as V};
    let integer = || bytes.first_chunk().map(|bytes| i64::from_le_bytes(*bytes));
    Some(match kind {
        T::Double => V::Double(f64::from_le_bytes(*bytes.first_chunk()?)),
        T::Int32 => V::Int32(i32::from_le_bytes(*bytes.first_chunk()?)),
        T::Int64 => V::Int64(integer()?),
        T::DateTime => V::DateTime(bson::DateTime::from_millis(integer()?)),
        T::ObjectId => V::ObjectId(bson::oid::ObjectId::from_bytes(*bytes.first_chunk()?)),
        T::String => V::String(str::from_utf8(bytes.get(4..bytes.len() - 1)?).ok()?),
        T::EmbeddedDocument => V::Document(RawDocument::from_bytes(bytes).ok()?),
        T::Array => V::Array(array_from_bytes(bytes)?),
        T::Null => V::Null,
        T::Boolean => V::Boolean(*bytes.first().filter(|byte| **byte <= 1)? == 1),
        T::Decimal128 => V::Decimal128(bson::Decimal128::from_bytes(*bytes.first_chunk()?)),
        T::Timestamp => V::Timestamp(bson::Timestamp {
            increment: u32::from_le_bytes(*bytes.first_chunk()?),
            time: u32::from_le_bytes(*bytes.last_chunk()?),
        }),
        T::Binary => V::Binary(RawBinaryRef {
            subtype: BinarySubtype::from(*bytes.get(4)?),
            bytes: bytes.get(5..)?,
        }),
        _ => return None,
    })
}

/// Borrows `bytes` as an array. Deserialization is the `bson` library's only way to do this in
/// constant time.
fn array_from_bytes(bytes: &[u8]) -> Option<&RawArray> {
    <&RawArray>::deserialize(BorrowedBytesDeserializer::<Error>::new(bytes)).ok()
}

/// The declared size in bytes of the value at the start of `bytes`.
fn value_size(kind: ElementType, bytes: &[u8]) -> Option<usize> {
    let length = || usize::try_from(i32::from_le_bytes(*bytes.first_chunk()?)).ok();
    Some(match kind {
        ElementType::Undefined | ElementType::Null | ElementType::MinKey | ElementType::MaxKey => 0,
        ElementType::Boolean => 1,
        ElementType::Int32 => 4,
        ElementType::Double
        | ElementType::DateTime
        | ElementType::Timestamp
        | ElementType::Int64 => 8,
        ElementType::ObjectId => 12,
        ElementType::Decimal128 => 16,
        ElementType::String | ElementType::JavaScriptCode | ElementType::Symbol => 4 + length()?,
        ElementType::Binary => 5 + length()?,
        ElementType::DbPointer => 16 + length()?,
        // An empty document has five bytes; a zero length could cause an endless loop.
        ElementType::EmbeddedDocument
        | ElementType::Array
        | ElementType::JavaScriptCodeWithScope => length().filter(|length| *length >= 5)?,
        ElementType::RegularExpression => {
            let zero = |from: usize| bytes.get(from..)?.iter().position(|byte| *byte == 0);
            let pattern = zero(0)?;
            pattern + 1 + zero(pattern + 1)? + 1
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::any_document;
    use crate::{raw, validate};

    #[test]
    fn each_tag_has_the_type_that_the_bson_library_gives_it() {
        for tag in 0..=u8::MAX {
            assert_eq!(TYPES[usize::from(tag)], ElementType::from(tag), "{tag}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]
        #[test]
        fn valid_and_corrupt_documents_are_read_as_by_the_bson_library(
            document in any_document(),
            damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
        ) {
            let mut bytes = document.as_bytes().to_vec();
            for (at, byte) in damage {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            let Ok(document) = RawDocument::from_bytes(&bytes) else { return Ok(()) };
            let expected = document.iter_elements().map_while(Result::ok);
            let expected: Vec<_> = expected
                .map(|it| (it.key().as_str(), it.element_type(), it.size(), it.value().ok()))
                .collect();
            let found: Vec<_> = elements(document).collect();
            prop_assert_eq!(found.len(), expected.len());
            for (found, (name, kind, size, value)) in found.iter().zip(expected) {
                prop_assert_eq!((found.name, found.kind(), found.value_bytes().len()), (name, kind, size));
                let value = value.unwrap_or(RawBsonRef::Null);
                prop_assert_eq!(format!("{:?}", found.value()), format!("{value:?}"));
                let first = format!("{:?}", document.get(name).ok().flatten());
                prop_assert_eq!(&format!("{:?}", sound_field(document, name)), &first);
                prop_assert_eq!(&format!("{:?}", raw::field(document, name)), &first);
            }
            let (mut skipping, mut copied) = (elements(document), Vec::<&u8>::new());
            loop {
                copied.extend(skipping.skip_until(|name| name.len() % 3 == 0));
                let Some(element) = skipping.next() else { break };
                copied.extend(element.bytes);
            }
            prop_assert_eq!(copied, Vec::from_iter(found.iter().flat_map(|it| it.bytes)));
            let array = array_from_bytes(&bytes).expect("the frame of a document");
            let expected: Vec<_> = array.into_iter().map_while(Result::ok).collect();
            let found: Vec<_> = sound_members(array).collect();
            prop_assert_eq!(format!("{found:?}"), format!("{expected:?}"));
            prop_assert_eq!(validate::well_formed(document, 2), validate::well_formed_by_walk(document, 2));
        }

        #[test]
        fn measure_name_agrees_with_a_bytewise_scan(
            bytes in prop::collection::vec(prop::sample::select(vec![0, 1, 1, b'a', b'a', b'a', 0x7f, 0x80, 0xff]), 0..24),
        ) {
            let length = bytes.iter().position(|byte| *byte == 0);
            prop_assert_eq!(measure_name(&bytes), length.map(|it| (it, bytes[..it].is_ascii())));
        }
    }

    #[test]
    fn an_array_is_found_in_one_pass() {
        let document = bson::rawdoc! { "a": 1, "b": "text", "c": { "d": 1 }, "e": [1, 2] };
        let Some(before) = steps::taken() else { return };
        assert!(matches!(
            raw::field(&document, "e"),
            Some(RawBsonRef::Array(_))
        ));
        assert_eq!(steps::taken(), Some(before + 4));
    }
}
