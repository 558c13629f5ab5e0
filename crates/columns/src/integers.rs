//! Encodes integer lists, with optional delta encoding and frame-of-reference bit packing, and the
//! varints and byte strings of a block's header.
//!
//! ```text
//! list    0, groups of the values | 1, the first value, groups of the differences
//! group   the least of up to 128 numbers, a width in bits, each number minus the least
//! ```
//!
//! Arithmetic wraps, so any values can be encoded.

use byte_fields::{Fields, put_varint};

const GROUP_VALUES: usize = 128;

pub(crate) fn put_signed(out: &mut Vec<u8>, number: i64) {
    put_varint(out, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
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

/// The fields that only column blocks have.
pub(crate) trait BlockFields {
    fn signed(&mut self) -> Option<i64>;
    fn count(&mut self, most: usize) -> Option<usize>;
    fn list(&mut self, count: usize) -> Option<Vec<i64>>;
}

impl BlockFields for Fields<'_> {
    fn signed(&mut self) -> Option<i64> {
        let number = self.varint()?;
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    fn count(&mut self, most: usize) -> Option<usize> {
        usize::try_from(self.varint()?)
            .ok()
            .filter(|it| *it <= most)
    }

    fn list(&mut self, count: usize) -> Option<Vec<i64>> {
        let mut values = Vec::with_capacity(count);
        let is_differenced = self.u8()? == 1;
        if is_differenced {
            values.push(self.signed()?);
        }
        // Each group is copied into a padded buffer, so that each number can be read with one
        // unaligned load.
        let mut padded = [0; GROUP_VALUES * 8 + 16];
        while values.len() < count {
            let (least, width) = (
                self.signed()?,
                usize::from(self.u8().filter(|it| *it <= 64)?),
            );
            let length = GROUP_VALUES.min(count - values.len());
            let packed = self.bytes((length * width).div_ceil(8))?;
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
