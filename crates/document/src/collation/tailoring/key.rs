//! Writes the sort key of a text from its collation elements.
//!
//! A key has the primary weights, and then one level each for accents, case (with `caseLevel`), other
//! variants, and ignored punctuation, as far as the strength goes. At strength 5 it ends with the text.

use std::cmp::Ordering;

use icu_normalizer::DecomposingNormalizerBorrowed as Normalizer;
use smallvec::SmallVec;

use super::base::number_lead;
use super::element::{CASE, COMMON, Class, Element, SEPARATOR, Weight};
use super::table::Table;

/// As in ICU, a longer number is compared as several.
const DIGITS_MAX: usize = 254;
/// The bits of a tertiary weight without its case.
const VARIANT: u16 = 0x3f3f;
/// Stands for U+FFFE among the secondary weights, and is lower than all of them.
const FIELD_END: u16 = 0x0200;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum CaseFirst {
    Off,
    Lower,
    Upper,
}

#[derive(Clone, Copy)]
pub(crate) struct KeyOptions {
    pub strength: i64,
    pub case_level: bool,
    pub case_first: CaseFirst,
    pub is_numeric: bool,
    pub ignores_spaces: bool,
    pub ignores_punctuation: bool,
    pub is_backwards: bool,
}

impl Table {
    pub fn key(&self, text: &str, options: &KeyOptions) -> String {
        let mut writer = Writer::new(options, text.len());
        self.each_element(text, &mut |element| writer.push(element));
        let mut key = String::from_utf8(writer.finish()).expect("weights are ASCII");
        if options.strength == 5 {
            key.push(SEPARATOR.into());
            let text = Normalizer::new_nfd().normalize(text);
            // U+FFFE is the lowest character, so two others make room for it.
            for part in text.split_inclusive(['\0', '\u{1}', '\u{fffe}']) {
                key.push_str(part);
                match key.pop() {
                    Some('\u{fffe}') => key.push('\0'),
                    Some(low @ ..='\u{1}') => key.extend(['\u{1}', low]),
                    last => key.extend(last),
                }
            }
        }
        key
    }
}

/// A level in which most weights are the common one, and are only counted.
#[derive(Default)]
struct Level {
    bytes: SmallVec<[u8; 32]>,
    /// The number of the elements that `bytes` represents, or that this level ignores.
    covered: usize,
}

impl Level {
    /// A run of common weights is a byte that rises with its length if a lower weight or the end
    /// follows, and falls with it if a higher weight follows. This byte is the longest run.
    const FULL_RUN: u8 = 0x41;
    const RUN_MAX: usize = (Self::FULL_RUN - SEPARATOR - 1) as usize;

    /// Adds the weight of the element at `position`, which compares to the common one as `order` says.
    #[inline]
    fn put(&mut self, position: usize, order: Ordering, weight: impl FnOnce() -> Weight) {
        if order.is_ne() {
            Self::write_run(position - self.covered, order, |it| self.bytes.push(it));
            weight().bytes().for_each(|it| self.bytes.push(it));
            self.covered = position + 1;
        }
    }

    #[inline]
    fn write_run(mut length: usize, next: Ordering, mut push: impl FnMut(u8)) {
        while length >= Self::RUN_MAX {
            push(Self::FULL_RUN);
            length -= Self::RUN_MAX;
        }
        let distance = (Self::RUN_MAX - length) as u8;
        push(match next {
            Ordering::Greater => Self::FULL_RUN + distance,
            _ => Self::FULL_RUN - distance,
        });
    }

    #[inline]
    fn finish(&self, count: usize, key: &mut Vec<u8>) {
        key.push(SEPARATOR);
        if !self.bytes.is_empty() {
            key.extend_from_slice(&self.bytes);
        }
        Self::write_run(count - self.covered, Ordering::Less, |it| key.push(it));
    }
}

struct Writer<'o> {
    options: &'o KeyOptions,
    key: Vec<u8>,
    /// The first byte that the last primary weights have in common, or zero.
    lead: u8,
    /// The number of elements so far, except for those that all levels ignore.
    count: usize,
    accents: Level,
    cases: Level,
    variants: Level,
    punctuation: Level,
    /// Whether an option needs [`Writer::apply_options`].
    has_element_options: bool,
    /// Whether the last element with a primary weight is ignored, and with it its accents.
    is_after_ignored: bool,
    /// The digits of the current number, without leading zeros.
    number: Option<Vec<u8>>,
    /// All secondary weights, if they are compared backwards.
    backwards: Vec<u16>,
}

impl<'o> Writer<'o> {
    #[inline]
    fn new(options: &'o KeyOptions, text_length: usize) -> Self {
        Writer {
            options,
            key: Vec::with_capacity(text_length * 2 + 24),
            lead: 0,
            count: 0,
            accents: Level::default(),
            cases: Level::default(),
            variants: Level::default(),
            punctuation: Level::default(),
            has_element_options: options.is_numeric
                || options.ignores_spaces
                || options.is_backwards,
            is_after_ignored: false,
            number: None,
            backwards: Vec::new(),
        }
    }

