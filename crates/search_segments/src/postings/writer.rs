//! Encodes postings lists, one after the other.

use bitpacking::{BitPacker, BitPacker4x};

use super::{IMPACT_FREQUENCIES, PACK};
use crate::blocks::BlockWriter;
use crate::encoding::{Reader, put_varint};

const INLINE_BYTES_MAX: usize = 96;
/// A chunk ends with the pack that takes its postings and positions to this size.
const CHUNK_BYTES: usize = 16 << 10;
/// A chunk ends within a pack once its positions have this size.
const POSITIONS_BYTES_MAX: usize = 128 << 10;

pub(crate) struct PostingsWriter {
    numbers: [u32; PACK],
    frequencies: [u32; PACK],
    norms: [u32; PACK],
    /// The number of postings in those arrays.
    pending: usize,
    /// The positions of the chunk. The caller appends those of a posting before it pushes it.
    pub positions: Vec<u8>,
    packed_positions: usize,
    /// Scratch space.
    gaps: Vec<u32>,
    chunk: Vec<u8>,
    chunk_count: u32,
    /// The row after the last chunk, and after the last encoded posting.
    chunk_start: u32,
    next_row: u32,
    directory: Vec<u8>,
    count: u32,
}

impl PostingsWriter {
    pub fn new() -> PostingsWriter {
        PostingsWriter {
            numbers: [0; PACK],
            frequencies: [0; PACK],
            norms: [0; PACK],
            pending: 0,
            positions: Vec::new(),
            packed_positions: 0,
            gaps: Vec::new(),
            chunk: Vec::new(),
            chunk_count: 0,
            chunk_start: 0,
            next_row: 0,
            directory: Vec::new(),
            count: 0,
        }
    }

    /// Numbers must ascend.
    #[inline]
    pub fn push(&mut self, out: &mut BlockWriter<'_>, number: u32, frequency: u32, norm: u8) {
        let at = self.pending % PACK;
        (self.numbers[at], self.frequencies[at]) = (number, frequency.max(1));
        self.norms[at] = norm.into();
        self.pending += 1;
        if self.pending == PACK {
            self.write_pack();
            if self.chunk.len() + self.positions.len() >= CHUNK_BYTES {
                self.write_chunk(out);
            }
        } else if self.positions.len() >= POSITIONS_BYTES_MAX {
            self.write_tail();
            self.write_chunk(out);
        }
    }

    /// Ends the list, and replaces `value` with its entry. Returns false if it is empty.
    pub fn finish(&mut self, out: &mut BlockWriter<'_>, value: &mut Vec<u8>) -> bool {
        self.write_tail();
        let count = u64::from(self.count + self.chunk_count);
        value.clear();
        if self.count == 0
            && count < PACK as u64
            && self.chunk.len() + self.positions.len() <= INLINE_BYTES_MAX
        {
            put_varint(value, count << 1);
            value.append(&mut self.chunk);
            value.append(&mut self.positions);
        } else {
            if self.chunk_count > 0 {
                self.write_chunk(out);
            }
            put_varint(value, count << 1 | 1);
            value.append(&mut self.directory);
        }
        (self.count, self.chunk_count) = (0, 0);
        (self.chunk_start, self.next_row) = (0, 0);
        count > 0
    }

    fn write_pack(&mut self) {
        let least_norms = IMPACT_FREQUENCIES.map(|least| {
            let pairs = self.frequencies.iter().zip(&self.norms);
            let norms = pairs.map(|(it, norm)| if *it >= least { *norm as u8 } else { u8::MAX });
            norms.fold(u8::MAX, u8::min)
        });
        let frequencies = self.frequencies.map(|it| it - 1);
        let norms = self.norms.map(|it| it - u32::from(least_norms[0]));
        let (packer, previous) = (BitPacker4x::new(), self.next_row.checked_sub(1));
        let widths = [
            packer.num_bits_strictly_sorted(previous, &self.numbers),
            packer.num_bits(&frequencies),
            packer.num_bits(&norms),
        ];
        let position_width = self.pack_positions();
        let (chunk, end) = (&mut self.chunk, self.numbers[PACK - 1] + 1);
        put_varint(chunk, end - self.next_row);
        put_varint(chunk, (self.positions.len() - self.packed_positions) as u64);
        chunk.extend(
            widths
                .into_iter()
                .chain([position_width])
                .chain(least_norms),
        );
        let mut at = chunk.len();
        let sizes = widths.map(BitPacker4x::compressed_block_size);
        chunk.resize(at + sizes.iter().sum::<usize>(), 0);
        at += packer.compress_strictly_sorted(previous, &self.numbers, &mut chunk[at..], widths[0]);
        at += packer.compress(&frequencies, &mut chunk[at..], widths[1]);
        packer.compress(&norms, &mut chunk[at..], widths[2]);
        (self.next_row, self.packed_positions) = (end, self.positions.len());
        self.chunk_count += std::mem::take(&mut self.pending) as u32;
    }

    /// Encodes the positions of a pack in a fixed number of bits, and returns it; 0 if varints are
    /// smaller.
    fn pack_positions(&mut self) -> u8 {
        let varints = &self.positions[self.packed_positions..];
        if varints.len() > POSITIONS_BYTES_MAX {
            return 0;
        }
        let mut reader = Reader::new(varints, 0);
        self.gaps.clear();
        self.gaps.extend(std::iter::from_fn(|| {
            (!reader.is_empty()).then(|| reader.u32())
        }));
        let width = self.gaps.iter().fold(1, |all, it| all | it).ilog2() + 1;
        if self.gaps.len() * width as usize > varints.len() * 8 {
            return 0;
        }
        self.positions.truncate(self.packed_positions);
        let (mut bits, mut count) = (0_u64, 0);
        for gap in &self.gaps {
            (bits, count) = (bits | u64::from(*gap) << count, count + width);
            if count >= 32 {
                self.positions.extend((bits as u32).to_le_bytes());
                (bits, count) = (bits >> 32, count - 32);
            }
        }
        self.positions
            .extend(&bits.to_le_bytes()[..count.div_ceil(8) as usize]);
        width as u8
    }

    fn write_tail(&mut self) {
        for at in 0..self.pending {
            let (number, frequency) = (self.numbers[at], self.frequencies[at]);
            let gap = u64::from(number - self.next_row);
            put_varint(&mut self.chunk, gap << 1 | u64::from(frequency == 1));
            if frequency != 1 {
                put_varint(&mut self.chunk, frequency);
            }
            self.chunk.push(self.norms[at] as u8);
            self.next_row = number + 1;
        }
        self.chunk_count += std::mem::take(&mut self.pending) as u32;
    }

    fn write_chunk(&mut self, out: &mut BlockWriter<'_>) {
        put_varint(&mut self.directory, self.next_row - self.chunk_start);
        put_varint(&mut self.directory, self.chunk_count);
        out.write(&self.chunk).write(&mut self.directory);
        put_varint(&mut self.directory, self.positions.len() as u64);
        if !self.positions.is_empty() {
            out.write(&self.positions);
        }
        self.chunk.clear();
        self.positions.clear();
        (self.chunk_start, self.packed_positions) = (self.next_row, 0);
        self.count += std::mem::take(&mut self.chunk_count);
    }
}
