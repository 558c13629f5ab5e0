//! The rows of one part that a query considers. Functions return `None` once `stop` returns true.

use std::ops::{Bound, Range};

use fixedbitset::FixedBitSet;
use search_segments::{Column, Part, Segment, ValueRange};

use super::filter_column;
use crate::BoundQuery;
use crate::definition::Level;
use crate::filter::{Condition, Filter};
use crate::query::Scores;

const BLOCKS_PER_POLL: usize = 16;

pub struct Rows<'a> {
    pub part: &'a Part,
    query: &'a BoundQuery,
    /// The rows that pass the filters, including removed ones and those of the other level.
    matching: FixedBitSet,
}

/// A document, with the combined value of those of its rows that match.
#[derive(Clone, Copy)]
pub struct Valued {
    pub first_row: u32,
    pub document: u32,
    pub value: f32,
}

impl<'a> Rows<'a> {
    pub fn select(
        query: &'a BoundQuery,
        part: &'a Part,
        stop: &dyn Fn() -> bool,
    ) -> Option<Rows<'a>> {
        let segment = part.segment();
        let select = |filter: &Filter| {
            filter.select(segment.rows(), stop, &|field, condition, rows| {
                mark(segment, field, condition, rows, stop)
            })
        };
        let mut matching = select(&query.document_filter)?;
        if query.field().path.level == Level::Child {
            let documents = std::mem::replace(&mut matching, select(&query.child_filter)?);
            if !query.document_filter.is_everything() {
                let mut first_child = 0;
                each_row(segment.keys(), stop, |document| {
                    if !documents.contains(document) {
                        matching.remove_range(first_child..document);
                    }
                    first_child = document + 1;
                })?;
            }
        }
        Some(Rows {
            part,
            query,
            matching,
        })
    }

    /// Visits in order the live documents that have matching rows among `rows` of `column`, until
    /// `visit` returns `None`. The values of a document's rows are combined as its scores are.
    pub fn each_document(
        &self,
        column: &mut Column<'_>,
        rows: Range<u32>,
        stop: &dyn Fn() -> bool,
        mut value_of: impl FnMut(&[u8]) -> f32,
        mut visit: impl FnMut(Valued) -> Option<()>,
    ) -> Option<()> {
        if self.query.field().path.level == Level::Document {
            return self.each_value(column, rows, stop, |row, bytes| {
                visit(Valued {
                    first_row: row,
                    document: row,
                    value: value_of(bytes),
                })
            });
        }
        let (mut keys, mut current) = (self.part.segment().keys(), None);
        let mut finish = |document: Option<(u32, u32, Scores)>| {
            let Some((first_row, document, scores)) = document else {
                return Some(());
            };
            let value = scores
                .combined(self.query.score_mode)
                .expect("it has a row");
            visit(Valued {
                first_row,
                document,
                value,
            })
        };
        self.each_value(column, rows, stop, |row, bytes| {
            if current.is_none_or(|(_, document, _)| document < row) {
                finish(current)?;
                current = keys.next_row(row).map(|it| (row, it, Scores::default()));
            }
            if let Some((_, _, scores)) = &mut current {
                scores.add(value_of(bytes));
            }
            Some(())
        })?;
        finish(current)
    }

    /// Reads only the blocks that follow a matching row.
    fn each_value(
        &self,
        column: &mut Column<'_>,
        mut rows: Range<u32>,
        stop: &dyn Fn() -> bool,
        mut visit: impl FnMut(u32, &[u8]) -> Option<()>,
    ) -> Option<()> {
        let is_allowed =
            |row: &u32| self.matching.contains(*row as usize) && !self.part.is_removed(*row);
        let mut blocks = 0;
        while let Some(first) = rows.find(is_allowed)
            && let Some(block) = column.block_from(first)
        {
            blocks += 1;
            if blocks % BLOCKS_PER_POLL == 0 && stop() {
                return None;
            }
            for row in (first.max(block.number(0))..block.end().min(rows.end)).filter(is_allowed) {
                if let Some(bytes) = block.row_of(row).and_then(|it| block.values(it).next()) {
                    visit(row, bytes)?;
                }
            }
            rows.start = rows.start.max(block.end());
        }
        Some(())
    }
}

/// Adds the rows whose filter field satisfies `condition` to `rows`.
fn mark(
    segment: &Segment,
    field: usize,
    condition: &Condition,
    rows: &mut FixedBitSet,
    stop: &dyn Fn() -> bool,
) -> Option<()> {
    let Some(mut column) = segment.field(&filter_column(field)).map(|it| it.column()) else {
        return Some(());
    };
    let ranges = match condition {
        Condition::Exists => return each_row(column, stop, |row| rows.insert(row)),
        Condition::In(keys) => keys.iter().cloned().map(ValueRange::only).collect(),
        Condition::Range((start, end)) => vec![ValueRange {
            start: match start {
                Bound::Included(key) => key.clone(),
                Bound::Excluded(key) => ValueRange::after(key),
                Bound::Unbounded => Vec::new(),
            },
            end: match end {
                Bound::Included(key) => Some(ValueRange::after(key)),
                Bound::Excluded(key) => Some(key.clone()),
                Bound::Unbounded => None,
            },
        }],
    };
    let poll = |_| if stop() { Err(()) } else { Ok(()) };
    let visit = |row| rows.insert(row as usize);
    column.select(0..segment.rows(), &ranges, poll, visit).ok()
}

fn each_row(
    mut column: Column<'_>,
    stop: &dyn Fn() -> bool,
    mut visit: impl FnMut(usize),
) -> Option<()> {
    let mut start = 0;
    while let Some(end) = column.block_from(start).map(|block| block.end()) {
        if stop() {
            return None;
        }
        column.each_row(start..end, |row, _, _| visit(row as usize));
        start = end;
    }
    Some(())
}
