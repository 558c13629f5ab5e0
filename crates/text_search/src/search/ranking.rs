//! Sorts the matches of all parts and keeps the top hits.
//!
//! A sort key is the concatenation of the sort values and the document's key, each encoded so that
//! no encoding is a prefix of another. Inverting the bytes of an encoding therefore reverses its
//! order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use bson::RawDocument;
use search_segments::{Column, Field, compare};

use super::corpus::{Corpus, PerPart};
use super::plan::Match;
use super::{Hit, Position};
use crate::definition::{FieldType, ValueType};
use crate::index::{Leaf, each_leaf};
use crate::query::order::{Order, SortField};
use crate::syntax::{Result, invalid};
use crate::value::{Kind, Scalar};

/// Only this many leading bytes of a string are compared, which bounds the size of a sort key and
/// of a sequence token.
const SORTED_BYTES_MAX: usize = 8192;
/// The limit on the sort keys that are held at once if they include strings from documents.
const READ_KEYS_BYTES_MAX: usize = 64 << 20;

/// The columns of a sort field, in ascending order of type.
type SortColumns<'a> = Vec<(Kind, PerPart<Option<Field<'a>>>)>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// The sort key, inverted for `searchBefore`.
    key: Vec<u8>,
    document_key: Box<[u8]>,
    part: usize,
    number: u32,
    score_bits: u32,
}

/// A top-k collector: the first `limit` entries after `start` among those offered so far.
pub(super) struct Ranking<'a> {
    corpus: Corpus<'a>,
    order: &'a Order,
    /// For each sort field, its columns, and the field whose strings are read from the documents.
    fields: Vec<(SortColumns<'a>, PerPart<Option<Field<'a>>>)>,
    limit: usize,
    start: Option<Vec<u8>>,
    /// A max-heap, so the entry that sorts last is evicted first.
    heap: BinaryHeap<Entry>,
    /// The total size of the keys in the heap.
    key_bytes: usize,
    has_read_documents: bool,
    /// The lowest score that can still enter the heap. Only raised when sorting by descending
    /// score.
    pub score_min: f32,
}

/// Reads one sort field in one part.
struct SortReader<'a> {
    field: &'a SortField,
    columns: Vec<(Kind, Column<'a>)>,
    texts: Option<Column<'a>>,
    /// A value that was too late in the order by itself. Kept for a first field with one column.
    rejected: Option<Vec<u8>>,
}

impl SortReader<'_> {
    /// Saves encoding the sort keys of most matches.
    #[inline]
    fn is_ruled_out(&mut self, found: &Match, order: &Order) -> bool {
        let Some(rejected) = &self.rejected else {
            return false;
        };
        let earlier = if self.field.descends == order.is_reversed {
            Ordering::Less
        } else {
            Ordering::Greater
        };
        extreme(self.field, &mut self.columns[0].1, found)
            .is_some_and(|it| compare(it, rejected) != earlier)
    }
}

/// An array sorts by its least element in ascending order, and by its greatest in descending order.
#[inline]
fn extreme<'c>(field: &SortField, column: &'c mut Column<'_>, found: &Match) -> Option<&'c [u8]> {
    let mut values = column.values_of(found.number);
    if field.descends {
        values.next_back()
    } else {
        values.next()
    }
}

