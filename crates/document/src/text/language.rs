//! The languages of MongoDB's text search, each with its stemmer and its stop words.

use std::borrow::Cow;
use std::fmt;
use std::sync::OnceLock;

use rust_stemmers::{Algorithm, Stemmer};

use super::stop_words::{StopWords, WordSet};

/// A text search language, with the stop words and the version of one text index.
#[derive(Clone, Copy)]
pub struct Language(&'static KnownLanguage, StopWords, TextVersion);

/// MongoDB's `textIndexVersion`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextVersion {
    /// Version 2: only ASCII characters are delimiters or are case-folded, and diacritics are
    /// significant.
    Ascii = 2,
    /// Version 3, the default.
    Unicode = 3,
}

struct KnownLanguage {
    /// MongoDB's name for the language.
    name: &'static str,
    /// The ISO 639-1 code.
    code: &'static str,
    stemmer: Option<Algorithm>,
    nltk_stop_words: OnceLock<WordSet>,
    mongo_stop_words: OnceLock<WordSet>,
}

const fn known(name: &'static str, code: &'static str, stemmer: Algorithm) -> KnownLanguage {
    KnownLanguage {
        name,
        code,
        stemmer: Some(stemmer),
        nltk_stop_words: OnceLock::new(),
        mongo_stop_words: OnceLock::new(),
    }
}

/// The language `none`, which has no stemmer and no stop words.
static NONE: KnownLanguage = KnownLanguage {
    name: "none",
    code: "none",
    stemmer: None,
    nltk_stop_words: OnceLock::new(),
    mongo_stop_words: OnceLock::new(),
};

static LANGUAGES: [KnownLanguage; 15] = [
    known("danish", "da", Algorithm::Danish),
    known("dutch", "nl", Algorithm::Dutch),
    known("english", "en", Algorithm::English),
    known("finnish", "fi", Algorithm::Finnish),
    known("french", "fr", Algorithm::French),
    known("german", "de", Algorithm::German),
    known("hungarian", "hu", Algorithm::Hungarian),
    known("italian", "it", Algorithm::Italian),
    known("norwegian", "nb", Algorithm::Norwegian),
    known("portuguese", "pt", Algorithm::Portuguese),
    known("romanian", "ro", Algorithm::Romanian),
    known("russian", "ru", Algorithm::Russian),
    known("spanish", "es", Algorithm::Spanish),
    known("swedish", "sv", Algorithm::Swedish),
    known("turkish", "tr", Algorithm::Turkish),
];

impl Language {
    /// Looks up a language by name or two-letter code, ignoring case; `None` if it is unknown.
    pub fn named(name: &str) -> Option<Language> {
        let is_named = |known: &&KnownLanguage| {
            known.name.eq_ignore_ascii_case(name) || known.code.eq_ignore_ascii_case(name)
        };
        let mut all = LANGUAGES.iter().chain(std::iter::once(&NONE));
        all.find(is_named)
            .map(|known| Language(known, StopWords::Nltk, TextVersion::Unicode))
    }

    /// The default language.
    pub fn english() -> Language {
        Language::named("english").expect("it is in the table")
    }

    /// MongoDB's name for the language.
    pub fn name(self) -> &'static str {
        self.0.name
    }

    /// The same language with other lists of stop words.
    pub fn with_stop_words(self, lists: StopWords) -> Language {
        Language(self.0, lists, self.2)
    }

    /// The same language in an index of this version.
    pub fn with_version(self, version: TextVersion) -> Language {
        Language(self.0, self.1, version)
    }

    /// The version of the text index in which this language is used.
    pub fn version(self) -> TextVersion {
        self.2
    }

    /// The same language with the stop word lists and index version of `default`, the index's
    /// default language.
    pub(super) fn in_index_of(self, default: Language) -> Language {
        Language(self.0, default.1, default.2)
    }

    /// The stop word lists in use.
    pub fn stop_words(self) -> StopWords {
        self.1
    }

    /// Whether a lowercase word is a stop word.
    pub(super) fn is_stop_word(self, word: &str) -> bool {
        let Language(known, lists, _) = self;
        let code = known.code;
        let words = if lists.has_mongo_list(code) {
            known.mongo_stop_words.get_or_init(|| WordSet::mongo(code))
        } else {
            known.nltk_stop_words.get_or_init(|| WordSet::nltk(code))
        };
        words.contains(word)
    }

    /// Whether the stemmer applies to `word`.
    pub(super) fn stems(self, word: &str) -> bool {
        self.0.stemmer.is_some() && word.chars().all(|c| c.is_alphabetic() || c == '\'')
    }

    /// Whether the stemmer may replace `letter` anywhere in a word, and not only in its last suffixes.
    /// Without a language, whether any stemmer may.
    pub(super) fn may_replace(language: Option<Language>, letter: char) -> bool {
        let letter = letter.to_ascii_lowercase();
        match language.map(|it| it.0.stemmer) {
            Some(None) => false,
            Some(Some(Algorithm::English)) => letter == 'y',
            _ => matches!(letter, 'i' | 'u' | 'y') || !letter.is_ascii(),
        }
    }

    /// The stem of a word.
    pub(super) fn stem(self, word: Cow<'_, str>) -> Cow<'_, str> {
        let Some(algorithm) = self.0.stemmer.filter(|_| self.stems(&word)) else {
            return word;
        };
        match Stemmer::create(algorithm).stem(&word) {
            Cow::Owned(stem) => stem.into(),
            Cow::Borrowed(_) => word,
        }
    }

    /// Whether stemming preserves the start of an ASCII word: the stem has the same first letter
    /// and, apart from its last two letters, is a prefix of the word. Words with a leading
    /// apostrophe are an exception.
    pub(super) fn stemming_keeps_prefixes(self) -> bool {
        matches!(self.0.stemmer, None | Some(Algorithm::English))
    }

    /// Converts to lowercase. Turkish distinguishes dotted and dotless I.
    pub(super) fn lower(self, text: &str) -> Cow<'_, str> {
        let is_kept = |byte: u8| byte.is_ascii() & !byte.is_ascii_uppercase();
        if text.bytes().fold(true, |all, byte| all & is_kept(byte)) {
            return text.into();
        }
        let turkish = self.0.code == "tr";
        if self.2 == TextVersion::Ascii || (!turkish && text.is_ascii()) {
            return text.to_ascii_lowercase().into();
        }
        let mut lower = String::with_capacity(text.len());
        for character in text.chars() {
            match character {
                'I' if turkish => lower.push('ı'),
                'İ' if turkish => lower.push('i'),
                // Per character, so that the result does not depend on context.
                other => lower.extend(other.to_lowercase()),
            }
        }
        lower.into()
    }

    /// Whether an apostrophe is part of a word, as in "can't", rather than a delimiter.
    pub(super) fn keeps_apostrophes(self) -> bool {
        self.0.code == "en"
    }
}

impl PartialEq for Language {
    fn eq(&self, other: &Self) -> bool {
        self.0.name == other.0.name
    }
}

impl Eq for Language {}

impl fmt::Debug for Language {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.name)
    }
}
