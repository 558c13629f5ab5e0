//! Tokenizers find the byte ranges of the tokens of a text.

mod address;
pub(crate) mod standard;
mod thai;

use std::ops::{ControlFlow, Range};

use icu_properties::CodePointMapData;
use icu_properties::props::{Script, WordBreak};

use crate::budget::Budget;
use crate::chars::{GramSizes, first_chars, is_letter, is_space};
use crate::pattern::{Matcher, Pattern};
use crate::token::TERM_BYTES_MAX;

/// The number of characters after which the built-in analyzers split a word.
pub const WORD_LENGTH_DEFAULT: usize = 255;

/// A way to split text. A number is the positive length in characters after which a token is split.
#[derive(Debug)]
pub enum Tokenizer {
    /// Words by UAX #29, and emoji.
    Standard(usize),
    /// Like `Standard`, but URLs and email addresses stay whole.
    UrlEmail(usize),
    /// Like `Standard`, but the zero-width non-joiner separates words.
    Persian,
    /// Like `Standard`, but Chinese, Japanese and Korean yield overlapping pairs of characters.
    Bigrams,
    /// Thai words by dictionary.
    Thai,
    /// The text between spaces.
    Whitespace(usize),
    /// Runs of letters.
    Letters,
    /// The whole text.
    Keyword,
    /// The n-grams of the whole text.
    Grams(GramSizes),
    /// The text between matches.
    RegexSplit(Pattern),
    /// The group with this number in each match.
    RegexGroup(Pattern, usize),
}

/// Receives the byte range of each token.
pub(crate) trait Emit: FnMut(Range<usize>) -> ControlFlow<()> {}

impl<F: FnMut(Range<usize>) -> ControlFlow<()>> Emit for F {}

impl Tokenizer {
    pub(crate) fn split(
        &self,
        text: &str,
        budget: &Budget,
        mut emit: impl Emit,
    ) -> ControlFlow<()> {
        match self {
            Tokenizer::Standard(length_max) => {
                standard::split(text, *length_max, |word, _| emit(word))
            }
            Tokenizer::UrlEmail(length_max) => address::split(text, *length_max, budget, emit),
            Tokenizer::Persian => text.split('\u{200c}').try_for_each(|piece| {
                let start = offset(text, piece);
                standard::split(piece, WORD_LENGTH_DEFAULT, |word, _| {
                    emit(start + word.start..start + word.end)
                })
            }),
            Tokenizer::Bigrams => bigrams(text, emit),
            Tokenizer::Thai => thai::split(text, |word| {
                chunks(text, &text[word], WORD_LENGTH_DEFAULT, &mut emit)
            }),
            Tokenizer::Whitespace(length_max) => text
                .split(is_space)
                .try_for_each(|word| chunks(text, word, *length_max, &mut emit)),
            Tokenizer::Letters => text
                .split(|c| !is_letter(c))
                .try_for_each(|word| chunks(text, word, WORD_LENGTH_DEFAULT, &mut emit)),
            Tokenizer::Keyword if text.len() > TERM_BYTES_MAX => ControlFlow::Continue(()),
            Tokenizer::Keyword => emit(0..text.len()),
            Tokenizer::Grams(sizes) => sizes.each(text, emit),
            Tokenizer::RegexSplit(pattern) => {
                let mut matcher = Matcher::new(pattern, text, budget);
                let mut start = 0;
                while let Some(separator) = matcher.next_match()? {
                    unless_empty(start..separator.start, &mut emit)?;
                    start = separator.end;
                }
                unless_empty(start..text.len(), &mut emit)
            }
            Tokenizer::RegexGroup(pattern, group) => {
                let mut matcher = Matcher::new(pattern, text, budget);
                while matcher.next_match()?.is_some() {
                    unless_empty(matcher.group(*group), &mut emit)?;
                }
                ControlFlow::Continue(())
            }
        }
    }
}

fn unless_empty(range: Range<usize>, emit: &mut impl Emit) -> ControlFlow<()> {
    if range.is_empty() {
        return ControlFlow::Continue(());
    }
    emit(range)
}

/// The offset of `part`, which is a subslice of `text`.
fn offset(text: &str, part: &str) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
}

#[inline(always)]
fn chunks(text: &str, mut word: &str, length_max: usize, emit: &mut impl Emit) -> ControlFlow<()> {
    while !word.is_empty() {
        let (start, bytes) = (offset(text, word), first_chars(word, length_max).len());
        emit(start..start + bytes)?;
        word = &word[bytes..];
    }
    ControlFlow::Continue(())
}

fn bigrams(text: &str, mut emit: impl Emit) -> ControlFlow<()> {
    let is_cjk = |c| {
        matches!(
            CodePointMapData::<Script>::new().get(c),
            Script::Han | Script::Hiragana | Script::Hangul
        ) || matches!(
            standard::word_break(c),
            WordBreak::Katakana | WordBreak::Extend
        )
    };
    // Adjacent CJK words, which are not emitted yet.
    let mut run = 0..0;
    standard::split(text, WORD_LENGTH_DEFAULT, |word, _| {
        let is_paired = text[word.clone()].chars().all(is_cjk);
        if !is_paired || word.start != run.end {
            pairs(
                text,
                std::mem::replace(&mut run, word.start..word.start),
                &mut emit,
            )?;
        }
        if !is_paired {
            return emit(word);
        }
        run.end = word.end;
        ControlFlow::Continue(())
    })?;
    pairs(text, run, &mut emit)
}

/// Emits each pair of adjacent characters, or the only character.
fn pairs(text: &str, run: Range<usize>, emit: &mut impl Emit) -> ControlFlow<()> {
    let text = &text[..run.end];
    let next = |at: usize| {
        // A half-width voicing mark is later composed with its letter.
        let rest = &text[text.ceil_char_boundary(at + 1)..];
        text.len()
            - rest
                .strip_prefix(['\u{ff9e}', '\u{ff9f}'])
                .unwrap_or(rest)
                .len()
    };
    let mut start = run.start;
    loop {
        let second = next(start);
        let end = next(second);
        unless_empty(start..end, emit)?;
        if end == run.end {
            return ControlFlow::Continue(());
        }
        start = second;
    }
}
