//! The fields of a text index with their weights and languages, and the scoring of their terms.

use std::collections::BTreeMap;

use bson::raw::{RawBsonRef, RawDocument};
use bson::spec::ElementType;

use super::term_set::TermSet;
use super::tokens::{self, Sensitivity};
use super::{Language, STEMMING_COST_MAX, Stemming, StopWords};
use crate::{DocumentError, raw};

/// The fields of a text index.
#[derive(Debug, Clone, PartialEq)]
pub struct TextRules {
    /// The explicitly listed fields, with their weights.
    weights: BTreeMap<String, f64>,
    longest_path_bytes: usize,
    /// The weight of all other fields; `None` if only the listed fields are indexed.
    others: Option<f64>,
    default_language: Language,
    /// The field that overrides the language of a document or embedded document.
    language_field: String,
}

/// One indexed string, with its language and weight.
pub(super) struct Text<'d> {
    pub text: &'d str,
    pub language: Language,
    pub weight: f64,
    pub stemming: Stemming,
}

/// The score multiplier for a term that equals the entire string.
const WHOLE_FIELD: f64 = 1.1;

impl TextRules {
    /// The rules for these fields.
    pub fn new(
        weights: BTreeMap<String, f64>,
        others: Option<f64>,
        default_language: Language,
        language_field: String,
    ) -> TextRules {
        TextRules {
            longest_path_bytes: weights.keys().map(String::len).max().unwrap_or(0),
            weights,
            others,
            default_language,
            language_field,
        }
    }

    /// The language of documents and searches that do not specify one.
    pub fn default_language(&self) -> Language {
        self.default_language
    }

    /// The paths of the indexed fields; `None` for a wildcard index, which covers every field.
    pub fn paths(&self) -> Option<impl Iterator<Item = &str>> {
        let paths = self.weights.keys().map(String::as_str);
        self.others.is_none().then_some(paths)
    }

    /// The name of the field that overrides the language.
    pub fn language_field(&self) -> &str {
        &self.language_field
    }

    /// The index's stop word lists, which also apply when a document or search overrides the
    /// language.
    pub fn stop_words(&self) -> StopWords {
        self.default_language.stop_words()
    }

    /// The same rules with different stop word lists.
    pub fn with_stop_words(mut self, lists: StopWords) -> TextRules {
        self.default_language = self.default_language.with_stop_words(lists);
        self
    }

    /// The terms of a document, without regard to case and diacritics, and the score of each.
    pub fn terms(&self, document: &RawDocument) -> Result<BTreeMap<String, f64>, DocumentError> {
        self.terms_with(document, self.stemming(document))
    }

    /// Like `terms`, with an explicit stemming mode. [`Stemming::AllWords`] can take quadratic
    /// time.
    pub fn terms_with(
        &self,
        document: &RawDocument,
        stemming: Stemming,
    ) -> Result<BTreeMap<String, f64>, DocumentError> {
        let mut scores = BTreeMap::new();
        self.each_text(document, stemming, &mut |text| score(&text, &mut scores))?;
        Ok(scores)
    }

    /// The sum of the scores of the `wanted` terms. The result is bit-identical to adding up their
    /// scores from [`TextRules::terms`].
    pub(super) fn score_of(
        &self,
        document: &RawDocument,
        wanted: &TermSet,
    ) -> Result<f64, DocumentError> {
        // One (position in `wanted`, score) pair for each term and each string that contains it.
        let mut scores: Vec<(usize, f64)> = Vec::new();
        let mut found = Vec::new();
        self.each_text(document, self.stemming(document), &mut |text| {
            let (mut all, language) = (0.0, text.language);
            found.clear();
            for word in tokens::words(text.text, language) {
                let position = wanted.position(word, language, text.stemming);
                found.extend(position);
                if position.is_some() || !language.is_stop_word(&language.lower(word)) {
                    all += 1.0;
                }
            }
            found.sort_unstable();
            for same in found.chunk_by(PartialEq::eq) {
                let mut occurrences = Occurrences::default();
                same.iter().for_each(|_| occurrences.add());
                scores.push((
                    same[0],
                    occurrences.score(&text, &wanted.terms()[same[0]], all),
                ));
            }
        })?;
        scores.sort_by_key(|(position, _)| *position);
        let by_term = scores.chunk_by(|left, right| left.0 == right.0);
        Ok(by_term
            .map(|term| term.iter().fold(0.0, |sum, (_, score)| sum + score))
            .sum())
    }

    /// The stemming mode for `document`: long words stay unstemmed if stemming them costs too much.
    pub fn stemming(&self, document: &RawDocument) -> Stemming {
        if squared(document.as_bytes().len()) > STEMMING_COST_MAX
            && self
                .stemming_cost(document)
                .is_ok_and(|cost| cost > STEMMING_COST_MAX)
        {
            Stemming::ShortWords
        } else {
            Stemming::AllWords
        }
    }

    /// The sum of the squared lengths of the words that [`Stemming::AllWords`] stems.
    pub fn stemming_cost(&self, document: &RawDocument) -> Result<u64, DocumentError> {
        let mut cost = 0;
        self.each_text(
            document,
            Stemming::AllWords,
            &mut |Text { text, language, .. }| {
                let stemmed = tokens::words(text, language).filter(|word| language.stems(word));
                cost += stemmed.map(|word| squared(word.len())).sum::<u64>();
            },
        )?;
        Ok(cost)
    }

