//! The serialized form of an index. The caller adds a version and a checksum.
//!
//! ```text
//! index  = document count, field count, field*, removed count, number*
//! field  = name, 0, row count, (number, length)*, (1, term, postings, positions)*, 0
//!        | name, 1, row count, (number, value count, value*)*
//! ```
//!
//! Integers are LEB128 varints, and byte strings are length-prefixed. Reading rebuilds the index
//! through the normal insertion code, so corrupt input cannot produce an index that makes a search
//! panic.

use std::io::{self, Read, Write};
use std::sync::Arc;

use super::{Field, Index, Postings};
use crate::definition::Definition;

impl Index {
    /// Writes the index, including which documents are removed. `out` should be buffered.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_integer(out, self.count as usize)?;
        write_integer(out, self.fields.len())?;
        for (name, field) in &self.fields {
            write_bytes(out, name.as_bytes())?;
            write_integer(out, usize::from(matches!(field, Field::Column(_))))?;
            self.write_field(*field, out)?;
        }
        write_integer(out, self.removed_count as usize)?;
        self.removed
            .ones()
            .try_for_each(|number| write_integer(out, number))
    }

    /// Reads exactly the bytes that [`Index::write`] wrote for an index with this definition.
    pub fn read(definition: Arc<Definition>, input: &mut dyn Read) -> io::Result<Index> {
        let mut index = Index::new(definition);
        index.count = read_u32(input)?;
        for _ in 0..read_integer(input)? {
            let name = String::from_utf8(read_bytes(input)?).map_err(|_| corrupt("field name"))?;
            if index.fields.contains_key(name.as_str()) {
                return Err(corrupt("field name"));
            }
            match read_integer(input)? {
                0 => index.read_text(&name, input)?,
                1 => index.read_column(&name, input)?,
                _ => return Err(corrupt("field type")),
            }
        }
        index.texts_of_documents.sort_unstable();
        let mut least = 0;
        for _ in 0..read_integer(input)? {
            let number = index.read_number(&mut least, input)?;
            index.remove(number);
        }
        Ok(index)
    }

    fn write_field(&self, field: Field, out: &mut dyn Write) -> io::Result<()> {
        let numbers = self.numbers(field);
        write_integer(out, numbers.len())?;
        for (row, number) in numbers.iter().enumerate() {
            write_integer(out, *number as usize)?;
            match field {
                Field::Text(id) => {
                    write_integer(out, self.texts[id as usize].lengths[row] as usize)?
                }
                Field::Column(id) => {
                    let mut values = self.columns[id as usize].row(row);
                    write_integer(out, values.len())?;
                    values.try_for_each(|value| write_bytes(out, value))?;
                }
            }
        }
        let Field::Text(id) = field else {
            return Ok(());
        };
        let mut terms = self.dictionary.terms_from(id, b"");
        while let Some((term, postings)) = terms.next() {
            write_integer(out, 1)?;
            write_bytes(out, term)?;
            write_bytes(out, &postings.documents)?;
            write_bytes(out, &postings.positions)?;
        }
        write_integer(out, 0)
    }

    fn read_text(&mut self, name: &str, input: &mut dyn Read) -> io::Result<()> {
        let id = self.text_id_or_new(name);
        let mut least = 0;
        for _ in 0..read_integer(input)? {
            let number = self.read_number(&mut least, input)?;
            self.push_length(id, number, read_u32(input)?);
        }
        while read_integer(input)? != 0 {
            let term = String::from_utf8(read_bytes(input)?).map_err(|_| corrupt("term"))?;
            let read = Postings::decode(read_bytes(input)?, read_bytes(input)?, self.count);
            let read = read.ok_or_else(|| corrupt("postings"))?;
            self.dictionary
                .update(id, term.as_bytes(), |postings| *postings = read);
        }
        Ok(())
    }

    fn read_column(&mut self, name: &str, input: &mut dyn Read) -> io::Result<()> {
        let id = self.column_id_or_new(name);
        let mut least = 0;
        let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
        for _ in 0..read_integer(input)? {
            let number = self.read_number(&mut least, input)?;
            bytes.clear();
            for _ in 0..read_integer(input)? {
                let start = bytes.len();
                append_bytes(input, &mut bytes)?;
                ranges.push(start..bytes.len());
            }
            self.push_values(id, number, ranges.drain(..).map(|range| &bytes[range]));
        }
        Ok(())
    }

    /// Reads the next document number of a strictly ascending list, and advances its lower bound
    /// `least`.
    fn read_number(&self, least: &mut u32, input: &mut dyn Read) -> io::Result<u32> {
        let number = read_u32(input)?;
        if !(*least..self.count).contains(&number) {
            return Err(corrupt("document number"));
        }
        *least = number + 1;
        Ok(number)
    }
}

fn corrupt(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("invalid {what} in a text search index"),
    )
}

fn write_integer(out: &mut dyn Write, mut value: usize) -> io::Result<()> {
    let mut bytes = [0; 10];
    let mut last = 0;
    while value >= 0x80 {
        bytes[last] = value as u8 | 0x80;
        value >>= 7;
        last += 1;
    }
    bytes[last] = value as u8;
    out.write_all(&bytes[..=last])
}

fn write_bytes(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    write_integer(out, bytes.len())?;
    out.write_all(bytes)
}

fn read_integer(input: &mut dyn Read) -> io::Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        value |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            return Ok(value);
        }
    }
    Err(corrupt("integer"))
}

fn read_u32(input: &mut dyn Read) -> io::Result<u32> {
    read_integer(input)?
        .try_into()
        .map_err(|_| corrupt("integer"))
}

fn read_bytes(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    append_bytes(input, &mut bytes)?;
    Ok(bytes)
}

/// Reads in chunks, so that a corrupt length cannot cause a huge allocation.
fn append_bytes(input: &mut dyn Read, out: &mut Vec<u8>) -> io::Result<()> {
    let mut missing = read_integer(input)?;
    while missing > 0 {
        let (start, chunk) = (out.len(), missing.min(1 << 16));
        out.resize(start + chunk as usize, 0);
        input.read_exact(&mut out[start..])?;
        missing -= chunk;
    }
    Ok(())
}
