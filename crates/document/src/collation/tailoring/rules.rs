//! Compiles rules into changes of a base collation's weights.

use std::collections::BTreeMap;

use super::base::Base;
use super::contractions::{decomposed, elements_of};
use super::element::{
    ADDED_ACCENTS, COMMON, Contraction, Element, MIXED_CASE, Mapping, UPPER_CASE,
};

/// Variants of letters sort after the accents that rules add.
const VARIANTS: u16 = ADDED_ACCENTS + 200;

/// A base collation with changes.
pub(crate) struct Rules {
    pub(super) base: Base,
    /// By first character. An empty `alone` leaves that to the base.
    changes: BTreeMap<char, Mapping>,
    /// The letter after which an alphabet was added, and by code point the ranks in it, from 1.
    alphabet: (Element, Vec<u16>),
}

/// A position in a collation's order.
#[derive(Clone, Copy, Default)]
struct Position<'r> {
    /// Text that the base collation orders. Empty for a position among the accents.
    anchor: &'r str,
    letter: u16,
    accent: u16,
}

impl Rules {
    pub fn new(base: Base) -> Rules {
        Rules {
            base,
            changes: BTreeMap::new(),
            alphabet: Default::default(),
        }
    }

    /// Adds rules such as `&z < å << ȧ = aa`, in place of earlier ones for the same texts. After `&`,
    /// which selects a position, `<` adds a letter, `<<` a variant that differs as an accent does, and
    /// `=` another spelling. Each also adds the upper-case forms. `&^d` is the position just before the
    /// basic Latin letter `d`. The rules are constants, and are not validated.
    pub fn add(&mut self, rules: &str) {
        let mut words = rules.split(' ');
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
            self.add_cases(words.next().unwrap_or_default(), position);
        }
    }

    /// Adds `text` with each of its letters in either case, unless it has no lower-case letter.
    fn add_cases(&mut self, text: &str, position: Position<'_>) {
        let mut forms = vec![String::new()];
        for character in text.chars() {
            let mut cases = vec![character.to_string(), character.to_uppercase().to_string()];
            cases.dedup();
            let extended = |start| cases.iter().map(move |end| format!("{start}{end}"));
            forms = forms.iter().flat_map(extended).collect();
        }
        for (number, form) in (0..).zip(&forms) {
            let case = match usize::from(number) {
                0 => 0,
                last if last + 1 == forms.len() => UPPER_CASE,
                _ => MIXED_CASE,
            };
            self.set(form, self.elements_at(position, case | (number << 8)));
        }
    }

    /// `case` is what to add to the tertiary weight of the lower-case form.
    fn elements_at(&self, position: Position<'_>, case: u16) -> Vec<Element> {
        let (is_before, anchor) = match position.anchor.strip_prefix('^') {
            Some(anchor) => (true, anchor),
            None => (false, position.anchor),
        };
        // A new letter has its own case, because its anchor may have none.
        let mut elements = match case > 0 && position.letter == 0 {
            true => self.in_base(&anchor.to_uppercase()),
            false => self.in_base(anchor),
        };
        if let Some(last) = elements.last_mut().filter(|_| position.letter > 0) {
            let start = if is_before {
                last.primary.previous()
            } else {
                last.primary
            };
            (last.primary, last.tertiary) = (start.added(position.letter), COMMON + case);
        }
        if position.accent > 0 {
            let first = if anchor.is_empty() {
                ADDED_ACCENTS
            } else {
                VARIANTS
            };
            elements.push(Element {
                secondary: first + position.accent,
                tertiary: COMMON,
                ..Element::default()
            });
        }
        elements
    }

    fn in_base(&self, text: &str) -> Vec<Element> {
        elements_of(text, |character| self.base.mapping(character))
    }

    fn set(&mut self, text: &str, elements: Vec<Element>) {
        let mut characters = decomposed(text).map(|it| it.character);
        let Some(first) = characters.next() else {
            return;
        };
        let (suffix, mapping) = (
            Vec::from_iter(characters),
            self.changes.entry(first).or_default(),
        );
        if suffix.is_empty() {
            mapping.alone = elements;
        } else {
            mapping.contractions.retain(|it| it.suffix != suffix);
            mapping.contractions.push(Contraction { suffix, elements });
        }
    }

    /// Makes each character a letter after the script that ends with `anchor`, in this order.
    /// Repetitions are ignored.
    pub fn add_alphabet(&mut self, anchor: char, letters: impl Iterator<Item = char>) {
        let (mut ranks, mut count) = (vec![0; 1 << 16], 0);
        for letter in letters {
            if let Some(rank @ 0) = ranks.get_mut(letter as usize) {
                count += 1;
                *rank = count;
            }
        }
        self.base.alone(anchor, &mut |it| self.alphabet.0 = *it);
        self.alphabet.1 = ranks;
    }

    pub(super) fn suffix_length_max(&self) -> usize {
        let contractions = self.changes.values().flat_map(|it| &it.contractions);
        contractions.map(|it| it.suffix.len()).max().unwrap_or(0)
    }

    /// A rule for a single character also removes the base's contractions that start with it.
    pub(super) fn mapping(&self, character: char) -> Mapping {
        let (anchor, ranks) = &self.alphabet;
        if let Some(&rank @ 1..) = ranks.get(character as usize) {
            let primary = anchor.primary.lead().added_of_many(rank);
            return Mapping {
                alone: vec![Element { primary, ..*anchor }],
                contractions: Vec::new(),
            };
        }
        let Some(mut mapping) = self.changes.get(&character).cloned() else {
            return self.base.mapping(character);
        };
        if mapping.alone.is_empty() {
            let base = self.base.mapping(character);
            mapping.alone = base.alone;
            mapping.contractions.extend(base.contractions);
        }
        let longest_first = |it: &Contraction| std::cmp::Reverse(it.suffix.len());
        mapping.contractions.sort_by_key(longest_first);
        mapping
    }
}
