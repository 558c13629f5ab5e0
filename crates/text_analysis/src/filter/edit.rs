//! Token filters that change or remove one term, regardless of the other tokens.

use std::ops::RangeInclusive;

use crate::chars::{is_space, lower, map_chars};
use crate::folding::{self, NormalForm};
use crate::stem::Stemmer;
use crate::words::WordSet;

/// A change of one term.
#[derive(Debug)]
pub enum Edit {
    /// Converts to lower case.
    Lowercase,
    /// Removes these words.
    Stop(WordSet),
    /// Keeps the terms with this many UTF-16 code units.
    Length(RangeInclusive<usize>),
    /// Removes a trailing `'s`.
    EnglishPossessive,
    /// Removes one of these articles before an apostrophe.
    Elision(WordSet),
    /// Reduces a word to its stem.
    Stem(Stemmer),
    /// Removes case, accents and other distinctions, in all scripts.
    IcuFolding,
    /// Converts to a normalization form.
    Normalize(NormalForm),
    /// Reverses the characters.
    Reverse,
    /// Removes leading and trailing spaces.
    Trim,
    /// Applies the rules of a language.
    Rewrite(fn(&mut String)),
}

impl Edit {
    /// Returns whether the token is kept.
    #[inline]
    pub(crate) fn apply(&self, term: &mut String) -> bool {
        match self {
            Edit::Lowercase if term.is_ascii() => term.make_ascii_lowercase(),
            Edit::Lowercase => map_chars(term, |c| Some(lower(c))),
            Edit::Stop(words) => return !words.contains(term),
            Edit::Length(range) => return range.contains(&term.encode_utf16().count()),
            Edit::EnglishPossessive => {
                // The apostrophe is tested first, because it is rare and an `s` is not.
                let mut chars = term.chars();
                let last = chars.next_back();
                if matches!(
                    (chars.next_back(), last),
                    (Some('\'' | '’' | '＇'), Some('s' | 'S'))
                ) {
                    term.truncate(chars.as_str().len());
                }
            }
            Edit::Elision(articles) => {
                if let Some((article, rest)) = term.split_once(['\'', '’'])
                    && articles.contains(article)
                {
                    term.drain(..term.len() - rest.len());
                }
            }
            Edit::Stem(stemmer) => stemmer.stem(term),
            Edit::IcuFolding => folding::icu(term),
            Edit::Normalize(form) => form.apply(term),
            Edit::Reverse => *term = term.chars().rev().collect(),
            Edit::Trim => {
                term.truncate(term.trim_end_matches(is_space).len());
                term.drain(..term.len() - term.trim_start_matches(is_space).len());
            }
            Edit::Rewrite(rewrite) => rewrite(term),
        }
        true
    }
}
