//! Compiles rules into changes of a base collation's weights. A rule is compiled when a text first needs
//! it, so that a collation's first query is as fast as the others.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::base::Base;
use super::contractions::{decomposed, elements_of};
use super::element::{
    ADDED_ACCENTS, COMMON, Contraction, Element, MIXED_CASE, Mapping, UPPER_CASE,
};

/// Variants of letters sort after the accents that rules add.
const VARIANTS: u16 = ADDED_ACCENTS + 200;
/// The first code point that [`Rules::add_ideographs`] ranks.
const FIRST_IDEOGRAPH: usize = 0x3400;

/// A base collation with changes.
pub(crate) struct Rules {
    pub(super) base: Base,
    /// By first decomposed character.
    changes: BTreeMap<char, Changes>,
    /// The letter after which the ideographs were added, and their ranks.
    ideographs: (Element, &'static [[u8; 2]]),
}

/// The rules for the texts that start with one character.
#[derive(Default)]
struct Changes {
    rules: Vec<(&'static str, Position)>,
    compiled: OnceLock<Mapping>,
}

/// A position in a collation's order.
#[derive(Clone, Copy, Default)]
struct Position {
    /// Text that the base collation orders. Empty for a position among the accents.
    anchor: &'static str,
    letter: u16,
    accent: u16,
}

impl Rules {
    pub fn new(base: Base) -> Rules {
        Rules {
            base,
            changes: BTreeMap::new(),
            ideographs: Default::default(),
        }
    }

    /// Adds rules such as `&z < å << ȧ = aa`, in place of earlier ones for the same texts. After `&`,
    /// which selects a position, `<` adds a letter, `<<` a variant that differs as an accent does, and
    /// `=` another spelling. Each also adds the upper-case forms. `&^d` is the position just before the
    /// basic Latin letter `d`. The rules are constants, and are not validated.
    pub fn add(&mut self, lines: impl Iterator<Item = &'static str>) {
        let mut words = lines.flat_map(str::split_ascii_whitespace);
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
            let text = words.next().unwrap_or_default();
            let lower = text.chars().next().unwrap_or_default();
            let upper = lower.to_uppercase().next().filter(|it| *it != lower);
            for first in [lower].into_iter().chain(upper).map(first_decomposed) {
                let changes = self.changes.entry(first).or_default();
                changes.rules.push((text, position));
            }
        }
    }

    /// Adds to the `mapping` of `first` the forms of `text` that start with it. Each letter of a form
    /// has either case.
    fn add_cases(&self, mapping: &mut Mapping, first: char, text: &str, position: Position) {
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
            let mut characters = decomposed(form).map(|it| it.character);
            if characters.next() != Some(first) {
                continue;
            }
            let suffix = Vec::from_iter(characters);
            let elements = self.elements_at(position, case | (number << 8));
            if suffix.is_empty() {
                mapping.alone = elements;
            } else {
                mapping.contractions.retain(|it| it.suffix != suffix);
                mapping.contractions.push(Contraction { suffix, elements });
            }
        }
    }

    /// `case` is what to add to the tertiary weight of the lower-case form.
    fn elements_at(&self, position: Position, case: u16) -> Vec<Element> {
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

    /// Makes the ideographs letters after the script that ends with `anchor`. `ranks` has two
    /// little-endian bytes for each code point; 0 leaves it to the base.
    pub fn add_ideographs(&mut self, anchor: char, ranks: &'static [u8]) {
        self.base.alone(anchor, &mut |it| self.ideographs.0 = *it);
        self.ideographs.1 = ranks.as_chunks().0;
    }

    pub(super) fn mapping(&self, character: char) -> Mapping {
        let (anchor, ranks) = &self.ideographs;
        let rank = ranks.get((character as usize).wrapping_sub(FIRST_IDEOGRAPH));
        if let Some(rank @ 1..) = rank.map(|it| u16::from_le_bytes(*it)) {
            let primary = anchor.primary.lead().added_of_many(rank);
            return Mapping {
                alone: vec![Element { primary, ..*anchor }],
                contractions: Vec::new(),
            };
        }
        let Some(Changes { rules, compiled }) = self.changes.get(&character) else {
            return self.base.mapping(character);
        };
        let compile = || self.compile(character, rules);
        compiled.get_or_init(compile).clone()
    }

    /// A rule for a single character also removes the base's contractions that start with it.
    fn compile(&self, character: char, rules: &[(&str, Position)]) -> Mapping {
        let mut mapping = Mapping::default();
        for (text, position) in rules {
            self.add_cases(&mut mapping, character, text, *position);
        }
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

fn first_decomposed(character: char) -> char {
    let mut buffer = [0; 4];
    let first = decomposed(character.encode_utf8(&mut buffer)).next();
    first.map_or(character, |it| it.character)
}
