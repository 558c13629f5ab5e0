//! `$sort`: sorts in memory, and spills if there is spill space. If a limit follows, only the top
//! rows are kept.

use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;

use crate::aggregation::stage::{Sink, Stage, blocking};
use crate::context::{Context, DocumentStream};
use crate::resources::QueryResources;
use crate::sort::SortSpec;
use crate::spill::DocumentSorter;

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(fields) = argument else {
        return Err(DocumentError::location(
            15973,
            "the $sort key specification must be an object",
        ));
    };
    let sort = SortSpec::parse_in(fields, context)?.with_collation(context.collation());
    if sort.natural().is_some() {
        return Err(DocumentError::location(
            16410,
            "FieldPath field names may not start with '$'. Consider using $getField or $setField.",
        ));
    }
    if sort.is_empty() {
        return Err(DocumentError::location(
            15976,
            "$sort stage must have at least one sort key",
        ));
    }
    Ok(Stage::Sort(sort.with_whole_id()))
}

pub(super) fn run(
    sort: SortSpec,
    limit: Option<usize>,
    resources: QueryResources,
    input: DocumentStream,
) -> DocumentStream {
    blocking(input, move |input| {
        let mut sorter = DocumentSorter::new(limit, &resources);
        let mut key = Vec::new();
        for document in input {
            let document = document?;
            if sort.is_surely_after(&document, sorter.cutoff()) {
                continue;
            }
            key.clear();
            sort.encode_key(&document, &mut key)?;
            sorter.push_with(&key, || document)?;
        }
        sorter.finish()
    })
}

/// The sort as a sink for pushed input.
pub(crate) fn sink(
    sort: SortSpec,
    limit: Option<usize>,
    resources: &QueryResources,
) -> Box<dyn Sink> {
    sink_by(move |document| sort.key(document), limit, resources)
}

/// A sink that keeps the first `limit` documents in the order of `key`.
pub(super) fn sink_by(
    key: impl Fn(&RawDocument) -> Result<Vec<u8>, DocumentError> + 'static,
    limit: Option<usize>,
    resources: &QueryResources,
) -> Box<dyn Sink> {
    let sorter = DocumentSorter::new(limit, resources);
    Box::new(SortSink { key, sorter })
}

struct SortSink<Key> {
    key: Key,
    sorter: DocumentSorter,
}

impl<Key: Fn(&RawDocument) -> Result<Vec<u8>, DocumentError>> Sink for SortSink<Key> {
    fn push(&mut self, document: &RawDocument) -> Result<(), DocumentError> {
        self.sorter
            .push_with(&(self.key)(document)?, || document.to_owned())
    }

    fn finish(self: Box<Self>) -> Result<DocumentStream, DocumentError> {
        self.sorter.finish()
    }
}
