//! Unicode normalization, and foldings that remove distinctions such as case and accents.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use icu_normalizer::{
    ComposingNormalizerBorrowed as Composing, DecomposingNormalizerBorrowed as Decomposing,
};
use icu_properties::CodePointSetData;
use icu_properties::props::{ChangesWhenCasefolded, Dash, DefaultIgnorableCodePoint, Diacritic};

use crate::chars::{is_digit, lower, map_chars, push_lowercase};

type Table = BTreeMap<char, String>;

static ASCII: LazyLock<Table> = LazyLock::new(|| table(include_str!("../data/ascii_folding.txt")));

/// A normalization form of UAX #15.
#[derive(Debug, Clone, Copy)]
pub enum NormalForm {
    /// Canonical composition.
    Nfc,
    /// Canonical decomposition.
    Nfd,
    /// Compatibility composition.
    Nfkc,
    /// Compatibility decomposition.
    Nfkd,
}

impl NormalForm {
    pub(crate) fn apply(self, term: &mut String) {
        let normalized = match self {
            NormalForm::Nfc => Composing::new_nfc().normalize(term),
            NormalForm::Nfd => Decomposing::new_nfd().normalize(term),
            NormalForm::Nfkc => Composing::new_nfkc().normalize(term),
            NormalForm::Nfkd => Decomposing::new_nfkd().normalize(term),
        };
        if let std::borrow::Cow::Owned(normalized) = normalized {
            *term = normalized;
        }
    }
}

/// Appends `text` with the ASCII equivalent of each character that has one.
pub(crate) fn push_ascii(text: &str, out: &mut String) {
    text.chars().for_each(|c| push_mapped(c, out));
}

/// Folds case, accents, compatibility forms, dashes, digits and variants of Latin letters, after
/// the draft UTR #30.
pub(crate) fn icu(term: &mut String) {
    if term.is_ascii() {
        return term.make_ascii_lowercase();
    }
    let mut folded = String::with_capacity(term.len());
    let is_accent = |c: char| !c.is_ascii() && CodePointSetData::new::<Diacritic>().contains(c);
    each_case_folded(decomposed(term).filter(|c| !is_accent(*c)), |c| {
        push_mapped(
            if CodePointSetData::new::<Dash>().contains(c) {
                '-'
            } else {
                c
            },
            &mut folded,
        );
    });
    *term = folded;
    term.make_ascii_lowercase();
    digits(term);
    NormalForm::Nfc.apply(term);
}

/// Writes Unicode's `NFKC_Casefold` of `text` to `out`.
pub(crate) fn nfkc_casefold(text: &str, out: &mut String) {
    out.clear();
    each_case_folded(decomposed(text), |c| out.push(c));
    NormalForm::Nfc.apply(out);
}

/// Writes `word` to `out` without case, Latin and Greek diacritics, and ligatures. Unlike [`icu`],
/// it keeps the marks of other scripts.
pub(crate) fn diacritics(word: &str, out: &mut String) {
    out.clear();
    if word.is_ascii() {
        return push_lowercase(word, out);
    }
    for c in decomposed(word).map(lower) {
        match c {
            '\u{300}'..='\u{36f}' => {}
            'ß' => out.push_str("ss"),
            'æ' => out.push_str("ae"),
            'œ' => out.push_str("oe"),
            'ø' => out.push('o'),
            'ł' => out.push('l'),
            'đ' | 'ð' => out.push('d'),
            'ı' => out.push('i'),
            'ς' => out.push('σ'),
            _ => out.push(c),
        }
    }
    NormalForm::Nfc.apply(out);
}

/// Replaces the decimal digits of all scripts by ASCII digits.
pub(crate) fn digits(term: &mut String) {
    if !term.contains(|c: char| !c.is_ascii() && is_digit(c)) {
        return;
    }
    map_chars(term, |c| {
        // Unicode encodes digits in runs from zero to nine.
        let rank = ('\0'..=c).rev().take_while(|it| is_digit(*it)).count() as u32;
        rank.checked_sub(1)
            .map_or(Some(c), |value| char::from_digit(value % 10, 10))
    });
}

/// Replaces full-width ASCII and half-width katakana by their ordinary forms.
pub(crate) fn width(term: &mut String) {
    if term.contains(|c| matches!(c, '\u{ff01}'..='\u{ff5e}' | '\u{ff65}'..='\u{ff9f}')) {
        NormalForm::Nfkc.apply(term);
    }
}

/// The character with a hexadecimal code point.
pub(crate) fn hex_char(digits: &str) -> Option<char> {
    char::from_u32(u32::from_str_radix(digits, 16).ok()?)
}

pub(crate) fn is_ignorable(c: char) -> bool {
    CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c)
}

pub(crate) fn decomposed(text: &str) -> impl Iterator<Item = char> {
    static NFKD: Decomposing<'static> = Decomposing::new_nfkd();
    NFKD.normalize_iter(text.chars())
}

fn each_case_folded(chars: impl Iterator<Item = char>, mut emit: impl FnMut(char)) {
    for c in chars.filter(|c| !is_ignorable(*c)) {
        if CodePointSetData::new::<ChangesWhenCasefolded>().contains(c) {
            // The detour through upper case maps ς to σ and ß to ss.
            lower(c).to_uppercase().map(lower).for_each(&mut emit);
        } else {
            emit(lower(c));
        }
    }
}

fn push_mapped(c: char, out: &mut String) {
    match ASCII.get(&c) {
        Some(mapped) => out.push_str(mapped),
        None => out.push(c),
    }
}

fn table(entries: &str) -> Table {
    let entry = |entry: &str| {
        let (from, to) = entry.split_once('=')?;
        Some((
            hex_char(from)?,
            to.split(',').filter_map(hex_char).collect(),
        ))
    };
    let entries = entries.split_ascii_whitespace();
    entries
        .map(|it| entry(it).expect("the table is well-formed"))
        .collect()
}
