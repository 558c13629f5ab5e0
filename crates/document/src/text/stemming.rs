//! Decides which words of a document are stemmed.
//!
//! The stemmers copy a word for each letter that they replace, so their cost is quadratic in the
//! word's length. If a document exceeds `STEMMING_COST_MAX`, its long words are indexed unstemmed.
//! This rule is part of the text index format. It does not affect documents within the limit, and
//! command format 6 rejects documents above it. Only a document written by formats 1 to 5 can
//! therefore have index entries that do not follow the rule.

use crate::DocumentError;

/// The limit on the sum of the squared lengths of a document's stemmed words. It equals the cost of
/// a single word of 64 KiB.
pub const STEMMING_COST_MAX: u64 = 1 << 32;
/// Words up to this length are always stemmed. Even a maximum-size document of such words stays
/// within [`STEMMING_COST_MAX`].
pub(super) const SHORT_WORD_BYTES_MAX: usize = 256;
/// The limit on [`super::TextExpression::stemming_cost`], which is a fraction of a second.
const SEARCH_COST_MAX: u64 = 2 * STEMMING_COST_MAX;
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

/// Rejects a search by its [`super::TextExpression::stemming_cost`], because a stemmer cannot be
/// interrupted. Searching for the unstemmed words instead would miss documents of formats 1 to 5.
pub fn check_search_cost(cost: u64) -> Result<(), DocumentError> {
    if cost > SEARCH_COST_MAX {
        return Err(DocumentError::bad_value(
            "$text has words that are too long to stem; shorten them, or set $language to \"none\"",
        ));
    }
    Ok(())
}
