//! Reads the weights of one of ICU4X's collations from its data, whose version is pinned.
//!
//! A code point has a 32-bit value, which ICU calls a CE32. If its last byte is below [`TAGGED`], it
//! holds short weights. Otherwise that byte is a tag, and the upper 19 bits are usually an index.

use icu_collator::CollatorPreferences;
use icu_collator::provider::{
    Baked, CollationData, CollationDiacritics, CollationDiacriticsV1, CollationMetadataV1,
    CollationReordering, CollationReorderingV1, CollationTailoringV1,
};
use icu_collections::char16trie::Char16Trie;
use icu_locale_core::Locale;
use icu_provider::prelude::*;

use super::element::{COMMON, Class, Contraction, Element, Mapping, Weight};

const TAGGED: u8 = 0xc0;
const IN_ROOT: u8 = TAGGED;
const LONG_PRIMARY: u8 = TAGGED + 1;
const LONG_SECONDARY: u8 = TAGGED + 2;
const SHORT_EXPANSION: u8 = TAGGED + 5;
const EXPANSION: u8 = TAGGED + 6;
const PREFIX: u8 = TAGGED + 8;
const CONTRACTION: u8 = TAGGED + 9;
const DIGIT: u8 = TAGGED + 10;
const RANGE: u8 = TAGGED + 14;

/// Bits of a collation's metadata.
const HAS_TAILORING: u32 = 1 << 3;
const HAS_REORDERING: u32 = 1 << 5;

const FIELD_SEPARATOR_PRIMARY: u32 = 0x0200_0000;
/// The only character whose weights depend on the one before it, in the collations that serve as bases.
const MIDDLE_DOT: char = '\u{b7}';

const ROOT: &CollationData<'static> = Baked::SINGLETON_COLLATION_ROOT_V1;

type Data = &'static CollationData<'static>;

#[derive(Clone, Copy)]
pub(crate) struct Base {
    tailoring: Data,
    is_tailored: bool,
    reordering: Option<&'static CollationReordering<'static>>,
    accents: &'static CollationDiacritics<'static>,
}

impl Base {
    /// The collation with this BCP 47 tag, or `None` if ICU4X's data lacks it.
    pub fn load(tag: &str) -> Option<Base> {
        let preferences = CollatorPreferences::from(&tag.parse::<Locale>().ok()?);
        let locale = CollationTailoringV1::make_locale(preferences.locale_preferences);
        let kind = preferences.collation_type.map_or("", |it| it.as_str());
        let kind = DataMarkerAttributes::try_from_str(kind).ok()?;
        let id = DataIdentifierBorrowed::for_marker_attributes_and_locale(kind, &locale);
        let metadata = load::<CollationMetadataV1>(id)?.get().bits;
        Some(Base {
            tailoring: match metadata & HAS_TAILORING {
                0 => ROOT,
                _ => load::<CollationTailoringV1>(id)?.get_static()?,
            },
            is_tailored: metadata & HAS_TAILORING != 0,
            reordering: match metadata & HAS_REORDERING {
                0 => None,
                _ => Some(load::<CollationReorderingV1>(id)?.get_static()?),
            },
            accents: load::<CollationDiacriticsV1>(Default::default())?.get_static()?,
        })
    }

    pub(super) fn mapping(&self, character: char) -> Mapping {
        let collected = |data, value, character| {
            let mut elements = Vec::new();
            self.decode(data, value, character, &mut |it| elements.push(*it));
            elements
        };
        let (data, value) = self.value(character);
        let mut mapping = Mapping {
            alone: collected(data, value, character),
            contractions: Vec::new(),
        };
        if value as u8 == CONTRACTION {
            let contractions = contexts(data, value).into_iter();
            mapping.contractions = Vec::from_iter(contractions.map(|(text, value)| Contraction {
                suffix: text.chars().collect(),
                elements: collected(data, value, character),
            }));
        }
        if character.eq_ignore_ascii_case(&'l') {
            let (data, value) = self.value(MIDDLE_DOT);
            let prefixes = contexts(data, value).into_iter();
            for (_, value) in prefixes.filter(|it| it.0.starts_with(character)) {
                mapping.contractions.push(Contraction {
                    suffix: vec![MIDDLE_DOT],
                    elements: [mapping.alone.clone(), collected(data, value, MIDDLE_DOT)].concat(),
                });
            }
        }
        let longest_first = |it: &Contraction| std::cmp::Reverse(it.suffix.len());
        mapping.contractions.sort_by_key(longest_first);
        mapping
    }

