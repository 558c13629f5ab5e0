//! The `wordDelimiterGraph` filter. The parts of a token take consecutive positions, and a
//! concatenation takes the position of its first part.

use std::ops::{ControlFlow, Range};

use icu_properties::props::GeneralCategory;

use crate::chars::{category, is_digit, is_letter, is_mark};
use crate::token::{Sink, Token};
use crate::words::WordSet;

/// How tokens are split. Every character other than a letter or digit separates parts.
#[derive(Debug)]
pub struct Delimiters {
    /// `wi-fi` yields `wi` and `fi`.
    pub emits_words: bool,
    /// `100-2` yields `100` and `2`.
    pub emits_numbers: bool,
    /// `wi-fi` yields `wifi`.
    pub joins_words: bool,
    /// `100-2` yields `1002`.
    pub joins_numbers: bool,
    /// `wi-fi-2` yields `wifi2`.
    pub joins_all: bool,
    /// `wi-fi` yields `wi-fi`.
    pub keeps_original: bool,
    /// `WiFi` has two parts.
    pub splits_on_case: bool,
    /// `g2g` has three parts.
    pub splits_on_digits: bool,
    /// `Neil's` has one part.
    pub removes_possessives: bool,
    /// Whether the keywords of [`crate::Filter::KeywordRepeat`] stay whole.
    pub skips_keywords: bool,
    /// Words that stay whole.
    pub protected: Option<WordSet>,
}

#[derive(Clone, Copy, PartialEq)]
enum Class {
    Lower,
    Upper,
    Caseless,
    Digit,
}

struct Part {
    range: Range<usize>,
    is_number: bool,
}

impl Default for Delimiters {
    fn default() -> Delimiters {
        Delimiters {
            emits_words: true,
            emits_numbers: true,
            joins_words: false,
            joins_numbers: false,
            joins_all: false,
            keeps_original: false,
            splits_on_case: true,
            splits_on_digits: true,
            removes_possessives: true,
            skips_keywords: false,
            protected: None,
        }
    }
}

impl Delimiters {
    /// Returns the number of positions that the parts take after the token's own.
    pub(super) fn split(
        &self,
        token: Token<'_>,
        is_keyword: bool,
        sink: Sink<'_>,
    ) -> ControlFlow<(), u32> {
        let parts = self.parts(token.term);
        let is_whole = parts
            .first()
            .is_some_and(|it| it.range.len() == token.term.len())
            || (is_keyword && self.skips_keywords)
            || self
                .protected
                .as_ref()
                .is_some_and(|it| it.contains(token.term));
        if is_whole || self.keeps_original {
            sink(token.clone())?;
        }
        if is_whole || parts.is_empty() {
            return ControlFlow::Continue(0);
        }
        let mut term = String::new();
        let mut emit = |parts: &[Part], step: u32| {
            term.clear();
            term.extend(parts.iter().map(|it| &token.term[it.range.clone()]));
            let mut source = token.source.clone();
            // Otherwise an earlier filter has changed the term, and its offsets mean nothing.
            if source.len() == token.term.len() {
                source = source.start + parts[0].range.start
                    ..source.start + parts[parts.len() - 1].range.end;
            }
            sink(Token {
                term: &term,
                position: token.position + step,
                source,
            })
        };
        if parts.len() == 1 {
            return emit(&parts, 0).map_continue(|()| 0);
        }
        let mut step = 0;
        for (number, run) in parts
            .chunk_by(|a, b| a.is_number == b.is_number)
            .enumerate()
        {
            let (emits, joins) = if run[0].is_number {
                (self.emits_numbers, self.joins_numbers)
            } else {
                (self.emits_words, self.joins_words)
            };
            if number == 0 && self.joins_all && !(joins && run.len() == parts.len()) {
                emit(&parts, 0)?;
            }
            if joins && (run.len() > 1 || !emits) {
                emit(run, step)?;
                step += u32::from(!emits);
            }
            for part in run.chunks(1).filter(|_| emits) {
                emit(part, step)?;
                step += 1;
            }
        }
        ControlFlow::Continue(step.saturating_sub(1))
    }

    fn parts(&self, term: &str) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        let mut previous = None;
        let mut chars = term.char_indices();
        while let Some((at, c)) = chars.next() {
            let (current, end) = (class(c), at + c.len_utf8());
            match (previous, current, parts.last_mut()) {
                (Some(previous), Some(current), Some(part)) if !self.splits(previous, current) => {
                    part.range.end = end
                }
                (_, Some(current), _) => parts.push(Part {
                    range: at..end,
                    is_number: current == Class::Digit,
                }),
                (Some(previous), None, _)
                    if c == '\'' && self.removes_possessives && previous != Class::Digit =>
                {
                    let after = term[end..].strip_prefix(['s', 'S']);
                    if after.is_some_and(|it| it.chars().next().and_then(class).is_none()) {
                        chars.next();
                    }
                }
                _ => {}
            }
            previous = current;
        }
        parts
    }

    fn splits(&self, previous: Class, current: Class) -> bool {
        (self.splits_on_case && (previous, current) == (Class::Lower, Class::Upper))
            || (self.splits_on_digits && (previous == Class::Digit) != (current == Class::Digit))
    }
}

/// `None` for a delimiter.
fn class(c: char) -> Option<Class> {
    match category(c) {
        GeneralCategory::LowercaseLetter => Some(Class::Lower),
        GeneralCategory::UppercaseLetter => Some(Class::Upper),
        // Lucene never splits at a character that takes two UTF-16 code units.
        _ if is_letter(c) || is_mark(c) || c.len_utf16() == 2 => Some(Class::Caseless),
        _ if is_digit(c) || (c > '\u{ff}' && c.is_numeric()) => Some(Class::Digit),
        _ => None,
    }
}
