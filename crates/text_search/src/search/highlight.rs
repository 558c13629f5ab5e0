//! `highlight`: the sentences of a document that contain terms of the query, ranked as by Lucene's
//! unified highlighter. The fetched document is analyzed again, so the index needs no offsets.
//!
//! A term is highlighted in every requested field, whichever field the query searches for it. The
//! fragments of `autocomplete` are highlighted only in their own field.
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
use crate::analysis::{AnalysisBudget, Grams, Token, Tokenization, first_chars};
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
/// The most words in a shingle, a run of words from which Atlas Search cuts fragments.
const SHINGLE_WORDS_MAX: usize = 3;

pub(super) struct Highlighter {
    definition: Arc<Definition>,
    chars_max: usize,
    passages_max: usize,
    /// The variants to highlight of each path that is not a wildcard.
    named: BTreeMap<String, BTreeSet<String>>,
    wildcards: Vec<Pattern>,
    /// What the query searches for in any string field.
    text: Searched,
    /// What it searches for in each `autocomplete` field, by path.
    fragments: BTreeMap<String, Searched>,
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
    /// The identities of `patterns` and `ranges`, which the query adds once for each field.
    known: BTreeSet<[usize; 2]>,
}

/// A matching term, and its byte range.
type Hit = (String, Range<usize>);