    /// Visits every string that is indexed.
    pub(super) fn each_text<'d>(
        &self,
        document: &'d RawDocument,
        stemming: Stemming,
        visit: &mut dyn FnMut(Text<'d>),
    ) -> Result<(), DocumentError> {
        self.fields(
            document,
            &mut String::with_capacity(32),
            self.default_language,
            &mut |text, language, weight| {
                visit(Text {
                    text,
                    language,
                    weight,
                    stemming,
                })
            },
        )
    }

    /// Visits the indexed strings of the embedded document at `path`. Recursion is bounded by the
    /// nesting of the document.
    fn fields<'d>(
        &self,
        document: &'d RawDocument,
        path: &mut String,
        language: Language,
        visit: &mut dyn FnMut(&'d str, Language, f64),
    ) -> Result<(), DocumentError> {
        let language = self.language_of(document)?.unwrap_or(language);
        for element in raw::elements(document) {
            if element.kind() != ElementType::String && !raw::is_container(element.kind()) {
                continue;
            }
            let above = path.len();
            if above > 0 {
                path.push('.');
            }
            path.push_str(element.name);
            let named = self.weights.get(path).copied();
            let weight = named.or(self.others);
            if (named.is_some() || element.name != self.language_field)
                && (weight.is_some() || self.has_indexed_descendant(path))
            {
                self.value(element.value(), path, weight, language, visit)?;
            }
            path.truncate(above);
        }
        Ok(())
    }

    fn value<'d>(
        &self,
        value: RawBsonRef<'d>,
        path: &mut String,
        weight: Option<f64>,
        language: Language,
        visit: &mut dyn FnMut(&'d str, Language, f64),
    ) -> Result<(), DocumentError> {
        match value {
            RawBsonRef::String(text) => {
                if let Some(weight) = weight {
                    visit(text, language, weight);
                }
                Ok(())
            }
            RawBsonRef::Document(embedded) if self.has_indexed_descendant(path) => {
                self.fields(embedded, path, language, visit)
            }
            RawBsonRef::Array(array) => raw::members(array)
                .try_for_each(|member| self.value(member, path, weight, language, visit)),
            _ => Ok(()),
        }
    }

    /// Whether some field below `path` is indexed.
    fn has_indexed_descendant(&self, path: &mut String) -> bool {
        if self.others.is_some() {
            return true;
        }
        // No listed field can be below a path this long. Returning early bounds the cost of the
        // lookup below, which can run once for each element of an array.
        if path.len() >= self.longest_path_bytes {
            return false;
        }
        path.push('.');
        let next = self.weights.range::<String, _>(&*path..).next();
        let has_indexed_descendant =
            next.is_some_and(|(named, _)| named.starts_with(path.as_str()));
        path.pop();
        has_indexed_descendant
    }

    /// The language override of a document, if any.
    fn language_of(&self, document: &RawDocument) -> Result<Option<Language>, DocumentError> {
        match raw::sound_field(document, &self.language_field) {
            None => Ok(None),
            Some(RawBsonRef::String(name)) => match Language::named(name) {
                Some(language) => Ok(Some(language.in_index_of(self.default_language))),
                None => Err(DocumentError::location(
                    17262,
                    format!("language override unsupported: {name}"),
                )),
            },
            Some(_) => Err(DocumentError::location(
                17261,
                "found language override field in document with non-string type",
            )),
        }
    }
}

fn squared(bytes: usize) -> u64 {
    (bytes as u64).pow(2)
}

/// The occurrences of a term in one text.
#[derive(Default)]
struct Occurrences {
    count: f64,
    /// The weighted count: the first occurrence adds 1, the second 1/2, the third 1/4, and so on.
    frequency: f64,
    /// The contribution of the latest occurrence.
    last: f64,
}

impl Occurrences {
    fn add(&mut self) {
        self.last = match self.count {
            0.0 => 1.0,
            _ => self.last / 2.0,
        };
        self.frequency += self.last;
        self.count += 1.0;
    }

    /// The score of `term` in `text`. `all` is the total number of terms in that text.
    fn score(&self, text: &Text<'_>, term: &str, all: f64) -> f64 {
        let share = 0.5 * self.count / all + 0.5;
        let is_whole = text.text.eq_ignore_ascii_case(term);
        let boost = if is_whole { WHOLE_FIELD } else { 1.0 };
        text.weight * self.frequency * share * boost
    }
}

/// Adds the scores of the terms of one text.
fn score(text: &Text<'_>, scores: &mut BTreeMap<String, f64>) {
    let mut found: BTreeMap<String, Occurrences> = BTreeMap::new();
    let mut all = 0.0;
    for term in tokens::terms(
        text.text,
        text.language,
        Sensitivity::default(),
        text.stemming,
    ) {
        found.entry(term).or_default().add();
        all += 1.0;
    }
    for (term, occurrences) in found {
        let score = occurrences.score(text, &term, all);
        *scores.entry(term).or_default() += score;
    }
}
