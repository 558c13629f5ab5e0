//! Alphabet reduction: one byte for each set of characters that a pattern does not distinguish.
//!
//! The regex library compiles a class into an automaton over UTF-8, once for each repetition, so
//! `\p{L}{100}` takes 5 MB. That pattern only distinguishes letters from other characters. If both
//! the pattern and the text are rewritten to one byte per character, a class is a single state.
//! ASCII characters map to themselves, so ASCII text needs no rewriting and assertions keep their
//! meaning.

use std::borrow::Cow;
use std::collections::BTreeMap;

use regex_syntax::hir::{
    Capture, Class, ClassBytes, ClassBytesRange, ClassUnicode, Hir, HirKind, Look, Repetition,
};

/// The first byte, and the first code point, outside ASCII.
const FIRST_SYMBOL: u8 = 0x80;

/// Code points outside ASCII, as sorted half-open ranges.
type Set = Vec<(u32, u32)>;
/// A bit mask that records, for one character, each [`Set`] that contains it.
type Signature = u128;

/// Maps characters outside ASCII to bytes outside ASCII.
#[derive(Debug)]
pub(super) struct Alphabet {
    /// The first code point of each interval, ascending.
    starts: Vec<u32>,
    /// The byte that the characters of each interval map to.
    symbols: Vec<u8>,
}

impl Alphabet {
    /// Returns the alphabet of `pattern`, and the equivalent pattern over that alphabet. `None` if
    /// the pattern is all ASCII, distinguishes too many characters, or has an assertion that
    /// depends on the UTF-8 encoding.
    pub fn reduce(pattern: &Hir) -> Option<(Alphabet, Hir)> {
        let mut sets = BTreeMap::new();
        collect_sets(pattern, &mut sets)?;
        if sets.is_empty() {
            return None;
        }
        let bounds = sets.keys().flatten().flat_map(|&(start, end)| [start, end]);
        let mut starts: Vec<u32> = bounds.chain([FIRST_SYMBOL.into()]).collect();
        starts.sort_unstable();
        starts.dedup();

        let mut signatures: Vec<Signature> = vec![0; starts.len()];
        for (set, bit) in &sets {
            for &(start, end) in set {
                let position = |bound: u32| starts.partition_point(|it| *it < bound);
                for signature in &mut signatures[position(start)..position(end)] {
                    *signature |= bit;
                }
            }
        }
        let mut by_signature = BTreeMap::new();
        let mut symbols = Vec::with_capacity(starts.len());
        for signature in signatures {
            let next = usize::from(FIRST_SYMBOL) + by_signature.len();
            symbols.push(u8::try_from(*by_signature.entry(signature).or_insert(next)).ok()?);
        }

        let alphabet = Alphabet { starts, symbols };
        let reduced = alphabet.rewrite(pattern)?;
        Some((alphabet, reduced))
    }

    /// Encodes `text` with one byte for each character.
    pub fn encode<'t>(&self, text: &'t str) -> Cow<'t, [u8]> {
        if text.is_ascii() {
            return Cow::Borrowed(text.as_bytes());
        }
        let symbol = |character: char| match u8::try_from(character) {
            Ok(byte) if byte.is_ascii() => byte,
            _ => self.symbols[self.interval_of(character.into())],
        };
        Cow::Owned(text.chars().map(symbol).collect())
    }

    /// Heap memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.starts.capacity() * size_of::<u32>() + self.symbols.capacity()
    }

    fn interval_of(&self, code_point: u32) -> usize {
        self.starts.partition_point(|start| *start <= code_point) - 1
    }

    /// Rewrites `pattern` over this alphabet. The parser limits the depth of the recursion.
    fn rewrite(&self, pattern: &Hir) -> Option<Hir> {
        let all = |parts: &[Hir]| -> Option<Vec<Hir>> {
            parts.iter().map(|part| self.rewrite(part)).collect()
        };
        Some(match pattern.kind() {
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => pattern.clone(),
            HirKind::Literal(literal) => {
                Hir::literal(self.encode(str::from_utf8(&literal.0).ok()?).into_owned())
            }
            HirKind::Class(Class::Unicode(class)) => Hir::class(Class::Bytes(self.class(class))),
            HirKind::Repetition(repetition) => Hir::repetition(Repetition {
                sub: Box::new(self.rewrite(&repetition.sub)?),
                ..*repetition
            }),
            HirKind::Capture(capture) => Hir::capture(Capture {
                index: capture.index,
                name: capture.name.clone(),
                sub: Box::new(self.rewrite(&capture.sub)?),
            }),
            HirKind::Concat(parts) => Hir::concat(all(parts)?),
            HirKind::Alternation(parts) => Hir::alternation(all(parts)?),
        })
    }

    fn class(&self, class: &ClassUnicode) -> ClassBytes {
        let mut is_member = [false; 256];
        for range in class.ranges() {
            let end = u32::from(range.end()).min(u32::from(FIRST_SYMBOL) - 1);
            for ascii in u32::from(range.start())..=end {
                is_member[ascii as usize] = true;
            }
        }
        for (start, end) in outside_ascii(class) {
            for symbol in &self.symbols[self.interval_of(start)..self.interval_of(end)] {
                is_member[usize::from(*symbol)] = true;
            }
        }
        let members = (0..=u8::MAX).filter(|byte| is_member[usize::from(*byte)]);
        ClassBytes::new(members.map(|byte| ClassBytesRange::new(byte, byte)))
    }
}

/// Collects the distinct character sets that `pattern` tests for, and assigns each a signature bit.
/// `None` if the pattern cannot be reduced.
fn collect_sets(pattern: &Hir, sets: &mut BTreeMap<Set, Signature>) -> Option<()> {
    let mut add = |set: Set| {
        if !set.is_empty() && !sets.contains_key(&set) {
            let bit = Signature::checked_shl(1, u32::try_from(sets.len()).ok()?)?;
            sets.insert(set, bit);
        }
        Some(())
    };
    match pattern.kind() {
        HirKind::Literal(literal) => {
            let characters = str::from_utf8(&literal.0).ok()?.chars();
            let mut wide = characters.filter(|it| !it.is_ascii()).map(u32::from);
            wide.try_for_each(|it| add(vec![(it, it + 1)]))
        }
        HirKind::Class(Class::Unicode(class)) => add(outside_ascii(class)),
        HirKind::Class(Class::Bytes(class)) => class.is_ascii().then_some(()),
        // Other assertions depend on the encoding: `\B` also holds between the bytes of one
        // character, and a Unicode `\b` decodes them.
        HirKind::Look(look) => matches!(
            look,
            Look::Start | Look::End | Look::StartLF | Look::EndLF | Look::WordAscii
        )
        .then_some(()),
        other => other
            .subs()
            .iter()
            .try_for_each(|it| collect_sets(it, sets)),
    }
}

fn outside_ascii(class: &ClassUnicode) -> Set {
    let ranges = class.ranges().iter().filter(|it| !it.end().is_ascii());
    ranges
        .map(|range| {
            let start = u32::from(range.start()).max(FIRST_SYMBOL.into());
            (start, u32::from(range.end()) + 1)
        })
        .collect()
}
