//! Bloom filters over the [hashes](crate::lsm::memtable::hash) of keys.
//!
//! ```text
//! "LSM", 3, 0, 0, number of bits u64, number of probes u64, bits (most significant first)
//! ```

use crate::files::Fields;

const MAGIC: [u8; 6] = *b"LSM\x03\0\0";
const HEADER_BYTES: usize = MAGIC.len() + 16;
/// The filter's size, which gives about 1% false positives.
pub(super) const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 6;
const PROBES_MAX: u64 = 64;

/// Builds a filter from at least one hash.
pub(super) fn build(hashes: &[u64]) -> Vec<u8> {
    let bytes = (hashes.len() * BITS_PER_KEY).div_ceil(8);
    let bits = bytes as u64 * 8;
    let mut filter = [&MAGIC[..], &bits.to_le_bytes(), &PROBES.to_le_bytes()].concat();
    filter.resize(HEADER_BYTES + bytes, 0);
    let bits = Modulus::new(bits);
    for hash in hashes {
        for (byte, mask) in probes(*hash, bits, PROBES) {
            filter[byte] |= mask;
        }
    }
    filter
}

pub(super) fn is_valid(filter: &[u8]) -> bool {
    parameters(filter).is_some_and(|(bits, count)| {
        let stored_bits = (filter.len() - HEADER_BYTES) as u64 * 8;
        filter.starts_with(&MAGIC) && (1..=stored_bits).contains(&bits) && count <= PROBES_MAX
    })
}

/// False only if the hash was not added to the filter, which must be valid.
#[inline]
pub(super) fn may_contain(filter: &[u8], hash: u64) -> bool {
    let (bits, count) = parameters(filter).expect("the filter was validated");
    probes(hash, Modulus::new(bits), count).all(|(byte, mask)| filter[byte] & mask != 0)
}

#[inline]
fn parameters(filter: &[u8]) -> Option<(u64, u64)> {
    let mut fields = Fields(filter.get(MAGIC.len()..)?);
    Some((fields.u64()?, fields.u64()?))
}

/// The offset and mask of each bit of a hash, by double hashing.
#[inline]
fn probes(mut hash: u64, bits: Modulus, count: u64) -> impl Iterator<Item = (usize, u8)> {
    let mut stride = (hash >> 32).wrapping_mul(0x517c_c1b7_2722_0a95);
    (0..count).map(move |probe| {
        let bit = bits.reduce(hash) as usize;
        hash = hash.wrapping_add(stride);
        stride = stride.wrapping_mul(probe + 1);
        (HEADER_BYTES + bit / 8, 0x80 >> (bit % 8))
    })
}

/// Remainders by Barrett reduction. On many CPUs, a 64-bit division takes longer than all the rest of
/// a key's probes.
#[derive(Clone, Copy)]
struct Modulus {
    divisor: u64,
    reciprocal: u64,
}

impl Modulus {
    #[inline]
    fn new(divisor: u64) -> Self {
        Self {
            divisor,
            reciprocal: u64::MAX / divisor,
        }
    }

    #[inline]
    fn reduce(self, number: u64) -> u64 {
        // This quotient is exact, or too small by one.
        let quotient = (u128::from(number) * u128::from(self.reciprocal)) >> u64::BITS;
        let rest = number - quotient as u64 * self.divisor;
        rest.min(rest.wrapping_sub(self.divisor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn reduction_equals_the_remainder(number in 0..=u64::MAX, divisor in 0..=u64::MAX, shift in 0..u64::BITS) {
            for divisor in [u64::max(divisor >> shift, 1), 1 << shift, u64::MAX] {
                for number in [number, 0, divisor - 1, number - number % divisor, u64::MAX] {
                    assert_eq!(Modulus::new(divisor).reduce(number), number % divisor);
                }
            }
        }
    }
}
