//! `$densify`: generates documents for the missing steps in a field's range. The input is sorted
//! first, on disk if it does not fit in memory.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::Arc;

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use bson::{DateTime, RawDocumentBuf};
use document::key_encoding::{self, Direction};
use document::number::Numeric;
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::value_order::ValueOrder;
use document::{DocumentError, display, order};

use super::options::Options;
use crate::aggregation::stage::{RunStage, Stage, blocking};
use crate::assignments::Assignments;
use crate::context::{Context, DocumentStream};
use crate::expression::{TimeUnit, Value, later_in_utc};
use crate::field_path::check_path;
use crate::resources::QueryResources;
use crate::spill::{DocumentSorter, KeyedDocument, KeyedStream};
use crate::wanted::{ReadPaths, Wanted};

/// The maximum number of documents that one stage generates.
const GENERATED_MAX: usize = 500_000;

#[derive(Debug)]
struct Densify {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    field: Path,
    partition_by: Vec<Path>,
    /// See [`Context::bound_current`]. As in MongoDB, all documents then form one partition, with
    /// the partition fields of this one. Their own still order them, unless the bounds are `full`.
    current: Option<RawDocumentBuf>,
    step: f64,
    /// The step in its original type, which determines the type of generated numbers.
    exact_step: RawBson,
    unit: Option<TimeUnit>,
    bounds: Bounds,
    /// Compares partition values.
    order: ValueOrder,
    resources: QueryResources,
}

#[derive(Debug)]
enum Bounds {
    Full,
    Partition,
    Between(RawBson, RawBson),
}

fn fail<T>(code: i32, message: impl Into<String>) -> Result<T, DocumentError> {
    Err(DocumentError::location(code, message))
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$densify", argument, 5_733_200)?;
    let Some(field) = options.text("field")? else {
        return fail(
            40414,
            "BSON field '$densify.field' is missing but a required field",
        );
    };
    check_path(field)?;
    let mut partition_by = Vec::new();
    for path in options.array("partitionByFields")?.unwrap_or_default() {
        let RawBsonRef::String(path) = path else {
            return fail(14, "$densify.partitionByFields must be an array of strings");
        };
        check_path(path)?;
        let is_below = |path: &str, other: &str| {
            let rest = path.strip_prefix(other);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        if is_below(path, field) {
            return fail(
                8_993_000,
                "BSON field '$densify.partitionByFields' contains the field that is being densified",
            );
        }
        if is_below(field, path) {
            return fail(
                9_554_500,
                "The field that is being densified contains the BSON field '$densify.partitionByFields'",
            );
        }
        partition_by.push(Path::parse(path));
    }
    let Some(range) = options.document("range")? else {
        return fail(
            40414,
            "BSON field '$densify.range' is missing but a required field",
        );
    };
    options.finish(40415)?;
    let mut range = Options::of("$densify.range", RawBsonRef::Document(range), 5_733_401)?;
    let step = range.require("step", 40414)?;
    let unit = range.text("unit")?.map(RawBsonRef::String);
    let unit = unit.map(TimeUnit::of).transpose()?;
    let bounds = range.require("bounds", 40414)?;
    range.finish(40415)?;
    let Some(step_number) = Numeric::of(step).map(Numeric::as_double) else {
        return fail(
            14,
            format!(
                "BSON field '$densify.range.step' is the wrong type '{}', expected types '[int, decimal, double, long]'",
                display::type_name(step.element_type())
            ),
        );
    };
    let Some(step_number) = Some(step_number).filter(|step| *step > 0.0) else {
        return fail(
            5_733_401,
            "The step parameter in a range statement must be a strictly positive numeric value",
        );
    };
    if unit.is_some() && Numeric::of(step).and_then(Numeric::as_whole).is_none() {
        return fail(
            6_586_400,
            "The step parameter in a range statement must be a whole number when densifying a date range",
        );
    }
    let bounds = parse_bounds(bounds, unit.is_some(), !partition_by.is_empty())?;
    Ok(Stage::Other(Box::new(Densify {
        inner: Arc::new(Inner {
            field: Path::parse(field),
            partition_by,
            current: context.bound_current(),
            step: step_number,
            exact_step: raw::owned(step),
            unit,
            bounds,
            order: context.value_order(),
            resources: context.resources().clone(),
        }),
    })))
}

fn parse_bounds(
    bounds: RawBsonRef<'_>,
    dates: bool,
    partitioned: bool,
) -> Result<Bounds, DocumentError> {
    match bounds {
        RawBsonRef::String("full") => Ok(Bounds::Full),
        RawBsonRef::String("partition") if partitioned => Ok(Bounds::Partition),
        RawBsonRef::String("partition") => fail(
            5_733_408,
            "one may not specify the bounds as 'partition' without specifying a non-empty array of partitionByFields. You \
             may have meant to specify 'full' bounds.",
        ),
        RawBsonRef::Array(array) => {
            let ends: Vec<RawBsonRef<'_>> = raw::members(array).collect();
            let [low, high] = ends[..] else {
                return fail(
                    5_733_403,
                    "a bounding array in a range statement must have exactly two elements",
                );
            };
            let is_number = |end: RawBsonRef<'_>| Numeric::of(end).is_some();
            let is_date = |end: RawBsonRef<'_>| matches!(end, RawBsonRef::DateTime(_));
            if is_number(low) && !is_number(high) {
                return fail(
                    5_733_406,
                    "a bounding array must contain either both dates or both numeric types",
                );
            }
            if is_number(low) && dates {
                return fail(5_733_409, "numeric bounds may not have unit parameter");
            }
            if !(is_number(low) || is_date(low) && is_date(high)) {
                return fail(
                    5_733_402,
                    "a bounding array must be an ascending array of either two dates or two numbers",
                );
            }
            if is_date(low) && !dates {
                return fail(5_733_410, "date bounds must have a unit parameter");
            }
            if order::compare(low, high).is_gt() {
                return fail(
                    5_733_402,
                    "the first element of the bounds must not be above the second",
                );
            }
            Ok(Bounds::Between(raw::owned(low), raw::owned(high)))
        }
        _ => fail(
            5_946_802,
            "Bounds string must either be 'full' or 'partition'",
        ),
    }
}

impl RunStage for Densify {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let inner = Arc::clone(&self.inner);
        blocking(input, move |input| DenseRows::new(inner, input))
    }

    fn wants(&self, mut later: Wanted) -> Wanted {
        for path in self.inner.partition_by.iter().chain([&self.inner.field]) {
            later.add_dotted(path.as_str());
        }
        later
    }

    fn holds_rows(&self) -> bool {
        true
    }
}

