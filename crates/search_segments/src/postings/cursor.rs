//! Decodes a postings list. Chunks, packs, frequencies and positions are each read only if needed.

use std::ops::Range;

use bitpacking::{BitPacker, BitPacker4x};
use bytes::Bytes;

use super::{IMPACT_FREQUENCIES, Impacts, PACK, Postings};
use crate::blocks::Address;
use crate::encoding::{Reader, prefix, put_varint};

/// Reads postings in ascending order of row, a pack at a time. A tail counts as a short pack.
pub struct Cursor<'a> {
    list: Postings<'a>,
    state: State,
    /// Unused elements are arbitrary.
    numbers: [u32; PACK],
    frequencies: [u32; PACK],
    norms: [u32; PACK],
}

#[derive(Default)]
struct State {
    directory_at: usize,
    chunk: Bytes,
    chunk_at: usize,
    /// The number of postings of the chunk after the current pack.
    chunk_left: u32,
    /// The row after the current chunk, and after the current pack.
    chunk_end: u32,
    next_row: u32,
    /// The length of the current pack, and the current posting within it.
    len: usize,
    at: usize,
    packed: Option<PackedDetails>,
    unread_positions: Option<Address>,
    positions: Bytes,
    /// A posting of the current pack, and the offset of its positions in bits.
    positions_of: usize,
    positions_at: usize,
    /// 0 for varints.
    position_width: u8,
    next_pack_positions: usize,
}

/// Frequencies and norms that are not decoded yet.
struct PackedDetails {
    offset: usize,
    widths: [u8; 2],
    least_norm: u8,
}

