//! Sorts the matches of all parts and keeps the top hits.
//!
//! A sort key is the concatenation of the sort values and the document's key, each encoded so that
//! no encoding is a prefix of another. Inverting the bytes of an encoding therefore reverses its
//! order.

use std::collections::{BTreeMap, BinaryHeap};
use std::hash::{DefaultHasher, Hasher};

use super::corpus::{Corpus, PerPart};
use super::plan::Match;
use super::{Hit, Wanted};
use crate::definition::ValueType;
use crate::index::Column;
use crate::query::order::{Order, SortField};
use crate::syntax::{Result, invalid};
use crate::value::Kind;

/// Only this many leading bytes of a string are compared, which bounds the size of a sort key and
/// of a sequence token.
const SORTED_BYTES_MAX: usize = 8192;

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
    /// The lowest score that can still enter the heap. Only raised when sorting by descending
    /// score.
    score_min: f32,
}

pub(super) fn rank<'k>(
    corpus: &Corpus<'_>,
    order: &Order,
    matches: &[Vec<Match>],
    wanted: Wanted,
    document_key: &dyn Fn(usize, u32) -> &'k [u8],
) -> Result<Vec<Hit>> {
    let columns: Vec<_> = order
        .fields
        .iter()
        .map(|it| sort_columns(corpus, it))
        .collect::<Result<_>>()?;
    let limit = wanted.hits.unwrap_or(usize::MAX);
    if limit == 0 {
        return Ok(Vec::new());
    }
    check_strings_are_sortable(corpus, order, &columns, matches)?;
    let mut start = order.start.clone();
    start
        .iter_mut()
        .for_each(|start| invert_if(order.is_reversed, start));
    let mut leading = Leading {
        order,
        limit,
        start,
        heap: BinaryHeap::new(),
        score_min: 0.0,
    };
    let mut key = Vec::new();
    for (part, matches) in matches.iter().enumerate() {
        for found in matches {
            if found.score < leading.score_min {
                continue;
            }
            key.clear();
            for (field, columns) in order.fields.iter().zip(&columns) {
                push_sort_value(field, columns, part, *found, &mut key);
            }
            corpus.poll(8 + key.len())?;
            invert_if(order.is_reversed, &mut key);
            // Most matches are rejected on their sort values alone, without looking up their
            // document's key.
            if leading.has_room_for(&key) {
                let values_end = key.len();
                push_terminated(document_key(part, found.number), &mut key);
                invert_if(order.is_reversed, &mut key[values_end..]);
                leading.offer(&key, part, *found);
            }
        }
    }
    Ok(leading.into_hits(wanted.sequence_tokens))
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
            self.heap.pop();
        }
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

/// Rejects a sort if strings that are indexed only as text would decide the order of two matches.
/// The definition cannot tell, because a dynamic mapping allows sortable types at every path.
fn check_strings_are_sortable(
    corpus: &Corpus<'_>,
    order: &Order,
    columns: &[SortColumns<'_>],
    matches: &[Vec<Match>],
) -> Result<()> {
    for (position, field) in order.fields.iter().enumerate() {
        let Some(path) = &field.path else { continue };
        // The document's key, which breaks ties, is an ascending `_id`.
        let is_tie_breaker = path == "_id" && !field.descends && position + 1 == order.fields.len();
        let mut types = corpus.definition.value_types(path);
        if is_tie_breaker || types.any(|it| it.kind == Kind::Token && !it.is_facet_only) {
            continue;
        }
        let name = Kind::Text.field_name(path, "");
        let texts_of = |part: usize| corpus.parts[part].index.fields_under(&name);
        if (0..matches.len()).all(|part| texts_of(part).next().is_none()) {
            continue;
        }
        // For the hash of the earlier sort values: whether a match with them has a string.
        let mut ties: BTreeMap<u64, bool> = BTreeMap::new();
        let mut key = Vec::new();
        for (part, matches) in matches.iter().enumerate() {
            let texts: Vec<_> = texts_of(part).map(|(_, numbers)| numbers).collect();
            for found in matches {
                key.clear();
                for (field, columns) in order.fields[..position].iter().zip(columns) {
                    push_sort_value(field, columns, part, *found, &mut key);
                }
                corpus.poll(8 + key.len())?;
                let has_string = texts
                    .iter()
                    .any(|it| it.binary_search(&found.number).is_ok());
                let mut hasher = DefaultHasher::new();
                hasher.write(&key);
                let tied = ties.insert(hasher.finish(), has_string);
                if tied.is_some_and(|other_has_string| other_has_string || has_string) {
                    return Err(invalid(format!(
                        "{path} is not indexed as sortable; to sort by strings, map it as \"token\""
                    )));
                }
            }
        }
    }
    Ok(())
}

/// Appends a match's value for one sort field to `key`. An array sorts by its least element in
/// ascending order, and by its greatest in descending order.
fn push_sort_value(
    field: &SortField,
    columns: &SortColumns<'_>,
    part: usize,
    found: Match,
    key: &mut Vec<u8>,
) {
    let start = key.len();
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
        let extreme = if field.descends {
            extremes.max()
        } else {
            extremes.min()
        };
        let (rank, value) = extreme.unwrap_or((missing, &[]));
        key.push(rank);
        push_terminated(&value[..value.len().min(SORTED_BYTES_MAX)], key);
    }
    invert_if(field.descends, &mut key[start..]);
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
