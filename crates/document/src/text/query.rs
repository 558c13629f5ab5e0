//! Parses and matches `$text`: `{$search, $language, $caseSensitive, $diacriticSensitive}`.

use std::collections::BTreeSet;

use bson::raw::{RawBsonRef, RawDocument};

use super::stemming::SHORT_WORD_BYTES_MAX;
use super::term_set::TermSet;
use super::tokens::{self, Sensitivity};
use super::{Language, Stemming, TextRules};
use crate::{DocumentError, ErrorKind, display, raw};

/// The operand of `$text`, as it was written.
#[derive(Debug, Clone, PartialEq)]
pub struct TextExpression {
    search: String,
    /// `None` for the index's default language.
    language: Option<Language>,
    sensitivity: Sensitivity,
}

/// The terms, phrases and negations of a search.
#[derive(Debug)]
pub struct TextQuery {
    /// The search terms with case and diacritics folded. Every matching document is indexed under
    /// at least one of them.
    terms: BTreeSet<String>,
    /// `terms` as a lookup set, for scoring.
    pub(super) scored: TermSet,
    /// The search terms under the search's case and diacritic sensitivity, for matching.
    wanted: TermSet,
    negated: BTreeSet<String>,
    negated_set: TermSet,
    phrases: Vec<String>,
    negated_phrases: Vec<String>,
    language: Language,
    sensitivity: Sensitivity,
}

impl TextExpression {
    /// Parses the operand.
    pub fn parse(operand: RawBsonRef<'_>) -> Result<TextExpression, DocumentError> {
        let RawBsonRef::Document(operand) = operand else {
            return Err(DocumentError::bad_value("$text expects an object"));
        };
        let mut search = None;
        let mut language = None;
        let mut sensitivity = Sensitivity::default();
        for field in raw::elements(operand) {
            let value = field.value();
            match field.name {
                "$search" => search = Some(text(field.name, value)?.to_owned()),
                "$language" => language = Some(named(text(field.name, value)?)?),
                "$caseSensitive" => sensitivity.case = truth(field.name, value)?,
                "$diacriticSensitive" => sensitivity.diacritics = truth(field.name, value)?,
                _ => return Err(DocumentError::bad_value("extra fields in $text")),
            }
        }
        let search = search.ok_or_else(|| {
            DocumentError::new(ErrorKind::NoSuchKey, "Missing expected field \"$search\"")
        })?;
        Ok(TextExpression {
            search,
            language,
            sensitivity,
        })
    }

    /// An estimate of the bytes that stemming the long words copies: a whole word for each letter that
    /// is replaced. Without `rules` or `$language`, it holds for every language.
    pub fn stemming_cost(&self, rules: Option<&TextRules>) -> u64 {
        if self.search.len() <= SHORT_WORD_BYTES_MAX {
            return 0;
        }
        let language = self.language.or(rules.map(TextRules::default_language));
        let cost = |word: &str| {
            let replaced = word
                .chars()
                .filter(|it| Language::may_replace(language, *it));
            replaced.count() as u64 * word.len() as u64
        };
        let parts = Parts::of(&self.search);
        [&parts.wanted, &parts.negated]
            .into_iter()
            .flat_map(|words| words.split(|it: char| !it.is_alphabetic() && it != '\''))
            .filter(|word| word.len() > SHORT_WORD_BYTES_MAX)
            .map(cost)
            .sum()
    }
}

fn named(name: &str) -> Result<Language, DocumentError> {
    Language::named(name).ok_or_else(|| {
        DocumentError::bad_value(format!(
            "unsupported language: \"{name}\" for text index version 3"
        ))
    })
}

fn text<'v>(name: &str, value: RawBsonRef<'v>) -> Result<&'v str, DocumentError> {
    match value {
        RawBsonRef::String(text) => Ok(text),
        other => Err(wrong_type(name, "string", other)),
    }
}

fn truth(name: &str, value: RawBsonRef<'_>) -> Result<bool, DocumentError> {
    match value {
        RawBsonRef::Boolean(truth) => Ok(truth),
        other => Err(wrong_type(name, "bool", other)),
    }
}

fn wrong_type(name: &str, expected: &str, found: RawBsonRef<'_>) -> DocumentError {
    let found = display::type_name(found.element_type());
    DocumentError::type_mismatch(format!(
        "\"{name}\" had the wrong type. Expected {expected}, found {found}"
    ))
}

/// A parsed search string.
#[derive(Default)]
struct Parts {
    /// The words that are not negated, separated by spaces.
    wanted: String,
    negated: String,
    phrases: Vec<String>,
    negated_phrases: Vec<String>,
}

