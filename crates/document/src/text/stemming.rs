//! Decides which words of a document are stemmed.
//!
//! The stemmers copy a word for each letter that they replace, so their cost is quadratic in the
//! word's length. If a document exceeds `STEMMING_COST_MAX`, its long words are indexed unstemmed.
//! This rule is part of the text index format. It does not affect documents within the limit, and
//! command format 6 rejects documents above it. Only a document written by formats 1 to 5 can
//! therefore have index entries that do not follow the rule.

/// The limit on the sum of the squared lengths of a document's stemmed words. It equals the cost of
/// a single word of 64 KiB.
pub const STEMMING_COST_MAX: u64 = 1 << 32;
/// Words up to this length are always stemmed. Even a maximum-size document of such words stays
/// within [`STEMMING_COST_MAX`].
pub(super) const SHORT_WORD_BYTES_MAX: usize = 256;
/// The longest word of a search that is stemmed. It is twice the longest word that is stemmed in a
/// document, so that it may differ from that word in its suffix, case and diacritics.
pub(super) const SEARCH_WORD_BYTES_MAX: usize = 2 * STEMMING_COST_MAX.isqrt() as usize;
/// Appended to the term of a long word that was not stemmed. No word contains this character, so
/// such a term never equals a stem, and index entries show which stemming mode produced them.
pub(super) const UNSTEMMED_SUFFIX: char = ' ';

const _: () = assert!(
    SHORT_WORD_BYTES_MAX as u64 * crate::validate::DOCUMENT_BYTES_MAX as u64 <= STEMMING_COST_MAX
);

/// A stemming mode: which words are reduced to their stems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stemming {
    /// Stem every word.
    AllWords,
    /// Stem only words of up to 256 bytes.
    ShortWords,
}