impl<'a> Ranking<'a> {
    pub fn new(
        corpus: Corpus<'a>,
        order: &'a Order,
        limit: usize,
        after: Option<&Position>,
    ) -> Result<Ranking<'a>> {
        let fields = (order.fields.iter().enumerate()).map(|(at, field)| {
            Ok((
                sort_columns(&corpus, field)?,
                only_as_text(&corpus, order, at),
            ))
        });
        let mut start = order.start.clone();
        (start.iter_mut()).for_each(|start| invert_if(order.is_reversed, start));
        Ok(Ranking {
            corpus,
            order,
            fields: fields.collect::<Result<_>>()?,
            limit,
            start: after.map(|it| it.0.clone()).or(start),
            heap: BinaryHeap::new(),
            key_bytes: 0,
            has_read_documents: false,
            score_min: 0.0,
        })
    }

    pub fn add(&mut self, part: usize, matches: &[Match]) -> Result<()> {
        if self.limit == 0 || matches.is_empty() {
            return Ok(());
        }
        self.raise_score_min(matches);
        let (mut readers, mut keys) =
            (self.readers(part), self.corpus.parts[part].segment().keys());
        let (mut key, is_by_score) = (
            Vec::new(),
            self.order.leads_with_best_score() && readers.len() == 1,
        );
        self.corpus.poll(4 * matches.len())?;
        // The rows before this one lose a tie with the last entry, as long as that stays the last.
        let mut losers_end = 0;
        for found in matches {
            if found.score < self.score_min || readers[0].is_ruled_out(found, self.order) {
                continue;
            }
            // With a constant score, nearly every match ends here.
            if let Some(last) = self.last()
                && is_by_score
                && last.score_bits == found.score.to_bits()
            {
                if found.number >= losers_end {
                    losers_end = keys.skip_above(found.number, &last.document_key);
                }
                if found.number < losers_end || *key_of(&mut keys, found) >= *last.document_key {
                    continue;
                }
            }
            key.clear();
            self.push_sort_values(&mut readers, &mut keys, found, &mut key)?;
            self.corpus.poll(8 + key.len())?;
            // Most matches are rejected on their sort values alone, without reading their key.
            let precedes = |start: &Vec<u8>| key < *start && !start.starts_with(&key);
            if self.has_room_for(&key) && !self.start.as_ref().is_some_and(precedes) {
                self.offer(&mut key, key_of(&mut keys, found), part, found);
                losers_end = 0;
            }
            if self.has_read_documents && self.key_bytes > READ_KEYS_BYTES_MAX {
                return Err(invalid(format!(
                    "the sort keys exceed {READ_KEYS_BYTES_MAX} bytes; add or lower a $limit, or \
                     map the sorted strings as \"token\""
                )));
            }
        }
        Ok(())
    }

    /// The hits in order, and the place of the last.
    pub fn finish(self, with_tokens: bool) -> (Vec<Hit>, Option<Position>) {
        let last = self.heap.peek().map(|it| Position(it.key.clone()));
        let mut entries = self.heap.into_vec();
        entries.sort_unstable();
        let hit = |mut entry: Entry| {
            invert_if(self.order.is_reversed, &mut entry.key);
            Hit {
                key: entry.document_key,
                part: entry.part,
                number: entry.number,
                score: f32::from_bits(entry.score_bits),
                sequence_token: with_tokens.then(|| self.order.token(&entry.key)),
                score_details: None,
            }
        };
        (entries.into_iter().map(hit).collect(), last)
    }

    /// Saves reading the keys of matches that later ones in the same list would evict.
    fn raise_score_min(&mut self, matches: &[Match]) {
        if self.start.is_some()
            || !self.order.leads_with_best_score()
            || matches.len() * 4 < self.limit
        {
            return;
        }
        let better = matches.iter().filter(|it| it.score > self.score_min);
        let mut scores = Vec::from_iter(better.map(|it| it.score.to_bits()));
        scores.extend(self.heap.iter().map(|it| it.score_bits));
        if let Some(worse) = scores.len().checked_sub(self.limit) {
            self.score_min = f32::from_bits(*scores.select_nth_unstable(worse).1);
        }
    }

    fn readers(&self, part: usize) -> Vec<SortReader<'a>> {
        let column = |fields: &PerPart<Option<Field<'a>>>| Some((*fields.get(part)?)?.column());
        let fields = self.order.fields.iter().zip(&self.fields);
        let readers = fields.map(|(field, (columns, texts))| SortReader {
            field,
            columns: Vec::from_iter(columns.iter().filter_map(|it| Some((it.0, column(&it.1)?)))),
            texts: column(texts),
            rejected: None,
        });
        readers.collect()
    }

    /// Ends early if the values so far leave the match no room.
    fn push_sort_values(
        &mut self,
        readers: &mut [SortReader<'_>],
        keys: &mut Column<'_>,
        found: &Match,
        key: &mut Vec<u8>,
    ) -> Result<()> {
        for SortReader {
            field,
            columns,
            texts,
            rejected,
        } in readers
        {
            let mut string = None;
            if texts.as_mut().and_then(|it| it.next_row(found.number)) == Some(found.number) {
                self.has_read_documents = true;
                let document = (self.corpus.source.document)(key_of(keys, found))
                    .ok_or_else(|| invalid("a matching document cannot be read"))?;
                self.corpus.poll(document.as_bytes().len())?;
                string = extreme_string(&self.corpus, field, &document);
            }
            let start = key.len();
            push_sort_value(field, columns, *found, string.as_deref(), key);
            invert_if(field.descends != self.order.is_reversed, &mut key[start..]);
            if !self.has_room_for(key) {
                if let (0, None, [(_, only)]) = (start, texts, &mut columns[..])
                    && let Some(value) = extreme(field, only, found)
                {
                    *rejected = Some(value.to_vec());
                }
                break;
            }
        }
        Ok(())
    }

    /// The entry that a new one would evict.
    fn last(&self) -> Option<&Entry> {
        self.heap.peek().filter(|_| self.heap.len() == self.limit)
    }

    fn has_room_for(&self, key: &[u8]) -> bool {
        self.last().is_none_or(|last| *key < *last.key)
    }

    fn offer(&mut self, key: &mut Vec<u8>, document_key: &[u8], part: usize, found: &Match) {
        let values_end = key.len();
        push_terminated(document_key, key);
        invert_if(self.order.is_reversed, &mut key[values_end..]);
        if !self.has_room_for(key) || self.start.as_ref().is_some_and(|start| *key <= *start) {
            return;
        }
        if self.heap.len() == self.limit {
            self.key_bytes -= self.heap.pop().map_or(0, |last| last.key.len());
        }
        self.key_bytes += key.len();
        self.heap.push(Entry {
            key: key.clone(),
            document_key: document_key.into(),
            part,
            number: found.number,
            score_bits: found.score.to_bits(),
        });
        if let Some(last) = self.last().filter(|_| self.order.leads_with_best_score()) {
            self.score_min = self.score_min.max(f32::from_bits(last.score_bits));
        }
    }
}

