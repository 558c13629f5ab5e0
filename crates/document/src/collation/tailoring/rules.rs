//! Changes the weights of a base collation by rules, which the build script has compiled.

use super::base::Base;
use super::contractions::{Letter, contract, is_composed};
use super::element::{
    ADDED_ACCENTS, COMMON, Contraction, Element, MIXED_CASE, Mapping, UPPER_CASE,
};

/// Variants of letters sort after the accents that rules add.
const VARIANTS: u16 = ADDED_ACCENTS + 200;
/// The code points of [`Changes::ideograph_ranks`]. None of them is composed or has a rule.
const IDEOGRAPHS: std::ops::Range<char> = '\u{3400}'..'\u{a000}';
/// Ranked ideographs follow the Latin script, which ends with this letter.
const LAST_LATIN: char = 'ʭ';

/// A set of changes of a base collation.
pub(crate) struct Changes {
    pub name: &'static str,
    /// Sorted by `first`.
    pub rules: &'static [Rule],
    /// A bit for each `first`, at its code point modulo the number of bits.
    pub firsts: [u64; 16],
    /// Two little-endian bytes for each of the [`IDEOGRAPHS`], or none. 0 leaves one to the base.
    pub ideograph_ranks: &'static [u8],
}

/// Gives one form of a text its position. Texts are decomposed, and padded with NUL.
pub(crate) struct Rule {
    pub first: char,
    pub suffix: [char; 3],
    /// Text that the base collation orders. Empty for a position among the accents.
    pub anchor: [char; 3],
    /// Whether new letters start just before the anchor, instead of after it.
    pub is_before: bool,
    /// The number of letters, and then of variants, by which the text follows that position.
    pub letter: u16,
    pub accent: u16,
    /// The number of this combination of cases, from 0 for lower case to the last for upper case.
    pub form: u16,
    pub is_last_form: bool,
}

/// A base collation with changes.
pub(crate) struct Rules {
    base: Base,
    /// A later rule replaces an earlier one for the same text.
    rules: [&'static [Rule]; 2],
    firsts: [u64; 16],
    last_latin: Element,
    ideograph_ranks: &'static [[u8; 2]],
}

impl Rules {
    pub fn new(base: Base, changes: [Option<&'static Changes>; 2]) -> Rules {
        let mut ranks = changes.iter().flatten().map(|it| it.ideograph_ranks);
        let ranks = ranks.find(|it| !it.is_empty());
        let mut last_latin = Element::default();
        if ranks.is_some() {
            base.alone(LAST_LATIN, &mut |it| last_latin = *it);
        }
        Rules {
            base,
            rules: changes.map(|it| it.map_or(&[][..], |it| it.rules)),
            firsts: std::array::from_fn(|at| {
                (changes.iter().flatten()).fold(0, |all, it| all | it.firsts[at])
            }),
            last_latin,
            ideograph_ranks: ranks.unwrap_or_default().as_chunks().0,
        }
    }

    /// Whether the character has the elements of [`Rules::plain`], whatever follows it, and is
    /// neither an accent nor composed.
    #[inline]
    pub(super) fn is_plain(&self, character: char) -> bool {
        let is_special = || {
            is_composed(character)
                || Letter::of(character).class != 0
                || self.rules_for(character).iter().any(|it| !it.is_empty())
        };
        (IDEOGRAPHS.contains(&character) || !is_special()) && !self.base.may_contract(character)
    }

    /// Whether a decomposed character has the mapping that it has in the root collation, except
    /// for the order of scripts.
    #[inline]
    pub(super) fn is_as_in_root(&self, character: char) -> bool {
        self.rules_for(character).iter().all(|it| it.is_empty())
            && self.ranked(character).is_none()
            && self.base.is_as_in_root(character)
    }

    pub(super) fn reorders_scripts(&self) -> bool {
        self.base.reorders_scripts()
    }

    /// Finds the elements of a plain character, without allocating.
    #[inline]
    pub(super) fn plain(&self, character: char, emit: &mut dyn FnMut(&Element)) {
        match self.ranked(character) {
            Some(element) => emit(&element),
            None => self.base.alone(character, emit),
        }
    }

    #[inline]
    fn ranked(&self, character: char) -> Option<Element> {
        let place = (character as usize).wrapping_sub(IDEOGRAPHS.start as usize);
        let rank = u16::from_le_bytes(*self.ideograph_ranks.get(place)?);
        (rank > 0).then(|| Element {
            primary: self.last_latin.primary.lead().added_of_many(rank),
            ..self.last_latin
        })
    }

    /// A rule for a single character also removes the base's contractions that start with it.
    pub(super) fn mapping(&self, character: char) -> Mapping {
        let mut mapping = Mapping::default();
        mapping.alone.extend(self.ranked(character));
        for rule in self.rules_for(character).into_iter().flatten() {
            let (suffix, elements) = (Vec::from_iter(unpadded(rule.suffix)), self.elements(rule));
            if suffix.is_empty() {
                mapping.alone = elements;
            } else {
                mapping.contractions.retain(|it| it.suffix != suffix);
                mapping.contractions.push(Contraction { suffix, elements });
            }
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

    #[inline]
    fn rules_for(&self, character: char) -> [&'static [Rule]; 2] {
        let code = character as usize;
        if self.firsts[code / 64 % self.firsts.len()] >> (code % 64) & 1 == 0 {
            return [&[]; 2];
        }
        self.rules.map(|rules| {
            let rest = &rules[rules.partition_point(|it| it.first < character)..];
            &rest[..rest.iter().take_while(|it| it.first == character).count()]
        })
    }

    fn elements(&self, rule: &Rule) -> Vec<Element> {
        let mut elements = self.in_base(rule.anchor);
        if let Some(last) = elements.last_mut().filter(|_| rule.letter > 0) {
            let start = match rule.is_before {
                true => last.primary.previous(),
                false => last.primary,
            };
            let case = match (rule.form, rule.is_last_form) {
                (0, _) => 0,
                (_, true) => UPPER_CASE,
                (_, false) => MIXED_CASE,
            };
            last.primary = start.added(rule.letter);
            last.tertiary = COMMON + (case | (rule.form << 8));
        }
        if rule.accent > 0 {
            let first = match elements.is_empty() {
                true => ADDED_ACCENTS,
                false => VARIANTS,
            };
            elements.push(Element {
                secondary: first + rule.accent,
                tertiary: COMMON,
                ..Element::default()
            });
        }
        elements
    }

    fn in_base(&self, text: [char; 3]) -> Vec<Element> {
        let (mut letters, mut elements) = (text.map(Letter::of), Vec::new());
        let mut rest = &mut letters[..unpadded(text).count()];
        while let Some(first) = rest.first().map(|it| it.character) {
            let mapping =
                (rest.len() > 1 && self.base.may_contract(first)).then(|| self.base.mapping(first));
            let found = mapping
                .as_ref()
                .and_then(|it| contract(&it.contractions, rest));
            match found {
                Some(contraction) => elements.extend(&contraction.elements),
                None => self.base.alone(first, &mut |it| elements.push(*it)),
            }
            rest = &mut rest[found.map_or(1, |it| 1 + it.suffix.len())..];
        }
        elements
    }
}

fn unpadded(text: [char; 3]) -> impl Iterator<Item = char> {
    text.into_iter().take_while(|it| *it != '\0')
}
