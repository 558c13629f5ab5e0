//! Reverse deltas: an old version of a large value, stored as its difference from a newer one.
//!
//! ```text
//! delta   offset of the base in the block, its length, pieces
//! piece   length * 2, offset in the base    |    length * 2 + 1, that many bytes
//! ```
//!
//! Numbers are LEB128. The *base* is a whole value of the same key, earlier in the same block, so the
//! newest version is read in place, and any other needs one block and one copy. Compaction moves a
//! delta to a newer base without building its value.

use std::ops::Range;

use byte_fields::put_varint;

use crate::Slice;
use crate::files::Fields;

/// The shortest run of equal bytes that is worth a piece.
const MATCH_BYTES: usize = 16;
/// How far from its expected offset a match is sought, in addition to twice the unmatched bytes.
const SEARCH_BYTES: usize = 2 << 10;
/// The searches for one value may pass over this multiple of its length.
const SEARCH_PASSES_MAX: usize = 4;
/// The deltas of one base may take its length divided by this, because its readers load them too.
const ROOM_DIVISOR: usize = 2;
/// A value may be this multiple of its base, which bounds what a corrupt delta can allocate.
const GROWTH_MAX: usize = 2;

/// A stored delta, and the block that has its base.
#[derive(Clone)]
pub(crate) struct Delta<'a> {
    block: &'a Slice,
    base: Range<usize>,
    pieces: &'a [u8],
}

/// A part of a value.
#[derive(Clone)]
enum Piece<'a> {
    Base(Range<usize>),
    Literal(&'a [u8]),
}

/// A range of a value that its base has too, at the offset `in_base`.
struct Match {
    range: Range<usize>,
    in_base: usize,
}

/// Encodes the older versions of one base.
pub(super) struct DeltaEncoder {
    base: Range<usize>,
    room_bytes: usize,
    /// The base of the last delta that was moved here, and its matches in this base.
    source: Option<(Slice, Vec<Match>)>,
}

impl<'a> Delta<'a> {
    /// `None` if the header is malformed.
    pub(super) fn parse(block: &'a Slice, stored: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(stored);
        let (start, length) = (number(&mut fields)?, number(&mut fields)?);
        let base = start..start + length;
        let pieces = fields.0;
        (base.end <= block.len()).then_some(Delta {
            block,
            base,
            pieces,
        })
    }

    /// The length of the value; `None` if the delta is malformed.
    pub(super) fn value_bytes(&self) -> Option<usize> {
        let (mut fields, mut length) = (Fields(self.pieces), 0);
        while !fields.0.is_empty() {
            length += self.bytes_of(Piece::read(&mut fields)?)?.len();
        }
        (length <= self.base.len() * GROWTH_MAX).then_some(length)
    }

    /// Builds the value.
    pub fn value(&self) -> Slice {
        let length = self.value_bytes().expect("its block was validated");
        let Ok(value) = Slice::build(length, |mut rest| {
            for bytes in self.pieces().filter_map(|it| self.bytes_of(it)) {
                let target;
                (target, rest) = rest.split_at_mut(bytes.len());
                target.copy_from_slice(bytes);
            }
            Ok::<(), std::convert::Infallible>(())
        });
        value
    }

    pub fn stored_bytes(&self) -> usize {
        self.pieces.len()
    }

    fn pieces(&self) -> impl Iterator<Item = Piece<'a>> {
        let mut fields = Fields(self.pieces);
        std::iter::from_fn(move || Piece::read(&mut fields))
    }

    fn bytes_of(&self, piece: Piece<'a>) -> Option<&'a [u8]> {
        match piece {
            Piece::Base(range) => self.block[self.base.clone()].get(range),
            Piece::Literal(bytes) => Some(bytes),
        }
    }
}

impl<'a> Piece<'a> {
    fn read(fields: &mut Fields<'a>) -> Option<Self> {
        let head = number(fields)?;
        if head % 2 == 1 {
            return fields.bytes(head / 2).map(Piece::Literal);
        }
        number(fields).map(|start| Piece::Base(start..start + head / 2))
    }
}

impl DeltaEncoder {
    /// `base` is the position of a whole value in the block that is being built.
    pub fn new(base: Range<usize>) -> Self {
        let (room_bytes, source) = (base.len() / ROOM_DIVISOR, None);
        DeltaEncoder {
            base,
            room_bytes,
            source,
        }
    }

    /// The delta of `value`; `None` if it must be stored whole.
    pub fn encode(&mut self, block: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let matches = find_matches(&block[self.base.clone()], value, self.room_bytes)?;
        let mut writer = PieceWriter::new(&self.base);
        writer.add_matched(value, 0..value.len(), &matches);
        self.admit(writer)
    }

