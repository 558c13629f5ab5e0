//! Operations on the characters of a string, with Java's definitions of case, letters and spaces.

use std::ops::{ControlFlow, Range};

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};

/// Maps each character to one character, regardless of its context, as Lucene does.
#[inline]
pub fn push_lowercase(text: &str, out: &mut String) {
    if text.is_ascii() {
        let start = out.len();
        out.push_str(text);
        out[start..].make_ascii_lowercase();
    } else {
        out.extend(text.chars().map(lower));
    }
}

/// See [`push_lowercase`].
pub fn lowercase(text: &str) -> String {
    let mut lower = String::new();
    push_lowercase(text, &mut lower);
    lower
}

/// The first `count` characters, or all if there are fewer.
#[inline]
pub fn first_chars(text: &str, count: usize) -> &str {
    if text.len() <= count {
        return text;
    }
    text.char_indices()
        .nth(count)
        .map_or(text, |(end, _)| &text[..end])
}

/// Selects the n-grams of a string.
#[derive(Debug, Clone, Copy)]
pub struct GramSizes {
    /// The length of the shortest n-gram; at least 1.
    pub chars_min: usize,
    /// The length of the longest n-gram.
    pub chars_max: usize,
    /// Whether only prefixes are selected.
    pub is_edge: bool,
}

impl GramSizes {
    pub(crate) fn each(
        self,
        text: &str,
        mut emit: impl FnMut(Range<usize>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut ends = text.char_indices().map(|(at, c)| at + c.len_utf8());
        ends.by_ref().take(self.chars_min - 1).for_each(drop);
        let starts = if self.is_edge { 1 } else { text.len() };
        for (start, _) in text.char_indices().take(starts) {
            for end in ends.clone().take(self.chars_max + 1 - self.chars_min) {
                emit(start..end)?;
            }
            ends.next();
        }
        ControlFlow::Continue(())
    }
}

#[inline]
pub(crate) fn lower(c: char) -> char {
    if c.is_ascii() {
        return c.to_ascii_lowercase();
    }
    c.to_lowercase().next().unwrap_or(c)
}

pub(crate) fn category(c: char) -> GeneralCategory {
    CodePointMapData::<GeneralCategory>::new().get(c)
}

#[inline]
pub(crate) fn is_letter(c: char) -> bool {
    c.is_ascii_alphabetic() || (!c.is_ascii() && GeneralCategoryGroup::Letter.contains(category(c)))
}

pub(crate) fn is_digit(c: char) -> bool {
    category(c) == GeneralCategory::DecimalNumber
}

pub(crate) fn is_mark(c: char) -> bool {
    GeneralCategoryGroup::Mark.contains(category(c))
}

#[inline]
pub(crate) fn is_space(c: char) -> bool {
    match c {
        '!'..='~' => false,
        '\u{1c}'..=' ' => true,
        '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}' => false,
        _ => c.is_whitespace(),
    }
}

/// The length in bytes of the longest prefix whose characters all pass `test`.
pub(crate) fn run_length(text: &str, mut test: impl FnMut(char) -> bool) -> usize {
    text.find(|c| !test(c)).unwrap_or(text.len())
}

/// Replaces or removes each character. The result is built behind the old text, which reuses the
/// string's capacity.
pub(crate) fn map_chars(text: &mut String, mut map: impl FnMut(char) -> Option<char>) {
    let (mut at, end) = (0, text.len());
    while let Some(c) = text[at..end].chars().next() {
        at += c.len_utf8();
        if let Some(mapped) = map(c) {
            text.push(mapped);
        }
    }
    text.drain(..end);
}

/// Replaces each non-ASCII character of `from` by the character at the same index of `to`.
pub(crate) fn translate(text: &mut String, from: &str, to: &str) {
    if text.is_ascii() {
        return;
    }
    map_chars(text, |c| {
        if c.is_ascii() {
            return Some(c);
        }
        let index = from.chars().position(|it| it == c);
        index.map_or(Some(c), |index| to.chars().nth(index))
    });
}
