//! Varints and arrays of integers. Reading past the end yields zeros.

use std::cmp::Ordering;
use std::ops::Range;

pub(crate) use byte_fields::put_varint;
use bytes::Bytes;

/// The first eight bytes as an integer, padded with zeros.
#[inline]
pub(crate) fn prefix(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(first) => u64::from_be_bytes(*first),
        None => (bytes.iter().zip((0..8).rev()))
            .fold(0, |all, (byte, at)| all | u64::from(*byte) << (8 * at)),
    }
}

/// Compares byte strings, most of them without a call of `memcmp`.
#[inline(always)]
pub fn compare(a: &[u8], b: &[u8]) -> Ordering {
    match a.first_chunk::<8>().zip(b.first_chunk::<8>()) {
        Some((x, y)) if x != y => u64::from_be_bytes(*x).cmp(&u64::from_be_bytes(*y)),
        Some(_) if a.len() == 8 || b.len() == 8 => a.len().cmp(&b.len()),
        _ => a.cmp(b),
    }
}

pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    /// Never beyond the end.
    pub at: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8], at: usize) -> Reader<'a> {
        let at = at.min(bytes.len());
        Reader { bytes, at }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.at == self.bytes.len()
    }

    #[inline]
    pub fn byte(&mut self) -> u8 {
        let Some(byte) = self.bytes.get(self.at) else {
            return 0;
        };
        self.at += 1;
        *byte
    }

    #[inline]
    pub fn varint(&mut self) -> u64 {
        byte_fields::read_varint(|| Some(self.byte())).unwrap_or(0)
    }

    #[inline]
    pub fn u32(&mut self) -> u32 {
        self.varint() as u32
    }

    /// The next `count` bytes, or as many as there are.
    #[inline]
    pub fn range(&mut self, count: usize) -> Range<usize> {
        let start = self.at;
        self.at += count.min(self.bytes.len() - start);
        start..self.at
    }

    #[inline]
    pub fn take(&mut self, count: usize) -> &'a [u8] {
        &self.bytes[self.range(count)]
    }

    #[inline]
    pub fn skip_varints(&mut self, mut count: u64) {
        while count >= 8
            && let Some(word) = self.bytes[self.at..].first_chunk()
        {
            // Adds up the bytes that end a varint; not every target has a population count.
            const ONES: u64 = u64::MAX / 0xff;
            count -= (!u64::from_le_bytes(*word) >> 7 & ONES).wrapping_mul(ONES) >> 56;
            self.at += 8;
        }
        while count > 0 && !self.is_empty() {
            count -= u64::from(self.byte() < 0x80);
        }
    }
}

/// An array of integers within a block: an arithmetic progression, or offsets of 1, 2 or 4 bytes
/// from the least.
#[derive(Clone, Copy, Default)]
pub(crate) struct Integers {
    pub base: u32,
    /// 0 for a progression.
    pub width: u8,
    pub step: u32,
    pub start: usize,
}

impl Integers {
    pub fn write(out: &mut Vec<u8>, values: &[u32]) {
        let base = values.iter().copied().min().unwrap_or(0);
        put_varint(out, base);
        let step = values.get(1).map_or(0, |second| second - base);
        if (values.windows(2)).all(|it| it[1].checked_sub(it[0]) == Some(step)) {
            out.push(0);
            return put_varint(out, step);
        }
        let offsets = values.iter().map(|it| it - base);
        match offsets.clone().max().unwrap_or(0) {
            0..=0xff => {
                out.push(1);
                out.extend(offsets.map(|it| it as u8));
            }
            0x100..=0xffff => {
                out.push(2);
                out.extend(offsets.flat_map(|it| (it as u16).to_le_bytes()));
            }
            _ => {
                out.push(4);
                out.extend(offsets.flat_map(u32::to_le_bytes));
            }
        }
    }

    pub fn read(reader: &mut Reader<'_>, count: usize) -> Integers {
        let (base, width) = (reader.u32(), reader.byte());
        let step = if width == 0 { reader.u32() } else { 0 };
        let start = reader.range(count * usize::from(width)).start;
        Integers {
            base,
            width,
            step,
            start,
        }
    }

    #[inline(always)]
    pub fn get(&self, block: &Bytes, at: usize) -> u32 {
        if self.width == 0 {
            return self.base.wrapping_add(self.step.wrapping_mul(at as u32));
        }
        let bytes = |width: usize| block.get(self.start + at * width..).unwrap_or_default();
        self.base.wrapping_add(match self.width {
            1 => bytes(1).first().map_or(0, |it| u32::from(*it)),
            2 => (bytes(2).first_chunk()).map_or(0, |it| u16::from_le_bytes(*it).into()),
            _ => (bytes(4).first_chunk()).map_or(0, |it| u32::from_le_bytes(*it)),
        })
    }

    /// The number of the first `count` integers, which must ascend, that are below `bound`.
    #[inline]
    pub fn count_below(&self, block: &Bytes, count: usize, bound: u32) -> usize {
        if self.step == 1 {
            return count.min(bound.saturating_sub(self.base) as usize);
        }
        partition_point(0..count, |at| self.get(block, at) < bound)
    }
}

/// The first index for which `is_before` is false.
#[inline]
pub(crate) fn partition_point(mut range: Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    while !range.is_empty() {
        let middle = range.start + range.len() / 2;
        if is_before(middle) {
            range.start = middle + 1;
        } else {
            range.end = middle;
        }
    }
    range.start
}
