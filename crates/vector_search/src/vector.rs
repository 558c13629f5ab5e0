//! Reads vectors from BSON: arrays of numbers, which become float32, and binary data of subtype 9.
//!
//! Such binary data starts with two bytes, the element type and the number of padding bits. The
//! elements follow, little-endian (the BSON specification, "Binary Vector").

use bson::Decimal128;
use bson::raw::{RawArray, RawBinaryRef, RawBsonRef};
use bson::spec::{BinarySubtype, ElementType};
use document::number::Numeric;
use document::raw;
use search_syntax::type_name;
use vector_index::{DIMENSIONS_MAX, Similarity, Vector};

/// The number of variants of [`Vector`]. Only vectors of the same variant are compared.
pub const ELEMENT_TYPES: usize = 3;

const INT8: u8 = 0x03;
const FLOAT32: u8 = 0x27;
const PACKED_BIT: u8 = 0x10;

/// The index of the vector's element type, which is less than [`ELEMENT_TYPES`].
pub fn element_type(vector: &Vector) -> usize {
    match vector {
        Vector::Float32(_) => 0,
        Vector::Int8(_) => 1,
        Vector::Bits(_) => 2,
    }
}

pub fn dimensions(vector: &Vector) -> usize {
    match vector {
        Vector::Float32(elements) => elements.len(),
        Vector::Int8(elements) => elements.len(),
        Vector::Bits(bytes) => bytes.len() * 8,
    }
}

/// Reads a query vector. An error is a phrase such as "must have no padding", to follow the
/// option's name in a message.
pub fn of_query(value: RawBsonRef<'_>) -> Result<Vector, String> {
    let vector = match value {
        RawBsonRef::Binary(binary) => of_binary(binary)?,
        RawBsonRef::Array(array) if let Some(elements) = doubles(array, doubles_in(array)) => {
            Vector::Float32(elements)
        }
        RawBsonRef::Array(array) => {
            let element = |member| match member {
                RawBsonRef::Double(double) => Ok(double as f32),
                RawBsonRef::Int32(integer) => Ok(f64::from(integer) as f32),
                RawBsonRef::Int64(integer) => Ok(integer as f64 as f32),
                other => Err(format!(
                    "must contain only int, long and double values, not {}",
                    type_name(other)
                )),
            };
            let members = raw::sound_members(array).take(DIMENSIONS_MAX + 1);
            Vector::Float32(members.map(element).collect::<Result<_, _>>()?)
        }
        other => {
            let found = type_name(other);
            return Err(format!("must be an array or binData, not {found}"));
        }
    };
    if dimensions(&vector) > DIMENSIONS_MAX {
        return Err(format!("must have at most {DIMENSIONS_MAX} dimensions"));
    }
    Ok(vector)
}

/// Reads a document's vector; `None` unless it has `expected` dimensions and can be scored.
pub fn of_document(
    value: RawBsonRef<'_>,
    expected: usize,
    similarity: Similarity,
) -> Option<Vector> {
    let vector = match value {
        RawBsonRef::Binary(binary) => of_binary(binary).ok()?,
        RawBsonRef::Array(array) => {
            Vector::Float32(doubles(array, expected).or_else(|| numbers(array, expected))?)
        }
        _ => return None,
    };
    (dimensions(&vector) == expected && check(&vector, similarity).is_ok()).then_some(vector)
}

/// Checks that `similarity` is defined for this vector. An error is a phrase, as in [`of_query`].
pub fn check(vector: &Vector, similarity: Similarity) -> Result<(), &'static str> {
    let is_zero = match vector {
        Vector::Float32(elements) => {
            // Adding one to the highest exponent carries into the sign. Without an early exit, the
            // compiler vectorizes the loop.
            let carry =
                |it: &f32| (it.to_bits() & f32::INFINITY.to_bits()) + f32::MIN_POSITIVE.to_bits();
            if elements.iter().fold(0, |all, it| all | carry(it)) >> 31 == 1 {
                return Err("must contain only numbers that are finite as float32");
            }
            elements.iter().all(|element| *element == 0.0)
        }
        Vector::Int8(elements) => elements.iter().all(|element| *element == 0),
        Vector::Bits(_) if matches!(similarity, Similarity::Euclidean) => false,
        Vector::Bits(_) => return Err("can hold packed bits only with euclidean similarity"),
    };
    if is_zero && matches!(similarity, Similarity::Cosine) {
        return Err("must not be a zero vector with cosine similarity");
    }
    Ok(())
}

