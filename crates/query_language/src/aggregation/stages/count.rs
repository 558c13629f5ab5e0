//! `$count`: returns one document with the number of input documents, or nothing for empty input.

use std::collections::BTreeSet;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::raw::DocumentWriter;

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::borrowed::{BorrowedDocuments, Lent};
use crate::aggregation::needs::Needs;
use crate::aggregation::stage::{CountShape, RunStage, Sink, Stage, blocking};
use crate::context::{Context, DocumentStream};

#[derive(Debug)]
struct Count {
    field: String,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::String(field) = argument else {
        return Err(DocumentError::location(
            40156,
            "the count field must be a non-empty string",
        ));
    };
    let refused = |code, message: &str| Err(DocumentError::location(code, message));
    if field.is_empty() {
        return refused(40157, "the count field must be a non-empty string");
    }
    if field.starts_with('$') {
        return refused(40158, "the count field cannot be a $-prefixed path");
    }
    if field.contains('\0') {
        return refused(40159, "the count field cannot contain a null byte");
    }
    if field.contains('.') {
        return refused(40160, "the count field cannot contain '.'");
    }
    if field == "_id" && context.is_strict() {
        return refused(15948, "a group's _id may only be specified once");
    }
    Ok(Stage::Other(Box::new(Count {
        field: field.to_owned(),
    })))
}

impl RunStage for Count {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        self.run_borrowed(input.into())
    }

    fn run_borrowed(&self, input: BorrowedDocuments) -> DocumentStream {
        let field = self.field.clone();
        blocking(input, move |mut input| {
            let mut counter = Box::new(Counter { field, count: 0 });
            while let Some(lent) = input.lend_any() {
                counter.count += match lent? {
                    Lent::Document(_) => 1,
                    Lent::Batch(batch) => batch.rows as u64,
                };
            }
            counter.finish()
        })
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        Some(BatchStage::Consume(Vec::new()))
    }

    fn needs(&self, _: Needs) -> Needs {
        Some(BTreeSet::new())
    }

    fn sink(&self) -> Option<Box<dyn Sink>> {
        let field = self.field.clone();
        Some(Box::new(Counter { field, count: 0 }))
    }

    fn count_shape(&self) -> Option<CountShape> {
        Some(CountShape {
            id: None,
            field: self.field.clone(),
        })
    }
}

struct Counter {
    field: String,
    count: u64,
}

impl Sink for Counter {
    fn push(&mut self, _: &RawDocument) -> Result<(), DocumentError> {
        self.count += 1;
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<DocumentStream, DocumentError> {
        let row = (self.count > 0).then(|| Ok(counted(&self.field, self.count)));
        Ok(Box::new(row.into_iter()))
    }
}

fn counted(field: &str, count: u64) -> RawDocumentBuf {
    let mut out = DocumentWriter::with_capacity(32);
    let value = match i32::try_from(count) {
        Ok(count) => RawBsonRef::Int32(count),
        Err(_) => RawBsonRef::Int64(i64::try_from(count).unwrap_or(i64::MAX)),
    };
    out.append(field, value);
    out.finish()
}
