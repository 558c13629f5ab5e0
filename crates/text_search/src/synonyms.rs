//! The analyzed rules of a synonym mapping. They apply to queries, so no index depends on them.
//!
//! An *entry* is one string of a source document. For each of its terms it stores one [`STEP`] for
//! each position since the previous term, then the term and [`END`]. Neither byte occurs in UTF-8.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use bson::RawDocument;
use document::{DocumentError, display, raw};
use search_segments::StringSet;

use crate::analysis::{AnalysisBudget, Analyzer};
use crate::query::{CLAUSES_MAX, too_many_clauses};
use crate::syntax::{Options, Setting, invalid};

const STEP: u8 = 0xfe;
const END: u8 = 0xff;
/// The limit on one mapping. It is fixed, so that all members accept the same.
const BYTES_MAX: usize = 64 << 20;
/// The memory of a distinct entry besides its bytes.
const ENTRY_BYTES: usize = 24;

/// A term of a query, and its position.
pub(crate) type Word = (String, u32);

/// An element of a definition's `synonyms`.
#[derive(Debug)]
pub struct SynonymMapping {
    /// The source collection, in the database of the index.
    pub collection: String,
    pub(crate) analyzer: Analyzer,
}

/// The rules of all documents of a source collection. Their order has no effect.
#[derive(Default)]
pub struct Synonyms {
    entries: StringSet,
    entries_bytes: usize,
    /// An input and its range of `outputs`, in the order of the inputs' bytes.
    rules: Vec<(u32, Range<u32>)>,
    outputs: Vec<u32>,
}

/// Consecutive words of a query, and what to search for in their place.
pub(crate) struct Choice {
    /// The positions that stop words have left free before them.
    pub gap: u32,
    /// Each starts at position 0. All single words are merged into one alternative.
    pub alternatives: Vec<Vec<Word>>,
}

impl SynonymMapping {
    /// Analyzes the documents of the source collection. Fails if one is invalid, or all are too large.
    pub fn analyze<E: From<DocumentError>>(
        &self,
        documents: impl IntoIterator<Item = Result<impl AsRef<[u8]>, E>>,
    ) -> Result<Synonyms, E> {
        let mut synonyms = Synonyms::default();
        for document in documents {
            let document = document?;
            let document = RawDocument::from_bytes(&document).map_err(DocumentError::from)?;
            let added =
                Setting::root("document", document).options(|it| synonyms.add(&self.analyzer, it));
            added.map_err(|error| {
                let id = raw::field(document, "_id")
                    .map(display::excerpt)
                    .unwrap_or_default();
                invalid(format!(
                    "synonym collection '{}' has an invalid document with _id {id}: {}",
                    self.collection, error.message
                ))
            })?;
        }
        synonyms
            .rules
            .sort_unstable_by_key(|it| synonyms.entries.get(it.0));
        synonyms.rules.shrink_to_fit();
        synonyms.outputs.shrink_to_fit();
        Ok(synonyms)
    }
}

impl Synonyms {
    /// An estimate of its memory.
    pub fn memory_bytes(&self) -> usize {
        self.entries_bytes + size_of_val(&*self.rules) + size_of_val(&*self.outputs)
    }

    /// Divides a query into choices. As in Lucene, the earliest and then the longest input wins.
    pub(crate) fn choices(
        &self,
        mut words: &[Word],
        poll: impl Fn(usize) -> Result<(), DocumentError>,
    ) -> Result<Vec<Choice>, DocumentError> {
        let (mut choices, mut free, mut count) = (Vec::new(), None, 0);
        while let Some(&(_, start)) = words.first() {
            let (length, input) = self.longest_input(words);
            poll(64 * words.len())?;
            let mut outputs = BTreeSet::new();
            let rules = self.rules_from(&input).take_while(|it| it.0 == input);
            for entry in rules.flat_map(|it| it.1).map(|it| self.entries.get(*it)) {
                poll(16 + entry.len())?;
                if outputs.insert(entry) {
                    count += entry.iter().filter(|it| **it == END).count();
                }
                if count > CLAUSES_MAX {
                    return Err(too_many_clauses());
                }
            }
            if outputs.is_empty() {
                outputs.insert(&input);
            }
            let (mut alternatives, single): (Vec<_>, Vec<_>) = outputs
                .into_iter()
                .map(decode)
                .partition(|it| is_phrase(it));
            let single = Vec::from_iter(BTreeSet::from_iter(single.into_iter().flatten()));
            alternatives.extend((!single.is_empty()).then_some(single));
            let gap = start.saturating_sub(free.unwrap_or(start));
            choices.push(Choice { gap, alternatives });
            (free, words) = (Some(words[length - 1].1 + 1), &words[length..]);
        }
        Ok(choices)
    }

