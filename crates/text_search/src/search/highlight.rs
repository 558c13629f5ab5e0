//! `highlight`: the sentences of a document that contain terms of the query, ranked as by Lucene's
//! unified highlighter. The fetched document is analyzed again, so the index needs no offsets.
//!
//! Highlighting cannot be interrupted, so the work for a document is limited. As with
//! `maxCharsToExamine`, the text past that limit is not highlighted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bson::{RawArrayBuf, RawBsonRef, RawDocument, rawbson, rawdoc};
use document::raw;
use document::validate::REQUEST_NESTING_MAX;
use unicode_segmentation::UnicodeSegmentation;

use super::bind_values::needs_type;
use super::plan::{B, K1};
use crate::analysis::{Token, first_chars};
use crate::definition::{Definition, PATH_BYTES_MAX};
use crate::index::ValueRange;
use crate::query::Highlight;
use crate::query::operator::Path;
use crate::query::pattern::Pattern;
use crate::syntax::Result;
use crate::value::Kind;

/// Lucene's average length of a passage, in characters.
const PIVOT: f32 = 87.0;
/// The work budget for one document, followed by the cost of a byte of text and of a hit. The
/// budget suffices for several fields of the default 500,000 characters. The cost per hit also
/// bounds the size of the result.
const WORK_MAX: usize = 1 << 26;
const BYTE_WORK: usize = 8;
const HIT_WORK: usize = 512;
/// The maximum run of spaces and symbols after a full stop; a longer run ends the sentence.
const TRAILING_CHARS_MAX: usize = 32;

pub(super) struct Highlighter {
    definition: Arc<Definition>,
    options: Highlight,
    /// The terms, patterns and ranges that the query searches for, keyed by field name.
    searched: BTreeMap<String, Searched>,
    /// The document paths of the fields in `searched`.
    paths: BTreeSet<String>,
}

/// The remaining work budget for one document.
struct Work(usize);

pub(super) enum Terms {
    One(String),
    Matching(Pattern),
    Within(Arc<ValueRange>),
}

#[derive(Default)]
struct Searched {
    terms: BTreeSet<String>,
    patterns: Vec<Pattern>,
    ranges: Vec<Arc<ValueRange>>,
}

struct Passage<'d> {
    text: &'d str,
    /// The passage's byte offset within the concatenated values of its field.
    offset: usize,
    /// Each matched term with its byte range in `text`, ordered by start.
    hits: Vec<(String, Range<usize>)>,
}

impl Highlighter {
    pub fn new(definition: &Arc<Definition>, options: &Highlight) -> Result<Highlighter> {
        for path in &options.paths {
            if let Path::Field { path, variant } = path
                && !definition
                    .text_type(path, variant)
                    .is_some_and(|it| it.is_stored)
                && !(variant.is_empty() && definition.grams(path).is_some())
            {
                return Err(needs_type(
                    path,
                    "a stored string or as autocomplete, to be highlighted",
                ));
            }
        }
        Ok(Highlighter {
            definition: definition.clone(),
            options: options.clone(),
            searched: BTreeMap::new(),
            paths: BTreeSet::new(),
        })
    }

    pub fn add(&mut self, path: &str, field_name: &str, terms: Terms) {
        if path.len() > PATH_BYTES_MAX {
            return;
        }
        self.paths.insert(path.to_owned());
        let searched = self.searched.entry(field_name.to_owned()).or_default();
        match terms {
            Terms::One(term) => drop(searched.terms.insert(term)),
            Terms::Matching(pattern) => searched.patterns.push(pattern),
            Terms::Within(range) => searched.ranges.push(range),
        }
    }