    /// Like the `alone` of [`Base::mapping`], without allocating.
    pub(super) fn alone(&self, character: char, emit: &mut dyn FnMut(&Element)) {
        let (data, value) = self.value(character);
        self.decode(data, value, character, emit);
    }

    /// Whether the `contractions` of [`Base::mapping`] may not be empty.
    #[inline]
    pub(super) fn may_contract(&self, character: char) -> bool {
        self.value(character).1 as u8 == CONTRACTION || character.eq_ignore_ascii_case(&'l')
    }

    /// Whether [`Base::mapping`] is known to be that of the root collation, except for the order of
    /// scripts.
    #[inline]
    pub(super) fn is_as_in_root(&self, character: char) -> bool {
        let is_kept = |character| self.tailoring.trie.get(character) == u32::from(IN_ROOT);
        !self.is_tailored || (is_kept(character) && !character.eq_ignore_ascii_case(&'l'))
    }

    pub(super) fn reorders_scripts(&self) -> bool {
        self.reordering.is_some()
    }

    /// The most common accents and the Korean letters have tables of their own.
    #[inline(always)]
    fn value(&self, character: char) -> (Data, u32) {
        let from = |first: usize| (character as usize).wrapping_sub(first);
        if let Some(secondary) = self.accents.secondaries.get(from(0x300)) {
            let weights = u32::from(secondary) << 16 | u32::from(COMMON);
            return (ROOT, weights | u32::from(LONG_SECONDARY));
        }
        if let Some(value) = Baked::SINGLETON_COLLATION_JAMO_V1.ce32s.get(from(0x1100)) {
            return (ROOT, value);
        }
        match self.tailoring.trie.get(character) {
            value if value == u32::from(IN_ROOT) => (ROOT, ROOT.trie.get(character)),
            value => (self.tailoring, value),
        }
    }

    fn decode(&self, data: Data, value: u32, character: char, emit: &mut dyn FnMut(&Element)) {
        let (index, count) = (value as usize >> 13, value as usize >> 8 & 31);
        let short = |index| data.ce32s.get(index).unwrap_or_default();
        let long = |index| data.ces.get(index).unwrap_or_default();
        let letter = |primary| self.element(primary, COMMON, COMMON);
        match value as u8 {
            tertiary if tertiary < TAGGED => emit(&self.element(
                value & 0xffff_0000,
                value as u16 & 0xff00,
                u16::from(tertiary) << 8,
            )),
            LONG_PRIMARY => emit(&letter(value & !0xff)),
            LONG_SECONDARY => emit(&self.element(0, (value >> 16) as u16, value as u16 & 0xff00)),
            SHORT_EXPANSION => {
                (index..index + count).for_each(|at| self.decode(data, short(at), character, emit));
            }
            EXPANSION => (index..index + count).map(long).for_each(|weights| {
                let primary = (weights >> 32) as u32;
                emit(&self.element(primary, (weights >> 16) as u16, weights as u16));
            }),
            PREFIX | CONTRACTION => {
                let half = |at| u32::from(data.contexts.get(index + at).unwrap_or_default());
                self.decode(data, half(0) << 16 | half(1), character, emit);
            }
            DIGIT => self.decode(data, short(index), character, &mut |element| {
                let class = Class::Digit(count as u8 & 15);
                emit(&Element { class, ..*element });
            }),
            RANGE => emit(&letter(primary_in_range(long(index), character))),
            _ => emit(&letter(primary_of_unassigned(character))),
        }
    }

