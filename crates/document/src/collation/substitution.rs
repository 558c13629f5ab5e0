//! Changes a collation's order by replacing characters before the collator sees them. ICU4X cannot
//! compile rules at run time.
//!
//! A new letter after `z` becomes `z`, U+FFFF, which has the highest weight, and a letter that gives
//! its rank and case. An accented variant of `z` becomes `z`, the accent with the highest weight, and
//! accents that give its rank.

use std::collections::BTreeMap;

use icu_normalizer::DecomposingNormalizerBorrowed as Normalizer;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed as CombiningClasses;

const LAST_LETTER: char = '\u{ffff}';
const LAST_ACCENT: char = '\u{20e9}';
/// Has no weight, but keeps the characters on its sides from being reordered or contracted.
const SEPARATOR: char = '\u{34f}';
/// The Armenian alphabet, which has two cases, and which no base collation reorders.
const LETTER_RANKS: std::ops::Range<u32> = 0x561..0x587;
const LETTER_RADIX: u32 = LETTER_RANKS.end - LETTER_RANKS.start;
/// Combining marks in the order of their weights.
const ACCENT_RANKS: [char; 8] = [
    '\u{20d0}', '\u{20d1}', '\u{20d2}', '\u{20d4}', '\u{20d5}', '\u{20d6}', '\u{20d7}', '\u{20db}',
];

/// Replacements of decomposed text.
#[derive(Default)]
pub(super) struct Substitutions {
    /// By first character, the rest of each text and its replacement.
    texts: BTreeMap<char, Vec<(Vec<char>, String)>>,
}

/// A position in a collation's order.
#[derive(Clone, Copy, Default)]
struct Position<'r> {
    /// Text that the base collation orders. Empty for a position among the accents.
    anchor: &'r str,
    letter: u32,
    accent: usize,
}

impl Position<'_> {
    fn text(self, is_upper: bool) -> String {
        let mut text = self.anchor.to_owned();
        // A new letter has its own case, because its anchor may have none.
        let cased_from = if self.letter > 0 { text.len() } else { 0 };
        if self.letter > 0 {
            text.extend([LAST_LETTER, rank(self.letter)]);
        }
        if is_upper {
            let cased = text.split_off(cased_from);
            text.push_str(&cased.to_uppercase());
        }
        if self.accent > 0 {
            let radix = ACCENT_RANKS.len();
            // A variant of a letter sorts after that letter with any accent, including the new ones.
            let high = if self.anchor.is_empty() {
                self.accent / radix
            } else {
                radix - 1
            };
            let [high, low] = [high, self.accent % radix].map(|it| ACCENT_RANKS[it]);
            text.extend([SEPARATOR, LAST_ACCENT, SEPARATOR, high, SEPARATOR, low]);
        }
        text.push(SEPARATOR);
        text
    }
}

fn rank(number: u32) -> char {
    char::from_u32(LETTER_RANKS.start + number % LETTER_RADIX).unwrap_or_default()
}

impl Substitutions {
    /// Compiles rules such as `&z < å << ȧ = aa`. After `&`, which selects a position, `<` adds a
    /// letter, `<<` a variant that differs as an accent does, and `=` another spelling. Each also adds
    /// the upper-case forms. The rules are constants, and are not validated.
    pub fn of_rules(rules: &[&str]) -> Substitutions {
        let mut substitutions = Substitutions::default();
        let mut words = rules.iter().flat_map(|it| it.split(' '));
        let mut position = Position::default();
        while let Some(word) = words.next() {
            match word {
                "<" => (position.letter, position.accent) = (position.letter + 1, 0),
                "<<" => position.accent += 1,
                "=" => {}
                _ => {
                    position = Position::default();
                    position.anchor = word.trim_start_matches('&');
                    continue;
                }
            }
            substitutions.add_cases(words.next().unwrap_or_default(), position);
        }
        substitutions
    }

