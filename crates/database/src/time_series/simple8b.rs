//! The Simple-8b blocks of a compressed BSON column: 64 bits that hold up to 60 unsigned integers
//! of equal width, or a run that repeats the previous integer. The low four bits are the selector,
//! which determines the layout.

/// The bit width of each integer, for the selectors 1 to 14.
const WIDTHS: [u32; 14] = [1, 2, 3, 4, 5, 6, 7, 8, 10, 12, 15, 20, 30, 60];
/// The bit width of each slot for the selectors 7 and 8, by extension (the next four bits), from 1
/// up.
const EXTENDED_7: [u32; 9] = [6, 7, 8, 9, 11, 14, 18, 28, 56];
const EXTENDED_8: [u32; 13] = [8, 9, 11, 14, 18, 28, 56, 9, 11, 14, 18, 28, 56];
const RUN_UNIT: u32 = 120;

/// An integer, or `None` for a row without a value.
pub(super) type Slot = Option<u128>;

/// The slots of one block that have not been read.
#[derive(Default)]
pub(super) struct Block {
    bits: u64,
    remaining: u32,
    /// The bit width of each slot; 0 in a run-length block.
    width: u32,
    /// The low `shift_bits` bits of a slot hold the value's number of trailing zeros, in units of
    /// `shift_unit` bits.
    shift_bits: u32,
    shift_unit: u32,
}

impl Block {
    /// Parses a block. Returns `None` for an unknown selector.
    pub fn parse(bits: u64) -> Option<Block> {
        let (selector, extension) = (bits as usize & 0xf, (bits >> 4) as usize & 0xf);
        let (header, width, shift_bits, shift_unit) = match (selector, extension) {
            (0, _) => return None,
            (15, _) => {
                return Some(Block {
                    remaining: (extension as u32 + 1) * RUN_UNIT,
                    ..Block::default()
                });
            }
            (7 | 8, 0) => (8, WIDTHS[selector - 1], 0, 0),
            (7, _) => (8, *EXTENDED_7.get(extension - 1)?, 4, 1),
            (8, ..=7) => (8, EXTENDED_8[extension - 1], 4, 4),
            (8, _) => (8, *EXTENDED_8.get(extension - 1)?, 5, 4),
            _ => (4, WIDTHS[selector - 1], 0, 0),
        };
        Some(Block {
            bits: bits >> header,
            remaining: (64 - header) / width,
            width,
            shift_bits,
            shift_unit,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.remaining == 0
    }

    /// Takes the next slot. The block must not be empty. A run-length block repeats `previous`.
    pub fn take(&mut self, previous: Slot) -> Slot {
        self.remaining -= 1;
        if self.width == 0 {
            return previous;
        }
        let mask = (1 << self.width) - 1;
        let slot = self.bits & mask;
        self.bits >>= self.width;
        let zeros = (slot & ((1 << self.shift_bits) - 1)) as u32 * self.shift_unit;
        (slot != mask).then(|| u128::from(slot >> self.shift_bits) << zeros)
    }
}
