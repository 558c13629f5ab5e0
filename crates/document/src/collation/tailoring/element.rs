//! Collation elements, and the bytes that their weights have in a sort key.
//!
//! A key has only ASCII bytes above 1, so it is a valid string that an index key need not escape.

/// The secondary and tertiary weight of a lower-case letter without an accent.
pub(super) const COMMON: u16 = 0x0500;
/// The bits of a tertiary weight that hold its case, and their values other than 0 for lower case.
pub(super) const CASE: u16 = 0xc000;
pub(super) const MIXED_CASE: u16 = 0x4000;
pub(super) const UPPER_CASE: u16 = 0x8000;
/// The first secondary weight that rules can add. All of ICU's are lower.
pub(super) const ADDED_ACCENTS: u16 = 0xfe00;

/// Ends a level of a key. Every other byte is higher.
pub(super) const SEPARATOR: u8 = 2;
const DIGIT_MIN: u8 = SEPARATOR + 1;
const RADIX: u8 = 0x80 - DIGIT_MIN;
/// ICU's bytes take one byte of a key below this value, and two from here on.
const TWO_BYTES_FROM: u8 = 0x7b;
/// The one or two bytes of a key for each of ICU's bytes, from the most significant one on.
const CODES: [u16; 256] = {
    let (mut codes, mut byte) = ([0; 256], 0_u8);
    while byte < u8::MAX {
        byte += 1;
        codes[byte as usize] = u16::from_be_bytes(match byte.checked_sub(TWO_BYTES_FROM) {
            None => [byte + 1, 0],
            Some(excess) => [
                TWO_BYTES_FROM + 1 + excess / RADIX,
                DIGIT_MIN + excess % RADIX,
            ],
        });
    }
    codes
};
/// This byte and the next start none of ICU's weights, and are higher than those that do.
const ADDED: u8 = 0x7e;

/// The weights of a letter or an accent. A weight of zero is ignored.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Element {
    /// Without `lead`, if that is not zero.
    pub primary: Weight,
    /// The first byte of the primary weight, if it is compressible: written once per run.
    pub lead: u8,
    pub class: Class,
    pub secondary: u16,
    pub tertiary: u16,
}

/// The kinds of character that an option treats differently.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Class {
    /// U+FFFE, which joins the fields of a composite text.
    FieldSeparator,
    Space,
    Punctuation,
    Digit(u8),
    #[default]
    Other,
}

/// Up to eight bytes of a key, from the most significant one on.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(super) struct Weight(u64);

impl Weight {
    /// Encodes ICU's bytes, which end at the first zero.
    #[inline]
    pub fn of(bytes: &[u8]) -> Weight {
        let (mut weight, mut used_bits) = (0, 0);
        for &byte in bytes.iter().take_while(|&&it| it != 0) {
            let code = CODES[usize::from(byte)];
            weight |= u64::from(code) << 48 >> used_bits;
            used_bits += if byte < TWO_BYTES_FROM { 8 } else { 16 };
        }
        Weight(weight)
    }

    /// Encodes a secondary weight.
    #[inline]
    pub fn of_accent(secondary: u16) -> Weight {
        match secondary.checked_sub(ADDED_ACCENTS) {
            Some(rank) => Weight(0).added(rank),
            None => Weight::of(&secondary.to_be_bytes()),
        }
    }

    /// A weight after every text that starts with this one, for a `rank` below 250.
    #[inline]
    pub fn added(self, rank: u16) -> Weight {
        let radix = u16::from(RADIX);
        self.then(ADDED + (rank / radix) as u8)
            .then(DIGIT_MIN + (rank % radix) as u8)
    }

    /// Like [`Weight::added`], for a `rank` below 31,250.
    pub fn added_of_many(self, rank: u16) -> Weight {
        let radix = u16::from(RADIX);
        self.added(rank / radix)
            .then(DIGIT_MIN + (rank % radix) as u8)
    }

    /// Appends a number below 256.
    pub fn then_number(self, number: usize) -> Weight {
        match number.checked_sub(usize::from(ADDED - DIGIT_MIN)) {
            None => self.then(DIGIT_MIN + number as u8),
            Some(excess) => self.added(excess as u16),
        }
    }

    /// The first of ICU's bytes, which is lower than every weight that starts with it.
    pub fn lead(self) -> Weight {
        let is_single = self.0.to_be_bytes()[0] <= TWO_BYTES_FROM;
        Weight(self.0 & !(u64::MAX >> if is_single { 8 } else { 16 }))
    }

    /// The weight before one that has a single byte.
    pub fn previous(self) -> Weight {
        Weight(self.0 - (1 << 56))
    }

    #[inline]
    fn then(self, byte: u8) -> Weight {
        Weight(self.0 | u64::from(byte) << (56 - 8 * self.len()))
    }

    #[inline]
    fn len(self) -> usize {
        8 - self.0.trailing_zeros() as usize / 8
    }

    #[inline]
    pub fn is_zero(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub fn bytes(self) -> impl Iterator<Item = u8> {
        (0..self.len()).map(move |at| (self.0 >> (56 - 8 * at)) as u8)
    }

    #[inline]
    pub fn write(self, key: &mut Vec<u8>) {
        // A copy of a fixed length is a single instruction.
        let end = key.len() + self.len();
        key.extend_from_slice(&self.0.to_be_bytes());
        key.truncate(end);
    }
}

/// The weights of the texts that start with one decomposed character.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Mapping {
    pub alone: Vec<Element>,
    /// Longest first.
    pub contractions: Vec<Contraction>,
}

/// Several characters that have weights together, such as `č` or `ch`.
#[derive(Clone, PartialEq)]
pub(super) struct Contraction {
    /// The characters after the first.
    pub suffix: Vec<char>,
    pub elements: Vec<Element>,
}
