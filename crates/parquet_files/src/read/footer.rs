//! Decodes a file's footer, including those that Dremio wrote around 2019.
//!
//! Dremio stored a private list as field 15 of `ColumnMetaData`, a number that Parquet later gave
//! to an integer. Thrift's own readers skip a field of an unexpected type, but the `parquet` crate
//! does not check types. A footer that it rejects is therefore decoded again without that list.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use crate::Error;

/// The field numbers from the root to the list: `row_groups`, `columns`, `meta_data` and 15.
const PRIVATE_FIELD: [u64; 4] = [4, 1, 3, 15];
const NESTING_MAX: usize = 32;
/// Type codes of Thrift's compact protocol.
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// Reads the footer of a file of `length` bytes that has both magic numbers.
pub(super) fn read(file: &File, length: u64) -> Result<ParquetMetaData, Error> {
    let footer = ParquetMetaDataReader::new().parse_and_finish(file);
    footer.or_else(|error| read_repaired(file, length).ok_or_else(|| Error::of_reading(error)))
}

fn read_repaired(file: &File, length: u64) -> Option<ParquetMetaData> {
    let mut size = [0; 4];
    file.read_exact_at(&mut size, length - 8).ok()?;
    let size = u32::from_le_bytes(size);
    let start = (length - 8).checked_sub(size.into())?;
    let mut bytes = vec![0; size as usize];
    file.read_exact_at(&mut bytes, start).ok()?;

    let mut scan = Scan {
        bytes: &bytes,
        offset: 0,
        path: Vec::new(),
        cuts: Vec::new(),
    };
    scan.value(STRUCT, 0)?;
    let (mut repaired, mut from) = (Vec::new(), 0);
    for cut in scan.cuts {
        repaired.extend(bytes.get(from..cut.start)?);
        from = cut.end;
    }
    repaired.extend(&bytes[from..]);
    ParquetMetaDataReader::decode_metadata(&repaired).ok()
}

/// A pass over Thrift's compact protocol. Its methods return `None` for malformed input.
struct Scan<'a> {
    bytes: &'a [u8],
    offset: usize,
    /// The field numbers that lead to the current value.
    path: Vec<u64>,
    /// The bytes to remove, in ascending order.
    cuts: Vec<Range<usize>>,
}

impl Scan<'_> {
    fn value(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            _ if depth > NESTING_MAX => None,
            // Boolean and byte; the integers; double; binary.
            1..=3 => self.skip(1),
            4..=6 => self.varint().map(drop),
            7 => self.skip(8),
            8 => self.varint().and_then(|length| self.skip(length)),
            LIST => {
                let header = self.byte()?;
                let count = match header >> 4 {
                    15 => self.varint()?,
                    count => count.into(),
                };
                (0..count).try_for_each(|_| self.value(header & 15, depth + 1))
            }
            STRUCT => self.fields(depth),
            _ => None,
        }
    }

    fn fields(&mut self, depth: usize) -> Option<()> {
        let (mut number, mut cut_start) = (0, None);
        loop {
            let start = self.offset;
            let header = self.byte()?;
            if header == 0 {
                // Field numbers are stored as differences, so the cut includes the later fields.
                // They are optional statistics.
                self.cuts.extend(cut_start.map(|from| from..start));
                return Some(());
            }
            number = match header >> 4 {
                0 => self.varint()? >> 1,
                difference => number + u64::from(difference),
            };
            self.path.push(number);
            let kind = header & 15;
            if kind == LIST && self.path == PRIVATE_FIELD {
                cut_start.get_or_insert(start);
            }
            // The value of a boolean field is part of its header.
            if !matches!(kind, 1 | 2) {
                self.value(kind, depth + 1)?;
            }
            self.path.pop();
        }
    }

    fn varint(&mut self) -> Option<u64> {
        byte_fields::read_varint(|| self.byte())
    }

    fn byte(&mut self) -> Option<u8> {
        self.skip(1).map(|()| self.bytes[self.offset - 1])
    }

    fn skip(&mut self, count: u64) -> Option<()> {
        self.offset = self.offset.checked_add(count.try_into().ok()?)?;
        (self.offset <= self.bytes.len()).then_some(())
    }
}
