//! Searches segments: scans the sketches, and scores the vectors whose bound reaches the best scores
//! so far. Data that sketches cannot separate therefore costs time rather than recall.
//!
//! Besides its result, a search takes a bit for each row and a buffer of fixed size.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use search_segments::{Column, Part};
use vector_index::SketchQuery;

use super::rows::{Rows, Valued};
use super::{decode, sketch_column, vector_column};
use crate::BoundQuery;
use crate::query::Method;

/// The number of documents that wait to be scored. The more there are, the better are the first.
const PENDING_MAX: usize = 1 << 14;

/// The position of a part, and a document in it.
type Place = (usize, u32);

impl BoundQuery {
    /// Like [`BoundQuery::candidates_until`], for segments that were built with
    /// [`Definition::add_fields`](crate::Definition::add_fields). Returns positions in `parts` and
    /// document numbers, in ascending order. An approximate search needs no margin, and returns more
    /// than `limit` only for ties.
    ///
    /// The caller must check the segments for faults afterwards.
    pub fn candidates_in(&self, parts: &[Part], stop: &dyn Fn() -> bool) -> Vec<(usize, u32)> {
        let parts = parts.iter().map(|part| Rows::select(self, part, stop));
        let Some(parts) = parts.collect() else {
            return Vec::new();
        };
        let search = Search {
            query: self,
            parts,
            vectors: vector_column(self.field, &self.vector),
            stop,
        };
        let sketches = sketch_column(self.field, &self.vector);
        let found = match (
            self.method,
            SketchQuery::new(self.field().graph.similarity, &self.vector),
        ) {
            (Method::Exact, Some(_)) => search.list(&sketches),
            (Method::Exact, None) => search.list(&search.vectors),
            (Method::Approximate { candidates }, Some(bounds)) => {
                search.score_promising(&sketches, &bounds, candidates)
            }
            (Method::Approximate { .. }, None) => search.score_all(),
        };
        found.unwrap_or_default()
    }
}

/// Its methods return `None` once `stop` returns true.
struct Search<'a> {
    query: &'a BoundQuery,
    parts: Vec<Rows<'a>>,
    /// The name of the column of vectors.
    vectors: String,
    stop: &'a dyn Fn() -> bool,
}

/// The best `limit` documents so far, and a few that tie with the last of them.
struct Best {
    /// The worst is at the root. Scores are not negative, so they sort like their bits.
    heap: BinaryHeap<(Reverse<u32>, Place)>,
    ties: Vec<Place>,
    limit: usize,
    /// No document with a lower score can be a result.
    threshold: f32,
}

impl<'a> Search<'a> {
    fn list(&self, column: &str) -> Option<Vec<Place>> {
        let mut found = Vec::new();
        let visit = |part, it: Valued| {
            found.push((part, it.document));
            Some(())
        };
        self.scan(column, |_| 0.0, visit)?;
        Some(found)
    }

    fn score_all(&self) -> Option<Vec<Place>> {
        let mut best = Best::new(self.query.limit);
        self.scan(&self.vectors, self.scorer(), |part, scored| {
            best.offer(part, scored);
            Some(())
        })?;
        Some(best.into_places())
    }

    fn score_promising(
        &self,
        sketches: &str,
        bounds: &SketchQuery,
        candidates: usize,
    ) -> Option<Vec<Place>> {
        let (mut best, mut pending) = (Best::new(self.query.limit), Vec::new());
        // Bounds are not certain, so asking for more candidates scores more despite them.
        let mut forced = candidates / 2;
        let bound = |sketch: &[u8]| bounds.score_bound(sketch);
        self.scan(sketches, bound, |part, bounded| {
            if bounded.value >= best.threshold {
                pending.push((part, bounded));
                if pending.len() == PENDING_MAX {
                    self.score_pending(&mut pending, std::mem::take(&mut forced), &mut best)?;
                }
            }
            Some(())
        })?;
        self.score_pending(&mut pending, forced, &mut best)?;
        Some(best.into_places())
    }

    /// Empties `pending`, and scores at least the `forced` documents with the highest bounds.
    fn score_pending(
        &self,
        pending: &mut Vec<(usize, Valued)>,
        forced: usize,
        best: &mut Best,
    ) -> Option<()> {
        // The most promising documents raise the threshold, which rules out most of the others.
        // Both passes are in row order, so each reads a block only once.
        let promising = forced.max(3 * best.limit);
        let mut bounds: Vec<u32> = pending.iter().map(|it| it.1.value.to_bits()).collect();
        let cut = (bounds.len().checked_sub(promising))
            .map_or(0, |rank| *bounds.select_nth_unstable(rank).1);
        let mut score = self.scorer();
        for is_first in [true, false] {
            let mut open = None;
            for &(part, bounded) in pending.iter() {
                let is_needed = bounded.value >= best.threshold || (is_first && forced > 0);
                if !is_needed || is_first != (bounded.value.to_bits() >= cut) {
                    continue;
                }
                if (self.stop)() {
                    return None;
                }
                if open.as_ref().is_none_or(|(it, _)| *it != part) {
                    open = self.column(part, &self.vectors).map(|it| (part, it));
                }
                let Some((_, column)) = &mut open else {
                    continue;
                };
                let rows = bounded.first_row..bounded.document + 1;
                self.parts[part].each_document(column, rows, self.stop, &mut score, |scored| {
                    best.offer(part, scored);
                    Some(())
                })?;
            }
        }
        pending.clear();
        Some(())
    }

    fn scan(
        &self,
        column: &str,
        mut value_of: impl FnMut(&[u8]) -> f32,
        mut visit: impl FnMut(usize, Valued) -> Option<()>,
    ) -> Option<()> {
        for (part, rows) in self.parts.iter().enumerate() {
            if let Some(column) = &mut self.column(part, column) {
                let all = 0..rows.part.segment().rows();
                rows.each_document(column, all, self.stop, &mut value_of, |it| visit(part, it))?;
            }
        }
        Some(())
    }

    fn column(&self, part: usize, name: &str) -> Option<Column<'a>> {
        Some(self.parts[part].part.segment().field(name)?.column())
    }

    /// Computes the exact score of an encoded vector.
    fn scorer(&self) -> impl FnMut(&[u8]) -> f32 {
        let (query, mut vector) = (self.query, self.query.vector.clone());
        move |bytes| {
            decode(bytes, &mut vector);
            vector_index::score(query.field().graph.similarity, &query.vector, &vector)
        }
    }
}

impl Best {
    fn new(limit: usize) -> Best {
        Best {
            heap: BinaryHeap::new(),
            ties: Vec::new(),
            limit,
            threshold: 0.0,
        }
    }

    fn offer(&mut self, part: usize, scored: Valued) {
        if scored.value < self.threshold {
            return;
        }
        self.heap
            .push((Reverse(scored.value.to_bits()), (part, scored.document)));
        if self.heap.len() > self.limit
            && let Some((dropped, place)) = self.heap.pop()
            && let Some(&(worst, _)) = self.heap.peek()
        {
            self.threshold = f32::from_bits(worst.0);
            if dropped != worst {
                self.ties.clear();
            } else if self.limit + self.ties.len() < vector_index::rescored(self.limit) {
                self.ties.push(place);
            }
        }
    }

    fn into_places(self) -> Vec<Place> {
        let mut places = self.ties;
        places.extend(self.heap.into_iter().map(|(_, place)| place));
        places.sort_unstable();
        places
    }
}