impl<'a> Cursor<'a> {
    #[inline]
    pub(super) fn new(list: Postings<'a>) -> Cursor<'a> {
        Cursor {
            list,
            state: State::default(),
            numbers: [0; PACK],
            frequencies: [0; PACK],
            norms: [0; PACK],
        }
    }

    /// Starts `slot` on a list. This is cheaper than a new cursor for each of many short lists.
    #[inline]
    pub fn reuse<'c>(slot: &'c mut Option<Self>, list: Postings<'a>) -> &'c mut Self {
        match slot {
            Some(cursor) => {
                (cursor.list, cursor.state) = (list, State::default());
                cursor
            }
            None => slot.insert(Cursor::new(list)),
        }
    }

    /// Moves to the next pack that may have one of `rows`, and whose impacts are wanted. The pack
    /// may have other rows too.
    #[inline]
    pub fn next_pack(&mut self, rows: Range<u32>, is_wanted: impl Fn(Impacts) -> bool) -> bool {
        (self.state.len, self.state.at, self.state.positions_of) = (0, 0, 0);
        while self.state.next_row < rows.end {
            if (self.state.chunk_left == 0 || self.state.chunk_end <= rows.start)
                && !self.next_chunk(rows.start)
            {
                return false;
            }
            let state = &mut self.state;
            (state.positions_at, state.position_width) = (state.next_pack_positions * 8, 0);
            if state.chunk_left < PACK as u32 {
                return self.decode_tail();
            }
            let (mut reader, first) = (Reader::new(&state.chunk, state.chunk_at), state.next_row);
            state.next_row = first.saturating_add(reader.u32());
            state.next_pack_positions += reader.u32() as usize;
            let Some(&[gaps, frequencies, norms, positions, ref least @ ..]) =
                reader.take(8).as_array::<8>()
            else {
                return self.fail();
            };
            let bits = usize::from(gaps) + usize::from(frequencies) + usize::from(norms);
            let packed = reader.range(bits * PACK / 8);
            (state.chunk_at, state.chunk_left) = (reader.at, state.chunk_left - PACK as u32);
            if state.next_row <= rows.start {
                continue;
            }
            if packed.len() < bits * PACK / 8
                || gaps.max(frequencies) > 31
                || norms > 8
                || positions > 32
            {
                return self.fail();
            }
            let impacts = std::array::from_fn(|at| {
                let below_next = IMPACT_FREQUENCIES.get(at + 1).map_or(u32::MAX, |it| it - 1);
                (below_next.min(1 << frequencies), least[at])
            });
            if is_wanted(impacts) {
                state.position_width = positions;
                state.packed = Some(PackedDetails {
                    offset: packed.start + usize::from(gaps) * PACK / 8,
                    widths: [frequencies, norms],
                    least_norm: least[0],
                });
                return self.decode_numbers(first, packed.start, gaps);
            }
        }
        false
    }

    /// The rows of the current pack.
    #[inline]
    pub fn numbers(&self) -> &[u32] {
        &self.numbers[..self.state.len]
    }

    /// The rows, frequencies and norms of the current pack.
    #[inline]
    pub fn pack(&mut self) -> [&[u32]; 3] {
        if self.state.packed.is_some() {
            self.decode_details();
        }
        [&self.numbers, &self.frequencies, &self.norms].map(|it| &it[..self.state.len])
    }

    /// Moves forward to the first posting at or after the row `number`, and returns its row.
    #[inline]
    pub fn seek(&mut self, number: u32) -> Option<u32> {
        while self.state.len == 0 || self.state.next_row <= number {
            if !self.skip_to_pack(number) {
                return None;
            }
        }
        let (numbers, mut at) = (&self.numbers[..self.state.len], self.state.at);
        // Counting has no branches to mispredict.
        let below = |it: &[u32]| it.iter().map(|it| u32::from(*it < number)).sum::<u32>() as usize;
        loop {
            match numbers[at..].first_chunk::<16>() {
                Some(next) if next[15] < number => at += 16,
                Some(next) => break at += below(next),
                None => break at += below(&numbers[at..]),
            }
        }
        self.state.at = at;
        Some(numbers[at])
    }

    /// The frequency and norm of the posting that [`Cursor::seek`] has found.
    #[inline]
    pub fn details(&mut self) -> (u32, u8) {
        let at = self.state.at;
        let [_, frequencies, norms] = self.pack();
        (frequencies[at], norms[at] as u8)
    }

    /// Replaces `out` with the positions of that posting. Call it at most once per posting.
    #[inline]
    pub fn read_positions(&mut self, out: &mut Vec<u32>) {
        let mut position = 0_u32;
        out.clear();
        self.each_gap(self.state.at, |gap| {
            position = position.saturating_add(gap);
            out.push(position);
        });
    }

    /// Appends the positions of the pack's posting `at` as varints. It must ascend between calls.
    #[inline]
    pub(crate) fn copy_positions(&mut self, at: usize, out: &mut Vec<u8>) {
        self.each_gap(at, |gap| put_varint(out, gap));
    }

    #[inline]
    fn each_gap(&mut self, at: usize, mut visit: impl FnMut(u32)) {
        self.pack();
        let state = &mut self.state;
        if let Some(address) = state.unread_positions.take() {
            state.positions = self.list.blocks.read(address);
        }
        let bytes = if self.list.has_chunks {
            &state.positions
        } else {
            &state.chunk
        };
        let skipped = self.frequencies[state.positions_of..at].iter();
        let skipped: usize = skipped.map(|it| *it as usize).sum();
        let (mut left, width) = (self.frequencies[at], usize::from(state.position_width));
        state.positions_of = at + 1;
        if width == 0 {
            let mut reader = Reader::new(bytes, state.positions_at / 8);
            reader.skip_varints(skipped as u64);
            while left > 0 && !reader.is_empty() {
                visit(reader.u32());
                left -= 1;
            }
            state.positions_at = reader.at * 8;
            return;
        }
        state.positions_at += skipped * width;
        while left > 0
            && let Some(rest) = bytes.get(state.positions_at / 8..)
        {
            visit(
                ((prefix(rest).swap_bytes() >> (state.positions_at % 8)) & ((1 << width) - 1))
                    as u32,
            );
            (left, state.positions_at) = (left - 1, state.positions_at + width);
        }
    }

    fn skip_to_pack(&mut self, number: u32) -> bool {
        self.next_pack(number..u32::MAX, |_| true)
    }

    fn next_chunk(&mut self, number: u32) -> bool {
        let (list, state) = (&mut self.list, &mut self.state);
        state.chunk_left = 0;
        if !list.has_chunks && !list.bytes.is_empty() {
            state.chunk = std::mem::take(&mut list.bytes);
            (state.chunk_left, state.chunk_end) = (list.count, u32::MAX);
            return true;
        }
        let mut reader = Reader::new(&list.bytes, state.directory_at);
        while !reader.is_empty() {
            state.next_row = state.next_row.max(state.chunk_end);
            state.chunk_end = state.next_row.saturating_add(reader.u32());
            let (count, address) = (reader.u32(), Address::read(&mut reader));
            let (offset, len) = (address.end(), reader.u32());
            state.directory_at = reader.at;
            if state.chunk_end > number {
                (state.chunk, state.chunk_left) = (list.blocks.read(address), count);
                (state.chunk_at, state.next_pack_positions) = (0, 0);
                state.unread_positions = (len > 0).then_some(Address { offset, len });
                return true;
            }
        }
        false
    }

    fn decode_numbers(&mut self, first: u32, offset: usize, width: u8) -> bool {
        let (state, numbers) = (&mut self.state, &mut self.numbers);
        let (previous, packed) = (first.checked_sub(1), &state.chunk[offset..]);
        BitPacker4x::new().decompress_strictly_sorted(previous, packed, numbers, width);
        state.len = PACK;
        // Narrower gaps cannot add up to an overflow.
        let ascends = width <= 24 || numbers[0] >= first && numbers.is_sorted_by(|a, b| a < b);
        (ascends
            && state.next_row <= self.list.blocks.rows
            && numbers[PACK - 1] == state.next_row - 1)
            || self.fail()
    }

    fn decode_details(&mut self) {
        let Some(packed) = self.state.packed.take() else {
            return;
        };
        let (packer, bytes) = (BitPacker4x::new(), &self.state.chunk[packed.offset..]);
        let read = packer.decompress(bytes, &mut self.frequencies, packed.widths[0]);
        packer.decompress(&bytes[read..], &mut self.norms, packed.widths[1]);
        self.frequencies.iter_mut().for_each(|it| *it += 1);
        (self.norms.iter_mut()).for_each(|it| *it += u32::from(packed.least_norm));
    }

    fn decode_tail(&mut self) -> bool {
        let state = &mut self.state;
        let mut reader = Reader::new(&state.chunk, state.chunk_at);
        (state.len, state.packed) = (std::mem::take(&mut state.chunk_left) as usize, None);
        let mut next_row = u64::from(state.next_row);
        for at in 0..state.len {
            let head = reader.u32();
            next_row += u64::from(head >> 1);
            self.numbers[at] = next_row as u32;
            self.frequencies[at] = if head & 1 == 1 { 1 } else { reader.u32() };
            self.norms[at] = reader.byte().into();
            next_row += 1;
        }
        if !self.list.has_chunks {
            state.positions_at = reader.at * 8;
        }
        state.next_row = next_row as u32;
        (state.len > 0 && next_row <= self.list.blocks.rows.into()) || self.fail()
    }

    #[cold]
    fn fail(&mut self) -> bool {
        self.state = State::default();
        self.state.next_row = u32::MAX;
        self.list.blocks.check(false, "postings")
    }
}