    /// The best passages of `document`, ordered by path, then by position.
    pub fn highlights(&self, document: &RawDocument) -> RawArrayBuf {
        let mut strings = BTreeMap::new();
        for field in raw::elements(document) {
            collect_strings(field.name, field.value(), 0, &mut |path, text| {
                if let Some(path) = self.paths.get(path) {
                    strings.entry(path).or_insert_with(Vec::new).push(text);
                }
            });
        }
        let (mut out, mut work) = (RawArrayBuf::new(), Work(WORK_MAX));
        for (path, values) in strings {
            if !work.spend(self.options.paths.len()) {
                break;
            }
            let variants = self.options.paths.iter().filter_map(|wanted| match wanted {
                Path::Field {
                    path: wanted,
                    variant,
                } => (wanted == path).then_some(&**variant),
                Path::Wildcard(pattern) => work.matches(pattern, path.as_bytes()).then_some(""),
            });
            for variant in BTreeSet::from_iter(variants) {
                for (score, passage) in self.best_passages(path, variant, &values, &mut work) {
                    let (score, texts) = (f64::from(score), passage.texts());
                    let path = match variant {
                        "" => rawbson!(&**path),
                        _ => rawbson!({ "value": &**path, "multi": variant }),
                    };
                    out.push(rawdoc! { "score": score, "path": path, "texts": texts });
                }
            }
        }
        out
    }

    fn best_passages<'d>(
        &self,
        path: &str,
        variant: &str,
        values: &[&'d str],
        work: &mut Work,
    ) -> Vec<(f32, Passage<'d>)> {
        let (mut passages, mut offset, mut chars_left) = (Vec::new(), 0, self.options.chars_max);
        for value in values {
            let value = first_chars(value, chars_left);
            // Spend at most half of the remaining budget on the text, to leave the rest for
            // matching its terms.
            let value = &value[..value.floor_char_boundary(work.0 / 2 / BYTE_WORK)];
            if chars_left == 0 || !work.spend(16 + path.len() / 8 + value.len() * BYTE_WORK) {
                break;
            }
            chars_left -= value.chars().count();
            let mut hits = self.hits(path, variant, value, work).into_iter().peekable();
            for text in sentences(value) {
                if hits.peek().is_none() {
                    break;
                }
                let start = text.as_ptr().addr() - value.as_ptr().addr();
                let inside =
                    std::iter::from_fn(|| hits.next_if(|hit| hit.1.start < start + text.len()));
                let hits =
                    Vec::from_iter(inside.map(|(term, it)| {
                        (term, it.start - start..text.len().min(it.end - start))
                    }));
                if !hits.is_empty() {
                    passages.push(Passage {
                        text,
                        offset: offset + start,
                        hits,
                    });
                }
            }
            offset += value.len();
        }
        let totals = frequencies(passages.iter().flat_map(|it| &it.hits));
        let scores: Vec<_> = passages
            .iter()
            .map(|it| it.score(&totals, offset))
            .collect();
        let mut scored: Vec<_> = scores.into_iter().zip(passages).collect();
        scored.sort_by(|a, b| b.0.total_cmp(&a.0));
        scored.truncate(self.options.passages_max);
        scored.sort_by_key(|(_, passage)| passage.offset);
        scored
    }

    fn hits(
        &self,
        path: &str,
        variant: &str,
        text: &str,
        work: &mut Work,
    ) -> Vec<(String, Range<usize>)> {
        let mut hits = Vec::new();
        let mut check = |searched: &Searched, token: Token<'_>| {
            let term = token.term.as_bytes();
            if !work.spend(BYTE_WORK + searched.ranges.len() * (1 + term.len() / 64)) {
                return ControlFlow::Break(());
            }
            let is_hit = searched.terms.contains(token.term)
                || searched.patterns.iter().any(|it| work.matches(it, term))
                || searched.ranges.iter().any(|it| it.contains(term));
            // A hit's cost includes the path and variant, which each passage repeats in the result.
            if is_hit && work.spend(HIT_WORK + path.len() + variant.len()) {
                hits.push((token.term.to_owned(), token.source));
            }
            ControlFlow::Continue(())
        };
        let searched = |kind: Kind| self.searched.get(&kind.field_name(path, variant));
        if let Some(searched) = searched(Kind::Text)
            && let Some(mapped) = self
                .definition
                .text_type(path, variant)
                .filter(|it| it.is_stored)
        {
            mapped
                .analyzer
                .analyze(text, &mut |token| check(searched, token));
        }
        if let Some((searched, grams)) =
            searched(Kind::Autocomplete).zip(self.definition.grams(path))
        {
            grams.analyze(text, &mut |token| check(searched, token));
        }
        hits.sort_by_key(|hit| hit.1.start);
        hits
    }
}

