//! The terms of a search, and the lookup of a document's words among them.
//!
//! Stemming is most of the cost of matching and scoring, so a word is stemmed only if its prefix
//! matches one of the terms.

use std::collections::BTreeSet;

use super::rules::Text;
use super::tokens::{self, Sensitivity};
use super::{Language, Stemming};

/// Above this many terms, only the first letter of a word is checked before it is stemmed.
const PREFIXES_MAX: usize = 32;

/// Terms in ascending order.
#[derive(Debug)]
pub(super) struct TermSet {
    terms: Vec<String>,
    /// A bitmap of the lowercased first characters of the ASCII terms.
    initials: u128,
    sensitivity: Sensitivity,
}

impl TermSet {
    /// The set of `terms`, which were generated with `sensitivity`.
    pub fn new(terms: &BTreeSet<String>, sensitivity: Sensitivity) -> TermSet {
        let ascii = terms.iter().filter(|term| term.is_ascii());
        let initials = ascii.filter_map(|term| term.bytes().next());
        TermSet {
            initials: initials.fold(0, |bits, initial| bits | 1 << initial.to_ascii_lowercase()),
            terms: terms.iter().cloned().collect(),
            sensitivity,
        }
    }

    pub fn terms(&self) -> &[String] {
        &self.terms
    }

    /// Whether `text` has one of the terms.
    pub fn is_in(&self, text: &Text<'_>) -> bool {
        let is_term = |word| self.position(word, text.language, text.stemming).is_some();
        !self.terms.is_empty() && tokens::words(text.text, text.language).any(is_term)
    }

    /// The position in this set of the term for `word`; `None` if the set does not contain it.
    pub fn position(&self, word: &str, language: Language, stemming: Stemming) -> Option<usize> {
        if self.excludes(word, language) {
            return None;
        }
        let term = tokens::term(word, language, self.sensitivity, stemming)?;
        self.terms
            .binary_search_by(|it| it.as_str().cmp(&term))
            .ok()
    }

    /// Whether the prefix of `word` rules out all terms, without stemming.
    fn excludes(&self, word: &str, language: Language) -> bool {
        let word = word.as_bytes();
        let Some(initial) = word.first().filter(|it| it.is_ascii_alphanumeric()) else {
            return false;
        };
        let begins_like = |term: &String| {
            let kept = &term.as_bytes()[..term.len().saturating_sub(2)];
            word.get(..kept.len())
                .is_some_and(|it| it.eq_ignore_ascii_case(kept))
        };
        let is_candidate = self.initials & 1 << initial.to_ascii_lowercase() != 0
            && (self.terms.len() > PREFIXES_MAX || self.terms.iter().any(begins_like));
        !is_candidate && language.stemming_keeps_prefixes() && word.is_ascii()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Every suffix and exception of the English Snowball stemmer, and some stems.
    const PARTS: &str = "' 's 's' s ss sses us ied ies eed eedly ed edly ing ingly at bl iz bb tt y Y \
        tional enci anci abli entli izer ization ational ation ator alism aliti alli fulness ousli \
        ousness iveness iviti biliti bility bli bly logi fulli lessli li ly alize icate iciti ical ful \
        ness ative al ance ence er ic able ible ant ement ment ent ism ate iti ous ive ize sion e l ll \
        skis skies dying lying tying idly gently ugly early only singly sky news howe atlas inning \
        proceed gener commun arsen a o b d hop Run cop 7 é";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(30_000))]
        #[test]
        fn a_word_is_never_excluded_from_its_own_term(
            parts in prop::collection::vec(prop::sample::select(PARTS.split(' ').collect::<Vec<_>>()), 1..5),
            language in prop::sample::select(vec!["en", "en", "en", "none", "de"]),
            case in any::<bool>(), diacritics in any::<bool>(),
        ) {
            let (word, sensitivity) = (parts.concat(), Sensitivity { case, diacritics });
            let language = Language::named(language).expect("a known language");
            if let Some(term) = tokens::term(&word, language, sensitivity, Stemming::AllWords) {
                let set = TermSet::new(&BTreeSet::from([term.into_owned()]), sensitivity);
                prop_assert_eq!(set.position(&word, language, Stemming::AllWords), Some(0));
            }
        }
    }

    #[test]
    fn only_words_that_begin_like_a_term_are_stemmed() {
        let terms = BTreeSet::from(["replic".to_owned()]);
        let (set, english) = (
            TermSet::new(&terms, Sensitivity::default()),
            Language::english(),
        );
        let words = tokens::words("Reliable replication requires repeated elections", english);
        let stemmed: Vec<_> = words.filter(|word| !set.excludes(word, english)).collect();
        assert_eq!(stemmed, ["replication"]);
    }
}
