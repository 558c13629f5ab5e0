//! The n-gram analysis of an `autocomplete` field.

use std::ops::{ControlFlow, Range};

use crate::analyzer::Analyzer;
use crate::budget::Budget;
use crate::chars::first_chars;
use crate::folding;
use crate::token::{Sink, TERM_BYTES_MAX, Token};

/// Bounds the joined words of a text, which a custom analyzer can make much longer than the text.
const JOINED_BYTES_MAX: usize = 16 * TERM_BYTES_MAX;

/// Where fragments are cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tokenization {
    /// A fragment starts where a word starts.
    LeftEdge,
    /// A fragment ends where a word ends.
    RightEdge,
    /// A fragment starts at any character.
    Everywhere,
}

/// The words of a text are joined by single spaces, and the n-grams (*fragments*) are cut from that
/// string.
#[derive(Debug, Clone)]
pub struct Grams {
    /// Finds the words.
    pub analyzer: Analyzer,
    /// Where fragments are cut.
    pub tokenization: Tokenization,
    /// The length of the shortest fragment; at least 1.
    pub chars_min: usize,
    /// The length of the longest fragment.
    pub chars_max: usize,
    /// Whether case and diacritics are removed.
    pub folds_diacritics: bool,
}

struct Word {
    /// The offset in the joined string after the space that follows the word.
    end: usize,
    source: Range<usize>,
}

impl Grams {
    /// Emits the normalized words from which the fragments are cut.
    pub fn words(&self, text: &str, sink: Sink<'_>) {
        self.words_within(text, &Budget::default(), sink);
    }

    /// Like [`Self::words`], with a budget that several texts share.
    pub fn words_within(&self, text: &str, budget: &Budget, sink: Sink<'_>) {
        let mut folded = String::new();
        self.analyzer.analyze_within(text, budget, &mut |token| {
            let is_folded = |byte: u8| byte.is_ascii() && !byte.is_ascii_uppercase();
            if !self.folds_diacritics || token.term.bytes().all(is_folded) {
                return sink(token);
            }
            folding::diacritics(token.term, &mut folded);
            sink(token.with_term(&folded))
        });
    }

    /// Shortens a query's term to the longest fragment that the index can have.
    pub fn truncate<'t>(&self, term: &'t str) -> &'t str {
        if self.tokenization != Tokenization::RightEdge {
            return first_chars(term, self.chars_max);
        }
        let start = term.char_indices().rev().nth(self.chars_max - 1);
        start.map_or(term, |(start, _)| &term[start..])
    }

    /// Emits the fragments of `text`. A fragment's `source` range covers all the words that it
    /// overlaps.
    pub fn analyze(&self, text: &str, sink: Sink<'_>) {
        self.analyze_within(text, &Budget::default(), sink);
    }

    /// Like [`Self::analyze`], with a budget that several texts share.
    pub fn analyze_within(&self, text: &str, budget: &Budget, sink: Sink<'_>) {
        let text = &text[..text.floor_char_boundary(TERM_BYTES_MAX)];
        let mut joined = String::with_capacity(text.len() + 1);
        let mut words = Vec::with_capacity(text.len() / 4 + 1);
        self.words_within(text, budget, &mut |Token { term, source, .. }| {
            if joined.len() > JOINED_BYTES_MAX {
                return ControlFlow::Break(());
            }
            joined.push_str(term);
            joined.push(' ');
            words.push(Word {
                end: joined.len(),
                source,
            });
            ControlFlow::Continue(())
        });
        joined.pop();
        let _ = match self.tokenization {
            Tokenization::RightEdge => self.cut_backward(&joined, &words, sink),
            _ => self.cut_forward(&joined, &words, sink),
        };
    }

    fn cut_forward(&self, joined: &str, words: &[Word], sink: Sink<'_>) -> ControlFlow<()> {
        let (mut start, mut first) = (0, 0);
        while start < joined.len() {
            first += usize::from(words[first].end <= start);
            let rest = &joined[start..];
            let mut last = first;
            for (shorter, (at, c)) in rest.char_indices().take(self.chars_max).enumerate() {
                last += usize::from(words[last].end <= start + at);
                if shorter + 1 >= self.chars_min {
                    sink(fragment(
                        &rest[..at + c.len_utf8()],
                        &words[first],
                        &words[last],
                    ))?;
                }
            }
            start += match self.tokenization {
                Tokenization::LeftEdge => rest.bytes().take_while(|byte| *byte != b' ').count() + 1,
                _ => rest.ceil_char_boundary(1),
            };
        }
        ControlFlow::Continue(())
    }

    fn cut_backward(&self, joined: &str, words: &[Word], sink: Sink<'_>) -> ControlFlow<()> {
        let is_end = |at: &usize| joined.as_bytes().get(*at).is_none_or(|byte| *byte == b' ');
        let mut last = 0;
        for end in (1..=joined.len()).filter(is_end) {
            while words[last].end < end {
                last += 1;
            }
            let mut first = last;
            let starts = joined[..end].char_indices().rev().take(self.chars_max);
            for (shorter, (start, _)) in starts.enumerate() {
                first -= usize::from(first > 0 && words[first - 1].end > start);
                if shorter + 1 >= self.chars_min {
                    sink(fragment(&joined[start..end], &words[first], &words[last]))?;
                }
            }
        }
        ControlFlow::Continue(())
    }
}

fn fragment<'t>(term: &'t str, first: &Word, last: &Word) -> Token<'t> {
    Token {
        term,
        position: 0,
        source: first.source.start..last.source.end.max(first.source.end),
    }
}
