//! `$bucketAuto`: buckets with about the same number of documents; equal values share a bucket. The
//! documents are sorted first, on disk if they do not fit in memory.

use std::iter::Peekable;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::number::Numeric;
use document::raw::{self, DocumentWriter};
use document::value_order::ValueOrder;
use document::{DocumentError, ErrorKind};

use super::bucket;
use super::granularity::Granularity;
use super::options::Options;
use crate::accumulators::Accumulator;
use crate::aggregation::accumulated_field::AccumulatedField;
use crate::aggregation::stage::{RunStage, Stage, blocking};
use crate::context::{Context, DocumentStream};
use crate::expression::{Expression, Scope, Value};
use crate::resources::{MEMORY_BYTES_MAX, MemoryShare, QueryResources};
use crate::spill::{DocumentSorter, KeyedDocument, KeyedStream};
use crate::wanted::Wanted;

#[derive(Debug)]
struct BucketAuto {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    group_by: Expression,
    buckets: usize,
    fields: Vec<(String, AccumulatedField)>,
    /// The preferred number series that boundaries are rounded to.
    granularity: Option<Granularity>,
    order: ValueOrder,
    resources: QueryResources,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let mut options = Options::of("$bucketAuto", argument, 40240)?;
    let group_by = options.require("groupBy", 40246)?;
    bucket::check_expression("$bucketAuto", group_by)?;
    let Some(buckets) = options.count_or("buckets", [40241, 40243, 40242])? else {
        return Err(DocumentError::location(
            40246,
            "$bucketAuto requires 'groupBy' and 'buckets' to be specified.",
        ));
    };
    if buckets == 0 {
        return Err(DocumentError::location(
            40243,
            "The $bucketAuto 'buckets' field must be greater than 0, but found: 0.",
        ));
    }
    let output = options.document_or("output", 40244)?;
    let output = output.filter(|output| !output.is_empty());
    let granularity = options.take("granularity").map(Granularity::parse);
    let granularity = granularity.transpose()?;
    options.finish(40245)?;
    let mut specification = DocumentWriter::with_capacity(64);
    bucket::append_output(&mut specification, output);
    let scope = Scope::new(context);
    let specification = specification.finish();
    let fields = raw::elements(&specification).map(|field| {
        let accumulator = AccumulatedField::parse(field.name, field.value(), &scope)?;
        Ok((field.name.to_owned(), accumulator))
    });
    Ok(Stage::Other(Box::new(BucketAuto {
        inner: Arc::new(Inner {
            group_by: Expression::parse(group_by, context)?,
            buckets: usize::try_from(buckets).unwrap_or(usize::MAX),
            fields: fields.collect::<Result<_, DocumentError>>()?,
            granularity,
            order: context.value_order(),
            resources: context.resources().clone(),
        }),
    })))
}

impl RunStage for BucketAuto {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let inner = Arc::clone(&self.inner);
        blocking(input, move |input| Buckets::new(inner, input))
    }

    fn wants(&self, _: Wanted) -> Wanted {
        let mut fields = Wanted::shape();
        let mut accumulators = self.inner.fields.iter();
        let is_known = self.inner.group_by.add_needs(&mut fields)
            && accumulators.all(|(_, accumulator)| accumulator.add_needs(&mut fields));
        fields.or_whole(is_known)
    }

    fn holds_rows(&self) -> bool {
        true
    }
}

/// A lazy iterator over the buckets.
struct Buckets {
    inner: Arc<Inner>,
    /// The input, sorted by the `groupBy` value.
    rows: Peekable<KeyedStream>,
    /// The number of documents per bucket, not counting those that tie with its last value.
    size: usize,
    made: usize,
    /// The upper bound of the previous bucket.
    end: Option<RawBson>,
}

impl Buckets {
    fn new(inner: Arc<Inner>, input: DocumentStream) -> Result<Buckets, DocumentError> {
        let mut sorter = DocumentSorter::new(None, &inner.resources);
        let mut count = 0usize;
        for document in input {
            let document = document?;
            let value = inner.value(&document)?;
            if inner.granularity.is_some() {
                Granularity::check(value.as_raw_bson_ref())?;
            }
            sorter.push(inner.order.key(value.as_raw_bson_ref()), document)?;
            count += 1;
        }
        let size = (count as f64 / inner.buckets as f64).round().max(1.0);
        Ok(Buckets {
            rows: sorter.finish_keyed()?.peekable(),
            size: size as usize,
            made: 0,
            end: None,
            inner,
        })
    }