    /// The number of leading words that form an input, or else have the first position, and their entry.
    fn longest_input(&self, words: &[Word]) -> (usize, Vec<u8>) {
        let (mut entry, mut previous) = (Vec::new(), None);
        let (mut count, mut longest) = (0, (0, 0));
        for group in words.chunk_by(|a, b| a.1 == b.1) {
            group
                .iter()
                .for_each(|it| encode(&it.0, it.1, &mut previous, &mut entry));
            let next = self.rules_from(&entry).next().map_or(&[][..], |it| it.0);
            if count == 0 || next == entry {
                longest = (count + group.len(), entry.len());
            }
            if !next.starts_with(&entry) {
                break;
            }
            count += group.len();
        }
        entry.truncate(longest.1);
        (longest.0, entry)
    }

    /// The inputs at and after `first`, with their outputs.
    fn rules_from(&self, first: &[u8]) -> impl Iterator<Item = (&[u8], &[u32])> + use<'_> {
        let start = self
            .rules
            .partition_point(|it| self.entries.get(it.0) < first);
        self.rules[start..].iter().map(|(input, range)| {
            (
                self.entries.get(*input),
                &self.outputs[range.start as usize..range.end as usize],
            )
        })
    }

    fn add(&mut self, analyzer: &Analyzer, options: &mut Options<'_>) -> Result<(), DocumentError> {
        let types = [("equivalent", false), ("explicit", true)];
        let is_explicit = options.required("mappingType")?.choice(&types)?;
        let outputs = self.add_entries(analyzer, &options.required("synonyms")?)?;
        let start = self.outputs.len() as u32;
        self.outputs.extend(&outputs);
        let range = start..self.outputs.len() as u32;
        let inputs = if is_explicit {
            self.add_entries(analyzer, &options.required("input")?)?
        } else {
            outputs
        };
        self.rules
            .extend(inputs.into_iter().map(|it| (it, range.clone())));
        options.skip_rest();
        self.check_size(0)
    }

    /// Returns the numbers of the entries, without those that consist of stop words.
    fn add_entries(
        &mut self,
        analyzer: &Analyzer,
        list: &Setting<'_>,
    ) -> Result<Vec<u32>, DocumentError> {
        let budget = AnalysisBudget::default();
        let numbers = list.array(|setting| {
            let (text, mut entry, mut previous) = (setting.string()?, Vec::new(), None);
            if text.trim().is_empty() {
                return Err(setting.error("cannot be blank"));
            }
            analyzer.analyze_within(&text, &budget, &mut |token| {
                encode(token.term, token.position, &mut previous, &mut entry);
                self.check_size(entry.len())
                    .map_or(ControlFlow::Break(()), ControlFlow::Continue)
            });
            self.check_size(entry.len())?;
            if budget.is_exceeded() {
                return Err(setting.error("exceeds the limits of a custom analyzer"));
            }
            let (number, is_new) = self.entries.insert(&entry);
            self.entries_bytes += usize::from(is_new) * (ENTRY_BYTES + entry.len() * 3 / 2);
            Ok(previous.map(|_| number))
        })?;
        if numbers.is_empty() {
            return Err(list.error("cannot be empty"));
        }
        Ok(numbers.into_iter().flatten().collect())
    }

    fn check_size(&self, added_bytes: usize) -> Result<(), DocumentError> {
        if self.memory_bytes() + added_bytes > BYTES_MAX {
            return Err(invalid(format!(
                "with it, the synonyms take more than {BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}

/// Whether the words have more than one position.
pub(crate) fn is_phrase(words: &[Word]) -> bool {
    words.iter().any(|it| it.1 != words[0].1)
}

/// All phrases that take one alternative of each choice.
pub(crate) fn phrases(choices: &[Choice]) -> Result<Vec<Vec<Word>>, DocumentError> {
    let mut phrases = vec![Vec::<Word>::new()];
    for Choice { gap, alternatives } in choices {
        let mut count = 0;
        for prefix in std::mem::take(&mut phrases) {
            let start = prefix.last().map_or(0, |it| it.1.saturating_add(1 + gap));
            for (mut phrase, words) in
                std::iter::repeat_n(prefix, alternatives.len()).zip(alternatives)
            {
                phrase.extend(
                    words
                        .iter()
                        .map(|it| (it.0.clone(), it.1.saturating_add(start))),
                );
                count += phrase.len();
                if count > CLAUSES_MAX {
                    return Err(too_many_clauses());
                }
                phrases.push(phrase);
            }
        }
    }
    Ok(phrases)
}

fn encode(term: &str, position: u32, previous: &mut Option<u32>, entry: &mut Vec<u8>) {
    let steps = position.saturating_sub(previous.replace(position).unwrap_or(position));
    entry.extend(
        std::iter::repeat_n(STEP, steps as usize)
            .chain(term.bytes())
            .chain([END]),
    );
}

fn decode(entry: &[u8]) -> Vec<Word> {
    let mut position = 0;
    let words = entry.split_inclusive(|it| *it == END).map(|word| {
        let steps = word.iter().take_while(|it| **it == STEP).count();
        position += steps as u32;
        (
            String::from_utf8_lossy(&word[steps..word.len() - 1]).into_owned(),
            position,
        )
    });
    words.collect()
}
