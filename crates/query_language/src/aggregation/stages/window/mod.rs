//! `$setWindowFields`: window functions over partitioned and sorted documents.
//!
//! The documents are sorted by partition and `sortBy`, then stream through the functions. Only the
//! documents that some window still covers are buffered. Both the sort and the buffer spill to
//! disk. The output is ordered by partition, then by `sortBy`.

mod accumulation;
mod arithmetic;
mod bounds;
mod covariance;
mod functions;
mod ordered;
mod parse;
mod partition;
mod scaler;
mod series;
mod sliding;

use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::DocumentWriter;
use document::value_order::ValueOrder;

use crate::aggregation::accumulated_field::check_memory;
use crate::aggregation::consumer::Consumer;
use crate::aggregation::needs::add_sorted;
use crate::aggregation::preselection::Preselection;
use crate::aggregation::stage::{RunStage, Stage, blocking};
use crate::assignments::Assignments;
use crate::context::DocumentStream;
use crate::expression::{Expression, Value};
use crate::resources::QueryResources;
use crate::sort::SortSpec;
use crate::spill::{DocumentSorter, KeyedDocument, KeyedStream};
use crate::wanted::Wanted;
use functions::{Column, Function};
pub(super) use parse::parse;
use partition::Partition;

#[derive(Debug, Clone)]
struct SetWindowFields {
    inner: Arc<Inner>,
    /// Whether the planner provides the sort order, so that the stage need not sort.
    is_input_sorted: bool,
    preselection: Option<Preselection>,
}

#[derive(Debug)]
struct Inner {
    partition_by: Option<Expression>,
    /// Whether a change of `partition_by` begins a new partition, besides ordering the documents.
    is_partitioned: bool,
    /// See [`crate::Context::bound_current`]. The documents are still sorted by their own fields,
    /// but the functions read `sortBy` in this one.
    current: Option<RawDocumentBuf>,
    /// `sortBy` as the functions read it, for example to find ties.
    sort: Option<SortSpec>,
    /// `sortBy` as it orders each partition.
    input_order: Option<SortSpec>,
    /// The order by partition and `sortBy`, if it is a sort by fields.
    whole_order: Option<SortSpec>,
    /// Maps each output field to its index in `functions`.
    targets: Assignments<usize>,
    functions: Vec<Function>,
    /// Compares partition values.
    order: ValueOrder,
    resources: QueryResources,
}

impl RunStage for SetWindowFields {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (inner, is_sorted) = (Arc::clone(&self.inner), self.is_input_sorted);
        let preselection = self.preselection.clone();
        blocking(input, move |input| {
            let rows = inner.sorted(input, is_sorted)?;
            Ok(Rows {
                partition: Partition::first(
                    rows,
                    inner.is_partitioned,
                    inner.sort.as_ref(),
                    inner.current.clone(),
                    &inner.resources,
                ),
                index: 0,
                columns: Vec::new(),
                has_ended: false,
                preselection,
                inner,
            })
        })
    }

    fn wants(&self, mut later: Wanted) -> Wanted {
        let inner = &*self.inner;
        for (path, _) in inner.targets.leaves() {
            later.replace(path);
        }
        let is_known = inner.sort.iter().all(|it| add_sorted(it, &mut later))
            && inner.partition_by.iter().all(|it| it.add_needs(&mut later))
            && inner.functions.iter().all(|it| it.add_needs(&mut later));
        later.or_whole(is_known)
    }

    fn streams(&self) -> bool {
        self.is_input_sorted && !self.inner.functions.iter().any(Function::reads_to_end)
    }

    fn holds_rows(&self) -> bool {
        true
    }

    fn without_sort(&self, allows_partitions: bool) -> Option<(SortSpec, Box<dyn RunStage>)> {
        let sort = self.inner.whole_order.clone()?;
        let stage = Box::new(SetWindowFields {
            is_input_sorted: true,
            ..self.clone()
        });
        (allows_partitions || self.inner.partition_by.is_none()).then_some((sort, stage))
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Stage> {
        let Consumer::Filter(filter) = consumer else {
            return None;
        };
        Some(Stage::Other(Box::new(SetWindowFields {
            preselection: Some(Preselection::of(filter, &self.inner.targets)?),
            ..self.clone()
        })))
    }
}