    fn bucket(&mut self, first: KeyedDocument) -> Result<RawDocumentBuf, DocumentError> {
        let inner = Arc::clone(&self.inner);
        self.made += 1;
        let is_last = self.made == inner.buckets;
        let mut accumulators = Vec::with_capacity(inner.fields.len());
        for (_, specification) in &inner.fields {
            accumulators.push(specification.start(RawBsonRef::Null)?);
        }
        let mut share = inner.resources.share();
        let least = inner.value(&first.document)?;
        let mut last = first;
        inner.feed(&last.document, &mut accumulators, &mut share)?;
        for taken in 1.. {
            let belongs = |next: &Result<KeyedDocument, DocumentError>| {
                is_last || taken < self.size || next.is_err()
            };
            match self.rows.next_if(belongs) {
                Some(next) => last = next?,
                None => break,
            }
            inner.feed(&last.document, &mut accumulators, &mut share)?;
        }
        let mut greatest = inner.value(&last.document)?;
        let rounded = inner.granularity.map(|granularity| {
            let end = granularity.above(greatest.as_raw_bson_ref());
            (inner.order.key(end.as_raw_bson_ref()), end)
        });
        // Also take ties, and values below the rounded upper bound.
        let belongs = |next: &Result<KeyedDocument, DocumentError>| match (next, &rounded) {
            (Ok(next), Some((end, _))) => next.key < *end,
            (Ok(next), None) => next.key == last.key,
            (Err(_), _) => true,
        };
        while let Some(next) = self.rows.next_if(belongs) {
            let document = next?.document;
            inner.feed(&document, &mut accumulators, &mut share)?;
            // Equal values can differ in type, and MongoDB reports the last of them.
            greatest = inner.value(&document)?;
        }
        let next = match self.rows.peek() {
            Some(Ok(next)) => Some(inner.value(&next.document)?),
            _ => None,
        };
        let (min, max) = match (inner.granularity, rounded) {
            (Some(granularity), Some((_, end))) => {
                let min = self.end.take();
                let min = min.unwrap_or_else(|| granularity.below(least.as_raw_bson_ref()));
                // The upper bound is exclusive, so it cannot be zero if the bucket holds zero.
                let max = match next {
                    Some(next) if is_zero(&end) => granularity.below(next.as_raw_bson_ref()),
                    _ => end,
                };
                self.end = Some(max.clone());
                (min, max)
            }
            // The upper bound is the next bucket's first value, or the last bucket's maximum.
            _ => (least, next.unwrap_or(greatest)),
        };
        let mut out = DocumentWriter::with_capacity(64);
        let id = out.begin_document("_id");
        out.append("min", min.as_raw_bson_ref());
        out.append("max", max.as_raw_bson_ref());
        out.end(id);
        for ((name, _), accumulator) in inner.fields.iter().zip(accumulators) {
            out.append(name, accumulator.finish().as_raw_bson_ref());
        }
        Ok(out.finish())
    }
}

fn is_zero(value: &RawBson) -> bool {
    Numeric::of(value.as_raw_bson_ref()).is_some_and(Numeric::is_zero)
}

impl Iterator for Buckets {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.rows.next()?;
        Some(first.and_then(|first| self.bucket(first)))
    }
}

impl Inner {
    fn value(&self, document: &RawDocument) -> Result<RawBson, DocumentError> {
        let value = self.group_by.evaluate(document)?;
        Ok(value.map_or(RawBson::Null, Value::into_owned))
    }

    fn feed(
        &self,
        document: &RawDocument,
        accumulators: &mut [Box<dyn Accumulator>],
        share: &mut MemoryShare,
    ) -> Result<(), DocumentError> {
        let mut bytes = 0;
        for ((_, specification), accumulator) in self.fields.iter().zip(accumulators) {
            specification.feed(document, accumulator.as_mut())?;
            bytes += accumulator.bytes();
        }
        if bytes > MEMORY_BYTES_MAX {
            return Err(DocumentError::new(
                ErrorKind::QueryExceededMemoryLimitNoDiskUseAllowed,
                format!("$bucketAuto: a single bucket exceeds {MEMORY_BYTES_MAX} bytes"),
            ));
        }
        share.require(bytes)
    }
}
