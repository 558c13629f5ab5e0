//! The rows of a batch while stages run on it.
//!
//! Stages never move values. Each vector belongs to a *level*: the documents, the members of an
//! unwound array, or the rows for which a field was computed. The frame maps each current row to
//! its row in every level, and `$match` and `$unwind` change only those maps.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::raw;

use super::builder::Builder;
use super::distinct::Distinct;
use super::kernels;
use super::vector::{Declined, Vector};
use crate::interruption;

/// A loop over a vector handles this many rows in one [`interruption`] step.
const ROWS_PER_STEP: usize = 16;

/// Where a stage finds the values at a path.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    Missing,
    Column {
        column: usize,
        level: usize,
    },
    /// The fields `below` inside the values of a computed field.
    Computed {
        number: usize,
        below: Vec<String>,
    },
}

/// The source of each dotted path that a stage reads.
pub(crate) type Bindings = BTreeMap<String, Source>;

/// Some of a frame's current rows, ascending.
#[derive(Clone, Copy)]
pub(crate) enum Rows<'r> {
    All(usize),
    Listed(&'r [u32]),
}

impl Rows<'_> {
    pub fn len(self) -> usize {
        match self {
            Rows::All(count) => count,
            Rows::Listed(rows) => rows.len(),
        }
    }

    /// Calls `work` with the rows at `positions` of these.
    pub fn within<T>(self, positions: &[u32], work: impl FnOnce(Rows<'_>) -> T) -> T {
        match self {
            _ if positions.len() == self.len() => work(self),
            Rows::All(_) => work(Rows::Listed(positions)),
            Rows::Listed(rows) => work(Rows::Listed(&pick(rows, positions))),
        }
    }

    /// A disjunction if `deciding` is true, and otherwise a conjunction. Each of `terms` is tested
    /// only on the rows that are still undecided.
    pub fn short_circuit<T>(
        self,
        terms: &[T],
        deciding: bool,
        test: impl Fn(&T, Rows<'_>) -> Result<Vec<bool>, Declined>,
    ) -> Result<Vec<bool>, Declined> {
        let mut open: Vec<u32> = (0..self.len() as u32).collect();
        for term in terms {
            if open.is_empty() {
                break;
            }
            let flags = self.within(&open, |rows| test(term, rows))?;
            let left = kernels::positions(&flags, !deciding);
            open = if open.len() == self.len() {
                left
            } else {
                pick(&open, &left)
            };
        }
        let mut flags = vec![deciding; self.len()];
        open.iter().for_each(|it| flags[*it as usize] = !deciding);
        Ok(flags)
    }
}

/// For each current row, its row in a level; `None` if they are the same.
type Map = Option<Vec<u32>>;

pub(crate) struct Frame<'c> {
    columns: &'c [Arc<Vector>],
    /// The documents, and then each unwound array.
    levels: Vec<Map>,
    computed: Vec<(Arc<Vector>, Map)>,
    rows: usize,
    held_bytes: Cell<usize>,
    bytes_max: usize,
    /// How many values were computed one at a time, rather than by a kernel.
    single_steps: Cell<usize>,
}

impl<'c> Frame<'c> {
    pub fn new(
        columns: &'c [Arc<Vector>],
        documents: usize,
        bytes_max: usize,
    ) -> Result<Frame<'c>, Declined> {
        if columns.iter().any(|it| matches!(**it, Vector::Irregular)) {
            return Err(Declined::Unsuitable);
        }
        let frame = Frame {
            columns,
            levels: vec![None],
            computed: Vec::new(),
            rows: documents,
            held_bytes: Cell::new(0),
            bytes_max,
            single_steps: Cell::new(0),
        };
        frame.hold(columns.iter().map(|it| it.bytes()).sum())?;
        Ok(frame)
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    pub fn single_steps(&self) -> usize {
        self.single_steps.get()
    }

    /// The document of each current row; `None` if each document is one row.
    pub fn into_documents(mut self) -> Option<Vec<u32>> {
        self.levels.swap_remove(0)
    }

    /// Adds a field that was computed for the current rows.
    pub fn add_computed(&mut self, vector: Arc<Vector>) {
        self.computed.push((vector, None));
    }

    /// Keeps only these rows.
    pub fn keep(&mut self, rows: &[u32]) -> Result<(), Declined> {
        if rows.len() == self.rows {
            return Ok(());
        }
        self.remap(rows)
    }

    /// Replaces each row by its members. `column` has the number of members for each row of `level`.
    pub fn unwind(&mut self, column: usize, level: usize) -> Result<(), Declined> {
        let Vector::Int32(counts) = &*self.columns[column] else {
            return Err(Declined::Unsuitable);
        };
        let mut starts = Vec::with_capacity(counts.len() + 1);
        starts.push(0);
        for count in counts {
            starts.push(starts[starts.len() - 1] + count.cast_unsigned());
        }
        let map = self.levels[level].as_deref();
        let members = |row: usize| {
            let at = map.map_or(row, |it| it[row] as usize);
            starts[at]..starts[at + 1]
        };
        let total: usize = (0..self.rows).map(|row| members(row).len()).sum();
        self.hold(4 * total)?;
        let parents = (0..self.rows).flat_map(|it| members(it).map(move |_| it as u32));
        let mut rows = Vec::with_capacity(total);
        parents.for_each(|it| rows.push(it));
        let map = map.map(|_| (0..self.rows).flat_map(members).collect());
        self.remap(&rows)?;
        self.levels.push(map);
        Ok(())
    }