    #[inline(always)]
    fn element(&self, primary: u32, secondary: u16, tertiary: u16) -> Element {
        let special = Baked::SINGLETON_COLLATION_SPECIAL_PRIMARIES_V1;
        let end_of = |group| u32::from(special.last_primaries.get(group).unwrap_or_default()) << 16;
        let class = match primary {
            _ if primary >= end_of(1) => Class::Other,
            0 => Class::Other,
            1..=FIELD_SEPARATOR_PRIMARY => Class::FieldSeparator,
            _ if primary < end_of(0) => Class::Space,
            _ => Class::Punctuation,
        };
        let lead = primary as usize >> 24;
        let shared_leads = special.compressible_bytes.get(lead / 16);
        let is_shared = shared_leads.is_some_and(|bits| bits >> (lead % 16) & 1 == 1);
        let primary = self.reordered(primary);
        Element {
            primary: Weight::of(&(primary << (8 * u8::from(is_shared))).to_be_bytes()),
            lead: if is_shared { (primary >> 24) as u8 } else { 0 },
            class,
            secondary,
            tertiary,
        }
    }

    /// Moves a primary weight to its script's place. Where scripts share the first byte, a list of
    /// upper bounds holds what to add to it.
    fn reordered(&self, primary: u32) -> u32 {
        let Some(reordering) = self.reordering.filter(|_| primary != 0) else {
            return primary;
        };
        match reordering.reorder_table.get(primary as usize >> 24) {
            Some(lead @ 1..) => u32::from(lead) << 24 | primary & 0x00ff_ffff,
            _ if primary >= reordering.min_high_no_reorder => primary,
            _ => {
                let mut bounds = reordering.reorder_ranges.iter();
                let bound = bounds.find(|bound| primary | 0xffff < *bound);
                primary.wrapping_add(bound.unwrap_or_default() << 24)
            }
        }
    }
}

/// The first byte of the primary weight of a number under `numericOrdering`. No base moves it.
pub(super) fn number_lead() -> u8 {
    Baked::SINGLETON_COLLATION_SPECIAL_PRIMARIES_V1.numeric_primary
}

fn load<M: DataMarker>(id: DataIdentifierBorrowed<'_>) -> Option<DataPayload<M>>
where
    Baked: DataProvider<M>,
{
    let metadata = Default::default();
    Some(Baked.load(DataRequest { id, metadata }).ok()?.payload)
}

/// The texts before or after a character that change its value, and those values.
fn contexts(data: Data, value: u32) -> Vec<(String, u32)> {
    let range = (value as usize >> 13) + 2..data.contexts.len();
    let trie = data.contexts.get_subslice(range);
    let Some(trie) = trie.filter(|_| matches!(value as u8, PREFIX | CONTRACTION)) else {
        return Vec::new();
    };
    let trie = Char16Trie::new(trie.as_zerovec());
    trie.iter2().map(|it| (it.0, it.1 as u32)).collect()
}

/// In a range of characters, the three-byte weights rise by a fixed step. `range` holds the first
/// weight, the first character, whether the second byte has the narrower bounds, and the step.
fn primary_in_range(range: u64, character: char) -> u32 {
    let [lead, second, third, ..] = range.to_be_bytes().map(u32::from);
    let (start, step) = (range as u32 >> 8, range as u32 & 0x7f);
    let (least, radix) = if range & 0x80 == 0 {
        (2, 254)
    } else {
        (4, 251)
    };
    let number = (second - least) * 254 + third - 2 + (character as u32 - start) * step;
    let upper = number / 254;
    (lead + upper / radix) << 24 | (least + upper % radix) << 16 | (2 + number % 254) << 8
}

/// The weight of an unassigned character is its number, in digits of the bases 251, 254 and 18.
fn primary_of_unassigned(character: char) -> u32 {
    let number = character as u32 + 1;
    let digits = [
        4 + number / (18 * 254),
        2 + number / 18 % 254,
        2 + number % 18 * 14,
    ];
    digits.iter().fold(0xfe, |sum, digit| sum << 8 | digit)
}
