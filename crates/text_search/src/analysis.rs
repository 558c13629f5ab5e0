//! Analyzers turn text into terms, as Lucene's analyzers of the same names do.
//!
//! Indexes store the terms, so a change of the output needs a new version of the index files.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::OnceLock;

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use rust_stemmers::{Algorithm, Stemmer};
use unicode_segmentation::UnicodeSegmentation;

/// The maximum length of a word. Longer words are split, as in Lucene.
const WORD_CHARS_MAX: usize = 255;
/// The maximum length of a term. `lucene.keyword` skips longer values.
pub(crate) const TERM_BYTES_MAX: usize = 32_766;

/// Lucene's list, which is much shorter than NLTK's.
const ENGLISH_STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on \
    or such that the their then there these they this to was will with";
const FRENCH_ELISIONS: &str = "l m t qu n s j d c jusqu quoiqu lorsqu puisqu";
const ITALIAN_ELISIONS: &str =
    "c l all dall dell nell sull coll pell gl agl dagl degl negl sugl un m t s v d";

/// Analyzer name, stemmer and ISO 639-1 code.
const LANGUAGES: [(&str, Algorithm, &str); 17] = [
    ("arabic", Algorithm::Arabic, "ar"),
    ("danish", Algorithm::Danish, "da"),
    ("dutch", Algorithm::Dutch, "nl"),
    ("english", Algorithm::English, "en"),
    ("finnish", Algorithm::Finnish, "fi"),
    ("french", Algorithm::French, "fr"),
    ("german", Algorithm::German, "de"),
    ("greek", Algorithm::Greek, "el"),
    ("hungarian", Algorithm::Hungarian, "hu"),
    ("italian", Algorithm::Italian, "it"),
    ("norwegian", Algorithm::Norwegian, "no"),
    ("portuguese", Algorithm::Portuguese, "pt"),
    ("romanian", Algorithm::Romanian, "ro"),
    ("russian", Algorithm::Russian, "ru"),
    ("spanish", Algorithm::Spanish, "es"),
    ("swedish", Algorithm::Swedish, "sv"),
    ("turkish", Algorithm::Turkish, "tr"),
];

static STOP_WORDS: [OnceLock<BTreeSet<&str>>; LANGUAGES.len()] =
    [const { OnceLock::new() }; LANGUAGES.len()];

#[derive(Debug, Clone)]
pub(crate) enum Analyzer {
    /// Splits at Unicode word boundaries (UAX #29) and converts to lower case.
    Standard,
    /// Splits into runs of letters and converts to lower case.
    Simple,
    Whitespace,
    Keyword,
    /// `Standard` plus the stop words and stemmer of the language at this index in [`LANGUAGES`].
    Language(usize),
}

pub(crate) struct Token<'a> {
    pub term: &'a str,
    /// The word's ordinal position in the text. Stop words are counted too.
    pub position: u32,
    /// The byte range of the original text from which the term was derived.
    pub source: Range<usize>,
}

/// Receives tokens, and can end the analysis early.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Token<'_>) -> ControlFlow<()>;

impl Analyzer {
    pub fn named(name: &str) -> Option<Analyzer> {
        Some(match name.strip_prefix("lucene.")? {
            "standard" => Analyzer::Standard,
            "simple" => Analyzer::Simple,
            "whitespace" => Analyzer::Whitespace,
            "keyword" => Analyzer::Keyword,
            name => Analyzer::Language(LANGUAGES.iter().position(|known| known.0 == name)?),
        })
    }

    pub fn is_keyword(&self) -> bool {
        matches!(self, Analyzer::Keyword)
    }

    pub fn lowercases(&self) -> bool {
        !matches!(self, Analyzer::Whitespace | Analyzer::Keyword)
    }