    fn remap(&mut self, rows: &[u32]) -> Result<(), Declined> {
        let maps = self.levels.len() + self.computed.len();
        self.hold(4 * maps * rows.len())?;
        interruption::count(maps * rows.len() / ROWS_PER_STEP)?;
        let computed = self.computed.iter_mut().map(|(_, map)| map);
        for map in self.levels.iter_mut().chain(computed) {
            let freed = map.as_ref().map_or(0, |it| 4 * it.len());
            *map = Some(
                map.as_ref()
                    .map_or_else(|| rows.to_vec(), |it| pick(it, rows)),
            );
            *self.held_bytes.get_mut() -= freed;
        }
        self.rows = rows.len();
        Ok(())
    }

    /// The values of `source` in `rows`.
    pub fn read(&self, source: &Source, rows: Rows<'_>) -> Result<Arc<Vector>, Declined> {
        let (vector, map, below) = match source {
            Source::Missing => return Ok(Arc::new(Vector::Constant(None))),
            Source::Column { column, level } => {
                (&self.columns[*column], &self.levels[*level], &[][..])
            }
            Source::Computed { number, below } => {
                let (vector, map) = &self.computed[*number];
                (vector, map, &below[..])
            }
        };
        interruption::count(1 + rows.len() / ROWS_PER_STEP)?;
        let values = match (map, rows) {
            (None, Rows::All(_)) => Arc::clone(vector),
            (None, Rows::Listed(rows)) => vector.take(rows),
            (Some(map), Rows::All(_)) => vector.take(map),
            (Some(map), Rows::Listed(rows)) => vector.take(&pick(map, rows)),
        };
        if below.is_empty() {
            return Ok(values);
        }
        self.map_rows(&[&values], rows.len(), |row, out| {
            let mut value = values.get(row);
            for name in below {
                value = match value {
                    Some(RawBsonRef::Document(document)) => raw::field(document, name),
                    Some(RawBsonRef::Array(_)) => return Err(Declined::Unsuitable),
                    _ => None,
                };
            }
            out.push(value);
            Ok(())
        })
    }

    /// The vector of the values that `compute` pushes, one per row. Its result may depend only on
    /// that row of `inputs`, because it is not called for repetitions.
    pub fn map_rows(
        &self,
        inputs: &[&Vector],
        rows: usize,
        mut compute: impl FnMut(usize, &mut Builder) -> Result<(), Declined>,
    ) -> Result<Arc<Vector>, Declined> {
        let distinct = Distinct::of(inputs.iter().copied(), rows);
        let count = distinct.as_ref().map_or(rows, |it| it.firsts.len());
        self.single_steps.set(self.single_steps.get() + count);
        let vector = self.build(count, |step, out| {
            let row = distinct
                .as_ref()
                .map_or(step, |it| it.firsts[step] as usize);
            interruption::count_bytes(inputs.iter().map(|it| it.value_bytes(row)).sum())?;
            compute(row, out)
        })?;
        Ok(match distinct {
            Some(_) if count == 1 => Arc::new(Vector::Constant(vector.get(0).map(raw::owned))),
            Some(distinct) if count < rows => vector.take(&distinct.numbers),
            _ => vector,
        })
    }

    /// The vector of the values that `compute` pushes for each of `rows` rows.
    pub fn build(
        &self,
        rows: usize,
        mut compute: impl FnMut(usize, &mut Builder) -> Result<(), Declined>,
    ) -> Result<Arc<Vector>, Declined> {
        let mut out = Builder::new(rows);
        for row in 0..rows {
            compute(row, &mut out)?;
            self.check(out.variable_bytes())?;
        }
        match out.finish() {
            Vector::Irregular => Err(Declined::Unsuitable),
            vector => Ok(Arc::new(vector)),
        }
    }

    /// Runs `evaluate`, and then counts its result as held instead of its intermediate vectors.
    pub fn holding(
        &self,
        evaluate: impl FnOnce() -> Result<Arc<Vector>, Declined>,
    ) -> Result<Arc<Vector>, Declined> {
        let vector = self.releasing(evaluate)?;
        self.hold(vector.own_bytes())?;
        Ok(vector)
    }

    /// Runs `work`, which keeps none of the vectors that it evaluates.
    pub fn releasing<T>(&self, work: impl FnOnce() -> T) -> T {
        let before = self.held_bytes.get();
        let result = work();
        self.held_bytes.set(before);
        result
    }

    fn hold(&self, bytes: usize) -> Result<(), Declined> {
        self.check(bytes)?;
        self.held_bytes.set(self.held_bytes.get() + bytes);
        Ok(())
    }

    /// Fails unless there is room for `more_bytes`.
    pub fn check(&self, more_bytes: usize) -> Result<(), Declined> {
        if self.held_bytes.get() + more_bytes > self.bytes_max {
            return Err(Declined::TooLarge);
        }
        Ok(())
    }
}

/// A frame as one stage sees it.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub frame: &'a Frame<'a>,
    pub bindings: &'a Bindings,
}

impl Inputs<'_> {
    /// The values at a dotted path, which the stage must have declared.
    pub fn read(self, path: &str, rows: Rows<'_>) -> Result<Arc<Vector>, Declined> {
        self.frame.read(&self.bindings[path], rows)
    }
}

fn pick(values: &[u32], positions: &[u32]) -> Vec<u32> {
    positions.iter().map(|it| values[*it as usize]).collect()
}