impl TextQuery {
    pub(super) fn new(expression: &TextExpression, default_language: Language) -> TextQuery {
        let language = expression.language.unwrap_or(default_language);
        let language = language.in_index_of(default_language);
        let sensitivity = expression.sensitivity;
        let parts = Parts::of(&expression.search);
        let terms = |words: &str, sensitivity| {
            // A long word is indexed either stemmed or unstemmed, depending on the document that
            // contains it, so search for both forms.
            let long = tokens::words(words, language).filter(|it| tokens::is_long(it, language));
            let unstemmed =
                long.flat_map(|it| tokens::terms(it, language, sensitivity, Stemming::ShortWords));
            let stems = tokens::terms(words, language, sensitivity, Stemming::AllWords);
            stems.chain(unstemmed).collect()
        };
        let folded = |phrases: Vec<String>| {
            let phrases = phrases.iter();
            phrases
                .map(|phrase| tokens::folded(phrase, language, sensitivity).into_owned())
                .collect()
        };
        let indexed: BTreeSet<String> = terms(&parts.wanted, Sensitivity::default());
        let negated = terms(&parts.negated, sensitivity);
        let wanted = if sensitivity == Sensitivity::default() {
            TermSet::new(&indexed, sensitivity)
        } else {
            TermSet::new(&terms(&parts.wanted, sensitivity), sensitivity)
        };
        TextQuery {
            scored: TermSet::new(&indexed, Sensitivity::default()),
            terms: indexed,
            wanted,
            negated_set: TermSet::new(&negated, sensitivity),
            negated,
            phrases: folded(parts.phrases),
            negated_phrases: folded(parts.negated_phrases),
            language,
            sensitivity,
        }
    }

    /// The terms to look up in the index, with case and diacritics folded. Every matching document
    /// contains at least one of them.
    pub fn terms(&self) -> &BTreeSet<String> {
        &self.terms
    }

    /// Terms that a matching document must not contain.
    pub fn negated_terms(&self) -> &BTreeSet<String> {
        &self.negated
    }

    /// Phrases that a matching document must contain.
    pub fn phrases(&self) -> &[String] {
        &self.phrases
    }

    /// Phrases that a matching document must not contain.
    pub fn negated_phrases(&self) -> &[String] {
        &self.negated_phrases
    }

    /// Whether `document` matches. `is_indexed` means that the document is known to be indexed
    /// under one of [`TextQuery::terms`].
    pub(super) fn matches(
        &self,
        document: &RawDocument,
        rules: &TextRules,
        is_indexed: bool,
    ) -> Result<bool, DocumentError> {
        let mut has_term = is_indexed && self.sensitivity == Sensitivity::default();
        let mut has_negated = false;
        let mut missing: Vec<&String> = self.phrases.iter().collect();
        let has_negations = !self.negated.is_empty() || !self.negated_phrases.is_empty();
        if has_term && missing.is_empty() && !has_negations {
            return Ok(true);
        }
        rules.each_text(document, rules.stemming(document), &mut |text| {
            has_term = has_term || self.wanted.is_in(&text);
            has_negated = has_negated || self.negated_set.is_in(&text);
            if missing.is_empty() && self.negated_phrases.is_empty() {
                return;
            }
            let text = tokens::folded(text.text, self.language, self.sensitivity);
            missing.retain(|phrase| !text.contains(phrase.as_str()));
            let mut negated = self.negated_phrases.iter();
            has_negated |= negated.any(|phrase| text.contains(phrase.as_str()));
        })?;
        Ok(has_term && !has_negated && missing.is_empty())
    }
}

impl Parts {
    /// Parses `"a phrase"`, `-negated`, `-"a negated phrase"` and single words. The words of a
    /// phrase that is not negated also count as single words. A hyphen within a word is only a
    /// delimiter.
    fn of(search: &str) -> Parts {
        let mut parts = Parts::default();
        let mut phrase: Option<String> = None;
        let mut negates = false;
        let mut after_space = true;
        for character in search.chars() {
            match character {
                '"' => match phrase.take() {
                    Some(phrase) => {
                        parts.end_word(false);
                        let phrases = match negates {
                            true => &mut parts.negated_phrases,
                            false => &mut parts.phrases,
                        };
                        phrases.push(phrase.trim().to_owned());
                        negates = false;
                    }
                    None => {
                        negates &= !parts.end_word(negates);
                        phrase = Some(String::new());
                    }
                },
                '-' if after_space && phrase.is_none() => negates = true,
                _ => {
                    let mut is_single = true;
                    if let Some(phrase) = &mut phrase {
                        phrase.push(character);
                        is_single = false;
                    }
                    if is_word_character(character) {
                        match (negates, is_single) {
                            (false, _) => parts.wanted.push(character),
                            (true, true) => parts.negated.push(character),
                            (true, false) => {}
                        }
                    } else if parts.end_word(negates && is_single) && is_single {
                        negates = false;
                    }
                }
            }
            after_space = character.is_whitespace();
        }
        parts.phrases.retain(|phrase| !phrase.is_empty());
        parts.negated_phrases.retain(|phrase| !phrase.is_empty());
        parts
    }

    /// Terminates the last wanted or negated word, and returns whether one was open.
    fn end_word(&mut self, negated: bool) -> bool {
        let words = match negated {
            true => &mut self.negated,
            false => &mut self.wanted,
        };
        let was_open = words.chars().last().is_some_and(|last| last != ' ');
        if was_open {
            words.push(' ');
        }
        was_open
    }
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || !character.is_ascii() || matches!(character, '_' | '\'')
}
