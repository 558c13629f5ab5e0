//! Decodes a compressed BSON column (binary subtype 7). It is a sequence of:
//!
//! | first byte | what follows |
//! |---|---|
//! | a BSON type | the rest of an element without a name: a literal value |
//! | `0x80` to `0xdf` | 1 to 16 `simple8b` blocks of deltas; the high half is the scale of doubles |
//! | `0xf0` to `0xf2` | a reference document, the interleaved columns of its leaves, and `0x00` |
//! | `0x00` | nothing: the end |

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{DateTime, Decimal128, Timestamp, oid::ObjectId};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, validate};

use super::simple8b::{Block, Slot};

const END: u8 = 0x00;
/// The first and last control byte of an interleaved section. `0xf0` interleaves documents and
/// treats their arrays as leaves, `0xf1` interleaves documents and descends into their arrays, and
/// `0xf2` interleaves arrays.
const LEGACY_DOCUMENTS: u8 = 0xf0;
const ARRAYS: u8 = 0xf2;
/// The scale factors of doubles, for control bytes from `0x90` on. With `0x80`, deltas apply to a
/// double's raw bits.
const SCALES: [f64; 5] = [1.0, 10.0, 100.0, 10_000.0, 100_000_000.0];
/// The bytes of an ObjectId that deltas apply to, least significant first.
const OBJECT_ID_BYTES: [usize; 7] = [11, 3, 10, 2, 9, 1, 0];

/// A callback that receives each row's value, and the cost of decoding it as a number of cells (a
/// scalar is one cell).
pub(super) type Emit<'e> =
    &'e mut dyn FnMut(Option<RawBsonRef<'_>>, usize) -> Result<(), DocumentError>;

/// Calls `emit` for each row.
pub(super) fn decode(mut input: &[u8], emit: Emit<'_>) -> Result<(), DocumentError> {
    let mut values = Values::after(None);
    loop {
        match input {
            _ if !values.is_exhausted() => {}
            [END] => return Ok(()),
            [kind @ LEGACY_DOCUMENTS..=ARRAYS, rest @ ..] => {
                input = decode_interleaved(*kind, rest, emit)?;
                values = Values::after(None);
                continue;
            }
            _ => {}
        }
        emit(values.next(&mut input)?, 1)?;
    }
}

/// Decodes one interleaved section, and returns the input that follows it.
fn decode_interleaved<'a>(
    kind: u8,
    input: &'a [u8],
    emit: Emit<'_>,
) -> Result<&'a [u8], DocumentError> {
    let (reference, mut input) = input.split_at_checked(length(input)?).ok_or_else(corrupt)?;
    let reference = RawDocument::from_bytes(reference)?;
    validate::well_formed(reference, validate::NESTING_MAX)?;
    let mut leaves = Vec::new();
    collect_leaves(kind, reference, &mut leaves);
    loop {
        let is_exhausted = leaves.first().ok_or_else(corrupt)?.is_exhausted();
        if let (true, [END, rest @ ..]) = (is_exhausted, input) {
            let is_complete = leaves.iter().all(Values::is_exhausted);
            return is_complete.then_some(rest).ok_or_else(corrupt);
        }
        let mut row = DocumentWriter::with_capacity(reference.as_bytes().len());
        assemble(
            kind,
            reference,
            &mut leaves.iter_mut(),
            &mut input,
            &mut row,
        )?;
        let row = row.finish();
        let array =
            (kind == ARRAYS).then(|| raw::array_of(raw::elements(&row).map(|it| it.value())));
        let value = match &array {
            _ if row.is_empty() => None,
            Some(array) => Some(RawBsonRef::Array(array)),
            None => Some(RawBsonRef::Document(&row)),
        };
        emit(value, reference.as_bytes().len().div_ceil(16))?;
    }
}

/// Returns the members of `value` if it is an inner node of the reference document; `None` if it is
/// a leaf.
fn branch(kind: u8, value: RawBsonRef<'_>) -> Option<&RawDocument> {
    match kind {
        LEGACY_DOCUMENTS => value.as_document(),
        _ => raw::as_container(value),
    }
}

fn collect_leaves<'a>(kind: u8, reference: &'a RawDocument, leaves: &mut Vec<Values<'a>>) {
    for element in raw::elements(reference) {
        match branch(kind, element.value()) {
            Some(members) => collect_leaves(kind, members, leaves),
            None => leaves.push(Values::after(Some(raw::owned(element.value())))),
        }
    }
}

