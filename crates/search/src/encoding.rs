//! The integers and strings of checkpoint files.

use std::io::{self, Read, Write};

use crate::documents::Key;

pub(crate) fn invalid(cause: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

pub(crate) fn write_u64(out: &mut dyn Write, value: u64) -> io::Result<()> {
    out.write_all(&value.to_le_bytes())
}

pub(crate) fn read_u64(input: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

pub(crate) fn write_key(out: &mut dyn Write, key: &[u8]) -> io::Result<()> {
    let length = u16::try_from(key.len()).expect("long `_id`s are shortened");
    out.write_all(&length.to_le_bytes())?;
    out.write_all(key)
}

pub(crate) fn read_key(input: &mut dyn Read) -> io::Result<Key> {
    let mut length = [0; 2];
    input.read_exact(&mut length)?;
    let mut key = vec![0; u16::from_le_bytes(length).into()];
    input.read_exact(&mut key)?;
    Ok(key.into())
}

pub(crate) fn write_bytes(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    write_u64(out, bytes.len() as u64)?;
    out.write_all(bytes)
}

pub(crate) fn read_bytes(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let (length, mut bytes) = (read_u64(input)?, Vec::new());
    if input.take(length).read_to_end(&mut bytes)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}