    #[inline(always)]
    fn push(&mut self, element: &Element) {
        if self.has_element_options && self.apply_options(element) {
            return;
        }
        if !element.primary.is_zero() {
            if element.lead != self.lead {
                self.change_lead(element);
            }
            element.primary.write(&mut self.key);
            if element.secondary == COMMON && element.tertiary == COMMON {
                self.count += 1;
                return;
            }
        }
        self.push_lower_levels(element);
    }

    /// Within a script, no weight starts with the lowest or the highest byte, so one of them ends it.
    #[inline]
    fn change_lead(&mut self, next: &Element) {
        const ENDS: [&[u8]; 2] = [&[3], &[0xff]];
        let lead = Weight::of(&[next.lead]);
        if self.lead != 0 {
            let start = if lead.is_zero() { next.primary } else { lead };
            let is_higher = start > Weight::of(&[self.lead]);
            Weight::of(ENDS[usize::from(is_higher)]).write(&mut self.key);
        }
        lead.write(&mut self.key);
        self.lead = next.lead;
    }

    fn push_lower_levels(&mut self, element: &Element) {
        let (options, position) = (self.options, self.count);
        let (secondary, mut tertiary) = (element.secondary, element.tertiary);
        if tertiary == 0 {
            return;
        }
        self.count += 1;
        match secondary {
            0 => self.accents.covered += 1,
            _ if options.strength < 2 || options.is_backwards => {}
            _ => (self.accents).put(position, secondary.cmp(&COMMON), || {
                Weight::of_accent(secondary)
            }),
        }
        // Inverting the case bits puts upper case first, and gives lower case the highest value.
        let inverted = if options.case_first == CaseFirst::Upper {
            CASE
        } else {
            0
        };
        tertiary = if secondary == 0 {
            tertiary | inverted
        } else {
            tertiary ^ inverted
        };
        if options.case_level {
            let case = tertiary & CASE;
            match secondary == 0 || (options.strength == 1 && element.primary.is_zero()) {
                true => self.cases.covered += 1,
                false => (self.cases).put(position, case.cmp(&inverted), || {
                    Weight::of(&[2 + (case >> 14) as u8])
                }),
            }
        }
        if options.strength >= 3 {
            let mask = match options.case_first == CaseFirst::Off || options.case_level {
                true => VARIANT,
                false => VARIANT | CASE,
            };
            let (weight, common) = (tertiary & mask, (COMMON | inverted) & mask);
            (self.variants).put(position, weight.cmp(&common), || {
                Weight::of(&weight.to_be_bytes())
            });
        }
    }

    /// Applies `numericOrdering`, `alternate` and `backwards`. Returns true if that consumes the element.
    #[inline]
    fn apply_options(&mut self, element: &Element) -> bool {
        let options = self.options;
        if let (Class::Digit(digit), true) = (element.class, options.is_numeric) {
            self.push_digit(digit);
            return true;
        }
        if self.number.is_some() {
            self.end_number();
        }
        if element.primary.is_zero() {
            if self.is_after_ignored {
                return true;
            }
        } else {
            self.is_after_ignored = match element.class {
                Class::Space => options.ignores_spaces,
                Class::Punctuation => options.ignores_punctuation,
                _ => false,
            };
            if self.is_after_ignored {
                if options.strength >= 4 {
                    (self.punctuation).put(self.count, Ordering::Less, || element.primary);
                    self.punctuation.covered = self.count;
                }
                return true;
            }
        }
        if options.is_backwards && element.secondary != 0 {
            let is_end = element.class == Class::FieldSeparator;
            (self.backwards).push(if is_end { FIELD_END } else { element.secondary });
        }
        false
    }

    fn push_digit(&mut self, digit: u8) {
        if self
            .number
            .as_ref()
            .is_some_and(|it| it.len() == DIGITS_MAX)
        {
            self.end_number();
        }
        let digits = self.number.get_or_insert_default();
        if digit != 0 || !digits.is_empty() {
            digits.push(digit);
        }
    }

    /// A number's weight is its length and then its digits, in pairs.
    fn end_number(&mut self) {
        let Some(digits) = self.number.take() else {
            return;
        };
        self.push(&Element {
            primary: Weight::of(&[number_lead()]).then_number(digits.len()),
            secondary: COMMON,
            tertiary: COMMON,
            ..Element::default()
        });
        let pairs = digits
            .chunks(2)
            .map(|it| it.iter().fold(0, |sum, digit| sum * 10 + digit));
        self.key.extend(pairs.map(|pair| SEPARATOR + 1 + pair));
    }

    #[inline]
    fn finish(&mut self) -> Vec<u8> {
        self.end_number();
        let (options, mut key, count) = (self.options, std::mem::take(&mut self.key), self.count);
        if options.is_backwards {
            let fields = self.backwards.split_mut(|it| *it == FIELD_END);
            fields.for_each(<[u16]>::reverse);
            let mut accents = Level::default();
            for (position, &weight) in self.backwards.iter().enumerate() {
                accents.put(position, weight.cmp(&COMMON), || Weight::of_accent(weight));
            }
            accents.finish(self.backwards.len(), &mut key);
        } else if options.strength >= 2 {
            self.accents.finish(count, &mut key);
        }
        if options.case_level {
            self.cases.finish(count, &mut key);
        }
        if options.strength >= 3 {
            self.variants.finish(count, &mut key);
        }
        if options.strength >= 4 && options.ignores_spaces {
            self.punctuation.finish(count, &mut key);
        }
        key
    }
}
