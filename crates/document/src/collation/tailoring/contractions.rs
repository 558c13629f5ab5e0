//! Finds contractions in decomposed text.

use icu_normalizer::DecomposingNormalizerBorrowed as Normalizer;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed as CombiningClasses;

use super::element::{Contraction, Element, Mapping};

/// The reach of a contraction that starts with an accent. Without it, a long run would take quadratic
/// time.
const SKIPPED_ACCENTS_MAX: usize = 32;

/// A character of decomposed text.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Letter {
    pub character: char,
    /// The canonical combining class, which is zero unless this is an accent.
    pub class: u8,
}

impl Letter {
    pub fn of(character: char) -> Letter {
        let class = CombiningClasses::new().get_u8(character);
        Letter { character, class }
    }
}

pub(super) fn decomposed(text: &str) -> impl Iterator<Item = Letter> {
    const NFD: Normalizer<'static> = Normalizer::new_nfd();
    NFD.normalize_iter(text.chars()).map(Letter::of)
}

/// Finds the elements of a short text without a table.
pub(super) fn elements_of(text: &str, mapping_of: impl Fn(char) -> Mapping) -> Vec<Element> {
    let (mut letters, mut elements) = (Vec::from_iter(decomposed(text)), Vec::new());
    while let Some(first) = letters.first() {
        let mapping = mapping_of(first.character);
        let found = contract(&mapping.contractions, &mut letters);
        elements.extend(found.map_or(&mapping.alone, |it| &it.elements));
        letters.drain(..found.map_or(1, |it| 1 + it.suffix.len()));
    }
    elements
}

/// Finds the longest of the `contractions` of the first letter, and moves its accents forward, so
/// that `letters` starts with it.
#[inline]
pub(super) fn contract<'c>(
    contractions: &'c [Contraction],
    letters: &mut [Letter],
) -> Option<&'c Contraction> {
    let (first, rest) = letters
        .split_first_mut()
        .filter(|_| !contractions.is_empty())?;
    let spells =
        |letters: &[Letter], text: &[char]| letters.iter().map(|it| &it.character).eq(text);
    let mut found = contractions.iter().find(|it| {
        let start = rest.get(..it.suffix.len());
        start.is_some_and(|start| spells(start, &it.suffix))
    });
    // A contraction may skip accents of other classes (UTS #10, S2.1).
    let reach = if first.class == 0 {
        rest.len()
    } else {
        rest.len().min(SKIPPED_ACCENTS_MAX)
    };
    let (mut length, mut blocked) = (found.map_or(0, |it| it.suffix.len()), 0);
    let unmatched = length..reach;
    for at in unmatched {
        let accent = rest[at];
        if accent.class == 0 {
            break;
        }
        let extends = |it: &&Contraction| {
            it.suffix.split_last().is_some_and(|(last, start)| {
                *last == accent.character && spells(&rest[..length], start)
            })
        };
        // The search above has tried the first accent.
        let may_extend = accent.class > blocked && at > length;
        match may_extend
            .then(|| contractions.iter().find(extends))
            .flatten()
        {
            Some(longer) => {
                rest[length..=at].rotate_right(1);
                (found, length) = (Some(longer), length + 1);
            }
            None => blocked = accent.class,
        }
    }
    found
}