impl Work {
    /// Deducts `amount`. Returns false once the budget is exhausted.
    fn spend(&mut self, amount: usize) -> bool {
        self.0 = self.0.saturating_sub(amount);
        self.0 > 0
    }

    fn matches(&mut self, pattern: &Pattern, term: &[u8]) -> bool {
        self.spend(pattern.work(term)) && pattern.matches(term)
    }
}

/// Splits `text` into sentences by UAX #29. After a full stop, `unicode_segmentation` looks ahead
/// for a letter from every space or closing symbol. That takes quadratic time, so the text is first
/// split within long runs of such characters.
fn sentences(text: &str) -> impl Iterator<Item = &str> {
    // Some combining marks count as alphabetic, but do not end the library's lookahead.
    let starts_word = |c: char| {
        c.is_ascii_alphanumeric()
            || c.is_alphanumeric() && format!("-{c}").split_word_bounds().count() > 1
    };
    let mut trailing = None;
    let pieces = text.split_inclusive(move |c| {
        trailing = match trailing {
            _ if matches!(c, '.' | '\u{2024}' | '\u{fe52}' | '\u{ff0e}') => Some(0),
            Some(count @ ..TRAILING_CHARS_MAX) if !starts_word(c) => Some(count + 1),
            _ => None,
        };
        trailing == Some(TRAILING_CHARS_MAX)
    });
    pieces.flat_map(str::split_sentence_bounds)
}

fn collect_strings<'d>(
    path: &str,
    value: RawBsonRef<'d>,
    depth: usize,
    out: &mut dyn FnMut(&str, &'d str),
) {
    match value {
        _ if depth > REQUEST_NESTING_MAX || path.len() > PATH_BYTES_MAX => {}
        RawBsonRef::String(text) => out(path, text),
        RawBsonRef::Array(array) => {
            raw::members(array).for_each(|it| collect_strings(path, it, depth + 1, out))
        }
        RawBsonRef::Document(document) => {
            for field in raw::elements(document) {
                collect_strings(
                    &format!("{path}.{}", field.name),
                    field.value(),
                    depth + 1,
                    out,
                );
            }
        }
        _ => {}
    }
}

fn frequencies<'h>(
    hits: impl Iterator<Item = &'h (String, Range<usize>)>,
) -> BTreeMap<&'h str, f32> {
    let mut frequencies = BTreeMap::new();
    hits.for_each(|(term, _)| *frequencies.entry(&**term).or_default() += 1.0);
    frequencies
}

impl Passage<'_> {
    /// Scores the passage by BM25, with the field as the corpus and its passages as documents.
    /// Earlier passages get a boost.
    fn score(&self, totals: &BTreeMap<&str, f32>, field_length: usize) -> f32 {
        let passages = 1.0 + field_length as f32 / PIVOT;
        let norm = K1 * (1.0 - B + B * self.text.len() as f32 / PIVOT);
        let terms = frequencies(self.hits.iter())
            .into_iter()
            .map(|(term, frequency)| {
                let weight = (K1 + 1.0) * libm::logf(1.0 + (passages + 0.5) / (totals[term] + 0.5));
                weight * frequency / (frequency + norm)
            });
        terms.sum::<f32>() * (1.0 + 1.0 / libm::logf(PIVOT + self.offset as f32))
    }

    fn texts(&self) -> RawArrayBuf {
        let mut texts = RawArrayBuf::new();
        let mut push = |range: Range<usize>, kind: &str| {
            if !range.is_empty() {
                texts.push(rawdoc! { "value": &self.text[range], "type": kind });
            }
        };
        // Overlapping hits are merged.
        let mut open = 0..0;
        for (_, hit) in &self.hits {
            if hit.start >= open.end {
                push(open.clone(), "hit");
                push(open.end..hit.start, "text");
                open = hit.clone();
            }
            open.end = open.end.max(hit.end);
        }
        push(open.clone(), "hit");
        push(open.end..self.text.len(), "text");
        texts
    }
}