    pub fn analyze(&self, text: &str, sink: Sink<'_>) {
        let _ = match self {
            Analyzer::Keyword if text.len() > TERM_BYTES_MAX => return,
            Analyzer::Keyword => sink(Token {
                term: text,
                position: 0,
                source: 0..text.len(),
            }),
            Analyzer::Simple => self.emit(text, text.split(|c: char| !c.is_alphabetic()), sink),
            Analyzer::Whitespace => self.emit(text, text.split(is_breaking_space), sink),
            _ => self.emit(text, standard_words(text), sink),
        };
    }

    /// Normalizes `words` and passes them to `sink`. They must be subslices of `text`, because
    /// their offsets are computed from their addresses.
    fn emit<'t>(
        &self,
        text: &'t str,
        words: impl Iterator<Item = &'t str>,
        sink: Sink<'_>,
    ) -> ControlFlow<()> {
        let mut term = String::new();
        let mut position = 0;
        for mut rest in words {
            while !rest.is_empty() {
                let start = rest.as_ptr().addr() - text.as_ptr().addr();
                let word = first_chars(rest, WORD_CHARS_MAX);
                rest = &rest[word.len()..];
                if self.normalize(word, &mut term) {
                    sink(Token {
                        term: &term,
                        position,
                        source: start..start + word.len(),
                    })?;
                }
                position += 1;
            }
        }
        ControlFlow::Continue(())
    }

    /// Writes the normalized form of `word` to `term`. Returns false if the word yields no term, as
    /// for a stop word.
    fn normalize(&self, word: &str, term: &mut String) -> bool {
        term.clear();
        if self.lowercases() {
            push_lowercase(word, term);
        } else {
            term.push_str(word);
        }
        let Analyzer::Language(language) = *self else {
            return true;
        };
        let (_, algorithm, code) = LANGUAGES[language];
        if algorithm == Algorithm::Turkish && word.contains('I') {
            term.clear();
            push_lowercase(&word.replace('I', "ı"), term);
        }
        let word = without_clitics(algorithm, term);
        let stop_words = STOP_WORDS[language].get_or_init(|| match algorithm {
            Algorithm::English => ENGLISH_STOP_WORDS.split(' ').collect(),
            _ => stop_words::lookup(code)
                .unwrap_or_default()
                .iter()
                .copied()
                .collect(),
        });
        if stop_words.contains(word) {
            return false;
        }
        *term = Stemmer::create(algorithm).stem(word).into_owned();
        !term.is_empty()
    }
}

/// Splits `text` into words by UAX #29. No word spans a space, so the slow Unicode segmentation
/// only runs on the space-separated pieces that contain more than ASCII letters and digits.
fn standard_words(text: &str) -> impl Iterator<Item = &str> {
    let is_word = |word: &&str| word.chars().any(|c| c.is_alphanumeric() || is_emoji(c));
    let mut pieces = text.split_ascii_whitespace();
    let mut segments = "".split_word_bounds();
    std::iter::from_fn(move || {
        loop {
            if let Some(word) = segments.find(is_word) {
                return Some(word);
            }
            let piece = pieces.next()?;
            let word = piece.strip_suffix(['.', ',']).unwrap_or(piece);
            if word.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                return Some(word);
            }
            segments = piece.split_word_bounds();
        }
    })
}

/// Drops English possessives, French and Italian elisions, and Turkish suffixes of names.
fn without_clitics(algorithm: Algorithm, word: &str) -> &str {
    const APOSTROPHES: [char; 3] = ['\'', '\u{2019}', '\u{ff07}'];
    let elided = |articles: &str| {
        let (article, rest) = word.split_once(APOSTROPHES)?;
        articles.split(' ').any(|it| it == article).then_some(rest)
    };
    let stripped = match algorithm {
        Algorithm::English => word
            .strip_suffix('s')
            .and_then(|it| it.strip_suffix(APOSTROPHES)),
        Algorithm::French => elided(FRENCH_ELISIONS),
        Algorithm::Italian => elided(ITALIAN_ELISIONS),
        Algorithm::Turkish => word.split(APOSTROPHES).next(),
        _ => None,
    };
    stripped.unwrap_or(word)
}

