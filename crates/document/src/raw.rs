//! Reads raw BSON element by element, without parsing it into a tree.
//!
//! Small functions are marked for inlining: filters and expressions, in another crate, call them
//! for every element.

use bson::RawDocumentBuf;
use bson::raw::{RawArray, RawArrayBuf, RawBson, RawBsonRef, RawDocument};
use bson::spec::{BinarySubtype, ElementType};

use crate::elements::Span;
pub use crate::elements::{Element, Elements, each_plain, elements, sound_field, sound_members};
use crate::work;
pub use crate::writer::{ContainerStart, DocumentWriter};

/// The first field with this name; also `None` if the bytes before it are corrupt. Earlier fields
/// are skipped by length, because this is the hot path of filters, expressions and indexes.
#[inline]
pub fn field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    find_field(document, name, |_| {})
}

/// Like [`field`], and charges the search to the [`work`] meter. Returns `None` once the meter's
/// limit is exceeded.
#[inline]
pub fn metered_field<'d>(document: &'d RawDocument, name: &str) -> Option<RawBsonRef<'d>> {
    /// The bytes charged for skipping a field, in addition to the length of its name.
    const FIELD_BYTES: usize = 16;
    if !work::is_metered() {
        return field(document, name);
    }
    work::charge(name.len()).ok()?;
    let mut bytes = 0;
    let found = find_field(document, name, |name| bytes += FIELD_BYTES + name.len());
    work::charge(bytes).ok()?;
    found
}

#[inline]
fn find_field<'d>(
    document: &'d RawDocument,
    name: &str,
    mut visit_name: impl FnMut(&[u8]),
) -> Option<RawBsonRef<'d>> {
    let bytes = document.as_bytes();
    let mut at = 4;
    let mut is_plain = true;
    loop {
        let span = Span::at(bytes, at)?;
        visit_name(span.name);
        if span.is_named(name) {
            return span.value(is_plain).or_else(|| sound_field(document, name));
        }
        at = span.skip(&mut is_plain)?;
    }
}

/// A document with the first field of each of these names, in document order. `None` if corruption
/// is reached before all are found.
pub fn first_fields(document: &RawDocument, names: &[String]) -> Option<RawDocumentBuf> {
    let mut out = DocumentWriter::with_capacity(64);
    append_first_fields(document, names, &mut out.bytes)?;
    Some(out.finish())
}

/// Appends the elements of [`first_fields`], without a length prefix or terminator.
pub fn append_first_fields(
    document: &RawDocument,
    names: &[String],
    out: &mut Vec<u8>,
) -> Option<()> {
    let bytes = document.as_bytes();
    let end = bytes.len().checked_sub(1)?;
    let mut found = 0_u64;
    let mut at = 4;
    while at < end && found.count_ones() as usize != names.len() {
        let span = Span::at(bytes, at)?;
        let behind = span.end()?;
        let wanted = names.iter().position(|name| span.is_named(name));
        if let Some(number) = wanted
            && found & (1 << number) == 0
        {
            found |= 1 << number;
            out.extend_from_slice(bytes.get(at..behind)?);
        }
        at = behind;
    }
    Some(())
}

/// The result of [`field`] for each of these names, in the order of the names, found in one pass.
pub fn first_values<'d, const N: usize>(
    document: &'d RawDocument,
    names: &[String],
) -> [Option<RawBsonRef<'d>>; N] {
    assert!(names.len() <= N && N <= u64::BITS as usize);
    let mut values = [None; N];
    let all = u64::MAX.checked_shr(u64::BITS - names.len() as u32);
    let mut wanted = all.unwrap_or(0);
    let bytes = document.as_bytes();
    let mut at = 4;
    let mut is_plain = true;
    while wanted != 0 {
        let Some(span) = Span::at(bytes, at) else {
            break;
        };
        if let Some(number) = names.iter().position(|name| span.is_named(name))
            && wanted & (1 << number) != 0
        {
            wanted &= !(1 << number);
            let value = span.value(is_plain);
            values[number] = value.or_else(|| sound_field(document, &names[number]));
        }
        let Some(behind) = span.skip(&mut is_plain) else {
            break;
        };
        at = behind;
    }
    values
}

/// Reinterprets an array as a document whose field names are the array indexes.
#[inline]
pub fn array_as_document(array: &RawArray) -> &RawDocument {
    RawDocument::from_bytes(array.as_bytes()).expect("an array has the frame of a document")
}

/// The elements of an array; stops at corruption.
#[inline]
pub fn members(array: &RawArray) -> impl Iterator<Item = RawBsonRef<'_>> {
    elements(array_as_document(array)).map(|element| element.value())
}

/// Like [`members`], and charges the [`work`] meter for the bytes that are read, which exclude the
/// contents of embedded documents and arrays. The caller charges a step for each member.
#[inline]
pub fn metered_members(array: &RawArray) -> impl Iterator<Item = RawBsonRef<'_>> {
    elements(array_as_document(array)).map_while(|element| {
        let value = element.value();
        let bytes = as_container(value).map_or(element.bytes.len(), |_| element.name.len());
        work::charge_bytes(bytes).ok().map(|()| value)
    })
}

/// Views an embedded document or array as a document; `None` for other types.
#[inline]
pub fn as_container(value: RawBsonRef<'_>) -> Option<&RawDocument> {
    match value {
        RawBsonRef::Document(document) => Some(document),
        RawBsonRef::Array(array) => Some(array_as_document(array)),
        _ => None,
    }
}

/// How many levels of documents and arrays `value` has, itself included; 0 for scalars.
pub fn depth(value: RawBsonRef<'_>) -> usize {
    as_container(value).map_or(0, |container| {
        1 + elements(container)
            .filter(|element| is_container(element.kind()))
            .map(|element| depth(element.value()))
            .max()
            .unwrap_or(0)
    })
}

