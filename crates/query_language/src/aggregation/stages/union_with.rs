//! `$unionWith`: the input, and then the documents of another collection.

use bson::RawArrayBuf;
use bson::raw::{RawArray, RawBsonRef};
use document::DocumentError;

use super::options::Options;
use super::other_collections::ForeignCollection;
use super::placement::{self, check_no_write_stages};
use super::sub_pipeline::SubPipeline;
use crate::aggregation::consumer::Consumer;
use crate::aggregation::stage::{Inherited, Provided, RunStage, Stage};
use crate::aggregation::step::Step;
use crate::context::{Context, DocumentStream, Export};
use crate::wanted::Wanted;

/// Parses a pipeline into its steps and the metadata of its output.
type ParsePipeline = fn(&RawArray, &Context) -> Result<(Vec<Step>, Provided), DocumentError>;

#[derive(Debug, Clone)]
struct UnionWith {
    from: ForeignCollection,
    context: Context,
    pipeline: SubPipeline,
    /// Whether the optimizer has added a filter to `pipeline`.
    is_filtered: bool,
    provided: Provided,
}

pub(super) fn parse(
    argument: RawBsonRef<'_>,
    context: &Context,
    parse_pipeline: ParsePipeline,
) -> Result<Stage, DocumentError> {
    let no_stages = RawArrayBuf::new();
    let (collection, pipeline) = match argument {
        RawBsonRef::String(name) => (Some(name.to_owned()), &*no_stages),
        _ => {
            let mut options = Options::of("$unionWith", argument, 9)?;
            let collection = options.text("coll")?.map(str::to_owned);
            let pipeline = options.raw_array("pipeline")?;
            options.finish(40415)?;
            if collection.is_none() && pipeline.is_none() {
                return Err(DocumentError::failed_to_parse(
                    "$unionWith stage without explicit collection must have a pipeline with $documents as first stage",
                ));
            }
            let stages = pipeline.unwrap_or(&no_stages);
            check_no_write_stages(stages, "$unionWith", 31441)?;
            (collection, stages)
        }
    };
    if let (None, Some(source)) = (&collection, placement::ranked_source(pipeline)) {
        let message =
            format!("$unionWith requires 'coll' for a pipeline that begins with {source}");
        return Err(DocumentError::failed_to_parse(message));
    }
    let mut context = context.clone();
    if context.metadata().is_carried {
        context = context.exporting(Export::Plain);
    }
    let (steps, provided) = parse_pipeline(pipeline, &context.clone().for_analysis())?;
    Ok(Stage::Other(Box::new(UnionWith {
        from: ForeignCollection::declare(&context, "$unionWith", collection)?,
        context,
        pipeline: SubPipeline::new(&steps),
        is_filtered: false,
        provided,
    })))
}

impl RunStage for UnionWith {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (from, context) = (self.from.clone(), self.context.clone());
        let pipeline = self.pipeline.clone();
        // The other collection is opened when the input has ended.
        let more = std::iter::once_with(move || {
            let rows = from.aggregate(pipeline.text(), &context);
            rows.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
        });
        Box::new(input.chain(more.flatten()))
    }

    fn wants(&self, later: Wanted) -> Wanted {
        later
    }

    fn inherited_conditions(&self) -> Inherited {
        Inherited::OnPaths
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Stage> {
        let Consumer::ForeignFilter(filter) = consumer else {
            return None;
        };
        Some(Stage::Other(Box::new(UnionWith {
            pipeline: self.pipeline.filtered(filter, &self.context)?,
            is_filtered: true,
            ..self.clone()
        })))
    }

    fn filtered_pipeline(&self) -> Option<RawArrayBuf> {
        self.is_filtered.then(|| self.pipeline.text().to_owned())
    }

    fn provides(&self) -> Provided {
        // As in MongoDB, `textScore` requires a `$text` in the outer pipeline.
        Provided {
            text_score: false,
            ..self.provided
        }
    }
}
