//! The output of an analyzer.

use std::ops::{ControlFlow, Range};

/// The maximum length of a term. Longer tokens are skipped.
pub const TERM_BYTES_MAX: usize = 32_766;

/// One occurrence of a term.
#[derive(Debug, Clone)]
pub struct Token<'a> {
    /// The term, which can be empty.
    pub term: &'a str,
    /// The word's ordinal position in the text. Stop words are counted too. Positions never
    /// decrease, and several tokens can share one.
    pub position: u32,
    /// The byte range of the original text from which the term was derived. Ranges can overlap.
    pub source: Range<usize>,
}

/// Receives tokens, and can end the analysis early.
pub type Sink<'a> = &'a mut dyn FnMut(Token<'_>) -> ControlFlow<()>;

impl Token<'_> {
    /// Another term at the same place.
    pub(crate) fn with_term<'t>(&self, term: &'t str) -> Token<'t> {
        Token {
            term,
            position: self.position,
            source: self.source.clone(),
        }
    }
}
