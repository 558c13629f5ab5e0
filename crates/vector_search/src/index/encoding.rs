//! The primitives of the stored form: little-endian 32-bit numbers, and lists with a length prefix.
//! Reading allocates only as input arrives, so a corrupt length cannot cause a huge allocation.

use std::io::{self, Read, Write};

/// Fails unless a condition on stored data holds.
pub fn check(is_consistent: bool) -> io::Result<()> {
    if is_consistent {
        return Ok(());
    }
    let message = "the stored vector index is inconsistent";
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

pub fn write_length(out: &mut dyn Write, length: usize) -> io::Result<()> {
    let length = u32::try_from(length).map_err(io::Error::other)?;
    out.write_all(&length.to_le_bytes())
}

pub fn read_number(input: &mut dyn Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_le_bytes(bytes))
}

pub fn write_numbers(out: &mut dyn Write, numbers: &[u32]) -> io::Result<()> {
    write_length(out, numbers.len())?;
    (numbers.iter()).try_for_each(|number| out.write_all(&number.to_le_bytes()))
}

pub fn read_numbers(input: &mut dyn Read) -> io::Result<Vec<u32>> {
    let length = read_number(input)?;
    (0..length).map(|_| read_number(input)).collect()
}

/// Reads a strictly ascending list of numbers below `row_count`.
pub fn read_rows(input: &mut dyn Read, row_count: u32) -> io::Result<Vec<u32>> {
    let rows = read_numbers(input)?;
    check(rows.is_sorted_by(|a, b| a < b) && rows.last().is_none_or(|last| *last < row_count))?;
    Ok(rows)
}

pub fn write_bytes(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    write_length(out, bytes.len())?;
    out.write_all(bytes)
}

pub fn read_bytes(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let length = read_number(input)?;
    let mut bytes = Vec::new();
    input.take(length.into()).read_to_end(&mut bytes)?;
    check(bytes.len() == length as usize)?;
    Ok(bytes)
}
