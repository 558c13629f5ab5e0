//! Encodes and decodes the *cells* of one column: BSON values of one type, without their field
//! names.

use bson::spec::ElementType;
use byte_fields::Fields;

use crate::integers::{BlockFields, put_list};

/// The encodings of a column. The first byte of a column's data is one of these.
const CONSTANT: u8 = 0;
const INTEGERS: u8 = 1;
/// Doubles, stored as integers to be divided by a power of ten.
const DECIMALS: u8 = 2;
/// ObjectIds, stored as two integer lists: the timestamps, and the remaining eight bytes.
const OBJECT_IDS: u8 = 3;
/// A list of the cells' lengths, followed by their concatenated bytes.
const BYTES: u8 = 4;

const POWERS_OF_TEN: [f64; 10] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];

/// The size of a value of this type, if it is stored as one little-endian number (a *word*).
pub(crate) fn word_bytes(kind: ElementType) -> Option<usize> {
    use ElementType as T;
    match kind {
        T::Boolean => Some(1),
        T::Int32 => Some(4),
        T::Double | T::DateTime | T::Timestamp | T::Int64 => Some(8),
        _ => None,
    }
}

/// The size of the value at the start of `bytes`; `None` for the rare types that columns do not
/// support.
pub(crate) fn value_bytes(kind: ElementType, bytes: &[u8]) -> Option<usize> {
    use ElementType as T;
    let length = || usize::try_from(i32::from_le_bytes(*bytes.first_chunk()?)).ok();
    match kind {
        T::Null => Some(0),
        T::ObjectId => Some(12),
        T::Decimal128 => Some(16),
        T::String => Some(4 + length()?),
        T::Binary => Some(5 + length()?),
        T::EmbeddedDocument | T::Array => length(),
        _ => word_bytes(kind),
    }
}

/// Reads a cell whose type has [`word_bytes`] as a sign-extended integer.
#[inline]
pub(crate) fn word(cell: &[u8]) -> i64 {
    match (cell.first_chunk(), cell.first_chunk()) {
        (Some(long), _) => i64::from_le_bytes(*long),
        (_, Some(short)) => i32::from_le_bytes(*short).into(),
        _ => cell.first().map_or(0, |byte| (*byte).into()),
    }
}

fn double(word: i64) -> f64 {
    f64::from_bits(word.cast_unsigned())
}

/// The minimum and maximum cell, as words; `None` unless the cells are dates or numbers other than
/// NaN.
pub(crate) fn extremes(kind: ElementType, cells: &[&[u8]]) -> Option<(i64, i64)> {
    let words = cells.iter().map(|cell| word(cell));
    let by_value = |left: &i64, right: &i64| double(*left).total_cmp(&double(*right));
    match kind {
        ElementType::Int32 | ElementType::Int64 | ElementType::DateTime => {
            words.clone().min().zip(words.max())
        }
        ElementType::Double if !words.clone().any(|it| double(it).is_nan()) => {
            words.clone().min_by(by_value).zip(words.max_by(by_value))
        }
        _ => None,
    }
}

/// Encodes a column, which must have at least one cell.
pub(crate) fn encode(kind: ElementType, cells: &[&[u8]]) -> Vec<u8> {
    if cells.iter().all(|cell| *cell == cells[0]) {
        return [&[CONSTANT], cells[0]].concat();
    }
    let list = |of: fn(&[u8]) -> i64| cells.iter().map(|cell| of(cell)).collect::<Vec<_>>();
    let mut out = Vec::new();
    if kind == ElementType::ObjectId {
        let big_endian = |bytes: &[u8]| bytes.iter().fold(0, |sum, it| sum << 8 | i64::from(*it));
        out.push(OBJECT_IDS);
        for part in [0..4, 4..12] {
            let parts: Vec<_> = cells
                .iter()
                .map(|it| big_endian(&it[part.clone()]))
                .collect();
            put_list(&mut out, &parts);
        }
    } else if word_bytes(kind).is_some() {
        let words = list(word);
        let exponents = 0..POWERS_OF_TEN.len();
        let mut exponents = exponents.filter(|_| kind == ElementType::Double);
        let scaled = exponents.find_map(|it| Some((it, scale(&words, POWERS_OF_TEN[it])?)));
        match &scaled {
            Some((exponent, _)) => out.extend([DECIMALS, *exponent as u8]),
            None => out.push(INTEGERS),
        }
        put_list(&mut out, &scaled.map_or(words, |(_, scaled)| scaled));
    } else {
        out.push(BYTES);
        put_list(&mut out, &list(|cell| cell.len() as i64));
        cells.iter().for_each(|cell| out.extend_from_slice(cell));
    }
    out
}