/// Whether this type is a document or an array.
#[inline]
pub fn is_container(kind: ElementType) -> bool {
    matches!(kind, ElementType::EmbeddedDocument | ElementType::Array)
}

/// Whether two values are the same in type and bytes.
pub fn identical(left: RawBsonRef<'_>, right: RawBsonRef<'_>) -> bool {
    if left.element_type() != right.element_type() {
        return false;
    }
    let (mut left_bytes, mut right_bytes) = (Vec::new(), Vec::new());
    append_value(left, &mut left_bytes);
    append_value(right, &mut right_bytes);
    left_bytes == right_bytes
}

/// An array of `members`.
pub fn array_of<'a>(members: impl IntoIterator<Item = RawBsonRef<'a>>) -> RawArrayBuf {
    let mut array = RawArrayBuf::new();
    for member in members {
        array.push(member);
    }
    array
}

/// An owned copy of a value.
#[inline]
pub fn owned(value: RawBsonRef<'_>) -> RawBson {
    RawBson::from(value)
}

fn append_string(text: &str, bytes: &mut Vec<u8>) {
    let length = i32::try_from(text.len() + 1).expect("inputs are bounded far below 2 GiB");
    bytes.extend(length.to_le_bytes());
    bytes.extend(text.as_bytes());
    bytes.push(0);
}

fn append_cstring(text: &str, bytes: &mut Vec<u8>) {
    bytes.extend(text.as_bytes());
    bytes.push(0);
}

/// Appends the BSON encoding of a value, without type and name.
pub(crate) fn append_value(value: RawBsonRef<'_>, bytes: &mut Vec<u8>) {
    match value {
        RawBsonRef::Double(double) => bytes.extend(double.to_le_bytes()),
        RawBsonRef::String(text) | RawBsonRef::Symbol(text) | RawBsonRef::JavaScriptCode(text) => {
            append_string(text, bytes)
        }
        RawBsonRef::Array(array) => bytes.extend(array.as_bytes()),
        RawBsonRef::Document(document) => bytes.extend(document.as_bytes()),
        RawBsonRef::Boolean(boolean) => bytes.push(u8::from(boolean)),
        RawBsonRef::RegularExpression(regex) => {
            append_cstring(regex.pattern.as_str(), bytes);
            append_cstring(regex.options.as_str(), bytes);
        }
        RawBsonRef::Int32(integer) => bytes.extend(integer.to_le_bytes()),
        RawBsonRef::Int64(integer) => bytes.extend(integer.to_le_bytes()),
        RawBsonRef::Timestamp(timestamp) => {
            bytes.extend(timestamp.increment.to_le_bytes());
            bytes.extend(timestamp.time.to_le_bytes());
        }
        RawBsonRef::ObjectId(id) => bytes.extend(id.bytes()),
        RawBsonRef::DateTime(date) => bytes.extend(date.timestamp_millis().to_le_bytes()),
        RawBsonRef::Decimal128(decimal) => bytes.extend(decimal.bytes()),
        RawBsonRef::Binary(binary) if binary.subtype != BinarySubtype::BinaryOld => {
            let length = i32::try_from(binary.bytes.len());
            bytes.extend(
                length
                    .expect("inputs are bounded far below 2 GiB")
                    .to_le_bytes(),
            );
            bytes.push(binary.subtype.into());
            bytes.extend(binary.bytes);
        }
        // These rare types have nested length prefixes, so let the `bson` library encode them.
        RawBsonRef::Binary(_)
        | RawBsonRef::DbPointer(_)
        | RawBsonRef::JavaScriptCodeWithScope(_) => {
            let mut framed = RawDocumentBuf::new();
            framed.append(bson::raw::cstr!(""), value);
            let framed = framed.as_bytes();
            bytes.extend(&framed[6..framed.len() - 1]);
        }
        RawBsonRef::Null | RawBsonRef::Undefined | RawBsonRef::MinKey | RawBsonRef::MaxKey => {}
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::any_document;

    proptest! {
        #[test]
        fn every_field_is_found_as_the_library_finds_it(document in any_document()) {
            for element in elements(&document) {
                let found = field(&document, element.name).expect("it is there");
                let expected = document.get(element.name).expect("sound").expect("it is there");
                prop_assert!(identical(found, expected));
            }
            prop_assert!(field(&document, "no such name").is_none());
        }

        /// `first_values` agrees with `field`, even on corrupt documents.
        #[test]
        fn first_values_agrees_with_single_field_lookups(
            document in any_document(), at in any::<prop::sample::Index>(), byte in any::<u8>(), is_damaged in any::<bool>(),
            names in prop::collection::btree_set("[a-d]{0,1}", 0..4),
        ) {
            let names: Vec<String> = names.into_iter().collect();
            let mut bytes = document.as_bytes().to_vec();
            if is_damaged {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            if let Ok(document) = RawDocument::from_bytes(&bytes) {
                let found: [_; 4] = first_values(document, &names);
                for (number, value) in found.into_iter().enumerate() {
                    let alone = names.get(number).and_then(|name| field(document, name));
                    prop_assert_eq!(format!("{value:?}"), format!("{alone:?}"));
                }
            }
        }

        /// On arbitrary corruption, the search stays in bounds and terminates.
        #[test]
        fn field_lookup_does_not_panic_on_corrupt_bytes(
            document in any_document(), at in any::<prop::sample::Index>(), byte in any::<u8>(), name in "[a-c]{0,2}",
        ) {
            let mut bytes = document.as_bytes().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Ok(damaged) = RawDocument::from_bytes(&bytes) {
                field(damaged, &name);
            }
        }
    }
}