#[inline]
fn key_of<'k>(keys: &'k mut Column<'_>, found: &Match) -> &'k [u8] {
    keys.values_of(found.number).next().unwrap_or_default()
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
        .map(|it| (it.kind, corpus.fields(&it.field_name(path))));
    Ok(columns
        .filter(|(_, columns)| columns.iter().any(Option::is_some))
        .collect())
}

/// The text field of a sort field whose strings are indexed only as text, as with a dynamic mapping;
/// otherwise empty. No column has these strings, so they are read from the documents.
fn only_as_text<'a>(
    corpus: &Corpus<'a>,
    order: &Order,
    position: usize,
) -> PerPart<Option<Field<'a>>> {
    let field = &order.fields[position];
    let name = field.path.as_deref().filter(|path| {
        // The document's key, which breaks ties, is an ascending `_id`.
        let is_tie_breaker =
            *path == "_id" && !field.descends && position + 1 == order.fields.len();
        let mut types = corpus.definition.value_types(path);
        !is_tie_breaker && !types.any(|it| it.kind == Kind::Token && !it.is_facet_only)
    });
    name.map_or_else(Vec::new, |path| {
        corpus.fields(&Kind::Text.field_name(path, ""))
    })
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

/// Appends a match's value for one sort field to `key`. `string` is a value that no column has.
fn push_sort_value(
    field: &SortField,
    columns: &mut [(Kind, Column<'_>)],
    found: Match,
    string: Option<&[u8]>,
    key: &mut Vec<u8>,
) {
    if field.path.is_none() {
        // The bits of floats that are not negative sort like their values.
        key.extend(found.score.to_bits().to_be_bytes());
    } else {
        let missing = if field.missing_is_highest { u8::MAX } else { 0 };
        let extremes = columns.iter_mut().filter_map(|(kind, column)| {
            let value = extreme(field, column, &found)?;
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
