//! How stages describe themselves to the batch executor, and the form in which they receive its
//! results.

use std::sync::Arc;

use document::path::Path;

use crate::assignments::Assignments;
use crate::batch::Vector;
use crate::expression::Expression;
use crate::projection::Projection;

/// What a stage does, in the terms that the batch executor knows.
pub(super) enum BatchStage<'s> {
    /// Applies a projection, and then sets fields that are computed from the input.
    Reshape(Option<&'s Projection>, Option<&'s Assignments<Expression>>),
    ReplaceRoot(&'s Expression),
    Unwind {
        path: &'s Path,
        preserves_empty: bool,
    },
    /// A blocking stage that reads nothing but the values of these expressions.
    Consume(Vec<&'s Expression>),
}

/// The rows that a program has made of one batch.
#[derive(Debug)]
pub struct Output {
    /// The number of rows.
    pub rows: usize,
    /// The number of documents that passed the scan's filter.
    pub matched: usize,
    /// The number of rows after each stage that precedes the blocking stage.
    pub stage_rows: Vec<usize>,
    /// How many values were computed one at a time, rather than by a kernel.
    pub single_steps: usize,
    /// The part of those in the scan's filter.
    pub filter_steps: usize,
    /// The position in the batch of each row's document; `None` if each document is one row.
    pub(super) documents: Option<Vec<u32>>,
    /// The values of the expressions of [`BatchStage::Consume`], or of the fields of a sort.
    pub(super) values: Vec<Arc<Vector>>,
}

impl Output {
    /// The position in the batch of the document of `row`.
    pub fn document(&self, row: usize) -> usize {
        self.documents.as_ref().map_or(row, |it| it[row] as usize)
    }
}
