//! Delta encoding of an updated document, so that a small change to a large document stays small in
//! the log. A delta is a sequence of literals and of copies from two sources: the old document, and
//! the diff in the update's change event.
//!
//! ```text
//! literal:         0 · length u32 · bytes
//! copy from old:   1 · offset u32 · length u32
//! copy from diff:  2 · offset u32 · length u32
//! ```
//!
//! Only this encoding is part of the log format. The matching algorithm in [`Delta::between`] may
//! change freely.

use crate::fields::{DecodeError, Input, Output};
use crate::limits::DOCUMENT_BYTES_MAX;

const LITERAL: u8 = 0;
const OLD: u8 = 1;
const DIFF: u8 = 2;

/// The length of a probe, and so the minimum match length. Shorter matches would save too little to
/// be worth a copy instruction.
const PROBE_BYTES: usize = 24;
/// Within this distance of a mismatch, probes are closely spaced and are only compared at the
/// expected offsets. Further away, the sources are also searched for them.
const NEAR_BYTES: usize = 64;
/// The search budget, as a multiple of the size of both sources. It keeps the cost linear.
const SEARCH_PASSES_MAX: usize = 8;

/// A delta-encoded document; see the module documentation for the encoding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delta(pub(super) Vec<u8>);

impl Delta {
    /// Encodes `new` relative to `old` and `diff`. `diff` is empty for a replacement.
    pub fn between(old: &[u8], diff: &[u8], new: &[u8]) -> Delta {
        let mut matcher = Matcher {
            old,
            diff,
            new,
            shift: 0,
            search_bytes: SEARCH_PASSES_MAX * (old.len() + diff.len()),
        };
        let mut output = Output::with_capacity(64);
        let literal = |output: &mut Output, bytes: &[u8]| {
            if !bytes.is_empty() {
                output.u8(LITERAL);
                output.bytes(bytes);
            }
        };
        let mut done = 0;
        while let Some(found) = matcher.next(done) {
            literal(&mut output, &new[done..found.start]);
            output.u8(found.source);
            output.count(found.offset);
            output.count(found.length);
            done = found.start + found.length;
        }
        literal(&mut output, &new[done..]);
        Delta(output.bytes)
    }

    /// Reconstructs the new document. Fails only if the delta was not made from these sources.
    pub(crate) fn apply(&self, old: &[u8], diff: &[u8]) -> Result<Vec<u8>, DecodeError> {
        const FIELD: &str = "delta";
        let mut input = Input::new(&self.0);
        let (mut parts, mut bytes) = (Vec::new(), 0);
        while !input.remaining().is_empty() {
            let value = input.u8(FIELD)?;
            let part = match value {
                LITERAL => Some(input.bytes(FIELD)?),
                OLD | DIFF => {
                    let (offset, length) = (input.u32(FIELD)?, input.u32(FIELD)?);
                    let source = if value == OLD { old } else { diff };
                    let rest = source.get(offset as usize..);
                    rest.and_then(|rest| rest.get(..length as usize))
                }
                _ => None,
            };
            let part = part.filter(|part| bytes + part.len() <= DOCUMENT_BYTES_MAX);
            let part = part.ok_or(DecodeError::UnknownValue {
                field: FIELD,
                value,
            })?;
            bytes += part.len();
            parts.push(part);
        }
        Ok(parts.concat())
    }

    /// The delta's size in the log.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

struct Matcher<'a> {
    old: &'a [u8],
    diff: &'a [u8],
    new: &'a [u8],
    /// The offset in `old` minus the offset in `new`, at the last match between the two.
    shift: isize,
    /// The remaining search budget.
    search_bytes: usize,
}

/// `new[start..][..length]` equals the bytes at `offset` in `source`.
struct Match {
    start: usize,
    source: u8,
    offset: usize,
    length: usize,
}

