//! `$facet`: runs several pipelines on the same input, and returns one document with an array of
//! results for each. The input is read once and pushed through all pipelines. It is buffered only
//! for a stateful stage that has no sink of its own.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawArrayBuf, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::{nesting, placement};
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::pushed::PushedPipeline;
use crate::aggregation::stage::{RunStage, Stage, blocking, text_not_first};
use crate::context::{Context, DocumentStream};
use crate::field_path::check_name;
use crate::resources::{MEMORY_BYTES_MAX, MemoryShare, QueryResources};
use crate::wanted::Wanted;

#[derive(Debug)]
struct Facet {
    facets: Vec<(String, Pipeline)>,
    resources: QueryResources,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(specification) = argument else {
        return refused(argument);
    };
    if specification.is_empty() {
        return refused(argument);
    }
    let mut facets = Vec::new();
    for facet in raw::elements(specification) {
        check_name(facet.name)?;
        let RawBsonRef::Array(stages) = facet.value() else {
            return Err(DocumentError::location(
                40170,
                format!(
                    "arguments to $facet must be arrays, {} is type {}",
                    facet.name,
                    display::type_name(facet.kind())
                ),
            ));
        };
        for stage in raw::members(stages) {
            placement::check_in_facet(stage)?;
        }
        if let Some(source) = placement::ranked_source(stages) {
            return Err(placement::not_in_facet(source));
        }
        let pipeline = Pipeline::parse_facet(stages, context)?;
        if pipeline.begins_with_text() {
            return Err(text_not_first());
        }
        facets.push((facet.name.to_owned(), pipeline.optimized(Wanted::Whole)));
    }
    let resources = context.resources().clone();
    Ok(Stage::Other(Box::new(Facet { facets, resources })))
}

fn refused(argument: RawBsonRef<'_>) -> Result<Stage, DocumentError> {
    Err(DocumentError::location(
        40169,
        format!(
            "the $facet specification must be a non-empty object, but found: {}",
            display::value(argument)
        ),
    ))
}

impl RunStage for Facet {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let facets = self.facets.clone();
        let resources = self.resources.clone();
        blocking(input, move |input| {
            let row = collect(&facets, input, resources.share())?;
            Ok(Some(Ok(row)))
        })
    }

    fn wants(&self, _: Wanted) -> Wanted {
        let mut wanted = Wanted::shape();
        for (_, pipeline) in &self.facets {
            wanted.unite(pipeline.wants(Wanted::Whole));
        }
        wanted
    }
}

fn collect(
    facets: &[(String, Pipeline)],
    mut input: DocumentStream,
    share: MemoryShare,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut pipelines: Vec<_> = facets.iter().map(|it| it.1.pushed()).collect();
    let mut output = Output {
        arrays: vec![RawArrayBuf::new(); facets.len()],
        bytes: 0,
        share,
    };
    while !pipelines.iter().all(PushedPipeline::is_satisfied)
        && let Some(document) = input.next().transpose()?
    {
        for (facet, pipeline) in pipelines.iter_mut().enumerate() {
            pipeline.push(&document, &mut |row| output.append(facet, row))?;
        }
    }
    // Frees the memory of the earlier stages.
    drop(input);
    for (facet, pipeline) in pipelines.into_iter().enumerate() {
        pipeline.finish(&mut |row| output.append(facet, row))?;
    }
    let mut out = DocumentWriter::with_capacity(output.bytes + 256);
    for ((name, _), array) in facets.iter().zip(output.arrays) {
        out.append(name, RawBsonRef::Array(&array));
    }
    Ok(out.finish())
}

/// The results of all facets, which have to fit in one document.
struct Output {
    arrays: Vec<RawArrayBuf>,
    bytes: usize,
    share: MemoryShare,
}

impl Output {
    fn append(&mut self, facet: usize, row: &RawDocument) -> Result<(), DocumentError> {
        nesting::check_output(row)?;
        let array = &mut self.arrays[facet];
        let before = array.as_bytes().len();
        array.push(RawBsonRef::Document(row));
        self.bytes += array.as_bytes().len() - before;
        if self.bytes > MEMORY_BYTES_MAX {
            return Err(DocumentError::location(
                4_031_700,
                format!(
                    "document constructed by $facet is {} bytes, which exceeds the limit of {MEMORY_BYTES_MAX} bytes",
                    self.bytes
                ),
            ));
        }
        self.share.require(self.bytes)
    }
}