/// The sort key of documents without a value in the field; they sort first.
const WITHOUT_VALUE: u8 = 0;

/// A lazy iterator over the input documents and the generated ones.
struct DenseRows {
    inner: Arc<Inner>,
    /// The input, sorted by partition and then by the densified field.
    rows: Peekable<KeyedStream>,
    /// The minimum and maximum value over all partitions.
    ends: Option<(RawBson, RawBson)>,
    current: Option<Steps>,
    generated: usize,
    /// Whether no input document has a value in the densified field.
    is_empty: bool,
}

/// The state of stepping through one partition's range.
struct Steps {
    /// The sort key prefix of the partition.
    partition: Vec<u8>,
    id: Vec<Option<RawBson>>,
    /// The current step; `None` after an overflow.
    current: Option<RawBson>,
    /// The upper bound; `None` if the partition's last document determines it.
    high: Option<RawBson>,
    /// Whether an input document has the current step's value, so that none is generated for it.
    is_present: bool,
}

impl DenseRows {
    fn new(inner: Arc<Inner>, input: DocumentStream) -> Result<DenseRows, DocumentError> {
        let mut sorter = DocumentSorter::new(None, &inner.resources);
        let mut ends: Option<(RawBson, RawBson)> = None;
        let mut is_empty = true;
        for document in input {
            let document = document?;
            let Some(value) = inner.value(&document) else {
                sorter.push(vec![WITHOUT_VALUE], document)?;
                continue;
            };
            is_empty = false;
            inner.check_type(value)?;
            let mut key = match (&inner.current, &inner.bounds) {
                (Some(_), Bounds::Full) => Vec::new(),
                _ => inner.partition(&document),
            };
            key_encoding::encode(value, Direction::Ascending, &mut key);
            match &mut ends {
                None => ends = Some((raw::owned(value), raw::owned(value))),
                Some((low, high)) => {
                    if order::compare(value, low.as_raw_bson_ref()).is_lt() {
                        *low = raw::owned(value);
                    } else if order::compare(value, high.as_raw_bson_ref()).is_gt() {
                        *high = raw::owned(value);
                    }
                }
            }
            sorter.push(key, document)?;
        }
        Ok(DenseRows {
            rows: sorter.finish_keyed()?.peekable(),
            inner,
            ends,
            current: None,
            generated: 0,
            is_empty,
        })
    }

