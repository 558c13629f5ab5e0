//! Sorts the matches of all parts and keeps the top hits.
//!
//! A sort key is the concatenation of the sort values and the document's key, each encoded so that
//! no encoding is a prefix of another. Inverting the bytes of an encoding therefore reverses its
//! order.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use bson::RawDocument;

use super::corpus::{Corpus, PerPart, Searched};
use super::plan::Match;
use super::{Hit, Part, Position, Wanted};
use crate::definition::{FieldType, ValueType};
use crate::index::{Column, Leaf, each_leaf};
use crate::query::order::{Order, SortField};
use crate::syntax::{Result, invalid};
use crate::value::{Kind, Scalar};

/// Only this many leading bytes of a string are compared, which bounds the size of a sort key and
/// of a sequence token.
const SORTED_BYTES_MAX: usize = 8192;
/// The limit on the sort keys that are held at once if they include strings from documents. Other
/// keys are no larger than the columns, which `--search-memory` limits.
const READ_KEYS_BYTES_MAX: usize = 64 << 20;

/// The columns of a sort field, in ascending order of type.
type SortColumns<'a> = Vec<(Kind, PerPart<Option<&'a Column>>)>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// The sort key, inverted for `searchBefore`.
    key: Vec<u8>,
    part: usize,
    number: u32,
    score_bits: u32,
}

/// A top-k collector: the first `limit` entries after `start` among those offered so far.
struct Leading<'a> {
    order: &'a Order,
    limit: usize,
    start: Option<Vec<u8>>,
    /// A max-heap, so the entry that sorts last is evicted first.
    heap: BinaryHeap<Entry>,
    /// The total size of the keys in the heap.
    key_bytes: usize,
    /// The lowest score that can still enter the heap. Only raised when sorting by descending
    /// score.
    score_min: f32,
}

pub(super) fn rank(
    corpus: &Corpus<'_>,
    order: &Order,
    matches: &[Vec<Match>],
    wanted: Wanted,
    after: Option<&Position>,
    parts: &[Part<'_>],
) -> Result<(Vec<Hit>, Option<Position>)> {
    let columns: Vec<_> = order
        .fields
        .iter()
        .map(|it| sort_columns(corpus, it))
        .collect::<Result<_>>()?;
    let limit = wanted.hits.unwrap_or(usize::MAX);
    if limit == 0 {
        return Ok((Vec::new(), None));
    }
    let texts: Vec<_> = (0..order.fields.len())
        .map(|position| only_as_text(corpus, order, position))
        .collect();
    let mut start = order.start.clone();
    start
        .iter_mut()
        .for_each(|start| invert_if(order.is_reversed, start));
    let mut leading = Leading {
        order,
        limit,
        start: after.map(|it| it.0.clone()).or(start),
        heap: BinaryHeap::new(),
        key_bytes: 0,
        score_min: 0.0,
    };
    let (mut key, mut has_read) = (Vec::new(), false);
    for (part, matches) in matches.iter().enumerate() {
        'matches: for found in matches {
            if found.score < leading.score_min {
                continue;
            }
            key.clear();
            for ((field, columns), texts) in order.fields.iter().zip(&columns).zip(&texts) {
                let mut string = None;
                if texts[part].binary_search(&found.number).is_ok() {
                    // Read the document only if the earlier fields have not ruled it out.
                    if !leading.has_room_for(&key) {
                        corpus.poll(8 + key.len())?;
                        continue 'matches;
                    }
                    has_read = true;
                    let document = (parts[part].document)(found.number)
                        .ok_or_else(|| invalid("a matching document cannot be read"))?;
                    corpus.poll(document.as_bytes().len())?;
                    string = extreme_string(corpus, field, &document);
                }
                let start = key.len();
                push_sort_value(field, columns, part, *found, string.as_deref(), &mut key);
                invert_if(field.descends != order.is_reversed, &mut key[start..]);
            }
            corpus.poll(8 + key.len())?;
            // Most matches are rejected on their sort values alone, without looking up their
            // document's key.
            if leading.has_room_for(&key) {
                let values_end = key.len();
                push_terminated((parts[part].key)(found.number), &mut key);
                invert_if(order.is_reversed, &mut key[values_end..]);
                leading.offer(&key, part, *found);
            }
            if has_read && leading.key_bytes > READ_KEYS_BYTES_MAX {
                return Err(invalid(format!(
                    "the sort keys exceed {READ_KEYS_BYTES_MAX} bytes; add or lower a $limit, or \
                     map the sorted strings as \"token\""
                )));
            }
        }
    }
    let last = leading.heap.peek().map(|it| Position(it.key.clone()));
    Ok((leading.into_hits(wanted.sequence_tokens), last))
}