impl Matcher<'_> {
    /// Probes at growing distances from `from`, and extends the first hit in both directions.
    fn next(&mut self, from: usize) -> Option<Match> {
        let last = self.new.len().checked_sub(PROBE_BYTES)?;
        let room = last.checked_sub(from)?;
        let mut gap = 0;
        let (at, (source, offset)) = loop {
            let at = from + gap.min(room);
            if let Some(found) = self.locate(from, at) {
                break (at, found);
            }
            if at == last {
                return None;
            }
            gap += if gap < NEAR_BYTES { 8 } else { gap };
        };
        let bytes = if source == OLD { self.old } else { self.diff };
        if source == OLD {
            self.shift = offset.cast_signed() - at.cast_signed();
        }
        let before = common_suffix(&self.new[from..at], &bytes[..offset]);
        Some(Match {
            start: at - before,
            source,
            offset: offset - before,
            length: before + common_prefix(&self.new[at..], &bytes[offset..]),
        })
    }

    /// Finds the probe that starts at `new[at]`, and returns its source and its offset there.
    fn locate(&mut self, from: usize, at: usize) -> Option<(u8, usize)> {
        let probe = &self.new[at..at + PROBE_BYTES];
        // Try the likely offsets first: most updates leave the bytes in place, or shift everything
        // after one field.
        let from_end = self.old.len().cast_signed() - self.new.len().cast_signed();
        for shift in [self.shift, from_end] {
            if let Some(offset) = at.checked_add_signed(shift)
                && self.old.get(offset..offset + PROBE_BYTES) == Some(probe)
            {
                return Some((OLD, offset));
            }
        }
        if at - from < NEAR_BYTES {
            return None;
        }
        let start = from.saturating_add_signed(self.shift).min(self.old.len());
        for (source, bytes, start) in [(DIFF, self.diff, 0), (OLD, self.old, start)] {
            let bytes = &bytes[start..];
            let bytes = &bytes[..bytes.len().min(self.search_bytes)];
            let found = memchr::memmem::find(bytes, probe);
            self.search_bytes -= found.unwrap_or(bytes.len());
            if let Some(offset) = found {
                return Some((source, start + offset));
            }
        }
        None
    }
}

/// The chunk sizes for comparisons. Slice comparison is vectorized, so the loops below start with
/// the largest chunks.
const STRIDES: [usize; 3] = [1024, 32, 1];

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    STRIDES.into_iter().fold(0, |length, stride| {
        let left = left[length..].chunks_exact(stride);
        let pairs = left.zip(right[length..].chunks_exact(stride));
        length + stride * pairs.take_while(|(left, right)| left == right).count()
    })
}

fn common_suffix(left: &[u8], right: &[u8]) -> usize {
    STRIDES.into_iter().fold(0, |length, stride| {
        let left = left[..left.len() - length].rchunks_exact(stride);
        let pairs = left.zip(right[..right.len() - length].rchunks_exact(stride));
        length + stride * pairs.take_while(|(left, right)| left == right).count()
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn noise(seed: u64, bytes: usize) -> Vec<u8> {
        let byte = |at: usize| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed) as u8;
        (0..bytes).map(byte).collect()
    }

    proptest! {
        #[test]
        fn a_delta_restores_the_new_version(
            old in vec(0..2u8, 0..3_000),
            diff in vec(0..3u8, 0..200),
            edits in vec((0..3_000usize, 0..200usize, 0..200usize), 0..5),
        ) {
            let mut new = old.clone();
            for (at, removed, added) in edits {
                let at = at.min(new.len());
                let removed = at..new.len().min(at + removed);
                new.splice(removed, diff.iter().copied().take(added));
            }
            prop_assert_eq!(Delta::between(&old, &diff, &new).apply(&old, &diff), Ok(new));
        }

        #[test]
        fn any_bytes_are_applied_or_rejected(bytes in vec(0..4u8, 0..40)) {
            let applied = Delta(bytes).apply(b"old", b"diff");
            prop_assert!(applied.is_err() || applied.is_ok_and(|new| new.len() < 40));
        }
    }

    #[test]
    fn scattered_changes_of_any_length_stay_small() {
        let (old, value) = (noise(1, 500_000), noise(2, 20_000));
        let mut new = old.clone();
        new.splice(400_000..400_000, value.iter().copied());
        new.drain(300_000..330_000);
        new.splice(200_000..200_004, [1; 8]);
        new[100_000] ^= 1;
        new[0] ^= 1;
        let delta = Delta::between(&old, &value, &new);
        assert!(delta.bytes() < 150, "{} bytes", delta.bytes());
        assert_eq!(delta.apply(&old, &value), Ok(new));
    }

    #[test]
    fn a_delta_cannot_exceed_the_size_of_a_document() {
        let old = vec![0; DOCUMENT_BYTES_MAX / 2 + 1];
        let once = Delta::between(&old, &[], &old);
        assert!(Delta(once.0.repeat(2)).apply(&old, &[]).is_err());
    }
}