/// Maps each character to one character, regardless of its context, as Lucene does.
pub(crate) fn push_lowercase(text: &str, out: &mut String) {
    if text.is_ascii() {
        let start = out.len();
        out.push_str(text);
        out[start..].make_ascii_lowercase();
    } else {
        out.extend(text.chars().filter_map(|c| c.to_lowercase().next()));
    }
}

pub(crate) fn lowercase(text: &str) -> String {
    let mut lower = String::new();
    push_lowercase(text, &mut lower);
    lower
}

pub(crate) fn first_chars(text: &str, count: usize) -> &str {
    if text.len() <= count {
        return text;
    }
    text.char_indices()
        .nth(count)
        .map_or(text, |(end, _)| &text[..end])
}

fn is_breaking_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}')
}

fn is_emoji(c: char) -> bool {
    matches!(c, '\u{2600}'..='\u{27bf}' | '\u{2b50}' | '\u{1f1e6}'..='\u{1faff}')
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tokenization {
    LeftEdge,
    RightEdge,
    Everywhere,
}

/// The n-gram analysis of an `autocomplete` field. The words are joined by single spaces, and the
/// n-grams (*fragments*) are cut from that string.
#[derive(Debug, Clone)]
pub(crate) struct Grams {
    pub analyzer: Analyzer,
    pub tokenization: Tokenization,
    pub chars_min: usize,
    pub chars_max: usize,
    pub folds_diacritics: bool,
}

impl Grams {
    /// Emits the normalized words from which the fragments are cut.
    pub fn words(&self, text: &str, sink: Sink<'_>) {
        self.analyzer.analyze(text, &mut |token| {
            if !self.folds_diacritics {
                return sink(token);
            }
            sink(Token {
                term: &fold(token.term),
                ..token
            })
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
        let text = &text[..text.floor_char_boundary(TERM_BYTES_MAX)];
        let mut joined = String::new();
        let mut sources = Vec::new();
        // For each character of `joined`, its byte offset and the index of its word. A space
        // belongs to the preceding word.
        let mut chars: Vec<(usize, usize)> = Vec::new();
        self.words(text, &mut |word| {
            let start = joined.len();
            joined.push_str(word.term);
            joined.push(' ');
            let offsets = joined[start..].char_indices();
            chars.extend(offsets.map(|(offset, _)| (start + offset, sources.len())));
            sources.push(word.source);
            ControlFlow::Continue(())
        });
        // The trailing space is only a sentinel, and is not counted.
        let count = chars.len().saturating_sub(1);
        let is_space = |at: usize| joined.as_bytes()[chars[at].0] == b' ';
        for anchor in 0..=count {
            for length in self.chars_min..=self.chars_max {
                let (start, end) = match self.tokenization {
                    Tokenization::LeftEdge if anchor > 0 && !is_space(anchor - 1) => break,
                    Tokenization::RightEdge if length > anchor || !is_space(anchor) => break,
                    Tokenization::RightEdge => (anchor - length, anchor),
                    _ if anchor + length > count => break,
                    _ => (anchor, anchor + length),
                };
                let token = Token {
                    term: &joined[chars[start].0..chars[end].0],
                    position: 0,
                    source: sources[chars[start].1].start..sources[chars[end - 1].1].end,
                };
                if sink(token).is_break() {
                    return;
                }
            }
        }
    }
}

/// Removes case and diacritics, and expands ligatures.
fn fold(word: &str) -> String {
    if word.is_ascii() {
        return word.to_ascii_lowercase();
    }
    let mut folded = String::new();
    for c in lowercase(&DecomposingNormalizerBorrowed::new_nfkd().normalize(word)).chars() {
        match c {
            '\u{300}'..='\u{36f}' => {}
            'ß' => folded.push_str("ss"),
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'ø' => folded.push('o'),
            'ł' => folded.push('l'),
            'đ' | 'ð' => folded.push('d'),
            'ı' => folded.push('i'),
            'ς' => folded.push('σ'),
            _ => folded.push(c),
        }
    }
    ComposingNormalizerBorrowed::new_nfc()
        .normalize(&folded)
        .into_owned()
}