/// Writes one row in the shape of `reference`. A branch whose leaves are all missing is left out.
fn assemble<'a>(
    kind: u8,
    reference: &RawDocument,
    leaves: &mut std::slice::IterMut<'_, Values<'a>>,
    input: &mut &'a [u8],
    row: &mut DocumentWriter,
) -> Result<(), DocumentError> {
    for element in raw::elements(reference) {
        let Some(members) = branch(kind, element.value()) else {
            let leaf = leaves.next().expect("one for each leaf of the reference");
            if let Some(value) = leaf.next(input)? {
                row.append(element.name, value);
            }
            continue;
        };
        let start = row.begin(element.kind(), element.name);
        let before = row.len();
        assemble(kind, members, leaves, input, row)?;
        if row.len() == before && !members.is_empty() {
            row.undo(start);
        } else {
            row.end(start);
        }
    }
    Ok(())
}

/// The decoder of one column of scalars.
struct Values<'a> {
    last: Option<RawBson>,
    /// `last` as the integer that deltas apply to.
    encoded: i128,
    /// The last delta, for the types that use delta-of-delta encoding.
    stride: i64,
    /// The factor that scales doubles to integers; `None` if deltas apply to their raw bits.
    scale: Option<f64>,
    blocks: &'a [u8],
    block: Block,
    previous: Slot,
}

impl<'a> Values<'a> {
    fn after(literal: Option<RawBson>) -> Self {
        Values {
            encoded: literal.as_ref().map_or(0, encode),
            last: literal,
            stride: 0,
            scale: None,
            blocks: &[],
            block: Block::default(),
            previous: Some(0),
        }
    }

    /// Whether the next value needs another control byte.
    fn is_exhausted(&self) -> bool {
        self.block.is_empty() && self.blocks.is_empty()
    }

