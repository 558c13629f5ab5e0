//! Decomposes text, and finds contractions in it.

use std::str::Chars;

use icu_normalizer::properties::{
    CanonicalCombiningClassMapBorrowed as CombiningClasses,
    CanonicalDecompositionBorrowed as Decompositions, Decomposed,
};
use smallvec::SmallVec;

use super::element::Contraction;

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

/// No character decomposes into more than four.
pub(super) type Letters = SmallVec<[Letter; 4]>;

impl Letter {
    pub fn of(character: char) -> Letter {
        let class = CombiningClasses::new().get_u8(character);
        Letter { character, class }
    }
}

/// Appends the canonical decomposition of a character, which may be the character itself.
pub(super) fn decompose(character: char, letters: &mut Letters) {
    match Decompositions::new().decompose(character) {
        Decomposed::Default => letters.push(Letter::of(character)),
        Decomposed::Singleton(other) => decompose(other, letters),
        Decomposed::Expansion(first, second) => {
            decompose(first, letters);
            decompose(second, letters);
        }
    }
}

pub(super) fn is_composed(character: char) -> bool {
    Decompositions::new().decompose(character) != Decomposed::Default
}

/// The characters of a text, with each Korean syllable replaced by its two or three letters.
pub(super) struct Spelled<'t> {
    characters: Chars<'t>,
    vowel: Option<char>,
    last_consonant: Option<char>,
}

impl Spelled<'_> {
    pub fn of(text: &str) -> Spelled<'_> {
        Spelled {
            characters: text.chars(),
            vowel: None,
            last_consonant: None,
        }
    }
}

impl Iterator for Spelled<'_> {
    type Item = char;

    /// The arithmetic is that of the Unicode Standard, section 3.12.
    #[inline]
    fn next(&mut self) -> Option<char> {
        if self.vowel.is_some() {
            return std::mem::replace(&mut self.vowel, self.last_consonant.take());
        }
        let character = self.characters.next()?;
        if !('\u{ac00}'..='\u{d7a3}').contains(&character) {
            return Some(character);
        }
        let number = character as u32 - 0xac00;
        let (start, end) = (number / 28, number % 28);
        self.vowel = char::from_u32(0x1161 + start % 21);
        self.last_consonant = char::from_u32(0x11a7 + end).filter(|_| end > 0);
        char::from_u32(0x1100 + start / 21)
    }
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