/// Multiplies the doubles by `factor` and rounds them to integers; `None` unless every double can
/// be restored bit for bit.
fn scale(words: &[i64], factor: f64) -> Option<Vec<i64>> {
    let scaled = words.iter().map(|word| {
        let product = double(*word) * factor;
        let integer = (product + 0.5_f64.copysign(product)) as i64;
        (unscale(integer, factor) == *word).then_some(integer)
    });
    scaled.collect()
}

fn unscale(integer: i64, factor: f64) -> i64 {
    (integer as f64 / factor).to_bits().cast_signed()
}

/// The value of all cells, if the column has the `CONSTANT` encoding.
pub(crate) fn constant(data: &[u8]) -> Option<&[u8]> {
    data.strip_prefix(&[CONSTANT])
}

/// A reader that decodes a column's cells in order.
pub(crate) enum Cells<'a> {
    Constant(&'a [u8]),
    Words(std::vec::IntoIter<i64>, usize),
    ObjectIds(std::iter::Zip<std::vec::IntoIter<i64>, std::vec::IntoIter<i64>>),
    Bytes(std::vec::IntoIter<i64>, Fields<'a>),
}

impl<'a> Cells<'a> {
    pub fn decode(kind: ElementType, count: usize, data: &'a [u8]) -> Option<Cells<'a>> {
        let mut input = Fields(data);
        Some(match input.u8()? {
            CONSTANT => Cells::Constant(input.0),
            INTEGERS => Cells::Words(input.list(count)?.into_iter(), word_bytes(kind)?),
            DECIMALS => {
                let factor = *POWERS_OF_TEN.get(usize::from(input.u8()?))?;
                let mut words = input.list(count)?;
                words.iter_mut().for_each(|it| *it = unscale(*it, factor));
                Cells::Words(words.into_iter(), 8)
            }
            OBJECT_IDS => Cells::ObjectIds(input.list(count)?.into_iter().zip(input.list(count)?)),
            BYTES => Cells::Bytes(input.list(count)?.into_iter(), input),
            _ => return None,
        })
    }

    #[inline]
    pub fn append_next(&mut self, out: &mut Vec<u8>) -> Option<()> {
        match self {
            Cells::Constant(cell) => out.extend_from_slice(cell),
            Cells::Words(words, bytes) => {
                // Copy all eight bytes and then truncate: a fixed-size copy avoids a call to
                // `memcpy`.
                out.extend(words.next()?.to_le_bytes());
                out.truncate(out.len() - (8 - *bytes));
            }
            Cells::ObjectIds(ids) => {
                let (seconds, rest) = ids.next()?;
                out.extend((seconds as u32).to_be_bytes());
                out.extend(rest.to_be_bytes());
            }
            Cells::Bytes(lengths, input) => {
                out.extend_from_slice(input.bytes(usize::try_from(lengths.next()?).ok()?)?);
            }
        }
        Some(())
    }

    /// Skips the next cell.
    #[inline]
    pub fn skip(&mut self) -> Option<()> {
        match self {
            Cells::Constant(_) => Some(()),
            Cells::Words(words, _) => words.next().map(drop),
            Cells::ObjectIds(ids) => ids.next().map(drop),
            Cells::Bytes(lengths, input) => input
                .bytes(usize::try_from(lengths.next()?).ok()?)
                .map(drop),
        }
    }

    /// Returns the next cell as an integer. The column's type must have [`word_bytes`].
    #[inline]
    pub fn next_word(&mut self) -> Option<i64> {
        match self {
            Cells::Constant(cell) => Some(word(cell)),
            Cells::Words(words, _) => words.next(),
            Cells::ObjectIds(_) | Cells::Bytes(..) => None,
        }
    }
}
