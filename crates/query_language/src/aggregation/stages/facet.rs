//! `$facet`: several pipelines over the same input, each result an array of the one output
//! document.

use bson::raw::{RawBsonRef, RawDocument};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display};

use super::placement;
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::stage::{RunStage, Stage, blocking, text_not_first};
use crate::context::{Context, DocumentStream};
use crate::field_path::check_name;
use crate::resources::{MEMORY_BYTES_MAX, QueryResources};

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
        let pipeline = Pipeline::parse(stages, context)?;
        if pipeline.begins_with_text() {
            return Err(text_not_first());
        }
        facets.push((facet.name.to_owned(), pipeline));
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
            let mut documents = Vec::new();
            let mut share = resources.share_of(MEMORY_BYTES_MAX);
            let mut bytes = 0;
            for document in input {
                let document = document?;
                bytes += document.as_bytes().len();
                if !share.hold(bytes) {
                    return Err(share.refusal("$facet", bytes));
                }
                documents.push(document);
            }
            let documents = std::sync::Arc::new(documents);
            let mut out = DocumentWriter::with_capacity(1024);
            for (name, pipeline) in &facets {
                let documents = std::sync::Arc::clone(&documents);
                let count = documents.len();
                let input = (0..count).map(move |index| Ok(documents[index].clone()));
                let begun = out.begin_array(name);
                for (index, document) in pipeline.run(Box::new(input)).enumerate() {
                    let document = document?;
                    let document: &RawDocument = &document;
                    out.append(&index.to_string(), RawBsonRef::Document(document));
                    if out.len() > MEMORY_BYTES_MAX {
                        return Err(DocumentError::location(
                            4_031_700,
                            format!(
                                "document constructed by $facet is {} bytes, which exceeds the limit of {MEMORY_BYTES_MAX} bytes",
                                out.len()
                            ),
                        ));
                    }
                }
                out.end(begun);
            }
            Ok(Some(Ok(out.finish())))
        })
    }
}
