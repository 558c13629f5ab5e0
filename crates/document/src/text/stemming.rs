//! Which words of a document are stemmed.
//!
//! The stemmers copy a word for each letter that they replace, which is quadratic in its length. A
//! document whose words are too long for that keeps its long words as they are. The rule is part of
//! what text indexes store. It changes no term of a document within the limit, and command format 6
//! rejects the others, so only documents of formats 1 to 5 can have other entries.

/// The greatest sum of the squared lengths of a document's stemmed words: one word of 64 KiB.
pub const STEMMING_COST_MAX: u64 = 1 << 32;
/// Words up to this length are always stemmed. The largest document full of them is within
/// [`STEMMING_COST_MAX`].
pub(super) const SHORT_WORD_BYTES_MAX: usize = 256;
/// Ends the term of a word that was not stemmed. No word contains it, so that term equals no stem,
/// and an index shows which rule wrote a document's entries.
pub(super) const UNSTEMMED_SUFFIX: char = ' ';

const _: () = assert!(
    SHORT_WORD_BYTES_MAX as u64 * crate::validate::DOCUMENT_BYTES_MAX as u64 <= STEMMING_COST_MAX
);

/// The words that are reduced to their stems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stemming {
    /// All of them.
    AllWords,
    /// Those of up to 256 bytes.
    ShortWords,
}
