//! Little-endian integers, LEB128 varints and byte strings, as the stored formats use them.
#![forbid(unsafe_code)]

/// Reads fields from the front of the remaining bytes. A method returns `None` if they end first.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    /// The next `count` bytes.
    #[inline]
    pub fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    /// A copy of the next `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    /// The next byte.
    #[inline]
    pub fn u8(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// A little-endian `u16`.
    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// A little-endian `u32`.
    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// A little-endian `u64`.
    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// A little-endian `u128`.
    #[inline]
    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// See [`read_varint`].
    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        read_varint(|| self.u8())
    }

    /// A byte string with a `u16` length prefix.
    #[inline]
    pub fn key(&mut self) -> Option<&'a [u8]> {
        let length = self.u16()?;
        self.bytes(length.into())
    }

    /// A byte string with a varint length prefix.
    #[inline]
    pub fn counted(&mut self) -> Option<&'a [u8]> {
        let length = self.varint()?;
        self.bytes(length.try_into().ok()?)
    }

    /// UTF-8 text with a `u32` length prefix.
    pub fn text(&mut self) -> Option<&'a str> {
        let length = self.u32()?;
        str::from_utf8(self.bytes(length as usize)?).ok()
    }
}

/// Decodes a LEB128 number; `None` if the bytes end first, or if it has more than ten.
#[inline(always)]
pub fn read_varint(mut next_byte: impl FnMut() -> Option<u8>) -> Option<u64> {
    let mut byte = next_byte()?;
    let (mut number, mut shift) = (u64::from(byte & 0x7f), 7);
    while byte >= 0x80 {
        byte = next_byte()?;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        shift += 7;
    }
    Some(number)
}

/// Appends a LEB128 number.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, number: impl Into<u64>) {
    let mut number = number.into();
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip_and_malformed_ones_are_rejected() {
        assert_eq!(Fields(&[0xac, 2]).varint(), Some(300));
        for number in (0..64).flat_map(|bits| [1 << bits, u64::MAX >> bits, 0]) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, number);
            let mut fields = Fields(&bytes);
            assert_eq!((fields.varint(), fields.u8()), (Some(number), None));
            assert_eq!(Fields(&bytes[..bytes.len() - 1]).varint(), None);
        }
        assert_eq!(Fields(&[&[0x80; 10][..], &[0]].concat()).varint(), None);
    }
}
