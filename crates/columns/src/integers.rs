//! Encodes integer lists, with optional delta encoding and frame-of-reference bit packing, and the
//! varints and byte strings of a block's header.
//!
//! ```text
//! list    0, groups of the values | 1, the first value, groups of the differences
//! group   the least of up to 128 numbers, a width in bits, each number minus the least
//! ```
//!
//! Arithmetic wraps, so any values can be encoded.

const GROUP_VALUES: usize = 128;

/// Appends a LEB128 varint.
pub(crate) fn put(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn put_signed(out: &mut Vec<u8>, number: i64) {
    put(out, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a non-empty list, delta-encoded if that is shorter.
pub(crate) fn put_list(out: &mut Vec<u8>, values: &[i64]) {
    let differences: Vec<i64> = values
        .windows(2)
        .map(|it| it[1].wrapping_sub(it[0]))
        .collect();
    let bits = |values: &[i64]| -> usize {
        let groups = values.chunks(GROUP_VALUES);
        groups.map(|it| it.len() * frame(it).1 as usize).sum()
    };
    let is_differenced = bits(&differences) < bits(values);
    out.push(u8::from(is_differenced));
    if is_differenced {
        put_signed(out, values[0]);
    }
    let numbers = if is_differenced { &differences } else { values };
    for group in numbers.chunks(GROUP_VALUES) {
        let (least, width) = frame(group);
        put_signed(out, least);
        out.push(width as u8);
        let (mut pending, mut bits) = (0_u128, 0);
        for number in group {
            pending |= u128::from(number.wrapping_sub(least).cast_unsigned()) << bits;
            bits += width;
            if bits >= 64 {
                out.extend((pending as u64).to_le_bytes());
                (pending, bits) = (pending >> 64, bits - 64);
            }
        }
        out.extend(&pending.to_le_bytes()[..bits.div_ceil(8) as usize]);
    }
}

/// The minimum of a group, and the number of bits needed for the offsets from that minimum.
fn frame(group: &[i64]) -> (i64, u32) {
    let ends = |(least, greatest): (i64, i64), it: &i64| (least.min(*it), greatest.max(*it));
    let (least, greatest) = group.iter().fold((i64::MAX, i64::MIN), ends);
    (least, 64 - greatest.abs_diff(least).leading_zeros())
}

/// A reader over the bytes that remain to be decoded.
pub(crate) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    pub fn signed(&mut self) -> Option<i64> {
        let number = self.number()?;
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    pub fn count(&mut self, most: usize) -> Option<usize> {
        usize::try_from(self.number()?)
            .ok()
            .filter(|it| *it <= most)
    }

    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let count = self.count(usize::MAX)?;
        self.take(count)
    }

    pub fn list(&mut self, count: usize) -> Option<Vec<i64>> {
        let mut values = Vec::with_capacity(count);
        let is_differenced = self.byte()? == 1;
        if is_differenced {
            values.push(self.signed()?);
        }
        // Each group is copied into a padded buffer, so that each number can be read with one
        // unaligned load.
        let mut padded = [0; GROUP_VALUES * 8 + 16];
        while values.len() < count {
            let (least, width) = (
                self.signed()?,
                usize::from(self.byte().filter(|it| *it <= 64)?),
            );
            let length = GROUP_VALUES.min(count - values.len());
            let packed = self.take((length * width).div_ceil(8))?;
            padded[..packed.len()].copy_from_slice(packed);
            let mask = ((1_u128 << width) - 1) as u64;
            values.extend((0..length).map(|at| {
                let word = padded[at * width / 8..]
                    .first_chunk()
                    .expect("it is padded");
                let distance = (u128::from_le_bytes(*word) >> (at * width % 8)) as u64 & mask;
                least.wrapping_add_unsigned(distance)
            }));
        }
        if is_differenced {
            let mut sum = 0_i64;
            for value in &mut values {
                sum = sum.wrapping_add(*value);
                *value = sum;
            }
        }
        (values.len() == count).then_some(values)
    }
}