    fn add_cases(&mut self, text: &str, position: Position<'_>) {
        let upper = text.to_uppercase();
        let (first, rest) = text.split_at(text.chars().next().map_or(0, char::len_utf8));
        if upper == text {
            self.add(text, position.text(false));
        } else if rest.to_uppercase() == rest {
            self.add(text, position.text(false));
            self.add(&upper, position.text(true));
        } else {
            // Each further letter of a digraph adds a letter that carries its case.
            let mut forms = vec![
                (first.to_owned(), position.text(false)),
                (first.to_uppercase(), position.text(true)),
            ];
            for letter in rest.chars() {
                let extended = |(text, replacement): (String, String)| {
                    let (letters, ranks) = (letter.to_uppercase(), rank(0).to_uppercase());
                    [
                        (
                            format!("{text}{letter}"),
                            format!("{replacement}{}", rank(0)),
                        ),
                        (format!("{text}{letters}"), format!("{replacement}{ranks}")),
                    ]
                };
                forms = forms.into_iter().flat_map(extended).collect();
            }
            for (text, replacement) in forms {
                self.add(&text, replacement);
            }
        }
    }

    /// Makes each character a letter after `anchor`, in this order. Repetitions are ignored.
    pub fn add_alphabet(&mut self, anchor: char, letters: impl Iterator<Item = char>) {
        for (number, letter) in (0..).zip(letters) {
            let digits = [2, 1, 0].map(|place| rank(number / LETTER_RADIX.pow(place)));
            let text = [anchor, LAST_LETTER, rank(1)].into_iter().chain(digits);
            let entry = self.texts.entry(letter);
            entry.or_insert_with(|| vec![(Vec::new(), text.collect())]);
        }
    }

    fn add(&mut self, text: &str, replacement: String) {
        let mut characters = Normalizer::new_nfd().normalize_iter(text.chars());
        let Some(first) = characters.next() else {
            return;
        };
        let (rest, known) = (characters.collect(), self.texts.entry(first).or_default());
        known.retain(|it| it.0 != rest);
        known.push((rest, replacement));
        known.sort_by_key(|it| std::cmp::Reverse(it.0.len()));
    }

    /// Finds the longest known text that is `first` and a start of `rest`, and removes it from there.
    fn take(&self, first: char, rest: &mut &mut [char]) -> Option<&str> {
        let known = self.texts.get(&first)?;
        let mut found = known.iter().find(|it| rest.starts_with(&it.0));
        let mut length = found.map_or(0, |it| it.0.len());
        // A known accent also counts behind others, unless one of those has the same class.
        let class = |character| CombiningClasses::new().get_u8(character);
        let mut blocked = 0;
        for at in length..if known[0].0.is_empty() { 0 } else { rest.len() } {
            let accent = rest[at];
            if class(accent) == 0 {
                break;
            }
            let extends = |text: &[char]| text.split_last() == Some((&accent, &rest[..length]));
            match known
                .iter()
                .find(|it| class(accent) > blocked && extends(&it.0))
            {
                Some(longer) => {
                    rest[length..=at].rotate_right(1);
                    (found, length) = (Some(longer), length + 1);
                }
                None => blocked = class(accent),
            }
        }
        *rest = &mut std::mem::take(rest)[length..];
        found.map(|it| it.1.as_str())
    }
}

/// Decomposes `text`, and applies the first of `tables` that knows each part.
pub(super) fn substituted<'t>(
    tables: impl Iterator<Item = &'t Substitutions> + Clone,
    text: &str,
) -> String {
    let mut characters: Vec<char> = match text.is_ascii() {
        true => text.chars().collect(),
        false => Normalizer::new_nfd().normalize_iter(text.chars()).collect(),
    };
    let (mut rest, mut result) = (&mut characters[..], String::with_capacity(text.len() * 2));
    while let Some(&mut first) = rest.split_off_first_mut() {
        match tables
            .clone()
            .find_map(|table| table.take(first, &mut rest))
        {
            Some(replacement) => result.push_str(replacement),
            // `z` and U+FFFF is an upper bound of the words that start with `z`, and of no others.
            None if first == LAST_LETTER => result.extend([first, rank(0), SEPARATOR]),
            None => result.push(first),
        }
    }
    result
}