    fn next_row(&mut self) -> Result<Option<RawDocumentBuf>, DocumentError> {
        loop {
            if let Some(steps) = &mut self.current {
                match self.inner.step(steps, &mut self.rows)? {
                    Some(Row::There(document)) => return Ok(Some(document)),
                    Some(Row::Made(document)) => {
                        self.generated += 1;
                        check_generated(self.generated)?;
                        return Ok(Some(document));
                    }
                    None => self.current = None,
                }
            }
            let first = match self.rows.peek() {
                Some(Ok(first)) if first.key[..] != [WITHOUT_VALUE] => first,
                Some(_) => return Ok(self.rows.next().transpose()?.map(|row| row.document)),
                None if self.is_empty && self.inner.partition_by.is_empty() => {
                    // Explicit bounds are filled even if there is no input.
                    self.is_empty = false;
                    let Bounds::Between(low, high) = &self.inner.bounds else {
                        return Ok(None);
                    };
                    self.current = Some(Steps::new(Vec::new(), Vec::new(), low, Some(high)));
                    continue;
                }
                None => return Ok(None),
            };
            let (partition, id) = match &self.inner.current {
                Some(current) => (Vec::new(), self.inner.id(current)),
                None => (
                    self.inner.partition(&first.document),
                    self.inner.id(&first.document),
                ),
            };
            let value = self.inner.value(&first.document);
            let value = raw::owned(value.unwrap_or(RawBsonRef::Null));
            let (low, high) = match (&self.inner.bounds, &self.ends) {
                (Bounds::Between(low, high), _) => (low, Some(high)),
                (Bounds::Full, Some((low, high))) => (low, Some(high)),
                _ => (&value, None),
            };
            self.current = Some(Steps::new(partition, id, low, high));
        }
    }
}