    fn next(&mut self, input: &mut &'a [u8]) -> Result<Option<RawBsonRef<'_>>, DocumentError> {
        if self.is_exhausted() {
            match *input.first().ok_or_else(corrupt)? {
                control @ 0x80..=0xdf => self.begin_blocks(control, input)?,
                _ => {
                    *self = Values::after(Some(take_literal(input)?));
                    return Ok(self.last.as_ref().map(RawBson::as_raw_bson_ref));
                }
            }
        }
        if self.block.is_empty() {
            let (bits, rest) = self.blocks.split_first_chunk().ok_or_else(corrupt)?;
            self.block = Block::parse(u64::from_le_bytes(*bits)).ok_or_else(corrupt)?;
            self.blocks = rest;
        }
        self.previous = self.block.take(self.previous);
        let Some(zigzag) = self.previous else {
            return Ok(None);
        };
        self.advance((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())?;
        Ok(self.last.as_ref().map(RawBson::as_raw_bson_ref))
    }

    fn begin_blocks(&mut self, control: u8, input: &mut &'a [u8]) -> Result<(), DocumentError> {
        let bytes = (usize::from(control & 0xf) + 1) * 8;
        (self.blocks, *input) = input[1..].split_at_checked(bytes).ok_or_else(corrupt)?;
        self.scale = usize::from(control >> 4)
            .checked_sub(9)
            .map(|at| SCALES[at]);
        if let Some(RawBson::Double(last)) = self.last {
            let scaled = self.scale.map(|scale| (last * scale).round() as i64);
            self.encoded = scaled.unwrap_or(last.to_bits().cast_signed()).into();
        }
        Ok(())
    }

    fn advance(&mut self, mut delta: i128) -> Result<(), DocumentError> {
        let Some(last) = &mut self.last else {
            // Before the first literal there is no value to apply a delta to, so only a zero delta
            // (a missing row) is valid.
            return (delta == 0).then_some(()).ok_or_else(corrupt);
        };
        if let RawBson::DateTime(_) | RawBson::Timestamp(_) | RawBson::ObjectId(_) = last {
            self.stride = self.stride.wrapping_add(delta as i64);
            delta = self.stride.into();
        }
        if delta == 0 {
            return Ok(());
        }
        self.encoded = self.encoded.wrapping_add(delta);
        let (wide, narrow) = (self.encoded.to_le_bytes(), self.encoded as i64);
        match last {
            RawBson::Int32(number) => *number = narrow as i32,
            RawBson::Int64(number) => *number = narrow,
            RawBson::Boolean(flag) => *flag = narrow != 0,
            RawBson::Double(number) => {
                let scaled = self.scale.map(|scale| narrow as f64 / scale);
                *number = scaled.unwrap_or(f64::from_bits(narrow.cast_unsigned()));
            }
            RawBson::Decimal128(number) => *number = Decimal128::from_bytes(wide),
            RawBson::DateTime(date) => *date = DateTime::from_millis(narrow),
            RawBson::Timestamp(timestamp) => {
                *timestamp = Timestamp {
                    time: (narrow >> 32) as u32,
                    increment: narrow as u32,
                };
            }
            RawBson::ObjectId(id) => {
                let mut bytes = id.bytes();
                for (at, byte) in OBJECT_ID_BYTES.into_iter().zip(wide) {
                    bytes[at] = byte;
                }
                *id = ObjectId::from_bytes(bytes);
            }
            RawBson::String(text) | RawBson::JavaScriptCode(text) => {
                let bytes = wide.into_iter().rev().skip_while(|byte| *byte == 0);
                *text = String::from_utf8(bytes.collect()).map_err(|_| corrupt())?;
            }
            RawBson::Binary(binary) => {
                binary.bytes = wide.get(..binary.bytes.len()).ok_or_else(corrupt)?.to_vec();
            }
            _ => return Err(corrupt()),
        }
        Ok(())
    }
}

/// The integer form of a literal, to which deltas apply; 0 if it has none. Doubles are converted in
/// `begin_blocks` instead, because their integer form depends on the scale.
fn encode(literal: &RawBson) -> i128 {
    let little_endian = |bytes: &mut dyn DoubleEndedIterator<Item = u8>| {
        bytes.rfold(0, |sum, byte| sum << 8 | i128::from(byte))
    };
    match literal {
        RawBson::Int32(number) => (*number).into(),
        RawBson::Int64(number) => (*number).into(),
        RawBson::Boolean(flag) => (*flag).into(),
        RawBson::Decimal128(number) => i128::from_le_bytes(number.bytes()),
        RawBson::DateTime(date) => date.timestamp_millis().into(),
        RawBson::Timestamp(it) => i128::from(it.time) << 32 | i128::from(it.increment),
        RawBson::ObjectId(id) => {
            little_endian(&mut OBJECT_ID_BYTES.iter().map(|at| id.bytes()[*at]))
        }
        RawBson::String(text) | RawBson::JavaScriptCode(text)
            if text.len() <= 16 && !text.starts_with('\0') =>
        {
            little_endian(&mut text.bytes().rev())
        }
        RawBson::Binary(binary) if binary.bytes.len() <= 16 => {
            little_endian(&mut binary.bytes.iter().copied())
        }
        _ => 0,
    }
}

fn take_literal(input: &mut &[u8]) -> Result<RawBson, DocumentError> {
    let [kind, 0, value @ ..] = *input else {
        return Err(corrupt());
    };
    let bytes = match kind {
        0x06 | 0x0a | 0x7f | 0xff => 0,
        0x08 => 1,
        0x10 => 4,
        0x01 | 0x09 | 0x11 | 0x12 => 8,
        0x07 => 12,
        0x13 => 16,
        0x03 | 0x04 | 0x0f => length(value)?,
        0x02 | 0x0d | 0x0e => 4 + length(value)?,
        0x05 => 5 + length(value)?,
        0x0c => 16 + length(value)?,
        // The pattern and the options of a regular expression.
        0x0b => value
            .split_inclusive(|byte| *byte == 0)
            .take(2)
            .map(<[u8]>::len)
            .sum(),
        _ => return Err(corrupt()),
    };
    let (element, rest) = input.split_at_checked(2 + bytes).ok_or_else(corrupt)?;
    *input = rest;
    let framed = [&(element.len() as u32 + 5).to_le_bytes(), element, &[0]].concat();
    let framed = RawDocument::from_bytes(&framed)?;
    validate::well_formed(framed, validate::NESTING_MAX)?;
    raw::field(framed, "").map(raw::owned).ok_or_else(corrupt)
}

/// Reads the length prefix of a document or string.
fn length(bytes: &[u8]) -> Result<usize, DocumentError> {
    let length = i32::from_le_bytes(*bytes.first_chunk().ok_or_else(corrupt)?);
    usize::try_from(length).map_err(|_| corrupt())
}

fn corrupt() -> DocumentError {
    DocumentError::bad_value("invalid time series bucket: a compressed column is corrupt")
}