/// The output, computed as it is pulled.
struct Rows {
    inner: Arc<Inner>,
    partition: Partition,
    /// The index of the next document in the partition.
    index: usize,
    /// The state of each function in the current partition.
    columns: Vec<Column>,
    has_ended: bool,
    preselection: Option<Preselection>,
}

impl Rows {
    fn next_row(&mut self) -> Result<Option<RawDocumentBuf>, DocumentError> {
        loop {
            if self.partition.has(self.index)? {
                if let Some(row) = self.compute_row()? {
                    return Ok(Some(row));
                }
            } else if self.partition.advance() {
                self.index = 0;
            } else {
                return Ok(None);
            }
        }
    }

    /// Moves the functions past the next document. `None` if the preselection rejects its row.
    fn compute_row(&mut self) -> Result<Option<RawDocumentBuf>, DocumentError> {
        let Inner {
            functions,
            sort,
            resources,
            ..
        } = &*self.inner;
        if self.index == 0 {
            let columns = functions.iter().map(Function::start);
            self.columns = columns.collect::<Result<_, _>>()?;
        }
        let index = self.index;
        self.index += 1;
        let mut values = Vec::with_capacity(functions.len());
        let (mut oldest, mut bytes) = (self.index, 0);
        let mut later_bytes: usize = self.columns.iter().map(Column::bytes).sum();
        for (function, column) in functions.iter().zip(&mut self.columns) {
            later_bytes -= column.bytes();
            self.partition.begin_function(bytes + later_bytes);
            values.push(function.value(column, index, &mut self.partition, sort.as_ref())?);
            oldest = oldest.min(function.oldest_needed(column, self.index));
            bytes += column.bytes();
            check_memory("$setWindowFields", bytes, resources.bytes_max())?;
            self.partition.charge_function(column.bytes())?;
        }
        let document = self.partition.document(index)?;
        let row = match &self.preselection {
            Some(it)
                if it.applies_to(document)
                    && it.rejects(&self.inner.output(&RawDocumentBuf::new(), &values)?) =>
            {
                None
            }
            _ => Some(self.inner.output(document, &values)?),
        };
        self.partition.release_before(oldest);
        Ok(row)
    }
}

impl Iterator for Rows {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let row = self.next_row().transpose();
        // Stop after an error, which can leave the functions at different documents.
        self.has_ended = !matches!(row, Some(Ok(_)));
        row
    }
}

impl Inner {
    fn sorted(
        self: &Arc<Self>,
        input: DocumentStream,
        is_sorted: bool,
    ) -> Result<KeyedStream, DocumentError> {
        if is_sorted || (self.partition_by.is_none() && self.sort.is_none()) {
            let inner = Arc::clone(self);
            return Ok(Box::new(input.map(move |document| {
                let document = document?;
                let key = inner.partition_key(&document)?;
                Ok(KeyedDocument { key, document })
            })));
        }
        let mut sorter = DocumentSorter::new(None, &self.resources);
        for document in input {
            let document = document?;
            let mut key = self.partition_key(&document)?;
            if let Some(sort) = &self.input_order {
                sort.encode_key(&document, &mut key)?;
            }
            sorter.push(key, document)?;
        }
        sorter.finish_keyed()
    }

    /// The start of the sort key; empty without `partitionBy`.
    fn partition_key(&self, document: &RawDocument) -> Result<Vec<u8>, DocumentError> {
        let mut key = Vec::new();
        if let Some(partition_by) = &self.partition_by {
            let value = partition_by.evaluate(document)?;
            let value = value.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
            if matches!(value, RawBsonRef::Array(_)) {
                return Err(DocumentError::type_mismatch(
                    "An expression used to partition cannot evaluate to value of type array",
                ));
            }
            self.order.encode(value, &mut key);
        }
        Ok(key)
    }

    /// A copy of `document` with each function's value in its output field.
    fn output(
        &self,
        document: &RawDocument,
        values: &[RawBson],
    ) -> Result<RawDocumentBuf, DocumentError> {
        let mut out = DocumentWriter::with_capacity(document.as_bytes().len() + 64);
        let mut value = |column: &usize| {
            let value: &RawBson = &values[*column];
            Ok(Some(Value::Borrowed(value.as_raw_bson_ref())))
        };
        self.targets.write(document, &mut value, &mut out)?;
        Ok(out.finish())
    }
}