impl Leading<'_> {
    fn has_room_for(&self, key: &[u8]) -> bool {
        self.heap.len() < self.limit || self.heap.peek().is_some_and(|last| *key < *last.key)
    }

    fn offer(&mut self, key: &[u8], part: usize, found: Match) {
        if !self.has_room_for(key) || self.start.as_deref().is_some_and(|start| key <= start) {
            return;
        }
        if self.heap.len() == self.limit {
            self.key_bytes -= self.heap.pop().map_or(0, |last| last.key.len());
        }
        self.key_bytes += key.len();
        self.heap.push(Entry {
            key: key.to_vec(),
            part,
            number: found.number,
            score_bits: found.score.to_bits(),
        });
        if self.order.leads_with_best_score() && self.heap.len() == self.limit {
            self.score_min = self
                .heap
                .peek()
                .map_or(0.0, |last| f32::from_bits(last.score_bits));
        }
    }

    fn into_hits(self, with_tokens: bool) -> Vec<Hit> {
        let mut entries = self.heap.into_vec();
        entries.sort_unstable();
        let hit = |mut entry: Entry| {
            invert_if(self.order.is_reversed, &mut entry.key);
            Hit {
                part: entry.part,
                number: entry.number,
                score: f32::from_bits(entry.score_bits),
                sequence_token: with_tokens.then(|| self.order.token(&entry.key)),
                score_details: None,
            }
        };
        entries.into_iter().map(hit).collect()
    }
}

fn sort_columns<'a>(corpus: &Corpus<'a>, field: &SortField) -> Result<SortColumns<'a>> {
    let Some(path) = &field.path else {
        return Ok(Vec::new());
    };
    let mut types: Vec<_> = corpus
        .definition
        .value_types(path)
        .filter(|it| !it.is_facet_only)
        .collect();
    if types.is_empty() {
        return Err(invalid(format!("{path} is not indexed as sortable")));
    }
    types.push(ValueType::new(Kind::Null));
    types.sort_by_key(|it| it.kind as u8);
    let columns = types
        .iter()
        .map(|it| (it.kind, corpus.columns(&it.field_name(path))));
    Ok(columns
        .filter(|(_, columns)| columns.iter().any(Option::is_some))
        .collect())
}

/// For each part, the documents whose strings in a sort field are indexed only as text, as with a
/// dynamic mapping. No column has these strings, so they are read from the documents.
fn only_as_text<'a>(corpus: &Corpus<'a>, order: &Order, position: usize) -> PerPart<&'a [u32]> {
    let field = &order.fields[position];
    let name = field.path.as_deref().filter(|path| {
        // The document's key, which breaks ties, is an ascending `_id`.
        let is_tie_breaker =
            *path == "_id" && !field.descends && position + 1 == order.fields.len();
        let mut types = corpus.definition.value_types(path);
        !is_tie_breaker && !types.any(|it| it.kind == Kind::Token && !it.is_facet_only)
    });
    let name = name.map(|path| Kind::Text.field_name(path, ""));
    // Only the field itself counts, not its `multi` variants, whose names begin with its name.
    let numbers = |part: &Searched<'a>| {
        let name = name.as_deref()?;
        let (first, numbers) = part.index.fields_under(name).next()?;
        (first == name).then_some(numbers)
    };
    let parts = corpus.parts.iter();
    parts.map(|part| numbers(part).unwrap_or(&[])).collect()
}

/// The string of `document` by which it sorts, among those that are indexed as text in `field`.
fn extreme_string(
    corpus: &Corpus<'_>,
    field: &SortField,
    document: &RawDocument,
) -> Option<Vec<u8>> {
    let mut extreme: Option<Vec<u8>> = None;
    let _ = each_leaf(corpus.definition, document, |path, leaf| {
        if let Leaf::Scalar(Scalar::String(text), FieldType::Text(variants)) = leaf
            && field.path.as_deref() == Some(path)
            && variants[0].indexes(text)
        {
            let text = &text.as_bytes()[..text.len().min(SORTED_BYTES_MAX)];
            if (extreme.as_deref()).is_none_or(|it| (text > it) == field.descends) {
                extreme = Some(text.to_vec());
            }
        }
        ControlFlow::Continue(())
    });
    extreme
}

/// Appends a match's value for one sort field to `key`. An array sorts by its least element in
/// ascending order, and by its greatest in descending order. `string` is a value that no column has.
fn push_sort_value(
    field: &SortField,
    columns: &SortColumns<'_>,
    part: usize,
    found: Match,
    string: Option<&[u8]>,
    key: &mut Vec<u8>,
) {
    if field.path.is_none() {
        // The bits of floats that are not negative sort like their values.
        key.extend(found.score.to_bits().to_be_bytes());
    } else {
        let missing = if field.missing_is_highest { u8::MAX } else { 0 };
        let extremes = columns.iter().filter_map(|(kind, columns)| {
            let mut values = columns[part]?.values_of(found.number);
            let value = if field.descends {
                values.next_back()
            } else {
                values.next()
            }?;
            Some((
                if *kind == Kind::Null {
                    missing
                } else {
                    *kind as u8
                },
                value,
            ))
        });
        let extremes = extremes.chain(string.map(|it| (Kind::Token as u8, it)));
        let extreme = if field.descends {
            extremes.max()
        } else {
            extremes.min()
        };
        let (rank, value) = extreme.unwrap_or((missing, &[]));
        key.push(rank);
        push_terminated(&value[..value.len().min(SORTED_BYTES_MAX)], key);
    }
}

/// Appends `bytes` and a terminating zero. The bytes 0 and 1 are escaped in a way that preserves
/// order.
fn push_terminated(bytes: &[u8], key: &mut Vec<u8>) {
    for byte in bytes {
        match byte {
            0 | 1 => key.extend([1, byte + 1]),
            _ => key.push(*byte),
        }
    }
    key.push(0);
}

fn invert_if(condition: bool, bytes: &mut [u8]) {
    if condition {
        bytes.iter_mut().for_each(|byte| *byte = !*byte);
    }
}