struct Passage<'d> {
    text: &'d str,
    /// The passage's byte offset within the concatenated values of its field.
    offset: usize,
    /// Each matched term with its byte range in `text`, ordered by start.
    hits: Vec<Hit>,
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
        let (mut named, mut wildcards) = (BTreeMap::<_, BTreeSet<_>>::new(), Vec::new());
        for path in options.paths.iter().cloned() {
            match path {
                Path::Field { path, variant } => {
                    named.entry(path).or_default().insert(variant);
                }
                Path::Wildcard(pattern) => wildcards.push(pattern),
            }
        }
        Ok(Highlighter {
            definition: definition.clone(),
            chars_max: options.chars_max,
            passages_max: options.passages_max,
            named,
            wildcards,
            text: Searched::default(),
            fragments: BTreeMap::new(),
        })
    }

    pub fn add(&mut self, path: &str, field_name: &str, terms: Terms) {
        if path.len() > PATH_BYTES_MAX {
            return;
        }
        let searched = if field_name == Kind::Autocomplete.field_name(path, "") {
            self.fragments.entry(path.to_owned()).or_default()
        } else {
            &mut self.text
        };
        match terms {
            Terms::One(term) => drop(searched.terms.insert(term)),
            Terms::Matching(pattern) => {
                if searched.known.insert(pattern.identity()) {
                    searched.patterns.push(pattern);
                }
            }
            Terms::Within(range) => {
                if searched.known.insert([Arc::as_ptr(&range).addr(), 0]) {
                    searched.ranges.push(range);
                }
            }
        }
    }

    /// The best passages of `document`, ordered by path, then by position.
    pub fn highlights(&self, document: &RawDocument) -> RawArrayBuf {
        let (mut out, mut work) = (RawArrayBuf::new(), Work(WORK_MAX));
        let budget = &AnalysisBudget::for_query();
        for (path, values) in &self.strings(document) {
            let named = self.named.get(path).into_iter().flatten();
            let plain = self.has_wildcard_for(path, &mut work).then_some("");
            for variant in BTreeSet::from_iter(named.map(String::as_str).chain(plain)) {
                for (score, passage) in self.best_passages(path, variant, values, &mut work, budget)
                {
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

    /// The strings at each path that is to be highlighted.
    fn strings<'d>(&self, document: &'d RawDocument) -> BTreeMap<String, Vec<&'d str>> {
        // Wildcards have a budget of their own, so that the fields found so far are still highlighted.
        let (mut strings, mut work) = (BTreeMap::<_, Vec<_>>::new(), Work(WORK_MAX / 4));
        for field in raw::elements(document) {
            collect_strings(field.name, field.value(), 0, &mut |path, text| {
                if let Some(values) = strings.get_mut(path) {
                    values.push(text);
                } else if self.named.contains_key(path)
                    || self.has_wildcard_for(path, &mut work)
                        && self.may_have_hits(path)
                        && work.spend(128 + path.len())
                {
                    strings.insert(path.to_owned(), vec![text]);
                }
            });
        }
        strings
    }

    fn has_wildcard_for(&self, path: &str, work: &mut Work) -> bool {
        work.0 > 0
            && self
                .wildcards
                .iter()
                .any(|it| work.matches(it, path.as_bytes()))
    }

    fn may_have_hits(&self, path: &str) -> bool {
        self.fragments.contains_key(path)
            || !self.text.is_empty() && self.definition.text_type(path, "").is_some()
    }

    fn best_passages<'d>(
        &self,
        path: &str,
        variant: &str,
        values: &[&'d str],
        work: &mut Work,
        budget: &AnalysisBudget,
    ) -> Vec<(f32, Passage<'d>)> {
        let (mut passages, mut offset, mut chars_left) = (Vec::new(), 0, self.chars_max);
        for value in values {
            let value = first_chars(value, chars_left);
            // Spend at most half of the remaining budget on the text, to leave the rest for
            // matching its terms.
            let value = &value[..value.floor_char_boundary(work.0 / 2 / BYTE_WORK)];
            if chars_left == 0 || !work.spend(16 + path.len() / 8 + value.len() * BYTE_WORK) {
                break;
            }
            chars_left -= value.chars().count();
            let mut hits = self
                .hits(path, variant, value, work, budget)
                .into_iter()
                .peekable();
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
        scored.truncate(self.passages_max);
        scored.sort_by_key(|(_, passage)| passage.offset);
        scored
    }

    fn hits(
        &self,
        path: &str,
        variant: &str,
        text: &str,
        work: &mut Work,
        budget: &AnalysisBudget,
    ) -> Vec<Hit> {
        let mut hits = Vec::new();
        let mut check = |searched: &Searched, token: Token<'_>, hits: &mut Vec<_>| {
            let term = token.term.as_bytes();
            if !work.spend(BYTE_WORK + searched.ranges.len() * (1 + term.len() / 64)) {
                return ControlFlow::Break(());
            }
            let is_hit = searched.terms.contains(token.term)
                || searched.patterns.iter().any(|it| work.matches(it, term))
                || searched.ranges.iter().any(|it| it.contains(term));
            // A hit's cost includes its term, and the path and variant that each passage repeats.
            if is_hit && work.spend(HIT_WORK + term.len() + path.len() + variant.len()) {
                hits.push((token.term.to_owned(), token.source));
            }
            ControlFlow::Continue(())
        };
        if !self.text.is_empty()
            && let Some(mapped) = self
                .definition
                .text_type(path, variant)
                .filter(|it| it.is_stored)
        {
            mapped.analyzer.analyze_within(text, budget, &mut |token| {
                check(&self.text, token, &mut hits)
            });
        }
        if let Some((searched, grams)) = self.fragments.get(path).zip(self.definition.grams(path)) {
            let mut fragments = Vec::new();
            grams.analyze_within(text, budget, &mut |token| {
                check(searched, token, &mut fragments)
            });
            hits.extend(shingles(grams, text, budget, fragments, work));
        }
        hits.sort_by_key(|hit| hit.1.start);
        hits
    }
}

impl Searched {
    fn is_empty(&self) -> bool {
        self.terms.is_empty() && self.known.is_empty()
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

/// Replaces each matching fragment by the shingles of its sentence that yield it, which are what
/// Atlas Search highlights and counts.
fn shingles(
    grams: &Grams,
    text: &str,
    budget: &AnalysisBudget,
    fragments: Vec<Hit>,
    work: &mut Work,
) -> Vec<Hit> {
    let Some(end) = fragments.iter().map(|(_, source)| source.end).max() else {
        return fragments;
    };
    // Each word up to the last shingle, with the end of its sentence.
    let mut words = Vec::new();
    let (mut sentences, mut sentence_end, mut words_after) = (sentences(text), 0, 0);
    grams.words_within(text, budget, &mut |word| {
        while sentence_end <= word.source.start
            && let Some(sentence) = sentences.next()
        {
            sentence_end += sentence.len();
        }
        words_after += usize::from(word.source.start >= end);
        if words_after == SHINGLE_WORDS_MAX || !work.spend(size_of::<(Range<usize>, usize)>()) {
            return ControlFlow::Break(());
        }
        words.push((word.source, sentence_end));
        ControlFlow::Continue(())
    });
    let mut hits = Vec::new();
    for (term, source) in fragments {
        let first = words.partition_point(|(word, _)| word.start < source.start);
        let nearby = &words[first.saturating_sub(SHINGLE_WORDS_MAX - 1)
            ..words.len().min(first + SHINGLE_WORDS_MAX)];
        for shingle in (2..=SHINGLE_WORDS_MAX).flat_map(|length| nearby.windows(length)) {
            let (head, tail) = (&shingle[0], &shingle[shingle.len() - 1]);
            let range = head.0.start..tail.0.end;
            let is_anchored = match grams.tokenization {
                Tokenization::LeftEdge => range.start == source.start,
                Tokenization::RightEdge => range.end == source.end,
                Tokenization::Everywhere => true,
            };
            let is_wider =
                range.start <= source.start && source.end <= range.end && range != source;
            if is_anchored
                && is_wider
                && head.1 == tail.1
                && work.spend(size_of::<Hit>() + term.len())
            {
                hits.push((term.clone(), range));
            }
        }
        hits.push((term, source));
    }
    hits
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

fn frequencies<'h>(hits: impl Iterator<Item = &'h Hit>) -> BTreeMap<&'h str, f32> {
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