impl Iterator for DenseRows {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

impl Steps {
    fn new(
        partition: Vec<u8>,
        id: Vec<Option<RawBson>>,
        low: &RawBson,
        high: Option<&RawBson>,
    ) -> Steps {
        Steps {
            partition,
            id,
            current: Some(low.clone()),
            high: high.cloned(),
            is_present: false,
        }
    }
}

/// An input document or a generated one.
enum Row {
    There(RawDocumentBuf),
    Made(RawDocumentBuf),
}

fn check_generated(generated: usize) -> Result<(), DocumentError> {
    if generated > GENERATED_MAX {
        return fail(
            5_897_900,
            format!(
                "Generated {generated} documents in $densify, which is over the limit of {GENERATED_MAX}"
            ),
        );
    }
    Ok(())
}

impl Inner {
    /// The value of the densified field; `None` if it is null or missing.
    fn value<'d>(&self, document: &'d RawDocument) -> Option<RawBsonRef<'d>> {
        let value = self.field.get(document)?;
        (!matches!(value, RawBsonRef::Null | RawBsonRef::Undefined)).then_some(value)
    }

    /// The values of the document's partition fields.
    fn id(&self, document: &RawDocument) -> Vec<Option<RawBson>> {
        let value = |path: &Path| path.get(document).map(raw::owned);
        self.partition_by.iter().map(value).collect()
    }

    /// The sort key prefix of the document's partition.
    fn partition(&self, document: &RawDocument) -> Vec<u8> {
        let mut key = Vec::new();
        for path in &self.partition_by {
            let value = path.get(document);
            self.order
                .encode(value.unwrap_or(RawBsonRef::Null), &mut key);
            // Null and missing are different partitions.
            key.push(u8::from(value.is_some()));
        }
        key
    }

    /// The next document of a partition: an input document, or one generated for a missing step
    /// between the bounds. An explicit upper bound is exclusive.
    fn step(
        &self,
        steps: &mut Steps,
        rows: &mut Peekable<KeyedStream>,
    ) -> Result<Option<Row>, DocumentError> {
        let is_exclusive = matches!(self.bounds, Bounds::Between(_, _));
        loop {
            let step = steps.current.clone().filter(|step| {
                let high = steps.high.as_ref();
                high.is_none_or(|high| match compare(step, high) {
                    Ordering::Less => true,
                    Ordering::Equal => !is_exclusive,
                    Ordering::Greater => false,
                })
            });
            let is_reached = |row: &Result<KeyedDocument, DocumentError>| match (row, &step) {
                (Ok(row), _) if !row.key.starts_with(&steps.partition) => false,
                (Ok(row), Some(step)) => self
                    .value(&row.document)
                    .is_some_and(|value| order::compare(value, step.as_raw_bson_ref()).is_le()),
                // After the last step, all remaining documents pass through.
                _ => true,
            };
            if let Some(row) = rows.next_if(is_reached) {
                let document = row?.document;
                let value = self.value(&document);
                let is_step = |step: &RawBson| {
                    value.is_some_and(|value| order::compare(value, step.as_raw_bson_ref()).is_eq())
                };
                if step.as_ref().is_some_and(is_step) {
                    // The next steps take their numeric type from this document.
                    (steps.current, steps.is_present) = (value.map(raw::owned), true);
                }
                return Ok(Some(Row::There(document)));
            }
            let Some(step) = step else {
                return Ok(None);
            };
            let is_last = match rows.peek() {
                Some(Ok(row)) => !row.key.starts_with(&steps.partition),
                _ => true,
            };
            if steps.high.is_none() && is_last {
                return Ok(None);
            }
            steps.current = self.step_after(&step);
            if !std::mem::take(&mut steps.is_present) {
                return self.made(&steps.id, &step).map(Row::Made).map(Some);
            }
        }
    }

    fn check_type(&self, found: RawBsonRef<'_>) -> Result<(), DocumentError> {
        match (found, self.unit) {
            (RawBsonRef::DateTime(_), Some(_)) => Ok(()),
            (RawBsonRef::DateTime(_), None) => fail(
                6_053_600,
                "Encountered date densification value in collection when step does not have a date unit.",
            ),
            (_, Some(_)) if Numeric::of(found).is_some() => fail(
                6_053_601,
                "Encountered numeric densification value in collection when step has a date unit.",
            ),
            (_, None) if Numeric::of(found).is_some() => Ok(()),
            _ => fail(
                5_733_201,
                format!(
                    "Densify field type must be numeric or a date, found {}",
                    display::type_name(found.element_type())
                ),
            ),
        }
    }

    /// Adds the step to the previous value, as MongoDB does. Rounding errors therefore accumulate,
    /// and a day that was clamped to the end of a short month stays clamped in later months.
    fn step_after(&self, previous: &RawBson) -> Option<RawBson> {
        if let (RawBson::DateTime(start), Some(unit)) = (previous, self.unit) {
            let millis = later_in_utc(start.timestamp_millis(), unit, self.step as i64)?;
            return Some(RawBson::DateTime(DateTime::from_millis(millis)));
        }
        let previous = Numeric::of(previous.as_raw_bson_ref())?;
        let step = Numeric::of(self.exact_step.as_raw_bson_ref())?;
        Some(previous.add(step).ok()?.into())
    }

    /// Generates a document with the partition's fields and with `step` in the densified field.
    fn made(
        &self,
        id: &[Option<RawBson>],
        step: &RawBson,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let mut assignments: Assignments<&RawBson> = Assignments::new();
        for (path, part) in self.partition_by.iter().zip(id) {
            if let Some(part) = part {
                assignments.insert(path.as_str(), part)?;
            }
        }
        assignments.insert(self.field.as_str(), step)?;
        let mut out = DocumentWriter::with_capacity(64);
        let empty = RawDocumentBuf::new();
        let mut value = |part: &&RawBson| Ok(Some(Value::Owned((*part).clone())));
        assignments.write(&empty, &mut value, &mut out)?;
        Ok(out.finish())
    }
}

fn compare(left: &RawBson, right: &RawBson) -> Ordering {
    order::compare(left.as_raw_bson_ref(), right.as_raw_bson_ref())
}