    /// Like `encode` for the value of `delta`. Apart from one comparison of the two bases, its cost
    /// depends only on the sizes of the deltas.
    pub fn rebase(&mut self, block: &[u8], delta: &Delta<'_>) -> Option<Vec<u8>> {
        let old_base = &delta.block[delta.base.clone()];
        // `source` keeps its allocation alive, so equal addresses mean equal bytes.
        if !(self.source.as_ref()).is_some_and(|(known, _)| std::ptr::eq(&known[..], old_base)) {
            let matches = find_matches(&block[self.base.clone()], old_base, self.room_bytes)?;
            self.source = Some((delta.block.share(delta.base.clone()), matches));
        }
        let (_, matches) = self.source.as_ref()?;
        let mut writer = PieceWriter::new(&self.base);
        for piece in delta.pieces() {
            match piece {
                Piece::Base(range) => writer.add_matched(old_base, range, matches),
                Piece::Literal(bytes) => writer.literal.extend(bytes),
            }
        }
        self.admit(writer)
    }

    fn admit(&mut self, mut writer: PieceWriter) -> Option<Vec<u8>> {
        writer.end_literal();
        self.room_bytes = self.room_bytes.checked_sub(writer.stored.len())?;
        (writer.value_bytes <= self.base.len() * GROWTH_MAX).then_some(writer.stored)
    }
}

/// Writes a delta, and joins adjacent literal pieces.
struct PieceWriter {
    stored: Vec<u8>,
    literal: Vec<u8>,
    value_bytes: usize,
}

impl PieceWriter {
    fn new(base: &Range<usize>) -> Self {
        let mut stored = Vec::new();
        put_varint(&mut stored, base.start as u64);
        put_varint(&mut stored, base.len() as u64);
        PieceWriter {
            stored,
            literal: Vec::new(),
            value_bytes: 0,
        }
    }

    /// Adds a range of `value`, whose `matches` ascend.
    fn add_matched(&mut self, value: &[u8], range: Range<usize>, matches: &[Match]) {
        let later = &matches[matches.partition_point(|it| it.range.end <= range.start)..];
        let mut at = range.start;
        for found in later.iter().take_while(|it| it.range.start < range.end) {
            let shared = found.range.start.max(at)..found.range.end.min(range.end);
            self.literal.extend(&value[at..shared.start]);
            self.end_literal();
            put_varint(&mut self.stored, shared.len() as u64 * 2);
            put_varint(
                &mut self.stored,
                (found.in_base + shared.start - found.range.start) as u64,
            );
            self.value_bytes += shared.len();
            at = shared.end;
        }
        self.literal.extend(&value[at..range.end]);
    }

    fn end_literal(&mut self) {
        if !self.literal.is_empty() {
            self.value_bytes += self.literal.len();
            put_varint(&mut self.stored, self.literal.len() as u64 * 2 + 1);
            self.stored.append(&mut self.literal);
        }
    }
}

/// The parts of `value` that `base` has too, in linear time; `None` if more than `unmatched_max` bytes
/// remain. Updates keep the order of fields, so a match is sought only near the previous one, and at
/// the same distance from the end.
fn find_matches(base: &[u8], value: &[u8], mut unmatched_max: usize) -> Option<Vec<Match>> {
    let mut matches = Vec::new();
    let mut search_bytes = value.len() * SEARCH_PASSES_MAX;
    // The ends of the last match, and how far beyond it the next probe lies.
    let (mut end, mut base_end, mut skipped) = (0, 0, 0);
    while let Some(probe) = value.get(end + skipped..end + skipped + MATCH_BYTES) {
        let (at, expected) = (end + skipped, base_end + skipped);
        let is_at = |offset: &usize| base.get(*offset..).is_some_and(|it| it.starts_with(probe));
        let from_end = (at + base.len()).checked_sub(value.len());
        let search = || {
            // The first probes fall into the change itself.
            let reach = (skipped >= 2 * MATCH_BYTES).then_some(SEARCH_BYTES + 2 * skipped)?;
            let start = base_end.saturating_sub(MATCH_BYTES);
            let near = &base[start..base.len().min(expected + reach)];
            search_bytes = search_bytes.checked_sub(near.len())?;
            Some(start + memchr::memmem::find(near, probe)?)
        };
        let Some(found) = [expected]
            .into_iter()
            .chain(from_end)
            .find(is_at)
            .or_else(search)
        else {
            skipped = Some((skipped * 2).max(4)).filter(|_| skipped <= unmatched_max)?;
            continue;
        };
        let earlier = value[end..at].iter().rev().zip(base[..found].iter().rev());
        let before = earlier.take_while(|(one, other)| one == other).count();
        let length = common_prefix(&value[at..], &base[found..]);
        unmatched_max = unmatched_max.checked_sub(skipped - before)?;
        matches.push(Match {
            range: at - before..at + length,
            in_base: found - before,
        });
        (end, base_end, skipped) = (at + length, found + length, 0);
    }
    (value.len() - end <= unmatched_max).then_some(matches)
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    const CHUNK: usize = 256;
    let chunks = one.chunks_exact(CHUNK).zip(other.chunks_exact(CHUNK));
    let whole = chunks.take_while(|(one, other)| one == other).count() * CHUNK;
    let bytes = one[whole..].iter().zip(&other[whole..]);
    whole + bytes.take_while(|(one, other)| one == other).count()
}

fn number(fields: &mut Fields<'_>) -> Option<usize> {
    u32::try_from(fields.varint()?).ok().map(|it| it as usize)
}