fn of_binary(binary: RawBinaryRef<'_>) -> Result<Vector, &'static str> {
    if binary.subtype != BinarySubtype::Vector {
        return Err("must have binData subtype 9");
    }
    match binary.bytes {
        [INT8, 0, bytes @ ..] => Ok(Vector::Int8(bytes.iter().map(|it| *it as i8).collect())),
        [PACKED_BIT, 0, bytes @ ..] => Ok(Vector::Bits(bytes.to_vec())),
        [FLOAT32, 0, bytes @ ..] => match bytes.as_chunks() {
            (elements, []) => Ok(Vector::Float32(
                elements.iter().map(|it| f32::from_le_bytes(*it)).collect(),
            )),
            _ => Err("must have four bytes for each float32 element"),
        },
        [INT8 | PACKED_BIT | FLOAT32, _, ..] => Err("must have no padding"),
        _ => Err("must have the header of a float32, int8 or packed bit vector"),
    }
}

/// The general path: reads an array of exactly `count` numbers of any numeric types. Mixed arrays
/// are common, because JavaScript writes whole numbers as integers.
fn numbers(array: &RawArray, count: usize) -> Option<Vec<f32>> {
    fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
        let (taken, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(*taken)
    }
    let mut elements = Vec::with_capacity(count);
    let bytes = &mut array.as_bytes().get(4..)?;
    for _ in 0..count {
        let [kind] = take(bytes)?;
        // Skip the name.
        while take(bytes)? != [0] {}
        let number = match ElementType::from(kind)? {
            ElementType::Double => f64::from_le_bytes(take(bytes)?),
            ElementType::Int32 => i32::from_le_bytes(take(bytes)?).into(),
            ElementType::Int64 => i64::from_le_bytes(take(bytes)?) as f64,
            ElementType::Decimal128 => {
                let decimal = Decimal128::from_bytes(take(bytes)?);
                Numeric::of(RawBsonRef::Decimal128(decimal))?.as_double()
            }
            _ => return None,
        };
        elements.push(number as f32);
    }
    (*bytes == [0]).then_some(elements)
}

/// The fast path for the usual driver output: exactly `count` doubles named "0", "1", and so on.
/// Elements with names of equal length lie at a fixed stride, so no name has to be scanned.
fn doubles(array: &RawArray, count: usize) -> Option<Vec<f32>> {
    let mut elements = Vec::with_capacity(count);
    let bytes = array.as_bytes().get(4..)?;
    let bytes = append_doubles::<11>(bytes, count.min(10), &mut elements)?;
    let bytes = append_doubles::<12>(bytes, count.min(100), &mut elements)?;
    let bytes = append_doubles::<13>(bytes, count.min(1000), &mut elements)?;
    let bytes = append_doubles::<14>(bytes, count, &mut elements)?;
    (bytes == [0]).then_some(elements)
}

/// The `count` for which [`doubles`] may accept an array of this size.
fn doubles_in(array: &RawArray) -> usize {
    let (mut bytes, mut count) = (array.as_bytes().len() - 5, 0);
    for (stride, end) in [(11, 10), (12, 100), (13, 1000), (14, DIMENSIONS_MAX)] {
        let more = (bytes / stride).min(end - count);
        (bytes, count) = (bytes - more * stride, count + more);
    }
    count
}

/// Fills `elements` up to `count` with doubles that take `STRIDE` bytes each, including their type
/// and name. Returns the remaining bytes.
fn append_doubles<'b, const STRIDE: usize>(
    bytes: &'b [u8],
    count: usize,
    elements: &mut Vec<f32>,
) -> Option<&'b [u8]> {
    let (run, rest) = bytes.split_at_checked((count - elements.len()) * STRIDE)?;
    // Check the type byte, the high nibble of each digit of the name and the name's terminator in
    // one 64-bit comparison.
    let digits = ((1u64 << (8 * (STRIDE - 10))) - 1) << 8;
    let mask = 0xff | (digits & 0xf0f0_f0f0_f0f0_f0f0) | (0xff << (8 * (STRIDE - 9)));
    let header = ElementType::Double as u64 | (digits & 0x3030_3030_3030_3030);
    let mut difference = 0;
    elements.extend(run.as_chunks::<STRIDE>().0.iter().map(|element| {
        let first = element.first_chunk().expect("the stride exceeds 8");
        let last = element.last_chunk().expect("the stride exceeds 8");
        difference |= u64::from_le_bytes(*first) ^ header;
        f64::from_le_bytes(*last) as f32
    }));
    (difference & mask == 0).then_some(rest)
}

#[cfg(test)]
mod tests {
    use bson::raw::RawArrayBuf;
    use document::raw::DocumentWriter;
    use splitmix::Random;

    use super::*;

    #[test]
    fn the_fast_path_reads_arrays_of_doubles_of_the_expected_length() {
        for count in [1, 9, 10, 11, 100, 101, 999, 1000, 1001, DIMENSIONS_MAX] {
            let array: RawArrayBuf = (0..count).map(|it| it as f64 / 3.0 - 7.0).collect();
            assert_eq!(doubles_in(&array), count);
            let found = doubles(&array, count).unwrap();
            assert_eq!(Some(found), numbers(&array, count));
            assert_eq!(doubles(&array, count - 1), None);
            assert_eq!(doubles(&array, count + 1), None);
        }
    }

    #[test]
    fn only_finite_elements_can_be_scored() {
        for element in [0.0, f32::from_bits(1), f32::MAX, f32::INFINITY, f32::NAN] {
            let vector = Vector::Float32(vec![1.0, -element, 2.0]);
            assert_eq!(
                check(&vector, Similarity::Cosine).is_ok(),
                element.is_finite()
            );
        }
    }

    #[test]
    fn the_fast_path_never_misreads_other_names_and_types() {
        let mut random = Random::new(1);
        let mut accepted = 0;
        for _ in 0..5_000 {
            let mut writer = DocumentWriter::new();
            let start = writer.begin_array("v");
            for _ in 0..3 {
                let name = ["", "1", "1", "1", "10", "a"][random.below(6) as usize];
                let number = [0, 0x30, 0x3000, 1 << 62][random.below(4) as usize];
                match random.below(6) {
                    0 => writer.append(name, RawBsonRef::Int64(number as i64)),
                    _ => writer.append(name, RawBsonRef::Double(f64::from_bits(number))),
                }
            }
            writer.end(start);
            let document = writer.finish();
            let array = document.get_array("v").unwrap();
            if let Some(found) = doubles(array, 3) {
                assert_eq!(Some(found), numbers(array, 3));
                assert!(raw::members(array).all(|it| it.as_f64().is_some()));
                accepted += 1;
            }
        }
        assert!(accepted > 100);
    }
}
