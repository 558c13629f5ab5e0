//! Changes a collation's order by replacing characters before the collator sees them. ICU4X cannot
//! compile rules at run time.
//!
//! A new letter after `z` becomes `z`, U+FFFF, which has the highest weight, and a letter that gives
//! its rank and case. An accented variant of `z` becomes `z` and the accent with the highest weight,
//! repeated to give its rank.

use std::borrow::Cow;
use std::sync::OnceLock;

use icu_normalizer::DecomposingNormalizerBorrowed as Normalizer;
use icu_normalizer::properties::CanonicalCombiningClassMapBorrowed as CombiningClasses;

const LAST_LETTER: char = '\u{ffff}';
const LAST_ACCENT: char = '\u{20e9}';
/// Starts a new accent. It sorts after the usual accents, and before [`LAST_ACCENT`].
const NEW_ACCENT: char = '\u{20e7}';
/// Has no weight, but keeps the characters on its sides from being reordered or contracted.
const SEPARATOR: char = '\u{34f}';
/// The Armenian alphabet, which has two cases, and which no base collation reorders.
const LETTER_RANKS: std::ops::Range<u32> = 0x561..0x587;
const LETTER_RADIX: u32 = LETTER_RANKS.end - LETTER_RANKS.start;
/// Combining marks in the order of their weights. Normalization keeps the order of marks that have
/// the same combining class, as these do.
const ACCENT_RANKS: [char; 8] = [
    '\u{20d0}', '\u{20d1}', '\u{20d4}', '\u{20d5}', '\u{20d6}', '\u{20d7}', '\u{20db}', '\u{20dc}',
];

/// Replacements of decomposed text.
#[derive(Default)]
pub(super) struct Substitutions {
    /// By first character, the position in `groups` plus one, or 0 for no group.
    positions: Vec<u16>,
    /// The texts with one first character, longest first: the rest of each, and its replacement.
    groups: Vec<Vec<(Vec<char>, String)>>,
    /// By code point, for the characters below [`FIRST_ACCENT`].
    latin: OnceLock<Vec<Latin>>,
}

/// The first combining character.
const FIRST_ACCENT: char = '\u{300}';

/// What becomes of a character that no combining character follows.
enum Latin {
    Kept,
    Replaced(String),
    StartsDigraph,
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
        if self.anchor.is_empty() {
            let radix = ACCENT_RANKS.len();
            let [high, low] = [self.accent / radix, self.accent % radix].map(|it| ACCENT_RANKS[it]);
            text.extend([SEPARATOR, NEW_ACCENT, high, low]);
        } else {
            text.extend(std::iter::repeat_n(LAST_ACCENT, self.accent));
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
            let group = self.group_mut(letter);
            if group.is_empty() {
                let text = [anchor, LAST_LETTER].into_iter().chain(digits);
                group.push((Vec::new(), text.collect()));
            }
        }
    }

    fn group_mut(&mut self, first: char) -> &mut Vec<(Vec<char>, String)> {
        let code = first as usize;
        self.positions.resize(self.positions.len().max(code + 1), 0);
        if self.positions[code] == 0 {
            self.groups.push(Vec::new());
            self.positions[code] = self.groups.len() as u16;
        }
        &mut self.groups[usize::from(self.positions[code]) - 1]
    }

    fn add(&mut self, text: &str, replacement: String) {
        let mut characters = Normalizer::new_nfd().normalize_iter(text.chars());
        let Some(first) = characters.next() else {
            return;
        };
        let (rest, known) = (characters.collect(), self.group_mut(first));
        known.retain(|it| it.0 != rest);
        known.push((rest, replacement));
        known.sort_by_key(|it| std::cmp::Reverse(it.0.len()));
    }

    fn latin(&self) -> &[Latin] {
        let outcome = |character: char| {
            let text = character.to_string();
            let decomposed = Normalizer::new_nfd().normalize(&text);
            let is_letter = |it: &char| CombiningClasses::new().get_u8(*it) == 0;
            let known = self.group(character).unwrap_or_default();
            match substituted_in_full([self].into_iter(), &text) {
                _ if known.iter().any(|it| it.0.iter().any(is_letter)) => Latin::StartsDigraph,
                same if same == decomposed => Latin::Kept,
                other => Latin::Replaced(other.trim_end_matches(SEPARATOR).to_owned()),
            }
        };
        self.latin
            .get_or_init(|| ('\0'..FIRST_ACCENT).map(outcome).collect())
    }

    fn group(&self, first: char) -> Option<&[(Vec<char>, String)]> {
        let position = self.positions.get(first as usize)?.checked_sub(1)?;
        Some(&self.groups[usize::from(position)])
    }

    /// Finds the longest known text that is `first` and a start of `rest`, and removes it from there.
    fn take(&self, first: char, rest: &mut &mut [char]) -> Option<&str> {
        let known = self.group(first)?;
        let mut found = known.iter().find(|it| {
            rest.get(..it.0.len())
                .is_some_and(|start| start.iter().eq(&it.0))
        });
        let mut length = found.map_or(0, |it| it.0.len());
        // A known accent also counts behind others, unless one of those has the same class.
        let class = |character| CombiningClasses::new().get_u8(character);
        let mut blocked = 0;
        let (start, has_longer) = (length, !known[0].0.is_empty());
        for at in (start..rest.len()).take_while(|_| has_longer) {
            let accent = rest[at];
            if accent.is_ascii() || class(accent) == 0 {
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

/// Applies to each part of `text` the first of `tables` that knows it.
pub(super) fn substituted<'s>(tables: [Option<&Substitutions>; 2], text: &'s str) -> Cow<'s, str> {
    let (mut result, mut copied) = (String::new(), 0);
    // Most Latin text needs no decomposition.
    let latin = tables.map(|table| table.map(Substitutions::latin));
    for (at, character) in text.char_indices() {
        let mut outcomes = latin.iter().flatten().map(|it| it.get(character as usize));
        match outcomes.find(|it| !matches!(it, Some(Latin::Kept))) {
            None => {}
            Some(Some(Latin::Replaced(replacement))) => {
                result.reserve(if copied == 0 { text.len() * 2 } else { 0 });
                result.extend([&text[copied..at], replacement]);
                copied = at + character.len_utf8();
            }
            Some(_) => return substituted_in_full(tables.into_iter().flatten(), text).into(),
        }
    }
    match copied {
        0 => text.into(),
        _ => (result + &text[copied..]).into(),
    }
}

fn substituted_in_full<'t>(
    tables: impl Iterator<Item = &'t Substitutions> + Clone,
    text: &str,
) -> String {
    let mut characters = Vec::with_capacity(text.len());
    match text.is_ascii() {
        true => characters.extend(text.bytes().map(char::from)),
        false => characters.extend(Normalizer::new_nfd().normalize_iter(text.chars())),
    }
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
